//! `bellwether lab up`: runs a student's own cluster, with a web page that shows and breaks it.

use std::io::ErrorKind;

use bellwether_http::web;
use bellwether_lab::grader::live::{self, NODES};

use super::program::{ProgramArgs, print_finding};
use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call};
use crate::cli::ui::output;

const HELP: &str = "\
The command gets the same variables as under `bellwether lab grade`. Restarting a node runs your latest code. The \
nodes' data is gone when you stop the lab.

This is no sandbox: the command runs with your permissions.

Examples:
  bellwether lab up
  bellwether lab up -- python3 node.py";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Up {
    /// The port of the first node. The other nodes and the page use the three ports after it
    #[arg(long, value_name = "PORT", default_value_t = 4001)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(u16::MAX - NODES - 1)))]
    port: u16,

    #[command(flatten)]
    program: ProgramArgs,
}

impl Up {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let assignment = self.program.assignment()?;
        let (build, program) = (assignment.rules.build.as_deref(), assignment.program());
        let announce = || {
            output::note(format_args!(
                "Your nodes listen on the ports {} to {}. Open http://localhost:{}/ to watch and break them, and press Ctrl-C to stop.",
                self.port,
                self.port + NODES - 1,
                self.port + NODES
            ));
        };

        output::note("Starting three nodes. This is no sandbox: the command runs with your permissions.");
        let finding = endpoints::run(Call::Read, async {
            let ran = live::run(build, &program, self.port, web::file, announce).await;
            ran.map_err(|error| {
                let failure = Failure::error(format!("cannot start the lab: {error}"));
                match error.kind() {
                    ErrorKind::AddrInUse | ErrorKind::PermissionDenied => {
                        failure.hint("--port chooses other ports")
                    }
                    _ => failure,
                }
            })
        })?;
        print_finding(&finding)?;
        Err(Failure::passed(1))
    }
}
