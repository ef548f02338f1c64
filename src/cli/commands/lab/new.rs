//! `bellwether lab new`: writes a starter for a student's own node.

use std::path::PathBuf;

use bellwether_lab::grader::starter::{self, Language};

use crate::cli::ui::output;
use crate::cli::{Failure, cannot};

#[derive(Debug, clap::Args)]
pub(crate) struct New {
    /// The directory to write into. No file is replaced
    #[arg(value_name = "DIR")]
    directory: PathBuf,

    /// The language of your node
    #[arg(long, value_enum, ignore_case = true)]
    language: Language,
}

impl New {
    pub(crate) fn run(self) -> Result<(), Failure> {
        starter::write(&self.directory, self.language)
            .map_err(cannot("write a starter into", &self.directory))?;
        output::line(format_args!(
            "Wrote a starter into {}. README.md has your tasks, and {} is the file to edit.\n\
             In that directory, `bellwether lab grade` tests your node, and `bellwether lab up` shows it.",
            output::cell(&self.directory.to_string_lossy()),
            self.language.main_file()
        ))
    }
}
