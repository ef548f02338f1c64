//! The memory, CPU time and files that this process uses, and the memory that it may use.

use rustix::process::{Resource, getrlimit};

use super::platform;
pub use super::platform::{CpuLimit, Segments, cpu_limit, memory_limit, tcp_segments};

/// The fields have the names that Prometheus uses.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ProcessUsage {
    pub resident_memory_bytes: u64,
    pub virtual_memory_bytes: u64,
    pub cpu_seconds: f64,
    pub open_files: u64,
    /// `None` if there is no limit.
    pub max_open_files: Option<u64>,
    /// Seconds since the Unix epoch.
    pub started_at: f64,
}

/// The memory that this process uses. It is cheaper than [`usage`], which counts the open files.
pub fn resident_bytes() -> Option<u64> {
    platform::usage(std::process::id()).map(|usage| usage.resident_bytes)
}

/// The memory of this process's container, or of the machine if that is less.
pub fn usable_memory() -> Option<u64> {
    let machine = platform::machine_memory().map(|machine| machine.total_bytes);
    memory_limit().into_iter().chain(machine).min()
}

/// Reads the usage of this process. Returns `None` if it is unavailable, as in a container without `/proc`.
pub fn usage() -> Option<ProcessUsage> {
    let pid = std::process::id();
    let usage = platform::usage(pid)?;
    Some(ProcessUsage {
        resident_memory_bytes: usage.resident_bytes,
        virtual_memory_bytes: usage.virtual_bytes,
        cpu_seconds: usage.cpu_time.as_secs_f64(),
        open_files: platform::open_files(pid)? as u64,
        max_open_files: getrlimit(Resource::Nofile).current,
        started_at: usage.started_at.as_secs_f64(),
    })
}
