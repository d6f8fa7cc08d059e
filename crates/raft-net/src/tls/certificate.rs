//! The fields of a certificate that `webpki` reads otherwise than Go, or does not return.
//!
//! Dates, signatures and purposes are not checked here: `authorities.rs` asks `webpki` for them.

use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;

use super::der::{Element, Elements, INTEGER, SEQUENCE, encode};

pub(super) fn parse(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    Some(x509_parser::parse_x509_certificate(certificate).ok()?.1)
}

/// The part of a certificate that its issuer has signed.
pub(super) fn signed_part(certificate: &[u8]) -> Option<Element<'_>> {
    Elements(Elements(certificate).next()?.content).next()
}

/// The fields of the signed part, without the version.
pub(super) fn fields(certificate: &[u8]) -> Option<impl Iterator<Item = Element<'_>>> {
    let signed = signed_part(certificate)?;
    Some(Elements(signed.content).filter(|field| field.tag != VERSION))
}

fn extensions(certificate: &[u8]) -> impl Iterator<Item = Element<'_>> {
    let field = fields(certificate).and_then(|mut all| all.find(|field| field.tag == EXTENSIONS));
    let list = field.and_then(|field| Elements(field.content).next());
    Elements(list.map(|list| list.content).unwrap_or_default())
}

fn has_id(extension: &Element<'_>, id: &[u8]) -> bool {
    Elements(extension.content).next().is_some_and(|first| first.content == id)
}

/// The certificate of an end of a connection in the form that `webpki` reads: version 3, and not
/// a CA. Go accepts all versions there, and CAs: `openssl x509 -req` makes the former without a
/// file of extensions, `openssl req -x509` the latter. Go also accepts critical policies. `None` if
/// it has this form.
///
/// The signature is valid for the original form only.
pub(super) fn as_end_entity(certificate: &[u8]) -> Option<Vec<u8>> {
    let parsed = parse(certificate)?;
    let has_policies = extensions(certificate).any(|it| has_id(&it, POLICIES));
    if parsed.version() == X509Version::V3 && !parsed.is_ca() && !has_policies {
        return None;
    }
    let signed = signed_part(certificate)?;
    let signature = Elements(certificate).next()?.content.get(signed.whole.len()..)?;
    let kept = extensions(certificate)
        .filter(|it| !has_id(it, BASIC_CONSTRAINTS) && !has_id(it, POLICIES));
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
    let Some(certificate) = parse(certificate) else { return false };
    let (Ok(constraints), Ok(usage)) = (certificate.basic_constraints(), certificate.key_usage())
    else {
        return false;
    };
    let is_old = certificate.version() != X509Version::V3;
    let is_issuer = constraints.map_or(is_old, |it| {
        it.value.ca && it.value.path_len_constraint.is_none_or(|len| intermediates <= len as usize)
    });
    is_issuer && usage.is_none_or(|it| it.value.flags == 0 || it.value.key_cert_sign())
}

/// Serial number, algorithm, issuer, validity, subject and public key.
const REQUIRED_FIELDS: usize = 6;

const VERSION: u8 = 0xa0;
const VERSION_3: &[u8] = &[VERSION, 3, INTEGER, 1, 2];
const EXTENSIONS: u8 = 0xa3;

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
        assert!(parse(&ca).unwrap().is_ca() && !parse(&read).unwrap().is_ca());
        let whole = |der| fields(der).unwrap().take(REQUIRED_FIELDS).map(|it| it.whole.to_vec());
        assert!(whole(&ca).eq(whole(&read)));
        assert_eq!(extensions(&ca).count(), extensions(&read).count() + 1);
    }
}
