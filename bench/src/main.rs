//! `bellwether-bench` has three subcommands:
//!
//! - `instructions` checks the instruction counts of the hot parts from callgrind ([`instructions`]).
//! - `request-cost` compares the instructions of whole requests with those of the last release ([`request_cost`]).
//! - `compare` starts clusters of each system in turn, loads them in the same way, stops their
//!   leaders, measures their memory, and writes the page with the ratios ([`compare`]).
//!
//! Everything runs on one thread, because this program shares its cores with the servers that it measures.

mod chart;
mod cli;
mod compare;
mod instructions;
mod number;
mod probe;
mod request_cost;

use std::process::ExitCode;

use clap::Parser;

fn main() -> ExitCode {
    match cli::Cli::parse().run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
