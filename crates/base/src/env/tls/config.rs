//! The validated TLS settings.

use std::path::PathBuf;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum TlsVersion {
    #[default]
    #[value(name = "TLS1.2")]
    V1_2,
    #[value(name = "TLS1.3")]
    V1_3,
}

/// The certificate that this node presents on one kind of connection, and the certificates that it accepts there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificates {
    pub cert: PathBuf,
    pub key: PathBuf,
    pub trusted_ca: Option<PathBuf>,
    pub crl: Option<PathBuf>,
}

/// The valid settings. `None` means plaintext.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsConfig {
    pub clients: Option<Certificates>,
    pub members: Option<Certificates>,
    /// `AUTO_TLS`: true if the node makes the certificate for clients itself.
    pub is_auto: bool,
    /// `CLIENT_CERT_AUTH`
    pub client_cert_auth: bool,
    /// `TLS_MIN_VERSION`
    pub min_version: TlsVersion,
    /// `CIPHER_SUITES`, as the user wrote them.
    pub cipher_suites: Vec<String>,
}
