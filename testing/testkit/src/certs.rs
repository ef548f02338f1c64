//! Certificates for tests: valid ones from `bellwether certs`, and others that a node must refuse.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use bellwether_client::Tls;
use tempfile::TempDir;
use tokio_rustls::TlsConnector;

pub struct Certs {
    dir: TempDir,
    /// The names of the nodes that have certificates.
    nodes: Vec<String>,
    /// Additional settings for every node, whose files are in this directory.
    more: Vec<(&'static str, &'static str)>,
}

impl Certs {
    pub fn make() -> Self {
        Self::for_nodes(3)
    }

    /// Certificates for the first `count` nodes of a cluster.
    pub fn for_nodes(count: usize) -> Self {
        let certs = Self::empty((1..=count).map(|i| format!("node-{i}")).collect());
        certs.issue(&[]);
        certs
    }

    fn empty(nodes: Vec<String>) -> Self {
        Self { dir: tempfile::tempdir().expect("a temporary directory"), nodes, more: Vec::new() }
    }

    /// Other certificates for the same nodes. Members get a new CA, and clients keep theirs.
    pub fn successors(&self) -> Self {
        let next = Self::empty(self.nodes.clone());
        for file in ["ca.crt", "ca.key"] {
            fs::copy(self.path(file), next.path(file)).expect("the CA of the clients");
        }
        next.issue(&[]);
        next
    }

    /// Adds a setting with the path of a file to every node.
    pub fn with(mut self, setting: &'static str, file: &'static str) -> Self {
        self.more.push((setting, file));
        self
    }

    /// Runs `bellwether certs`, which creates the missing certificates.
    pub fn issue(&self, arguments: &[&str]) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_bellwether"));
        command.arg("certs").arg(self.dir.path()).args(arguments);
        let made = command.args(self.nodes.iter().flat_map(|node| ["--node", node.as_str()])).output();
        let made = made.expect("the binary runs");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    pub fn read(&self, file: &str) -> Vec<u8> {
        fs::read(self.path(file)).expect("a certificate or a key")
    }

    /// Replaces a file. The new file is renamed, so that a node never reads half of it.
    pub fn replace(&self, file: &str, content: &[u8]) {
        fs::write(self.path("new"), content).expect("written");
        fs::rename(self.path("new"), self.path(file)).expect("renamed");
    }

    /// The settings of a node.
    pub fn env_of(&self, node: &str) -> Vec<(String, String)> {
        let own = [
            ("CERT_FILE", ".crt"),
            ("KEY_FILE", ".key"),
            ("PEER_CERT_FILE", ".peer.crt"),
            ("PEER_KEY_FILE", ".peer.key"),
        ];
        let own = own.map(|(setting, ending)| (setting, format!("{node}{ending}")));
        let ca = ("PEER_TRUSTED_CA_FILE", "peer-ca.crt".to_owned());
        let more = self.more.iter().map(|(setting, file)| (*setting, (*file).to_owned()));
        let all = own.into_iter().chain([ca]).chain(more);
        all.map(|(setting, file)| (setting.to_owned(), self.path(&file).display().to_string())).collect()
    }

    /// A client that trusts the CA of the nodes, and shows this certificate if there is one.
    pub fn client(&self, shows: Option<&str>) -> TlsConnector {
        self.speaker("ca.crt", shows, &[])
    }

    /// A client with any CA and its own protocols.
    pub fn speaker(&self, trusts: &str, shows: Option<&str>, protocols: &[&str]) -> TlsConnector {
        let pair = |name: &str| (self.path(&format!("{name}.crt")), self.path(&format!("{name}.key")));
        let tls = Tls { ca: Some(self.path(trusts)), certificate: shows.map(pair), ..Tls::default() };
        let mut config = tls.config().expect("certificates and a key");
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        TlsConnector::from(Arc::new(config))
    }
}
