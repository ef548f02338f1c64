//! Everything that differs between operating systems. No other module has platform-specific code.
//!
//! There are two implementations of the same functions. `linux` uses `/proc`, `O_DIRECT` and control groups.
//! `portable` works on any Unix, and is what macOS uses. On Linux, the same tests run
//! against both. Callers use the one that this module exports, for example `platform::usage(pid)`.
//!
//! A function returns `None` if the platform lacks a feature, and its caller then takes a slower path. That never
//! costs durability: without direct writes, the log writes to the page cache and calls `sync_data`, which is
//! `fcntl(F_FULLFSYNC)` on macOS. `O_DSYNC` would not do there, because it leaves the data in the drive's cache.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(test, not(target_os = "linux"), feature = "portable"))]
#[cfg_attr(test, allow(dead_code, unreachable_pub, reason = "on Linux, only tests use it"))]
pub(crate) mod portable;
#[cfg(test)]
mod tests;

use std::time::Duration;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;

/// The resources that a process uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    pub resident_bytes: u64,
    pub virtual_bytes: u64,
    /// User and system time, of all threads.
    pub cpu_time: Duration,
    /// The start of the process, since the Unix epoch.
    pub started_at: Duration,
}

/// The memory of the whole machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MachineMemory {
    pub total_bytes: u64,
    /// The memory that programs can still get without swapping, including the page cache.
    pub available_bytes: u64,
}

/// The CPU quota of a container or service.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CpuLimit {
    pub cores: f64,
    /// The total length of the periods in which the quota ran out.
    pub throttled: Duration,
}

/// The TCP segments that all processes of a network namespace have sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segments {
    pub sent: u64,
    pub retransmitted: u64,
}
