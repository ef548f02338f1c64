//! Checks the certificates of clients, and of members that connect.
//!
//! webpki refuses a client whose certificate is also a CA, whatever signed it. `openssl req -x509` makes such
//! certificates, and etcd accepts them. So this module checks them itself. The certificate must be in the
//! file with the trusted CAs, or one of these CAs must have signed it directly.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::certificate::X509Certificate;

use super::certificate::{has_revoked, parse};
use super::setup::Trusted;

/// webpki's error for a client with the certificate of a CA. webpki finds this error after it has checked the
/// dates and the critical extensions, and before it looks for a trusted CA.
const IS_CA: &str = "CaUsedAsEndEntity";

#[derive(Debug)]
pub struct ClientVerifier {
    /// Checks all other certificates.
    webpki: Arc<dyn ClientCertVerifier>,
    trusted: Vec<CertificateDer<'static>>,
    revoked: Vec<CertificateRevocationListDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    pub fn new(trusted: &Trusted, provider: &Arc<CryptoProvider>) -> Result<Self, String> {
        let Trusted { certificates, roots, revoked } = trusted;
        let webpki = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .with_crls(revoked.iter().cloned())
            .allow_unknown_revocation_status()
            .build()
            .map_err(|error| error.to_string())?;
        let algorithms = provider.signature_verification_algorithms;
        Ok(Self { webpki, trusted: certificates.clone(), revoked: revoked.clone(), algorithms })
    }

    /// Whether a client may use this certificate of a CA.
    fn trusts_ca(&self, certificate: &CertificateDer<'_>) -> bool {
        let Ok(own) = parse(certificate) else { return false };
        let usage = own.extended_key_usage().map(|usage| usage.map(|usage| usage.value));
        let is_for_clients =
            usage.is_ok_and(|usage| usage.is_none_or(|usage| usage.any || usage.client_auth));
        let is_trusted = |trusted: &CertificateDer<'_>| {
            trusted == certificate || parse(trusted).is_ok_and(|authority| self.has_signed(&authority, &own))
        };
        is_for_clients
            && self.trusted.iter().any(is_trusted)
            && !self.revoked.iter().any(|list| has_revoked(list, &own))
    }

    /// Whether `authority` has signed the certificate. A CA with name constraints is not supported.
    fn has_signed(&self, authority: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
        let key = &authority.public_key().subject_public_key.data;
        let content: &[u8] = certificate.tbs_certificate.as_ref();
        let signature = &certificate.signature_value.data;
        authority.subject().as_raw() == certificate.issuer().as_raw()
            && authority.name_constraints().is_ok_and(|constraints| constraints.is_none())
            && self.algorithms.all.iter().any(|it| it.verify_signature(key, content, signature).is_ok())
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.webpki.verify_client_cert(own, between, now) {
            Err(Error::InvalidCertificate(CertificateError::Other(error)))
                if error.to_string() == IS_CA && self.trusts_ca(own) =>
            {
                Ok(ClientCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}
