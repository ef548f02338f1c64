//! A wall clock for the laboratory: it can be set ahead of the right time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::Clock;

/// Clones share the clock's error.
#[derive(Clone)]
pub struct JumpingClock {
    right: Arc<dyn Clock>,
    ahead_ms: Arc<AtomicU64>,
}

impl JumpingClock {
    pub fn new(right: Arc<dyn Clock>) -> Self {
        Self { right, ahead_ms: Arc::default() }
    }

    /// Sets the clock ahead by this many milliseconds. 0 makes it right again.
    pub fn jump(&self, ahead_ms: u64) {
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }
}

impl Clock for JumpingClock {
    fn now_ms(&self) -> u64 {
        self.right.now_ms().saturating_add(self.ahead_ms.load(Ordering::Relaxed))
    }
}
