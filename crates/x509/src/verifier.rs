//! Checks the certificate of the other end against the trusted CAs.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};
use x509_parser::x509::X509Version;

use crate::{parse, signature};

#[derive(Clone, Copy)]
enum Role {
    Server,
    Client,
}

/// Accepts what webpki accepts. As Go does, it also accepts a certificate that is trusted itself, and one that is a CA
/// or has version 1 if a trusted CA has signed it directly.
#[derive(Debug)]
pub struct Verifier {
    servers: Arc<WebPkiServerVerifier>,
    clients: Arc<dyn ClientCertVerifier>,
    trusted: Vec<CertificateDer<'static>>,
    /// The certificates in `trusted` that are declared not to be a CA.
    pinned: Vec<CertificateDer<'static>>,
    revoked: Vec<CertificateRevocationListDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Fails if `trusted` is empty, or if any of the arguments cannot be decoded.
    pub fn new(
        trusted: Vec<CertificateDer<'static>>,
        revoked: Vec<CertificateRevocationListDer<'static>>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        for authority in &trusted {
            roots.add(authority.clone()).map_err(|error| error.to_string())?;
        }
        let roots = Arc::new(roots);

        let servers = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone())
            .with_crls(revoked.iter().cloned())
            .allow_unknown_revocation_status()
            .build()
            .map_err(|error| error.to_string())?;
        let clients = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .with_crls(revoked.iter().cloned())
            .allow_unknown_revocation_status()
            .build()
            .map_err(|error| error.to_string())?;
        let pinned = trusted.iter().filter(|it| is_no_ca(it)).cloned().collect();
        let algorithms = provider.signature_verification_algorithms;
        Ok(Self { servers, clients, trusted, pinned, revoked, algorithms })
    }

    /// A trusted certificate that is declared to be no CA vouches only for itself. webpki would let it sign others.
    fn refuse_issued_by_pinned(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        for pinned in &self.pinned {
            let pinned = parse(pinned)?;
            let mut others = intermediates.iter().chain([end_entity]).filter(|it| !self.trusted.contains(it));
            if others.any(|it| parse(it).is_ok_and(|it| self.has_signed(&pinned, &it))) {
                return Err(CertificateError::UnknownIssuer.into());
            }
        }
        Ok(())
    }

    /// Checks a certificate again if webpki has refused it only for its kind. Otherwise returns `refusal`.
    fn reconsider(
        &self,
        refusal: Error,
        certificate: &CertificateDer<'_>,
        role: Role,
        now: UnixTime,
    ) -> Result<(), Error> {
        let Error::InvalidCertificate(flaw) = &refusal else { return Err(refusal) };
        let end_entity = parse(certificate)?;
        // webpki has not checked the extensions of an old version, so the certificate must have none.
        let is_plain_v1 = end_entity.version() == X509Version::V1 && end_entity.extensions().is_empty();
        // webpki finds that a certificate is a CA, or has no known issuer, after it has checked the critical
        // extensions.
        let is_only_its_kind = match flaw {
            CertificateError::UnknownIssuer => self.trusted.contains(certificate),
            CertificateError::Other(cause) => match cause.0.downcast_ref() {
                Some(webpki::Error::CaUsedAsEndEntity) => true,
                Some(webpki::Error::UnsupportedCertVersion) => is_plain_v1,
                _ => false,
            },
            _ => false,
        };
        if !is_only_its_kind {
            return Err(refusal);
        }

        let vouches = |trusted: &CertificateDer<'_>| {
            // Name constraints are not supported here.
            let is_unconstrained =
                |it: &X509Certificate<'_>| it.name_constraints().is_ok_and(|it| it.is_none());
            trusted == certificate
                || parse(trusted).is_ok_and(|it| is_unconstrained(&it) && self.has_signed(&it, &end_entity))
        };
        if !self.trusted.iter().any(vouches) {
            return Err(refusal);
        }

        let now = now.as_secs().cast_signed();
        let flaw = if now < end_entity.validity().not_before.timestamp() {
            CertificateError::NotValidYet
        } else if now > end_entity.validity().not_after.timestamp() {
            CertificateError::Expired
        } else if !allows(&end_entity, role) {
            CertificateError::InvalidPurpose
        } else if self.revoked.iter().any(|list| has_revoked(list, &end_entity)) {
            CertificateError::Revoked
        } else {
            return Ok(());
        };
        Err(flaw.into())
    }

    /// Whether `authority` has signed the certificate.
    fn has_signed(&self, authority: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
        let key = &authority.public_key().subject_public_key.data;
        let content: &[u8] = certificate.tbs_certificate.as_ref();
        let signature = &certificate.signature_value.data;
        authority.subject().as_raw() == certificate.issuer().as_raw()
            && self.algorithms.all.iter().any(|it| it.verify_signature(key, content, signature).is_ok())
    }
}

fn is_no_ca(certificate: &CertificateDer<'_>) -> bool {
    let Ok(parsed) = parse(certificate) else { return false };
    parsed.basic_constraints().is_ok_and(|constraints| constraints.is_some_and(|it| !it.value.ca))
}

fn allows(certificate: &X509Certificate<'_>, role: Role) -> bool {
    let Ok(usage) = certificate.extended_key_usage() else { return false };
    usage.map(|usage| usage.value).is_none_or(|usage| match role {
        Role::Server => usage.any || usage.server_auth,
        Role::Client => usage.any || usage.client_auth,
    })
}

fn has_revoked(list: &CertificateRevocationListDer<'_>, certificate: &X509Certificate<'_>) -> bool {
    let serial = certificate.raw_serial();
    CertificateRevocationList::from_der(list).is_ok_and(|(_, list)| {
        list.issuer().as_raw() == certificate.issuer().as_raw()
            && list.iter_revoked_certificates().any(|revoked| revoked.raw_serial() == serial)
    })
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.refuse_issued_by_pinned(end_entity, intermediates)?;
        self.servers.verify_server_cert(end_entity, intermediates, name, ocsp, now).or_else(|refusal| {
            self.reconsider(refusal, end_entity, Role::Server, now)?;
            // Version 1 has no place for the names of hosts.
            let parsed =
                ParsedCertificate::try_from(end_entity).map_err(|_| CertificateError::NotValidForName)?;
            verify_server_name(&parsed, name)?;
            Ok(ServerCertVerified::assertion())
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.refuse_issued_by_pinned(end_entity, intermediates)?;
        self.clients.verify_client_cert(end_entity, intermediates, now).or_else(|refusal| {
            self.reconsider(refusal, end_entity, Role::Client, now)?;
            Ok(ClientCertVerified::assertion())
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
