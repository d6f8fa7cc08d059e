//! Extracts names from a certificate: common name, hosts and URIs.
//!
//! `webpki` matches hosts and addresses, but does not return names. Only certificates with a
//! verified signature are parsed here; invalid ones have no names.

use super::certificate::{extension, fields};
use super::der::{Elements, OBJECT_ID};

/// The common name of the subject: the last one, if there are several, as Go takes it.
pub(super) fn common_name(certificate: &[u8]) -> Option<String> {
    let subject = fields(certificate)?.nth(SUBJECT)?;
    let attributes = Elements(subject.content).flat_map(|set| Elements(set.content));
    let name = attributes.filter_map(|attribute| {
        let mut parts = Elements(attribute.content);
        let (id, value) = (parts.next()?, parts.next()?);
        let is_text = matches!(value.tag, UTF8_STRING | PRINTABLE_STRING | IA5_STRING);
        (id.tag == OBJECT_ID && id.content == COMMON_NAME && is_text).then_some(value.content)
    });
    String::from_utf8(name.last()?.to_vec()).ok()
}

/// The hosts and URIs among the subject alternative names, wildcards as they are.
pub(super) fn texts(certificate: &[u8]) -> impl Iterator<Item = &str> {
    let names = alternative_names(certificate).unwrap_or_default();
    let texts = Elements(names).filter(|name| matches!(name.tag, HOST | URI));
    texts.filter_map(|text| str::from_utf8(text.content).ok())
}

/// The subject alternative names, one after the other.
fn alternative_names(certificate: &[u8]) -> Option<&[u8]> {
    Some(Elements(extension(certificate, ALTERNATIVE_NAMES)?).next()?.content)
}

/// The place of the subject among the fields: after serial number, algorithm, issuer and validity.
const SUBJECT: usize = 4;

const UTF8_STRING: u8 = 0x0c;
const PRINTABLE_STRING: u8 = 0x13;
const IA5_STRING: u8 = 0x16;
/// A host and a URI, with their tags in the context of names.
const HOST: u8 = 0x82;
const URI: u8 = 0x86;

/// 2.5.4.3
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
/// 2.5.29.17
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];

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
