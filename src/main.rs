//! Parses the command line, runs the command, and turns its result into an exit code.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use bellwether_base::env::process::memory_limit;

/// `docs/adr/0014-mimalloc.md` explains why this replaces the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The milliseconds for which mimalloc keeps freed memory. The default is a second.
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";
/// The delays for memory limits below these sizes. In a second, a follower that catches up frees some 50 MiB, and a
/// leader with many large transactions twice as much.
const PURGE_DELAYS: [(u64, &str); 2] = [(256 << 20, "0"), (512 << 20, "10")];

fn main() -> ExitCode {
    bellwether_base::env::panics::abort_unless_parsing();
    bellwether::cli::answer_shell();
    let cli = bellwether::cli::Cli::of_process(std::env::args_os());
    if cli.is_node()
        && let Some(limit) = memory_limit()
        && let Some((_, delay)) = PURGE_DELAYS.iter().find(|(below, _)| limit < *below)
    {
        return_freed_memory_after(delay);
    }

    match cli.run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Executes this program again in the same process, because only a variable can configure mimalloc without `unsafe`.
/// Returns if the variable is set already, or if that fails.
fn return_freed_memory_after(delay: &str) {
    let mut arguments = std::env::args_os();
    if std::env::var_os(PURGE_DELAY).is_none()
        && let (Some(program), Some(name)) = (executed_path(), arguments.next())
    {
        let _ = Command::new(program).arg0(name).args(arguments).env(PURGE_DELAY, delay).exec();
    }
}

/// Links stay unresolved, because the path names the process: `pkill etcd` must find one that was started as `etcd`.
#[cfg(target_os = "linux")]
fn executed_path() -> Option<PathBuf> {
    use std::os::unix::ffi::OsStrExt;

    // A bare name would be looked up in the PATH.
    let path =
        std::path::absolute(std::ffi::OsStr::from_bytes(rustix::param::linux_execfn().to_bytes())).ok()?;
    // After `ld-linux.so PROGRAM`, the loader's own arguments are gone.
    (!path.file_name()?.as_bytes().starts_with(b"ld-")).then_some(path)
}

#[cfg(not(target_os = "linux"))]
fn executed_path() -> Option<PathBuf> {
    std::env::current_exe().ok()
}
