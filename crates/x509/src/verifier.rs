//! Checks the certificate of the other end against the trusted CAs.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::{once, zip};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage, OwnedCertRevocationList, VerifiedPath};
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};
use x509_parser::x509::X509Version;

use crate::rules::{self, Flaw, Role};
use crate::{parse, signature};

/// Accepts a certificate if it has a chain to a trusted one in which every certificate passes Go's rules.
///
/// webpki finds the chains, with two exceptions: a certificate that is trusted itself needs none, and one that is a CA
/// or has version 1 must be signed directly by a trusted CA.
#[derive(Debug)]
pub struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    /// The names and keys of `trusted`, in the same order.
    anchors: RootCertStore,
    subjects: Vec<DistinguishedName>,
    /// The revoked serial numbers of all lists, by their issuer.
    revoked: BTreeMap<BTreeSet<String>, BTreeSet<Vec<u8>>>,
    algorithms: WebPkiSupportedAlgorithms,
}

pub(crate) enum Refusal {
    NoChain(webpki::Error),
    /// The subject of a certificate in the chain, and what is wrong with it.
    Flawed(String, Flaw),
}

impl Verifier {
    /// Fails if `trusted` is empty, or if any of the arguments cannot be decoded.
    pub fn new(
        trusted: Vec<CertificateDer<'static>>,
        revoked: Vec<CertificateRevocationListDer<'static>>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, String> {
        if trusted.is_empty() {
            return Err("no certificate is trusted".to_owned());
        }
        let mut anchors = RootCertStore::empty();
        for authority in &trusted {
            anchors.add(authority.clone()).map_err(|error| error.to_string())?;
        }
        assert_eq!(anchors.len(), trusted.len(), "each anchor has its certificate");

        // As in etcd, a list counts because the operator has put it there, regardless of its signature.
        let mut serials: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for list in &revoked {
            // This refuses indirect and delta lists, whose entries mean something else.
            OwnedCertRevocationList::from_der(list)
                .map_err(|error| format!("invalid revocation list: {error}"))?;
            let (_, list) = CertificateRevocationList::from_der(list).map_err(|error| error.to_string())?;
            let listed = list.iter_revoked_certificates().map(|it| it.raw_serial().to_vec());
            serials.entry(rules::parts_of(list.issuer())).or_default().extend(listed);
        }

        let algorithms = provider.signature_verification_algorithms;
        Ok(Self { trusted, subjects: anchors.subjects(), anchors, revoked: serials, algorithms })
    }

    pub(crate) fn trusted(&self) -> &[CertificateDer<'static>] {
        &self.trusted
    }

    pub(crate) fn verify(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), Refusal> {
        // etcd reads all certificates that were sent, even those that the chain does not need.
        for sent in intermediates {
            let sent = parse(sent).map_err(|_| Refusal::NoChain(webpki::Error::BadDer))?;
            if self.is_revoked(&sent) {
                return Err(Refusal::Flawed(sent.subject().to_string(), Flaw::Revoked));
            }
            if !rules::is_well_formed(&sent) {
                return Err(Refusal::Flawed(sent.subject().to_string(), Flaw::Malformed));
            }
        }
        if self.trusted.contains(shown) {
            return self.check_chain(&[shown], role, now);
        }

        match self.find_chain(shown, intermediates, role, now) {
            Err(Refusal::NoChain(
                kind @ (webpki::Error::CaUsedAsEndEntity | webpki::Error::UnsupportedCertVersion),
            )) => {
                let issuers = self.trusted.iter().filter(|issuer| self.has_signed_directly(issuer, shown));
                let chains = issuers.map(|issuer| self.check_chain(&[shown, issuer], role, now));
                chains.reduce(Result::or).unwrap_or(Err(Refusal::NoChain(kind)))
            }
            result => result,
        }
    }

    fn find_chain(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), Refusal> {
        let end_entity = EndEntityCert::try_from(shown).map_err(Refusal::NoChain)?;
        let usage = match role {
            Role::Server => KeyUsage::server_auth(),
            Role::Client => KeyUsage::client_auth(),
        };

        // After a refusal, webpki tries the next chain, for example through a renewed copy of the same CA.
        let last_refusal = Cell::new(None);
        let found = end_entity.verify_for_usage(
            self.algorithms.all,
            &self.anchors.roots,
            intermediates,
            now,
            usage,
            None,
            Some(&|path| {
                self.check_path(path, role, now).map_err(|refusal| {
                    last_refusal.set(Some(refusal));
                    webpki::Error::UnknownIssuer
                })
            }),
        );
        found.map(drop).map_err(|error| last_refusal.take().unwrap_or(Refusal::NoChain(error)))
    }

