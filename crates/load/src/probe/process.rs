//! The CPU time and memory of processes.

use std::time::Duration;

use anyhow::{Context, Result};
use bellwether_base::env::platform::{self, Usage};

/// The user and system time that some processes have spent, with all their threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CpuTime(Duration);

impl CpuTime {
    /// The sum over these processes.
    pub fn of(pids: &[u32]) -> Result<Self> {
        pids.iter().map(|pid| Ok(usage(*pid)?.cpu_time)).sum::<Result<Duration>>().map(Self)
    }

    /// The time of this process.
    pub fn own() -> Result<Self> {
        Self::of(&[std::process::id()])
    }

    pub fn since(&self, before: &Self) -> Duration {
        self.0.saturating_sub(before.0)
    }
}

/// The memory of a process in RAM, in bytes.
pub fn resident_bytes(pid: u32) -> Result<u64> {
    Ok(usage(pid)?.resident_bytes)
}

/// The bytes that a process has written to disk since it started.
pub fn written_bytes(pid: u32) -> Result<u64> {
    platform::written_bytes(pid).with_context(|| cannot_measure(pid))
}

fn usage(pid: u32) -> Result<Usage> {
    platform::usage(pid).with_context(|| cannot_measure(pid))
}

fn cannot_measure(pid: u32) -> String {
    format!("cannot measure process {pid}: it does not run on this machine, or belongs to another user")
}
