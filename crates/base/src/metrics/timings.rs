//! The number and the total of some durations, for means of a recent period.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Durations since the start.
#[derive(Debug, Default)]
pub struct Timings {
    count: AtomicU64,
    micros: AtomicU64,
}

/// The state of [`Timings`] or of a histogram at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Total {
    pub count: u64,
    pub seconds: f64,
}

impl Timings {
    pub fn note(&self, time: Duration) {
        self.micros.fetch_add(time.as_micros() as u64, Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    pub fn total(&self) -> Total {
        let count = self.count.load(Ordering::Relaxed);
        Total { count, seconds: self.micros.load(Ordering::Relaxed) as f64 / 1e6 }
    }
}

impl Total {
    /// The mean, in seconds, of the durations since `earlier`. `None` means that there were none.
    pub fn mean_since(self, earlier: Self) -> Option<f64> {
        let count = self.count.checked_sub(earlier.count).filter(|count| *count > 0)?;
        Some((self.seconds - earlier.seconds) / count as f64)
    }
}
