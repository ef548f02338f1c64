//! `bellwether node`, such as `bellwether node kill node-1`: sends a request to the `up` that runs in a
//! directory.

use std::path::PathBuf;

use crate::cli::Failure;
use crate::cli::local::control::{self, DEFAULT_DIR};
use crate::cli::ui::{complete, output};
use bellwether_base::env::supervisor::{NodeAction, Request};

#[derive(Debug, clap::Args)]
pub(crate) struct Node {
    /// The action: kill (-9), stop (finishes requests first), start, restart, pause (freezes the process),
    /// resume, wipe (deletes its data), add (a new member), remove (permanently), list
    #[arg(value_enum)]
    action: NodeAction,

    /// The node, such as node-1
    #[arg(add = complete::members())]
    name: Option<String>,

    /// The data directory of `up`
    #[arg(long, env = "BELLWETHER_UP_DIR", value_name = "DIR", default_value = DEFAULT_DIR)]
    data_dir: PathBuf,
}

impl Node {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if self.name.is_none() && !matches!(self.action, NodeAction::Add | NodeAction::List) {
            return Err(Failure::usage("no node given; name one, such as node-1"));
        }
        let request =
            Request { action: self.action, node: self.name.unwrap_or_default(), awaits_ready: true };
        let done = control::ask(&self.data_dir, &request)?;
        output::done(done.text)
    }
}
