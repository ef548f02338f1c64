//! `bellwether up`: a local cluster of real `serve` processes.
//!
//! [`plan`] chooses names, ports and directories, and stores them, so that a second `up` continues with the
//! same data. [`supervise`] is the only loop that changes the state of the nodes. It receives events from
//! [`child`] (one task per process), [`watch`] (a new leader), `control` (`bellwether node ...` in another
//! terminal), and from signals. Only [`event_log`] writes to the terminal.

mod child;
mod event_log;
mod plan;
mod supervise;
mod watch;

use std::path::PathBuf;

use crate::cli::Failure;
use crate::cli::connect::endpoints;
use crate::cli::local::control::DEFAULT_DIR;
use bellwether_base::types::ElectionPolicy;

#[derive(Clone, Debug, clap::Args)]
pub struct Up {
    /// The number of nodes [default: 3, or the number of the cluster in the data directory]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(plan::MAX_NODES)))]
    nodes: Option<u16>,

    /// The port of the first node. The other nodes use the ports after it [default: 4001]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,

    /// The directory for the cluster's data
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DIR)]
    data_dir: PathBuf,

    /// How a new leader is elected when the old one fails
    #[arg(long, value_enum, value_name = "POLICY")]
    election: Option<ElectionPolicy>,

    /// Use TLS, with certificates that `up` creates. A cluster that uses TLS continues to do so
    #[arg(long)]
    tls: bool,

    /// Turn on the laboratory: everyone who can open the web page of the cluster can cause faults in it.
    /// Never use it with important data
    #[arg(long)]
    lab: bool,

    /// More flags for `bellwether serve`, for every node
    #[arg(last = true, value_name = "SERVE FLAGS")]
    serve_flags: Vec<String>,
}

impl Up {
    pub fn run(self) -> Result<(), Failure> {
        let plan = plan::Plan::make(&self)?;
        endpoints::run_to_the_end(supervise::run(plan))
    }
}
