//! The flags and the assignment file that describe a student's node.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bellwether_lab::grader::assignment::{self, Assignment, FILE_NAME};
use bellwether_lab::grader::{Api, Finding};

use crate::cli::connect::endpoints;
use crate::cli::ui::output;
use crate::cli::{Failure, cannot};

const MAX_ASSIGNMENT_BYTES: u64 = 1 << 20;

#[derive(Debug, clap::Args)]
pub(crate) struct ProgramArgs {
    /// The chapters whose variables and routes your node has [default: store]
    #[arg(long, value_enum, value_name = "API")]
    api: Option<Api>,

    /// The file with the command and the other settings, which flags override [default without a COMMAND:
    /// assignment.toml]
    #[arg(long, value_name = "FILE")]
    assignment: Option<PathBuf>,

    /// The command that starts one node
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl ProgramArgs {
    /// The assignment, with the command and the API of the flags.
    pub(crate) fn assignment(&self) -> Result<Assignment, Failure> {
        // A script that names its command must not depend on a file that a student has put into the directory.
        let usual = Some(Path::new(FILE_NAME)).filter(|path| self.command.is_empty() && path.exists());
        let mut assignment = self.assignment.as_deref().or(usual).map(read).transpose()?.unwrap_or_default();
        assignment.api = self.api.unwrap_or(assignment.api);
        if !self.command.is_empty() {
            assignment.command = self.command.clone();
        }

        if assignment.command.is_empty() {
            return Err(Failure::usage(format!(
                "no command starts the node: write one after `--`, or into {FILE_NAME}"
            ))
            .hint("`bellwether lab new DIR --language python` writes a starter with such a file"));
        }
        Ok(assignment)
    }
}

pub(crate) fn read(path: &Path) -> Result<Assignment, Failure> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_ASSIGNMENT_BYTES + 1).read_to_end(&mut bytes));
    let is_too_long = read.map_err(cannot("read", path))? as u64 > MAX_ASSIGNMENT_BYTES;
    let parsed =
        if is_too_long { Err("it is larger than 1 MiB".to_owned()) } else { Assignment::parse(bytes) };
    parsed.map_err(|why| Failure::usage(format!("{}: {why}", path.display())))
}

pub(crate) fn timeout(text: &str) -> Result<Duration, String> {
    assignment::checked_timeout(endpoints::duration(text)?)
}

/// Prints a finding between two empty lines. It contains the student's text.
pub(crate) fn print_finding(finding: &Finding) -> Result<(), Failure> {
    format!("\n{finding}\n\n")
        .lines()
        .try_for_each(|line| output::line(output::cell(&line.replace('\t', "    "))))
}
