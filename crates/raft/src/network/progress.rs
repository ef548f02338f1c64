//! The progress of a snapshot that this node sends or receives, for the log and the status.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time between two lines in the log about one transfer.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// The bytes that have arrived.
    pub bytes: u64,
    /// An estimate, because the snapshot is compressed while it is sent. `None` at the beginning.
    pub expected_bytes: Option<u64>,
    /// The average since the beginning.
    pub bytes_per_second: u64,
}

impl SnapshotProgress {
    pub fn seconds_left(&self) -> Option<u64> {
        let left = self.expected_bytes?.saturating_sub(self.bytes);
        (self.bytes_per_second > 0).then(|| left.div_ceil(self.bytes_per_second))
    }
}

impl fmt::Display for SnapshotProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mb = |bytes: u64| bytes as f64 / 1e6;
        write!(f, "{:.1} MB", mb(self.bytes))?;
        if let Some(expected) = self.expected_bytes {
            write!(f, " of about {:.1} MB", mb(expected))?;
        }
        write!(f, " at {:.1} MB/s", mb(self.bytes_per_second))?;
        self.seconds_left().map_or(Ok(()), |seconds| write!(f, ", {seconds} s left"))
    }
}

/// The slot in which a transfer publishes its progress. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ProgressSlot(Arc<Mutex<Option<SnapshotProgress>>>);

impl ProgressSlot {
    /// `None` if no transfer runs.
    pub(crate) fn get(&self) -> Option<SnapshotProgress> {
        *self.0.lock()
    }

    /// `what` begins each line in the log.
    pub(crate) fn begin(&self, what: String) -> Meter {
        let now = Instant::now();
        *self.0.lock() = Some(SnapshotProgress::default());
        Meter { slot: self.clone(), what, bytes: 0, began: now, logged: now }
    }
}

/// Measures one transfer, until it is dropped.
pub(crate) struct Meter {
    slot: ProgressSlot,
    what: String,
    bytes: u64,
    began: Instant,
    logged: Instant,
}

impl Meter {
    /// Notes that more bytes have arrived. An `expected_bytes` of 0 is unknown.
    pub(crate) fn add(&mut self, bytes: usize, expected_bytes: u64) {
        self.bytes += bytes as u64;
        let seconds = self.began.elapsed().max(Duration::from_millis(1)).as_secs_f64();
        let progress = SnapshotProgress {
            bytes: self.bytes,
            expected_bytes: (expected_bytes > 0).then(|| expected_bytes.max(self.bytes)),
            bytes_per_second: (self.bytes as f64 / seconds) as u64,
        };
        *self.slot.0.lock() = Some(progress);
        if self.logged.elapsed() >= LOG_INTERVAL {
            self.logged = Instant::now();
            tracing::info!("{}: {progress}", self.what);
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        *self.slot.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn progress_has_bytes_rate_and_time_left_while_the_transfer_runs() {
        let slot = ProgressSlot::default();
        let mut meter = slot.begin(String::new());
        tokio::time::advance(Duration::from_secs(4)).await;
        meter.add(10_000_000, 50_000_000);
        assert_eq!(
            slot.get().expect("it runs").to_string(),
            "10.0 MB of about 50.0 MB at 2.5 MB/s, 16 s left"
        );
        drop(meter);
        assert_eq!(slot.get(), None);
    }
}
