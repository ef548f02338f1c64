//! The command line.

use anyhow::Result;
use clap::{Parser, Subcommand};

const EXAMPLE: &str = "\
Example:
  bellwether-bench compare --heavy --quick --dir target/bench/data \\
      --bellwether target/release/bellwether --etcd ETCD
To load a cluster that runs already: bellwether bench";

/// Compares Bellwether with etcd and ZooKeeper, and checks the instructions of its hot parts
#[derive(Debug, Parser)]
#[command(name = "bellwether-bench", version, after_help = EXAMPLE, max_term_width = 100)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Check the ratios between instruction counts, which bench/instructions takes
    Instructions(crate::instructions::Instructions),
    /// Count the instructions of whole requests, and compare them with those of the last release
    RequestCost(crate::request_cost::RequestCost),
    /// Start clusters of each system in turn, measure them, and write a page
    Compare(Box<crate::compare::Compare>),
}

impl Cli {
    pub fn run(self) -> Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        match self.command {
            Command::Instructions(instructions) => instructions.run(),
            Command::RequestCost(cost) => runtime.block_on(cost.run()),
            Command::Compare(compare) => runtime.block_on(compare.run()),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