    fn check_path(&self, path: &VerifiedPath<'_>, role: Role, now: UnixTime) -> Result<(), Refusal> {
        // A CA and its renewed copy have equal anchors, so only the address tells them apart.
        let root = zip(&self.anchors.roots, &self.trusted).find(|(it, _)| std::ptr::eq(*it, path.anchor()));
        let (_, root) = root.expect("webpki has only our anchors");
        let below: Vec<_> = once(path.end_entity().der())
            .chain(path.intermediate_certificates().map(|it| it.der()))
            .collect();
        self.check_chain(&Vec::from_iter(below.iter().chain([root])), role, now)
    }

    /// `chain` leads from the certificate that was shown to a trusted one. Its signatures are valid.
    fn check_chain(&self, chain: &[&CertificateDer<'_>], role: Role, now: UnixTime) -> Result<(), Refusal> {
        let chain: Result<Vec<_>, _> = chain.iter().map(|it| parse(it)).collect();
        let chain = chain.map_err(|_| Refusal::NoChain(webpki::Error::BadDer))?;
        for (depth, certificate) in chain.iter().enumerate() {
            let checked = self.check(certificate, depth, role, now).and(rules::check_in_chain(&chain, depth));
            checked.map_err(|flaw| Refusal::Flawed(certificate.subject().to_string(), flaw))?;
        }
        Ok(())
    }

    pub(crate) fn check(
        &self,
        certificate: &X509Certificate<'_>,
        depth: usize,
        role: Role,
        now: UnixTime,
    ) -> Result<(), Flaw> {
        if self.is_revoked(certificate) {
            Err(Flaw::Revoked)
        } else {
            rules::check(certificate, depth, role, now)
        }
    }

    fn is_revoked(&self, certificate: &X509Certificate<'_>) -> bool {
        let serials = self.revoked.get(&rules::parts_of(certificate.issuer()));
        serials.is_some_and(|serials| serials.contains(certificate.raw_serial()))
    }

    /// Whether `issuer` has signed a certificate for which webpki builds no chain.
    fn has_signed_directly(&self, issuer: &CertificateDer<'_>, certificate: &CertificateDer<'_>) -> bool {
        let (Ok(issuer), Ok(certificate)) = (parse(issuer), parse(certificate)) else { return false };
        let is_plain_v1 = certificate.version() == X509Version::V1 && certificate.extensions().is_empty();
        // Only webpki can evaluate name constraints.
        let is_unconstrained = issuer.name_constraints().is_ok_and(|it| it.is_none());

        let key = &issuer.public_key().subject_public_key.data;
        let content: &[u8] = certificate.tbs_certificate.as_ref();
        let signature = &certificate.signature_value.data;
        (is_plain_v1 || certificate.version() == X509Version::V3)
            && is_unconstrained
            && issuer.subject().as_raw() == certificate.issuer().as_raw()
            && self.algorithms.all.iter().any(|it| it.verify_signature(key, content, signature).is_ok())
    }
}

/// The variant chooses the alert for the other end, and the advice of [`crate::ConnectFault`].
impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        use webpki::Error as Why;
        let why = match refusal {
            Refusal::Flawed(_, flaw) => return CertificateError::from(flaw).into(),
            Refusal::NoChain(why) => why,
        };
        Self::InvalidCertificate(match why {
            Why::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
            Why::InvalidCertValidity => CertificateError::Expired,
            Why::CertNotValidYet { time, not_before } => {
                CertificateError::NotValidYetContext { time, not_before }
            }
            Why::UnknownIssuer => CertificateError::UnknownIssuer,
            Why::InvalidSignatureForPublicKey => CertificateError::BadSignature,
            Why::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
            other => CertificateError::Other(OtherError(Arc::new(other))),
        })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(end_entity, intermediates, Role::Server, now)?;
        // Version 1 has no place for the names of hosts.
        let parsed =
            ParsedCertificate::try_from(end_entity).map_err(|_| CertificateError::NotValidForName)?;
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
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
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(end_entity, intermediates, Role::Client, now)?;
        Ok(ClientCertVerified::assertion())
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
