//! The cryptography of TLS: `ring`, and what it lacks from `ecdsa.rs`.
//!
//! Building `ring` requires only a C compiler. We rejected `aws-lc-rs` because of its large C
//! build, OpenSSL because it's a system library, and `RustCrypto`'s provider because its authors
//! don't consider it ready. `ring` has no post-quantum key exchange, so we select the provider in a
//! single function, which makes the provider easy to replace.

use std::sync::{Arc, LazyLock, OnceLock};

use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::crypto::{CryptoProvider, KeyProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{PrivateKeyDer, SignatureVerificationAlgorithm};
use rustls::sign::SigningKey;
use rustls::{Error, SignatureScheme, SupportedCipherSuite};

use super::{Tls, ecdsa};

/// The provider of all connections.
pub(super) fn provider() -> CryptoProvider {
    let mut provider = CryptoProvider {
        signature_verification_algorithms: *ALGORITHMS,
        key_provider: &Keys,
        // A client sends a key for the first group, so the fastest one comes first.
        kx_groups: vec![X25519, SECP256R1, SECP384R1],
        ..ring()
    };
    if let Some(chosen) = CHOSEN.get() {
        provider.cipher_suites.retain(|suite| is_chosen(suite, chosen));
    }
    provider
}

#[expect(deprecated, reason = "no key exchange against quantum computers, which is accepted")]
fn ring() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// The names of the cipher suites for TLS 1.2, if they are limited.
static CHOSEN: OnceLock<Vec<String>> = OnceLock::new();

impl Tls {
    /// The names of the cipher suites for TLS 1.2, most preferred first.
    pub fn cipher_suites() -> Vec<String> {
        let suites = ring().cipher_suites;
        suites.iter().filter(|suite| suite.tls13().is_none()).map(name).collect()
    }

    /// Restricts TLS 1.2 to the named cipher suites, for all connections in this process. The
    /// cipher suites of TLS 1.3 can't be changed. Only the first call has an effect, and it applies
    /// only to keyrings that are opened afterward.
    pub fn limit_cipher_suites(names: Vec<String>) {
        CHOSEN.get_or_init(|| names);
    }
}

fn is_chosen(suite: &SupportedCipherSuite, chosen: &[String]) -> bool {
    suite.tls13().is_some() || chosen.contains(&name(suite))
}

fn name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite())
}

#[derive(Debug)]
struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        ecdsa::signing_key(key.secret_der()).map_or_else(|| any_supported_type(&key), Ok)
    }
}

/// The algorithms that verify certificates and handshakes. They are built once, because `rustls`
/// needs `'static` references.
static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let known = ring().signature_verification_algorithms;
    // With TLS 1.2 a scheme names the hash only, and each stands for keys of all curves.
    let more = ecdsa::ALGORITHMS.iter().map(|(scheme, algorithm)| (*scheme, *algorithm));
    let mapping = known.mapping.iter().map(|(scheme, algorithms)| {
        let more = more.clone().filter(|more| more.0 == *scheme).map(|more| more.1);
        (*scheme, leak(algorithms.iter().copied().chain(more)))
    });
    let new = SignatureScheme::ECDSA_NISTP521_SHA512;
    let last = leak(more.clone().filter(|more| more.0 == new).map(|more| more.1));
    WebPkiSupportedAlgorithms {
        all: leak(known.all.iter().copied().chain(more.clone().map(|more| more.1))),
        mapping: mapping.chain([(new, last)]).collect::<Vec<_>>().leak(),
    }
});

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

fn leak(algorithms: impl Iterator<Item = Algorithm>) -> &'static [Algorithm] {
    algorithms.collect::<Vec<_>>().leak()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A choice limits TLS 1.2 and leaves TLS 1.3 as it is.
    #[test]
    fn cipher_suites_are_limited_by_name() {
        let all = Tls::cipher_suites();
        assert!(all.contains(&"TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".to_owned()), "{all:?}");
        let suites = ring().cipher_suites;
        let left = suites.iter().filter(|suite| is_chosen(suite, &all[..1]));
        let left: Vec<_> = left.filter(|suite| suite.tls13().is_none()).map(name).collect();
        assert_eq!(left, all[..1]);
        let fixed = suites.iter().filter(|suite| is_chosen(suite, &[])).count();
        assert_eq!(fixed, suites.len() - all.len());
    }
}
