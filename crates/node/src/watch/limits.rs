//! The limits on what watches may cost a node, each with its reason.

use std::time::Duration;

use crate::budget::Budget;
use crate::config::Memory;
use bellwether_store::PageLimit;

/// Streams open at the same time. Each is an HTTP/2 stream with its own buffers, about 10 KiB.
pub(crate) const MAX_STREAMS: usize = 10_000;
/// Watches on one stream, where an etcd client puts all of its own. Closing a stream removes all its watches
/// under one lock, while the other streams wait.
pub(crate) const MAX_WATCHES_PER_STREAM: usize = 100_000;
/// The keys and range ends of all watches together may have this many bytes for each watch that the node allows,
/// but at least [`MIN_KEY_BYTES`].
const KEY_BYTES_PER_WATCH: usize = 128;
const MIN_KEY_BYTES: usize = 64 << 20;
/// Entries in the queue that says which events the window drops first. Each entry stands for a
/// piece of one group's events.
pub(crate) const WINDOW_PIECES: usize = 1 << 16;
/// A response takes events of further revisions until it has this many bytes. A single revision is
/// never split here.
pub(crate) const RESPONSE_BYTES: usize = 64 << 10;
/// Progress requests that a stream may have open. Further requests are dropped, as in etcd; the
/// client can ask again.
pub(crate) const MAX_BOOKMARKS: usize = 16;
/// Changes that the feed reads from the store at once. The read holds the store's
/// lock for about a millisecond.
pub(crate) const FEED_PAGE: PageLimit = PageLimit { rows: 1_000, bytes: 4 << 20 };
/// Changes that a slow watcher reads from the store at once, before other watchers get their turn.
pub(crate) const CATCH_UP_PAGE: PageLimit = PageLimit { rows: 500, bytes: 256 << 10 };
/// A client can ask that its stream ends when there is no leader. The stream ends after this member
/// has known no leader for this many election timeouts, as in etcd.
pub(crate) const LEADERLESS_ELECTIONS: u32 = 3;
/// Wait time for a client that is refused a stream. It should try another member first.
pub const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The limits of one hub: the constants above and the values of the configuration.
#[derive(Clone, Debug)]
pub struct Limits {
    pub streams: usize,
    pub watches_per_stream: usize,
    pub watches: usize,
    pub key_bytes: usize,
    /// Bytes of encoded events for all watchers together: [`Memory::watch_bytes`].
    pub window_bytes: usize,
    pub window_pieces: usize,
    pub response_bytes: usize,
    /// Counts the responses that clients have not read. A long one is only made while it has room.
    pub unread: Budget,
    /// The previous values of one revision, which are held three times on their way to a client.
    pub previous_bytes: usize,
    pub feed_page: PageLimit,
    pub catch_up_page: PageLimit,
    /// How often a watch without events reports the revision, if its client asked for that.
    pub progress_interval: Duration,
}

impl Limits {
    pub fn new(memory: &Memory, progress_interval: Duration) -> Self {
        Self {
            streams: MAX_STREAMS,
            watches_per_stream: MAX_WATCHES_PER_STREAM,
            watches: memory.watches,
            key_bytes: MIN_KEY_BYTES.max(memory.watches * KEY_BYTES_PER_WATCH),
            window_bytes: memory.watch_bytes,
            window_pieces: WINDOW_PIECES,
            response_bytes: RESPONSE_BYTES,
            unread: Budget::new(memory.stream_bytes),
            previous_bytes: memory.request_bytes / 4,
            feed_page: FEED_PAGE,
            catch_up_page: CATCH_UP_PAGE,
            progress_interval,
        }
    }

    /// The limits for the contenders of locks and elections. Each is a long call with two watches, so the limit of
    /// long calls bounds them.
    pub(crate) fn for_contenders(&self) -> Self {
        let unread = Budget::new(usize::MAX);
        Self { streams: usize::MAX, watches: usize::MAX, key_bytes: usize::MAX, unread, ..self.clone() }
    }
}
