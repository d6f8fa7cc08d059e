//! The fields of a certificate that `webpki` reads otherwise than Go, or does not return.
//!
//! Dates, signatures and purposes are not checked here: `authorities.rs` asks `webpki` for them.

use super::der::{BOOLEAN, Element, Elements, INTEGER, OBJECT_ID, SEQUENCE, encode};

/// The part of a certificate that its issuer has signed.
pub(super) fn signed_part(certificate: &[u8]) -> Option<Element<'_>> {
    Elements(Elements(certificate).next()?.content).next()
}

/// The fields of the signed part, without the version.
pub(super) fn fields(certificate: &[u8]) -> Option<impl Iterator<Item = Element<'_>>> {
    let signed = signed_part(certificate)?;
    Some(Elements(signed.content).filter(|field| field.tag != VERSION))
}

/// The value of the extension with this object id.
pub(super) fn extension<'a>(certificate: &'a [u8], id: &[u8]) -> Option<&'a [u8]> {
    let extension =
        extensions(certificate).find(|extension| extension_id(extension) == Some(id))?;
    // The flag `critical` may stand between the id and the value.
    Some(Elements(extension.content).last()?.content)
}

fn extensions(certificate: &[u8]) -> impl Iterator<Item = Element<'_>> {
    let field = fields(certificate).and_then(|mut all| all.find(|field| field.tag == EXTENSIONS));
    let list = field.and_then(|field| Elements(field.content).next());
    Elements(list.map(|list| list.content).unwrap_or_default())
}

fn extension_id<'a>(extension: &Element<'a>) -> Option<&'a [u8]> {
    let id = Elements(extension.content).next().filter(|id| id.tag == OBJECT_ID)?;
    Some(id.content)
}

/// The certificate of an end of a connection in the form that `webpki` reads: version 3, and not
/// a CA. Go accepts all versions there, and CAs: `openssl x509 -req` makes the former without a
/// file of extensions, `openssl req -x509` the latter. Go also accepts critical policies. `None` if
/// it has this form.
///
/// The signature is valid for the original form only.
pub(super) fn as_end_entity(certificate: &[u8]) -> Option<Vec<u8>> {
    let has_policies = extension(certificate, POLICIES).is_some();
    if is_version_3(certificate) && !is_ca(certificate) && !has_policies {
        return None;
    }
    let signed = signed_part(certificate)?;
    let signature = Elements(certificate).next()?.content.get(signed.whole.len()..)?;
    let dropped = [Some(BASIC_CONSTRAINTS), Some(POLICIES)];
    let kept = extensions(certificate).filter(|it| !dropped.contains(&extension_id(it)));
    let kept: Vec<_> = kept.map(|extension| extension.whole).collect();
    let kept = encode(EXTENSIONS, &[&encode(SEQUENCE, &kept)]);
    let fields = fields(certificate)?.take(REQUIRED_FIELDS).map(|field| field.whole);
    let parts: Vec<_> = [VERSION_3].into_iter().chain(fields).chain([&*kept]).collect();
    Some(encode(SEQUENCE, &[&encode(SEQUENCE, &parts), signature]))
}

/// Whether a CA may sign certificates with `intermediates` other CAs between it and the end of the
/// path (RFC 5280, 4.2.1.3 and 4.2.1.9). A certificate of version 1 has no constraints, and may
/// sign.
pub(super) fn may_sign(certificate: &[u8], intermediates: usize) -> bool {
    let is_issuer = match basic_constraints(certificate) {
        None => !is_version_3(certificate),
        Some(constraints) => {
            let len = constraints.clone().find(|it| it.tag == INTEGER).map(|len| len.content);
            let is_within = |len: &[u8]| {
                let zeros = len.iter().take_while(|digit| **digit == 0).count();
                len.len() - zeros > 1 || intermediates <= len.last().map_or(0, |it| (*it).into())
            };
            is_ca(certificate) && len.is_none_or(is_within)
        }
    };
    // A string of bits, whose first byte counts the unused ones.
    let usage = extension(certificate, KEY_USAGE).and_then(|value| Elements(value).next());
    let usage = usage.and_then(|usage| usage.content.get(1..)).unwrap_or_default();
    let is_any = usage.iter().all(|bits| *bits == 0);
    is_issuer && (is_any || usage[0] & KEY_CERT_SIGN != 0)
}

fn is_version_3(certificate: &[u8]) -> bool {
    let first = signed_part(certificate).and_then(|signed| Elements(signed.content).next());
    first.is_some_and(|version| version.whole == VERSION_3)
}

fn is_ca(certificate: &[u8]) -> bool {
    let first = basic_constraints(certificate).and_then(|mut constraints| constraints.next());
    first.is_some_and(|it| it.tag == BOOLEAN && it.content != [0])
}

fn basic_constraints(certificate: &[u8]) -> Option<Elements<'_>> {
    let value = extension(certificate, BASIC_CONSTRAINTS)?;
    Some(Elements(Elements(value).next()?.content))
}

/// Serial number, algorithm, issuer, validity, subject and public key.
const REQUIRED_FIELDS: usize = 6;

const VERSION: u8 = 0xa0;
const VERSION_3: &[u8] = &[VERSION, 3, INTEGER, 1, 2];
const EXTENSIONS: u8 = 0xa3;
const KEY_CERT_SIGN: u8 = 0x04;

/// 2.5.29.15
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x0f];
/// 2.5.29.19
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];
/// 2.5.29.32
const POLICIES: &[u8] = &[0x55, 0x1d, 0x20];

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, KeyUsagePurpose};

    use super::*;

    fn certificate(change: impl FnOnce(&mut CertificateParams)) -> Vec<u8> {
        let mut params = CertificateParams::new(vec!["n1.example.org".to_owned()]).unwrap();
        change(&mut params);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
    }

    /// Constraints and key usage decide whether a certificate can sign others.
    #[test]
    fn a_ca_signs_within_its_constraints() {
        assert!(!may_sign(&certificate(|_| ()), 0), "a CA of version 3 must be marked");
        assert!(!may_sign(&certificate(|it| it.is_ca = IsCa::ExplicitNoCa), 0));
        let free = certificate(|it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
        assert!(may_sign(&free, 0) && may_sign(&free, 300));
        let limited =
            |len| certificate(|it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(len)));
        assert!(may_sign(&limited(0), 0) && !may_sign(&limited(0), 1));
        assert!(may_sign(&limited(200), 200) && !may_sign(&limited(200), 201));
        for (usage, may) in
            [(KeyUsagePurpose::KeyCertSign, true), (KeyUsagePurpose::DigitalSignature, false)]
        {
            let certificate = certificate(|it| {
                it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
                it.key_usages = vec![usage];
            });
            assert_eq!(may_sign(&certificate, 0), may, "{usage:?}");
        }
    }

    /// Only the mark of a CA is lost, and an ordinary certificate stays as it is.
    #[test]
    fn a_ca_can_be_read_as_an_end() {
        let ordinary = certificate(|_| ());
        assert_eq!(as_end_entity(&ordinary), None);
        let ca = certificate(|it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
        let read = as_end_entity(&ca).unwrap();
        assert!(is_ca(&ca) && !is_ca(&read));
        let whole = |der| fields(der).unwrap().take(REQUIRED_FIELDS).map(|it| it.whole.to_vec());
        assert!(whole(&ca).eq(whole(&read)));
        assert_eq!(extensions(&ca).count(), extensions(&read).count() + 1);
    }
}
