//! Distinguishes a busy disk from a broken one, by the entries that reach it.

use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::types::LogId;

/// A disk that completes no write for this time, although it has some, is broken. The leader must learn that
/// this node cannot write.
pub const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The last progress of the log's disk, as far as heartbeats have seen it.
pub struct DiskProgress {
    durable: Option<LogId>,
    at: Instant,
}

impl DiskProgress {
    pub fn new() -> Self {
        Self { durable: None, at: Instant::now() }
    }

    /// Notes that the disk has no write in progress.
    pub fn note_idle(&mut self) {
        self.at = Instant::now();
    }

    /// Whether the disk is broken, while it has a write in progress. `durable` is the last entry on disk.
    pub fn is_broken(&mut self, durable: Option<LogId>) -> bool {
        if self.durable != durable {
            *self = Self { durable, at: Instant::now() };
        }
        self.at.elapsed() >= DISK_STALL_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64) -> Option<LogId> {
        Some(LogId { term: 1, index })
    }

    #[tokio::test(start_paused = true)]
    async fn a_disk_is_broken_only_after_a_long_time_without_progress() {
        let mut progress = DiskProgress::new();
        for index in 0..10 {
            tokio::time::advance(DISK_STALL_TIMEOUT / 2).await;
            assert!(!progress.is_broken(entry(index)));
        }
        tokio::time::advance(DISK_STALL_TIMEOUT).await;
        assert!(progress.is_broken(entry(9)));
        progress.note_idle();
        assert!(!progress.is_broken(entry(9)));
    }
}
