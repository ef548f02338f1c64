//! `bellwether completions` and `bellwether man`: files that a package contains in addition to the program.

use std::path::PathBuf;

use clap::CommandFactory;
use clap_complete::Shell;

use crate::cli::ui::{complete, output};
use crate::cli::{Cli, Failure, cannot};

#[derive(Debug, clap::Args)]
pub(crate) struct Completions {
    /// The shell that will load the script
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(self) -> Result<(), Failure> {
        output::bytes(&complete::script(&self.shell.to_string())?)
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Man {
    /// The directory for the pages. It is created if it is missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

impl Man {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let written = std::fs::create_dir_all(&self.directory)
            .and_then(|()| clap_mangen::generate_to(Cli::command(), &self.directory));
        written.map_err(cannot("write the pages to", &self.directory))
    }
}
