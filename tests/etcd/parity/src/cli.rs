//! Parses the command line, runs the command, and prints the result.

use anyhow::Result;
use bellwether_parity::cluster::Programs;
use bellwether_parity::diff::run::{self, Diff};
use bellwether_parity::tours::Tours;
use bellwether_parity::with_cluster::WithCluster;
use clap::{Parser, Subcommand};

/// Sends the same requests to Bellwether and to a real etcd, and shows where the answers differ
#[derive(Debug, Parser)]
#[command(name = "bellwether-parity", version, max_term_width = 100)]
pub struct Cli {
    #[command(flatten)]
    programs: Programs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Send random sequences of requests to both, and compare every reply
    Diff(Diff),
    /// Run etcdctl on both, and compare every output
    Tours(Tours),
    /// Run a program beside three nodes, and kill the leader when the program asks for it
    WithCluster(WithCluster),
    /// Check that the comparison finds no difference between etcd and etcd, and finds every
    /// planted fault
    SelfTest {
        /// The number of sequences without a fault
        #[arg(long, default_value_t = 200)]
        sequences: u64,
    },
}

impl Cli {
    /// Returns whether everything passed.
    pub fn run(self) -> Result<bool> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            match self.command {
                Command::Diff(diff) => diff.run(&self.programs).await,
                Command::Tours(tours) => tours.run(&self.programs).await,
                Command::WithCluster(with) => with.run(&self.programs).await,
                Command::SelfTest { sequences } => run::self_test(&self.programs, sequences).await,
            }
        })
    }
}
