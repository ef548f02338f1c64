//! Certificates from `bellwether certs`, for the nodes of either system and for their clients.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use bellwether_client::Tls;
use rustls::ClientConfig;
use tempfile::TempDir;
use tokio_rustls::TlsConnector;

use crate::cluster::{NODES, node_name};
use crate::{empty_dir, program, temporary_dir};

/// A directory with certificates, which is removed when the last clone is dropped.
#[derive(Clone)]
pub struct Certs {
    dir: Arc<TempDir>,
    /// The number of nodes that have certificates.
    nodes: usize,
    /// Additional settings for every node.
    more: Vec<(String, String)>,
}

impl Certs {
    pub fn make() -> Self {
        Self::for_nodes(NODES)
    }

    /// Certificates for the first `count` nodes of a cluster.
    pub fn for_nodes(count: usize) -> Self {
        let certs = Self::empty(temporary_dir(), count);
        certs.issue(&[]);
        certs
    }

    /// Lets `bellwether` create certificates in `dir`, for three nodes and for the users in `clients`.
    pub fn create(bellwether: &Path, dir: &Path, clients: &[&str]) -> Result<Self> {
        let certs = Self::empty(empty_dir(dir)?, NODES);
        let arguments: Vec<&str> = clients.iter().flat_map(|client| ["--client", *client]).collect();
        certs.issue_by(bellwether, &arguments)?;
        Ok(certs)
    }

    fn empty(dir: TempDir, nodes: usize) -> Self {
        Self { dir: Arc::new(dir), nodes, more: Vec::new() }
    }

    /// Other certificates for the same nodes. Members get a new CA, and clients keep theirs.
    pub fn with_new_peer_ca(&self) -> Self {
        let next = Self::empty(temporary_dir(), self.nodes);
        for file in ["ca.crt", "ca.key"] {
            fs::copy(self.path(file), next.path(file)).expect("the CA of the clients");
        }
        next.issue(&[]);
        next
    }

    /// Adds a setting with the path of a file to every node.
    pub fn with(mut self, setting: &str, file: &str) -> Self {
        self.more.push(self.setting(setting, file));
        self
    }

    /// Makes the nodes require a certificate from every client.
    pub fn with_client_cert_auth(mut self) -> Self {
        self.more.push(("CLIENT_CERT_AUTH".to_owned(), "true".to_owned()));
        self.with("TRUSTED_CA_FILE", "ca.crt")
    }

    /// Runs `bellwether certs`, which creates the missing certificates.
    pub fn issue(&self, arguments: &[&str]) {
        self.issue_by(&program(), arguments).expect("certificates");
    }

    fn issue_by(&self, bellwether: &Path, arguments: &[&str]) -> Result<()> {
        let mut command = Command::new(bellwether);
        command.arg("certs").arg(self.dir()).args(arguments).env_clear();
        command.args((0..self.nodes).map(|i| format!("--node={}", node_name(i))));
        let made = command.output().with_context(|| format!("starting {}", bellwether.display()))?;
        ensure!(made.status.success(), "certs: {}: {}", made.status, String::from_utf8_lossy(&made.stderr));
        Ok(())
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    pub fn read(&self, file: &str) -> Vec<u8> {
        fs::read(self.path(file)).expect("a certificate or a key")
    }

    /// Replaces a file. The new file is renamed, so that a node never reads half of it.
    pub fn replace(&self, file: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path("new"), content).expect("written");
        fs::rename(self.path("new"), self.path(file)).expect("renamed");
    }

    /// The settings of a node. They are named after etcd's flags.
    pub fn env_of(&self, node: &str) -> Vec<(String, String)> {
        let own = [
            ("CERT_FILE", ".crt"),
            ("KEY_FILE", ".key"),
            ("PEER_CERT_FILE", ".peer.crt"),
            ("PEER_KEY_FILE", ".peer.key"),
        ];
        let own = own.map(|(setting, ending)| self.setting(setting, &format!("{node}{ending}")));
        let ca = self.setting("PEER_TRUSTED_CA_FILE", "peer-ca.crt");
        own.into_iter().chain([ca]).chain(self.more.iter().cloned()).collect()
    }

    fn setting(&self, name: &str, file: &str) -> (String, String) {
        (name.to_owned(), self.path(file).display().to_string())
    }

    /// A client that trusts the CA of the nodes, and presents the certificate `identity` if there is one.
    pub fn client(&self, identity: Option<&str>) -> TlsConnector {
        self.connector("ca.crt", identity, &[])
    }

    /// A client with any CA and its own protocols.
    pub fn connector(&self, ca_file: &str, identity: Option<&str>, protocols: &[&str]) -> TlsConnector {
        let mut config = self.config(ca_file, identity).expect("certificates and a key");
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        TlsConnector::from(Arc::new(config))
    }

    /// The configuration of a client that trusts the CA in this file, and presents the certificate `identity`.
    pub fn config(&self, ca_file: &str, identity: Option<&str>) -> Result<ClientConfig> {
        let pair = |name: &str| (self.path(&format!("{name}.crt")), self.path(&format!("{name}.key")));
        let tls = Tls { ca: Some(self.path(ca_file)), certificate: identity.map(pair), ..Tls::default() };
        Ok(tls.config()?)
    }
}
