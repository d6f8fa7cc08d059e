//! Verifies the other end of a connection: its certificate, its host name, and its signature.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};

use super::CertificateName;
use super::authorities::{Authorities, Purpose, Read, VerifyContext};
use super::names::{common_name, texts};

/// Verifies servers and clients.
#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` accepts every server; only the signature is verified, which shows that the server has
    /// its private key.
    pub(super) authorities: Option<Authorities>,
    /// If there are any, the certificate must have one of them.
    pub(super) names: Vec<CertificateName>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Whether a certificate in this chain, which starts with the remote side's own, is revoked.
    pub(super) fn has_revoked(&self, chain: &[CertificateDer<'_>], purpose: Purpose) -> bool {
        let Some((shown, others)) = chain.split_first() else { return false };
        let checked = self.check(shown, others, VerifyContext { now: UnixTime::now(), purpose });
        checked == Err(Error::InvalidCertificate(CertificateError::Revoked))
    }

    fn check(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        context: VerifyContext,
    ) -> Result<(), Error> {
        let Some(authorities) = &self.authorities else { return Ok(()) };
        authorities.check(shown, others, self.algorithms.all, context)?;
        if self.names.is_empty() || self.names.iter().any(|name| has_name(shown, name)) {
            return Ok(());
        }
        let unlisted = OtherError(Arc::new(NameNotAllowed(self.names.clone())));
        Err(Error::InvalidCertificate(CertificateError::Other(unlisted)))
    }
}

/// A certificate has none of the allowed names.
#[derive(Debug, thiserror::Error)]
#[error(
    "the certificate has none of the allowed names: {}",
    .0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
)]
struct NameNotAllowed(Vec<CertificateName>);

fn has_name(certificate: &CertificateDer<'_>, name: &CertificateName) -> bool {
    match name {
        CertificateName::Common(name) => common_name(certificate).as_ref() == Some(name),
        CertificateName::Alternative(name) => match ServerName::try_from(name.as_str()) {
            Ok(host) => is_valid_for(certificate, &host),
            // A URI or a wildcard, which must match literally.
            Err(_) => texts(certificate).any(|text| text == name),
        },
    }
}

pub(super) fn is_valid_for(certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> bool {
    ParsedCertificate::try_from(Read::from(certificate).certificate())
        .is_ok_and(|certificate| verify_server_name(&certificate, host).is_ok())
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(end_entity, intermediates, VerifyContext { now, purpose: Purpose::Server })?;
        if self.authorities.is_some() {
            let read = Read::from(end_entity);
            verify_server_name(&ParsedCertificate::try_from(read.certificate())?, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let read = Read::from(certificate);
        verify_tls12_signature(message, read.certificate(), signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let read = Read::from(certificate);
        verify_tls13_signature(message, read.certificate(), signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.authorities.as_ref().map_or(&[], |authorities| &authorities.subjects)
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(end_entity, intermediates, VerifyContext { now, purpose: Purpose::Client })?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls12_signature(self, message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls13_signature(self, message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
