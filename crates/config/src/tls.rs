//! The settings of TLS, with the names that etcd uses.
//!
//! Clients and members share a port ([`bellwether_base::env::tls`]), so one certificate is enough. Members may have
//! another certificate, from a separate CA.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;

use super::validate::{SettingsCheck, parts};
use super::{Certificates, TlsConfig, TlsVersion};

#[derive(Clone, Debug, clap::Args)]
pub struct TlsSettings {
    /// The certificate of this node, in PEM, followed by its intermediate certificates. It turns on TLS:
    /// all URLs of the node then begin with https://
    #[arg(long, env = "BELLWETHER_CERT_FILE", value_name = "FILE")]
    pub cert_file: Option<PathBuf>,

    /// The private key of BELLWETHER_CERT_FILE, in PEM
    #[arg(long, env = "BELLWETHER_KEY_FILE", value_name = "FILE")]
    pub key_file: Option<PathBuf>,

    /// Require a client certificate that was signed by one of these CAs, in PEM
    #[arg(long, env = "BELLWETHER_TRUSTED_CA_FILE", value_name = "FILE")]
    pub trusted_ca_file: Option<PathBuf>,

    /// Use the common name of the client certificate as the user name, unless the client logs in
    #[arg(long, env = "BELLWETHER_CLIENT_CERT_AUTH", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub client_cert_auth: bool,

    /// Revocation lists (CRL) for client certificates, in PEM, or one list in DER
    #[arg(long, env = "BELLWETHER_CLIENT_CRL_FILE", value_name = "FILE")]
    pub client_crl_file: Option<PathBuf>,

    /// The certificate for connections to other members, in PEM [default: BELLWETHER_CERT_FILE]
    #[arg(long, env = "BELLWETHER_PEER_CERT_FILE", value_name = "FILE")]
    pub peer_cert_file: Option<PathBuf>,

    /// The private key of BELLWETHER_PEER_CERT_FILE, in PEM
    #[arg(long, env = "BELLWETHER_PEER_KEY_FILE", value_name = "FILE")]
    pub peer_key_file: Option<PathBuf>,

    /// Require a certificate from other members that was signed by one of these CAs and names their NODE_ID,
    /// or their host. Without this setting, only BELLWETHER_CLUSTER_SECRET_FILE identifies members
    #[arg(long, env = "BELLWETHER_PEER_TRUSTED_CA_FILE", value_name = "FILE")]
    pub peer_trusted_ca_file: Option<PathBuf>,

    /// For compatibility with etcd. BELLWETHER_PEER_TRUSTED_CA_FILE alone has the same effect
    #[arg(long, env = "BELLWETHER_PEER_CLIENT_CERT_AUTH", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub peer_client_cert_auth: bool,

    /// Revocation lists (CRL) for the certificates of members, in PEM, or one list in DER
    #[arg(long, env = "BELLWETHER_PEER_CRL_FILE", value_name = "FILE")]
    pub peer_crl_file: Option<PathBuf>,

    /// Create a self-signed certificate in DATA_DIR and use it. Only for tests
    #[arg(long, env = "BELLWETHER_AUTO_TLS", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub auto_tls: bool,

    /// The minimum version of TLS for clients. Members always use TLS 1.3
    #[arg(long, env = "BELLWETHER_TLS_MIN_VERSION", value_enum, value_name = "VERSION", default_value_t)]
    pub tls_min_version: TlsVersion,

    /// The cipher suites of TLS 1.2 that clients may use, comma separated. An empty list allows all secure
    /// ones. The cipher suites of TLS 1.3 are fixed
    #[arg(long, env = "BELLWETHER_CIPHER_SUITES", value_name = "SUITES", default_value = "")]
    pub cipher_suites: String,
}

impl TlsSettings {
    /// `auto` holds the paths of the certificate and the key that the node makes itself.
    pub(super) fn validate(&self, check: &mut SettingsCheck, auto: (PathBuf, PathBuf)) -> TlsConfig {
        let given = |file: &Option<PathBuf>| file.clone().filter(|file| !file.as_os_str().is_empty());
        let (cert, key) = (given(&self.cert_file), given(&self.key_file));
        let (peer_cert, peer_key) = (given(&self.peer_cert_file), given(&self.peer_key_file));
        let (ca, crl) = (given(&self.trusted_ca_file), given(&self.client_crl_file));
        let (peer_ca, peer_crl) = (given(&self.peer_trusted_ca_file), given(&self.peer_crl_file));
        let serves = cert.is_some() || self.auto_tls;
        let needs = [
            ("CERT_FILE", cert.is_some(), "KEY_FILE", key.is_some()),
            ("KEY_FILE", key.is_some(), "CERT_FILE", cert.is_some()),
            ("TRUSTED_CA_FILE", ca.is_some(), "CERT_FILE", serves),
            ("CLIENT_CERT_AUTH", self.client_cert_auth, "TRUSTED_CA_FILE", ca.is_some()),
            ("CLIENT_CRL_FILE", crl.is_some(), "TRUSTED_CA_FILE", ca.is_some()),
            ("PEER_CERT_FILE", peer_cert.is_some(), "PEER_KEY_FILE", peer_key.is_some()),
            ("PEER_KEY_FILE", peer_key.is_some(), "PEER_CERT_FILE", peer_cert.is_some()),
            ("PEER_TRUSTED_CA_FILE", peer_ca.is_some(), "PEER_CERT_FILE", serves || peer_cert.is_some()),
            ("PEER_CLIENT_CERT_AUTH", self.peer_client_cert_auth, "PEER_TRUSTED_CA_FILE", peer_ca.is_some()),
            ("PEER_CRL_FILE", peer_crl.is_some(), "PEER_TRUSTED_CA_FILE", peer_ca.is_some()),
        ];
        for (setting, is_set, needed, is_there) in needs {
            if is_set && !is_there {
                check.problem(setting, format!("this setting needs BELLWETHER_{needed}: set that, too"));
            }
        }
        if self.auto_tls && cert.is_some() {
            check.problem("AUTO_TLS", "BELLWETHER_CERT_FILE is set, too: use only one of them");
        }
        let own = cert.zip(key).or(self.auto_tls.then_some(auto));
        let to_members = peer_cert.zip(peer_key).or_else(|| own.clone());
        let certificates = |trusted_ca, crl| move |(cert, key)| Certificates { cert, key, trusted_ca, crl };
        let suites = parts(&self.cipher_suites);
        TlsConfig {
            clients: own.map(certificates(ca, crl)),
            members: to_members.map(certificates(peer_ca, peer_crl)),
            is_auto: self.auto_tls,
            client_cert_auth: self.client_cert_auth,
            min_version: self.tls_min_version,
            cipher_suites: suites.map(str::to_owned).collect(),
        }
    }
}
