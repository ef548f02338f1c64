//! Watching: a client gets every change of the keys it watches, from a chosen revision on, in
//! order, each exactly once.
//!
//! A change reaches its watchers in four steps:
//!
//! 1. The [`feed`] follows the applied log entries and reads each change from the store once.
//! 2. [`subject`] finds the groups of watchers that want the change. The change is encoded once
//!    ([`event`]) and added to each such [`group`].
//! 3. The [`state`] puts the watchers of the group into the queues of their streams.
//! 4. A [`WatchStream`] takes from its queue when its client is ready to read, as much as fits into
//!    one response.
//!
//! A watcher has no queue of events. It is only a position in history: the next revision that it
//! needs. Events that some watcher has not taken yet are kept once for all watchers, in a
//! [`window`] with one size limit for the node. A watcher that is further behind than the window
//! reads pages from the store until its position is inside the window again.
//!
//! Example: two clients watch key `a`, and one of them stops reading. The fast client takes each
//! event from memory. The events that the slow client has not read leave the window after a while;
//! when that client reads again, it gets them from the store. So a slow client costs only the response
//! that it is reading. If those of all clients take too much memory, long responses wait. The limits of a node are in [`limits`].
//!
//! No event is skipped. Compaction does not overtake the feed: the store keeps the changes that the
//! feed has not read yet. Only a snapshot from another member can replace the store before the feed
//! has read everything; then all watchers continue from the store. If a watch needs changes that
//! the store no longer has, the watch is cancelled.
//!
//! The session checks permissions (`session/watches.rs`).

mod event;
mod feed;
mod group;
pub mod limits;
mod previous;
mod state;
mod stream;
mod subject;
mod window;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use bellwether_base::metrics::Metrics;
use bellwether_base::types::Revision;
use bellwether_store::Store;

use self::limits::Limits;
use self::state::WatchState;

pub use self::stream::WatchStream;
pub use self::subject::Subject;

/// A client's request for one watch.
#[derive(Clone, Debug)]
pub struct WatchSpec {
    /// `None`: the hub chooses the id.
    pub id: Option<i64>,
    pub subject: Subject,
    /// `None`: the watch starts at the next revision.
    pub start: Option<Revision>,
    /// Report the current revision at intervals while the watch has no events.
    pub progress: bool,
}

/// The response to a successful [`WatchSpec`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreatedWatch {
    pub id: i64,
    /// The store's revision when the watch was created. A watch without a start begins after it.
    pub revision: Revision,
}

/// A message to one watcher, or to all watchers of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// Encoded events of whole revisions, in order. The watcher now has everything up to
    /// `revision`. `lags`: the store has more events for this watcher.
    Events { id: i64, events: Vec<Bytes>, revision: Revision, lags: bool },
    /// The watcher now has everything up to `revision`. `None`: this holds for all watchers of the stream.
    Progress { id: Option<i64>, revision: Revision },
    /// The watch is cancelled: it needs revisions before `oldest`, the oldest one that can still be watched.
    Compacted { id: i64, oldest: Revision },
}

/// The reason why this node ends a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchEndReason {
    /// The node stops, or has stopped applying entries. The client can continue on another member from the same
    /// revision.
    Stopping,
    /// This node's state is known to differ from the state of the other members.
    StateDiffers,
    /// The client must authenticate again.
    LoggedOut,
}

/// The reason why a stream or a watch was not created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RefusedWatch {
    #[error("the range ends before it starts")]
    NoKeys,
    #[error("the id is in use")]
    DuplicateId,
    #[error("this member has reached its maximum of {0} watch streams")]
    TooManyStreams(usize),
    #[error("this stream has reached its maximum of {0} watches")]
    TooManyOnStream(usize),
    #[error("this member has reached its maximum of {0} watches, or this client its share of them")]
    TooMany(usize),
    #[error("the keys of all watches on this member have reached their maximum of {0} bytes")]
    TooManyKeyBytes(usize),
}

/// All watches of one node. Clones share them.
#[derive(Clone)]
pub struct Hub {
    inner: Arc<Inner>,
}

struct Inner {
    store: Store,
    limits: Limits,
    state: Mutex<WatchState>,
    /// The oldest readable revision, as the feed has last seen it.
    compacted: tokio::sync::watch::Sender<Revision>,
}

impl Hub {
    pub fn new(store: Store, metrics: Arc<Metrics>, limits: Limits) -> Self {
        let state = Mutex::new(WatchState::new(limits.clone(), metrics, store.revision()));
        Self { inner: Arc::new(Inner { store, limits, state, compacted: Default::default() }) }
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.inner.limits
    }

    /// Opens a stream without watches.
    pub fn open_stream(&self) -> Result<WatchStream, RefusedWatch> {
        WatchStream::new(self.clone())
    }

    /// Ends all streams for as long as `is_suspended` holds.
    pub(crate) fn suspend(&self, is_suspended: bool) {
        self.inner.state.lock().suspend(is_suspended);
    }

    /// Ends all streams, including those that are opened later.
    pub fn end(&self, why: WatchEndReason) {
        self.inner.state.lock().end(why);
    }
}
