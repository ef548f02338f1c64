//! The memory and the open files of a process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bellwether_base::env::open_files::raise_limit;
use bellwether_base::env::platform;
use bellwether_load::probe::process;
use tokio::task::JoinHandle;

/// The time between two measurements. It finds every peak that lasts for a while.
const INTERVAL: Duration = Duration::from_millis(50);

/// The current memory of a process.
pub fn resident_bytes(pid: u32) -> u64 {
    process::resident_bytes(pid).expect("a process that runs")
}

/// The number of files and sockets that a process has open.
pub fn open_files(pid: u32) -> usize {
    platform::open_files(pid).expect("a process that runs")
}

/// Raises the soft limit of open files to the hard limit, and returns the limit.
pub fn raise_open_files_limit() -> u64 {
    raise_limit() as u64
}

/// The largest memory of a process since the measurement began.
pub struct Peak {
    most: Arc<AtomicU64>,
    task: JoinHandle<()>,
    pid: u32,
    start: u64,
}

impl Peak {
    pub fn watch(pid: u32) -> Self {
        let start = resident_bytes(pid);
        let most = Arc::new(AtomicU64::new(start));
        let watched = most.clone();
        let task = tokio::spawn(async move {
            loop {
                watched.fetch_max(resident_bytes(pid), Ordering::Relaxed);
                tokio::time::sleep(INTERVAL).await;
            }
        });
        Self { most, task, pid, start }
    }

    /// The largest growth in bytes since the measurement began.
    pub fn growth(&self) -> u64 {
        self.most.fetch_max(resident_bytes(self.pid), Ordering::Relaxed).max(resident_bytes(self.pid))
            - self.start
    }
}

impl Drop for Peak {
    fn drop(&mut self) {
        self.task.abort();
    }
}
