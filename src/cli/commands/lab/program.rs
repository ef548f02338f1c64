//! The flags that describe a student's node, for `lab grade` and `lab up`.

use std::ffi::OsString;
use std::time::Duration;

use bellwether_base::types::ElectionPolicy;
use bellwether_lab::grader::{Api, Finding, Program};

use crate::cli::Failure;
use crate::cli::connect::endpoints;
use crate::cli::ui::output;

/// A longer timeout would make grading take hours, and no process can meet a shorter one.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);
const MIN_TIMEOUT: Duration = Duration::from_millis(1);

#[derive(Debug, clap::Args)]
pub struct ProgramArgs {
    /// The chapters whose variables and routes your node has
    #[arg(long, value_enum, value_name = "API", default_value_t)]
    api: Api,

    /// The command that starts one node
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl ProgramArgs {
    /// Without a `timeout`, the node has that of its chapter.
    pub fn program(&self, election: ElectionPolicy, timeout: Option<Duration>) -> Program {
        let usual = match self.api {
            Api::Store => Duration::from_secs(6),
            Api::Consensus => Duration::from_millis(150),
        };
        Program { command: self.command.clone(), api: self.api, election, timeout: timeout.unwrap_or(usual) }
    }
}

pub fn timeout(text: &str) -> Result<Duration, String> {
    let time = Some(endpoints::duration(text)?).filter(|time| (MIN_TIMEOUT..=MAX_TIMEOUT).contains(time));
    time.ok_or("it must be from 1ms to 60s".to_owned())
}

/// Prints a finding between two empty lines. It contains the student's text.
pub fn print_finding(finding: &Finding) -> Result<(), Failure> {
    format!("\n{finding}\n\n")
        .lines()
        .try_for_each(|line| output::line(output::cell(&line.replace('\t', "    "))))
}
