//! Parses the command line, runs the command, and turns its result into an exit code.

use std::process::ExitCode;

/// `docs/adr/0014-mimalloc.md` explains why this replaces the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    bellwether_base::env::panics::abort_unless_parsing();
    bellwether::cli::answer_shell();
    match bellwether::cli::Cli::of_process(std::env::args_os()).run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}
