//! Tells replication whether another log entry is about to follow.
//!
//! Every message to a follower names the last commit. If a write already waits on the leader, its entry will bring
//! that news in a moment, which under load saves half of the messages. Otherwise the news must go at once, because
//! the follower's watches and reads wait for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts the writes that this node has accepted, but not yet proposed. Clones share the count.
#[derive(Clone, Default)]
pub struct UpcomingWrites(Arc<AtomicUsize>);

/// One of them, until it is dropped.
pub struct UpcomingWrite(Arc<AtomicUsize>);

impl UpcomingWrites {
    pub fn announce(&self) -> UpcomingWrite {
        self.0.fetch_add(1, Ordering::Relaxed);
        UpcomingWrite(self.0.clone())
    }

    pub fn any(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

impl Drop for UpcomingWrite {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
