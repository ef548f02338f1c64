//! `bellwether certs`: makes certificates for a first try of TLS.

use std::path::PathBuf;

use crate::cli::Failure;
use crate::cli::local::certificates;
use crate::cli::ui::output;
use bellwether_base::types::MemberName;

const EXAMPLE: &str = "\
Example:
  bellwether certs --host 10.0.0.5 --host kv.example.org --client alice
  bellwether serve --cert-file certs/node-1.crt --key-file certs/node-1.key \\
    --peer-cert-file certs/node-1.peer.crt --peer-key-file certs/node-1.peer.key \\
    --peer-trusted-ca-file certs/peer-ca.crt
  curl --cacert certs/ca.crt https://localhost:4000/status

Existing files are not changed. The private keys of the CAs are in the same directory, not \
encrypted. In production, use certificates of your own CA.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLE)]
pub(crate) struct Certs {
    /// The directory for the certificates
    #[arg(default_value = "./certs")]
    dir: PathBuf,

    /// The NODE_ID of a node that gets a certificate. Repeat the flag for more nodes
    #[arg(long = "node", value_name = "NAME", default_values = ["node-1", "node-2", "node-3"])]
    nodes: Vec<String>,

    /// One more host name or IP address of the nodes. Repeat the flag for more
    #[arg(long = "host", value_name = "HOST")]
    hosts: Vec<String>,

    /// A user who gets a client certificate. Repeat the flag for more users
    #[arg(long = "client", value_name = "USER", default_values = ["root"])]
    clients: Vec<String>,
}

impl Certs {
    pub(crate) fn run(self) -> Result<(), Failure> {
        for name in self.nodes.iter().chain(&self.clients) {
            // The name becomes part of a file name.
            MemberName::parse(name).map_err(Failure::usage)?;
        }
        let made = certificates::make(&self.dir, &self.nodes, &self.hosts, &self.clients)?;
        if made.is_empty() {
            return output::line(format_args!("All files already exist in {}", self.dir.display()));
        }
        made.iter().try_for_each(|file| output::done(file.display()))
    }
}
