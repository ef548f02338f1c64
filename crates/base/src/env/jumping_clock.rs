//! A wall clock for the lab, which can be set ahead of the real time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::Clock;

/// A clock with an adjustable offset. Clones share the offset.
#[derive(Clone)]
pub struct JumpingClock {
    inner: Arc<dyn Clock>,
    ahead_ms: Arc<AtomicU64>,
}

impl JumpingClock {
    pub fn new(inner: Arc<dyn Clock>) -> Self {
        Self { inner, ahead_ms: Arc::default() }
    }

    /// Sets the clock ahead by this many milliseconds. 0 restores the real time.
    pub fn jump(&self, ahead_ms: u64) {
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }
}

impl Clock for JumpingClock {
    fn now_ms(&self) -> u64 {
        self.inner.now_ms().saturating_add(self.ahead_ms.load(Ordering::Relaxed))
    }
}
