//! The TLS settings of a client.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use bellwether_x509::{DECRYPT_THE_KEY, Verifier, identity, verify_tls12_signature, verify_tls13_signature};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use crate::Error;

/// The nodes that the client trusts, and the certificate that it shows. By default, the client trusts the
/// system's CAs and shows no certificate. All files are PEM. A client reads them again when they change.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    /// The CA of the nodes' certificates. A directory is that of a Kubernetes TLS Secret: the client trusts its
    /// `ca.crt`, or without one its `tls.crt`.
    pub ca: Option<PathBuf>,
    /// This client's certificate and its key.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// Accepts any certificate. An attacker between the client and the node can then read and change
    /// everything.
    pub trusts_anybody: bool,
}

impl Tls {
    /// Whether the user has chosen any of these settings.
    pub fn is_set(&self) -> bool {
        self.ca.is_some() || self.certificate.is_some() || self.trusts_anybody
    }

    pub fn config(&self) -> Result<ClientConfig, Error> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let config =
            ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
        let config = config.map_err(|error| bad("TLS", &error))?;
        let config = match (&self.ca_file(), self.trusts_anybody) {
            (_, true) => config.dangerous().with_custom_certificate_verifier(AnyCertificate::of(&provider)),
            (Some(file), false) => {
                let verifier = Verifier::new(all_in(file)?, Vec::new(), &provider);
                let verifier = verifier.map_err(|why| bad(file.display(), &why))?;
                config.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
            }
            (None, false) => config.with_root_certificates(roots_of_system()),
        };
        let Some((certificate, key)) = &self.certificate else { return Ok(config.with_no_client_auth()) };
        let chain = all_in(certificate)?;
        let private = PrivateKeyDer::from_pem_file(key).map_err(|error| match error {
            pem::Error::NoItemsFound => unreadable(key, &DECRYPT_THE_KEY),
            error => unreadable(key, &error),
        })?;
        let identity =
            identity(chain, private, &provider).map_err(|error| bad(certificate.display(), &error))?;
        Ok(config.with_client_cert_resolver(identity))
    }

    fn ca_file(&self) -> Option<PathBuf> {
        let path = self.ca.as_ref()?;
        if !path.is_dir() {
            return Some(path.clone());
        }
        // Issuers that do not know their root leave the file out, or empty.
        let ca = path.join("ca.crt");
        Some(if ca.metadata().is_ok_and(|file| file.len() > 0) { ca } else { path.join("tls.crt") })
    }

    /// A fingerprint that changes whenever one of the files does. Pipes are left out, because they can be read only
    /// once.
    pub(crate) fn stamp(&self) -> Stamp {
        let ca = self.ca_file();
        let files =
            ca.iter().chain(self.certificate.iter().flat_map(|(certificate, key)| [certificate, key]));
        let stamp = |file: &PathBuf| {
            let metadata = file.metadata().ok().filter(|metadata| metadata.is_file())?;
            Some((metadata.modified().ok()?, metadata.len()))
        };
        files.map(stamp).collect()
    }
}

/// The modification time and the length of each file.
pub(crate) type Stamp = Vec<Option<(SystemTime, u64)>>;

fn roots_of_system() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    // Some systems have a few broken certificates, which are ignored.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

fn all_in(file: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let found = CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let found = found.map_err(|error| unreadable(file, &error))?;
    if found.is_empty() {
        Err(bad(file.display(), &"there is no certificate in it, in PEM"))
    } else {
        Ok(found)
    }
}

fn unreadable(file: &Path, error: &dyn Display) -> Error {
    bad(format!("cannot read {}", file.display()), error)
}

fn bad(what: impl Display, error: &dyn Display) -> Error {
    Error::invalid(format!("{what}: {error}"))
}

/// Accepts every certificate, whoever signed it, if the other end has its key.
#[derive(Debug)]
pub struct AnyCertificate(WebPkiSupportedAlgorithms);

impl AnyCertificate {
    pub fn of(provider: &CryptoProvider) -> Arc<Self> {
        Arc::new(Self(provider.signature_verification_algorithms))
    }
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
