//! `bellwether up`: a local cluster of real `serve` processes.
//!
//! [`plan`] chooses names, ports and directories, and stores them, so that a second `up` continues with the
//! same data. [`supervise`] is the only loop that changes the state of the nodes. It receives events from
//! [`child`] (one task per process), [`watch`] (a new leader), `control` (`bellwether node ...` in another
//! terminal), and from signals. Only [`event_log`] writes to the terminal.
//!
//! For the tests of an application, [`temporary`] provides free ports and a directory, and [`script`] runs them.

mod child;
mod event_log;
mod plan;
mod script;
mod supervise;
mod temporary;
mod watch;

use std::ffi::OsString;
use std::path::PathBuf;

use crate::cli::Failure;
use crate::cli::connect::endpoints;
use crate::cli::local::control::DEFAULT_DIR;
use bellwether_base::types::ElectionPolicy;

const EXAMPLES: &str = "\
Examples:
  bellwether up                                  start three nodes, or continue with their data
  bellwether up --temporary --run 'pytest -x'    run tests against a fresh cluster
  bellwether up -- --replication-delay-ms 100    delay replication, as in exercise 2

With --run or --output json, the nodes' log goes to up.log in the data directory.";

#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Up {
    /// The number of nodes [default: 3, or the number of the cluster in the data directory]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(plan::MAX_NODES)))]
    nodes: Option<u16>,

    /// The port of the first node. The other nodes use the ports after it [default: 4001]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,

    /// The directory for the cluster's data
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DIR)]
    data_dir: PathBuf,

    /// Use free ports and a new directory, which is deleted at the end, even after kill -9
    #[arg(long, conflicts_with_all = ["port", "data_dir"])]
    temporary: bool,

    /// Run this shell command when all nodes are ready, with BELLWETHER_ENDPOINT set. Then stop, with its exit code
    #[arg(long, value_name = "COMMAND", requires = "temporary")]
    run: Option<OsString>,

    /// With json, print one line with the endpoints when all nodes are ready, instead of their log
    #[arg(long, short, value_enum, value_name = "FORMAT", default_value_t = Output::Text)]
    output: Output,

    /// How a new leader is elected when the old one fails
    #[arg(long, value_enum, value_name = "POLICY")]
    election: Option<ElectionPolicy>,

    /// Use TLS, with certificates that `up` creates. A cluster that uses TLS continues to do so
    #[arg(long)]
    tls: bool,

    /// Turn on the lab: everyone who can open the web console can inject faults into the cluster. Never use it with
    /// important data
    #[arg(long)]
    lab: bool,

    /// More flags for `bellwether serve`, for every node
    #[arg(last = true, value_name = "SERVE FLAGS")]
    serve_flags: Vec<String>,

    #[arg(skip)]
    node_env: Vec<(&'static str, OsString)>,

    /// The variables that the nodes do not inherit.
    #[arg(skip)]
    hidden_env: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Output {
    Text,
    Json,
}

impl Up {
    pub(crate) fn run(mut self) -> Result<(), Failure> {
        let temporary = self.temporary.then(|| temporary::Temporary::new(self.nodes)).transpose()?;
        if let Some(temporary) = &temporary {
            (self.port, self.data_dir) = (Some(temporary.port), temporary.dir().to_owned());
            self.node_env = temporary.env().collect();
            self.hidden_env = temporary::foreign_variables();
        }

        let plan = plan::Plan::make(&self)?;
        endpoints::block_on(supervise::run(plan))
    }

    fn prints_json(&self) -> bool {
        self.output == Output::Json
    }

    /// Whether standard output is for a program, so that the nodes' log must go elsewhere.
    fn is_scripted(&self) -> bool {
        self.prints_json() || self.run.is_some()
    }
}
