//! Extracts names from a certificate: common name, hosts and URIs.
//!
//! `webpki` matches hosts and addresses, but does not return names. Only certificates with a
//! verified signature are parsed here; invalid ones have no names.

use x509_parser::asn1_rs::Tag;
use x509_parser::extensions::GeneralName;

use super::certificate::parse;

/// The common name of the subject: the last one, if there are several, as Go takes it.
pub(super) fn common_name(certificate: &[u8]) -> Option<String> {
    let certificate = parse(certificate)?;
    let name = certificate.subject().iter_common_name().last()?;
    match name.attr_value().tag() {
        Tag::T61String => Some(name.as_slice().iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = name.as_slice().as_chunks() else { return None };
            // Go drops a terminator.
            let units = units.strip_suffix(&[[0, 0]]).unwrap_or(units);
            let units = units.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).map(Result::ok).collect()
        }
        _ => name.as_str().ok().map(str::to_owned),
    }
}

/// The hosts and URIs among the subject alternative names, wildcards as they are.
pub(super) fn texts(certificate: &[u8]) -> impl Iterator<Item = &str> {
    let names = parse(certificate)
        .and_then(|it| Some(it.subject_alternative_name().ok()??.value.general_names.clone()));
    names.into_iter().flatten().filter_map(|name| {
        let (GeneralName::DNSName(text) | GeneralName::URI(text)) = name else { return None };
        Some(text)
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, SanType};

    use super::*;

    fn certificate(common: &[&str], uri: &[&str]) -> Vec<u8> {
        let mut params = CertificateParams::new(vec!["h1.example.org".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::OrganizationName, "nobody");
        for name in common {
            params.distinguished_name.push(DnType::CommonName, *name);
        }
        let uri = uri.iter().map(|uri| SanType::URI((*uri).try_into().unwrap()));
        params.subject_alt_names.extend(uri);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
    }

    /// The common name, every host and every URI are found.
    #[test]
    fn names_are_found() {
        let whole = certificate(&["zoë"], &["spiffe://a/n1", "spiffe://a/n2"]);
        assert_eq!(common_name(&whole).as_deref(), Some("zoë"));
        let expected = ["h1.example.org", "spiffe://a/n1", "spiffe://a/n2"];
        assert_eq!(texts(&whole).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn the_last_common_name_counts_in_every_encoding() {
        let name_of = |tag, bytes: &[u8]| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, "root");
            let second = DnType::CustomDnType(vec![2, 5, 4, 3]);
            params.distinguished_name.push(second, "....");
            let mut der = params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().to_vec();
            let subject = der.windows(6).rposition(|it| it == b"\x0c\x04....").unwrap();
            der[subject..subject + 6].copy_from_slice(&[&[tag, 4], bytes].concat());
            common_name(&der)
        };
        assert_eq!(name_of(0x13, b"anna").as_deref(), Some("anna"));
        assert_eq!(name_of(0x14, b"j\xf6rg").as_deref(), Some("jörg"));
        assert_eq!(name_of(0x1e, b"\0b\0o").as_deref(), Some("bo"));
        assert_eq!(name_of(0x1e, b"\0b\0\0").as_deref(), Some("b"));
        assert_eq!(name_of(0x0c, b"j\xf6rg"), None);
    }

    /// Truncated certificates and flipped bits cause no panic.
    #[test]
    fn nonsense_has_no_names() {
        let whole = certificate(&["n1"], &["spiffe://a/n1"]);
        for len in 0..whole.len() {
            assert_eq!(common_name(&whole[..len]), None, "{len} bytes");
            assert_eq!(texts(&whole[..len]).count(), 0, "{len} bytes");
        }
        for bit in 0..whole.len() * 8 {
            let mut turned = whole.clone();
            turned[bit / 8] ^= 1 << (bit % 8);
            let _ = (common_name(&turned), texts(&turned).count());
        }
        assert_eq!(common_name(&[0x30, 0xff]), None);
        assert_eq!(common_name(&[0x30, 0x84, 0xff, 0xff, 0xff, 0xff]), None);
    }
}
