//! Creates certificates for a test of TLS.
//!
//! There are two CAs: one for connections between clients and nodes, and one for connections among members.
//! So a client's certificate never makes its owner a member.

use std::fs;
use std::path::{Path, PathBuf};

use crate::cli::{Failure, cannot};
use bellwether_base::env::tls::issue::{Authority, Issued};

/// Names by which every node can be reached on its own machine.
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const AUTHORITY: &str = "ca";
const PEER_AUTHORITY: &str = "peer-ca";

/// Makes the certificates that are missing, and returns their paths.
pub(crate) fn make(
    dir: &Path,
    nodes: &[String],
    hosts: &[String],
    clients: &[String],
) -> Result<Vec<PathBuf>, Failure> {
    fs::create_dir_all(dir).map_err(cannot("create", dir))?;
    let mut writer = CertificateWriter { dir, made: Vec::new() };
    let authority = writer.authority(AUTHORITY)?;
    let peers = writer.authority(PEER_AUTHORITY)?;
    for node in nodes {
        let own = [node.as_str()].into_iter().chain(LOOPBACK_NAMES).chain(hosts.iter().map(String::as_str));
        let own: Vec<String> = own.map(str::to_owned).collect();
        writer.issue(&authority, node, node, &own)?;
        writer.issue(&peers, &format!("{node}.peer"), node, &own)?;
    }
    for client in clients {
        writer.issue(&authority, client, client, &[])?;
    }
    Ok(writer.made)
}

struct CertificateWriter<'a> {
    dir: &'a Path,
    made: Vec<PathBuf>,
}

impl CertificateWriter<'_> {
    fn files(&self, name: &str) -> (PathBuf, PathBuf) {
        (self.dir.join(format!("{name}.crt")), self.dir.join(format!("{name}.key")))
    }

    fn authority(&mut self, name: &str) -> Result<Authority, Failure> {
        let (certificate, key) = self.files(name);
        if !certificate.exists() {
            let (authority, issued) =
                Authority::create(&format!("Bellwether {name}")).map_err(Failure::error)?;
            self.store(&issued, name)?;
            return Ok(authority);
        }
        let read = |file: &Path| fs::read_to_string(file).map_err(cannot("read", file));
        let issued = Issued { certificate: read(&certificate)?, key: read(&key)? };
        Authority::from_pem(&issued).map_err(cannot("use", &certificate))
    }

    fn issue(&mut self, by: &Authority, file: &str, name: &str, hosts: &[String]) -> Result<(), Failure> {
        if self.files(file).0.exists() {
            return Ok(());
        }
        let issued = by.issue(name, hosts).map_err(|error| Failure::usage(format!("{name}: {error}")))?;
        self.store(&issued, file)
    }

    fn store(&mut self, issued: &Issued, name: &str) -> Result<(), Failure> {
        let (certificate, key) = self.files(name);
        issued.store(&certificate, &key).map_err(Failure::error)?;
        self.made.push(certificate);
        Ok(())
    }
}
