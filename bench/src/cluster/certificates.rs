//! Certificates for the servers of both systems and for their clients, made by `bellwether certs`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use bellwether_client::Tls;
use bellwether_load::target::Access;

use super::NODES;

/// The certificates, in a directory that is removed when this value is dropped.
#[derive(Debug)]
pub struct Certificates {
    dir: PathBuf,
    /// True if clients must also show a certificate.
    pub asks_clients: bool,
}

impl Certificates {
    /// `clients` are the names of users.
    pub fn make(bellwether: &Path, dir: &Path, clients: &[&str], asks_clients: bool) -> Result<Self> {
        let made = Self { dir: dir.to_owned(), asks_clients };
        let mut command = Command::new(bellwether);
        command.arg("certs").arg(dir).env_clear().stdin(Stdio::null()).stdout(Stdio::null());
        for node in 1..=NODES {
            command.arg("--node").arg(name(node));
        }
        command.args(clients.iter().map(|client| format!("--client={client}")));
        let status = command.status().with_context(|| format!("starting {}", bellwether.display()))?;
        ensure!(status.success(), "{} certs: {status}", bellwether.display());
        Ok(made)
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The certificate of the CA that clients trust.
    pub fn authority(&self) -> PathBuf {
        self.dir.join("ca.crt")
    }

    /// The access for clients that trust the servers and show the certificate of this user.
    pub fn access(&self, user: Option<&str>) -> Result<Access> {
        let certificate = user.map(|user| self.pair(user).into());
        let tls = Tls { ca: Some(self.authority()), certificate, ..Tls::default() };
        Ok(Access { tls: Some(Arc::new(tls.config()?)), token: None })
    }

    fn pair(&self, name: &str) -> [PathBuf; 2] {
        ["crt", "key"].map(|kind| self.dir.join(format!("{name}.{kind}")))
    }

    /// The flags of etcd for these certificates, after which Bellwether's settings are named. The first node
    /// is 0.
    pub(super) fn flags(&self, node: usize) -> Vec<(&'static str, PathBuf)> {
        let name = name(node + 1);
        let ([own, key], [peer, peer_key]) = (self.pair(&name), self.pair(&format!("{name}.peer")));
        let mut flags = vec![
            ("cert-file", own),
            ("key-file", key),
            ("peer-cert-file", peer),
            ("peer-key-file", peer_key),
            ("peer-trusted-ca-file", self.dir.join("peer-ca.crt")),
        ];
        if self.asks_clients {
            flags.push(("trusted-ca-file", self.authority()));
        }
        flags
    }
}

impl Drop for Certificates {
    fn drop(&mut self) {
        // A remaining directory does no harm.
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

fn name(node: usize) -> String {
    format!("node-{node}")
}

/// The scheme of a URL.
pub(super) fn scheme(certificates: Option<&Certificates>) -> &'static str {
    if certificates.is_some() { "https" } else { "http" }
}
