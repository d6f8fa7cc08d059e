//! ECDSA that `ring` lacks: the curve P-521, and SHA-512 with the other curves. Go's TLS has them;
//! etcd's own certificates (`--auto-tls`) use P-521.

use std::sync::Arc;

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use p521::ecdsa::{Signature, SigningKey};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
    alg_id,
};
use rustls::sign::{self, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sha2::{Digest, Sha256, Sha384, Sha512};

use super::der::{Element, Elements, INTEGER, OBJECT_ID, OCTET_STRING, SEQUENCE};

/// The verification algorithms, each with the scheme that has its hash.
pub(super) static ALGORITHMS: [(SignatureScheme, &dyn SignatureVerificationAlgorithm); 5] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, &P521_SHA256),
    (SignatureScheme::ECDSA_NISTP384_SHA384, &P521_SHA384),
    (SignatureScheme::ECDSA_NISTP521_SHA512, &P521_SHA512),
    (SignatureScheme::ECDSA_NISTP521_SHA512, &P384_SHA512),
    (SignatureScheme::ECDSA_NISTP521_SHA512, &P256_SHA512),
];

/// Verifies a signature of a hash with a public key.
type Verify = fn(&[u8], &[u8], &[u8]) -> Option<()>;

macro_rules! verify {
    ($curve:ident) => {
        |key, hash, signature| {
            let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
            let signature = $curve::ecdsa::Signature::from_der(signature).ok()?;
            key.verify_prehash(hash, &signature).ok()
        }
    };
}

const P521: (AlgorithmIdentifier, Verify) = (alg_id::ECDSA_P521, verify!(p521));
const P384: (AlgorithmIdentifier, Verify) = (alg_id::ECDSA_P384, verify!(p384));
const P256: (AlgorithmIdentifier, Verify) = (alg_id::ECDSA_P256, verify!(p256));

static P521_SHA256: Ecdsa = Ecdsa { curve: P521, id: alg_id::ECDSA_SHA256, hash: hash::<Sha256> };
static P521_SHA384: Ecdsa = Ecdsa { curve: P521, id: alg_id::ECDSA_SHA384, hash: hash::<Sha384> };
static P521_SHA512: Ecdsa = Ecdsa { curve: P521, id: alg_id::ECDSA_SHA512, hash: hash::<Sha512> };
static P384_SHA512: Ecdsa = Ecdsa { curve: P384, id: alg_id::ECDSA_SHA512, hash: hash::<Sha512> };
static P256_SHA512: Ecdsa = Ecdsa { curve: P256, id: alg_id::ECDSA_SHA512, hash: hash::<Sha512> };

#[derive(Debug)]
struct Ecdsa {
    curve: (AlgorithmIdentifier, Verify),
    id: AlgorithmIdentifier,
    hash: fn(&[u8]) -> Vec<u8>,
}

fn hash<H: Digest>(message: &[u8]) -> Vec<u8> {
    H::digest(message).to_vec()
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let (_, verify) = self.curve;
        verify(public_key, &(self.hash)(message), signature).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.curve.0
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

/// The private key in this DER, PKCS #8 (RFC 5958) or SEC 1 (RFC 5915); `None` if it is another
/// kind of key.
pub(super) fn signing_key(der: &[u8]) -> Option<Arc<dyn sign::SigningKey>> {
    let key = SigningKey::from_slice(secret(der)?).ok()?;
    Some(Arc::new(Key(Arc::new(key))))
}

fn secret(der: &[u8]) -> Option<&[u8]> {
    let mut parts = Elements(Elements(der).next()?.content);
    let version = parts.next().filter(|version| version.tag == INTEGER)?;
    let second = parts.next()?;
    if second.tag == SEQUENCE && Elements(second.content).any(|it| is_curve(&it)) {
        return secret_of_sec1(parts.next()?.content);
    }
    let parameters = parts.next().filter(|it| it.tag == PARAMETERS)?;
    let is_ours = version.content == [1] && Elements(parameters.content).any(|it| is_curve(&it));
    is_ours.then(|| secret_of_sec1(der)).flatten()
}

fn secret_of_sec1(der: &[u8]) -> Option<&[u8]> {
    let key = Elements(Elements(der).next()?.content).nth(1)?;
    (key.tag == OCTET_STRING).then_some(key.content)
}

fn is_curve(it: &Element<'_>) -> bool {
    it.tag == OBJECT_ID && it.content == SECP521R1
}

const PARAMETERS: u8 = 0xa0;
/// 1.3.132.0.35
const SECP521R1: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x23];

#[derive(Clone)]
struct Key(Arc<SigningKey>);

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Key(P-521)")
    }
}

impl sign::SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn sign::Signer>> {
        offered
            .contains(&sign::Signer::scheme(self))
            .then(|| Box::new(self.clone()) as Box<dyn sign::Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point.as_bytes()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl sign::Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Signature = self.0.sign(message);
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
