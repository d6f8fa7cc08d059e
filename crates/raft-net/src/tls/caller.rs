//! Reads what a caller's certificate says about it, compared with this node's own certificate.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use super::certificate::parse;
use super::keyring::server_name;
use super::names::common_name;
use super::verify::is_valid_for;
use crate::CallerCertificate;

impl CallerCertificate {
    /// `shown` has been verified, and `own` is the certificate with which this node calls others.
    pub(crate) fn new(shown: &[u8], own: &[u8]) -> Self {
        let name = common_name(shown).filter(|name| !name.is_empty());
        let both = parse(shown).zip(parse(own));
        let certificate = CertificateDer::from(shown.to_vec());
        Self {
            matches_host: Arc::new(move |address| {
                server_name(address).is_ok_and(|host| is_valid_for(&certificate, &host))
            }),
            could_be_node: both.as_ref().is_some_and(|(shown, own)| {
                lists_host(shown) && (is_for_servers(shown) || !is_for_servers(own))
            }),
            has_own_issuer: both.is_some_and(|(shown, own)| shown.issuer() == own.issuer()),
            has_own_name: name.is_some() && name == common_name(own),
            name,
            namesakes: Vec::new(),
        }
    }
}

fn lists_host(certificate: &X509Certificate<'_>) -> bool {
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return false };
    let mut names = names.value.general_names.iter();
    names.any(|name| matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_)))
}

fn is_for_servers(certificate: &X509Certificate<'_>) -> bool {
    let usage = certificate.extended_key_usage();
    usage.is_ok_and(|usage| usage.is_none_or(|usage| usage.value.server_auth || usage.value.any))
}
