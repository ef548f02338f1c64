//! Tracks what one connection is doing, and decides when it has timed out.
//!
//! The stream and the service report what happens: bytes arrived, a request began, a reply was sent. The
//! connection's task asks for the deadline. For example, a client that connects and sends nothing is cut off
//! after [`first_byte_timeout`](Limits::first_byte_timeout).
//!
//! One mechanism covers the first byte, the head of a request, the pause between requests, and a reply that
//! nobody reads, for HTTP/1.1 and HTTP/2. No request has to set up and cancel a timer of its own. hyper's
//! timer for request heads would also end the pause between two requests, which may be much longer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use axum::body::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::preface::ConnectionKind;
use bellwether_api::limits::Limits;
use bellwether_node::SMALL_BYTES;

/// A connection that takes fewer bytes between two checks gets nothing but pings and small replies.
const MIN_READ_BYTES: usize = 4096;

/// The timeout that closed a connection. Its strings are labels of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeoutReason {
    Silent,
    SlowHead,
    Idle,
    SlowRequest,
    Unread,
    /// It has stopped reading while others wait for the memory of its reply.
    Stalled,
}

impl TimeoutReason {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            TimeoutReason::Silent => "silent_connection",
            TimeoutReason::SlowHead => "slow_head",
            TimeoutReason::Idle => "idle_connection",
            TimeoutReason::SlowRequest => "slow_request",
            TimeoutReason::Unread | TimeoutReason::Stalled => "unread_stream",
        }
    }

    /// The end of an idle connection is routine. All other reasons count as refusals.
    pub(crate) fn is_refusal(self) -> bool {
        self != TimeoutReason::Idle
    }
}

/// The effect of a request on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// A request of a client. It has a deadline, and a stopping server waits for it.
    Request,
    /// A unary call of another member. It has a deadline, too.
    Call,
    /// A stream of another member, which may last forever.
    Stream,
    /// A client's request that moves much data. It has no deadline as long as the client reads the reply. A
    /// stopping server waits for it.
    Transfer,
    /// A client's stream, or a call that waits for others. It may also last forever, as long as the client
    /// reads the reply. A stopping server does not wait for it.
    Endless,
}

impl RequestKind {
    /// Whether a stopping server waits for the reply.
    fn is_awaited(self) -> bool {
        matches!(self, RequestKind::Request | RequestKind::Transfer)
    }
}

/// The time since which a reply without a deadline has been unread. `None` while the client reads, or while
/// there is nothing to read.
#[derive(Clone, Debug, Default)]
struct Unread(Arc<Mutex<Option<Instant>>>);

/// The number of client requests without a complete reply, over all connections. A draining server waits
/// until it is zero.
#[derive(Clone, Debug, Default)]
pub(crate) struct InflightRequests(Arc<AtomicUsize>);

impl InflightRequests {
    pub(crate) fn is_idle(&self) -> bool {
        self.0.load(Ordering::Acquire) == 0
    }
}

/// The state of one connection, shared by its stream, its service and its task.
pub(crate) struct Activity {
    deadlines: Mutex<Deadlines>,
    busy: InflightRequests,
    /// Cancelled when no more requests may begin on this connection.
    closing: CancellationToken,
    is_peer_check_due: AtomicBool,
    /// The bytes that were sent since the last check.
    sent: AtomicUsize,
    /// Each long part of a reply has a clone until it is sent.
    unsent: Arc<()>,
}

/// The events of one connection and their times. The rules for deadlines depend on nothing else.
struct Deadlines {
    has_received: bool,
    /// The time at which the client last sent something, or connected.
    received_at: Instant,
    /// The kind of the connection, once the client has sent its first bytes.
    connection_kind: Option<ConnectionKind>,
    /// For HTTP/1.1 only: the time at which the current request head began.
    head_since: Option<Instant>,
    /// The current requests and calls by their number, so the oldest is first.
    open: BTreeMap<u64, Instant>,
    next_number: u64,
    /// The number of current streams of members. They may be endless, so they have no deadline here.
    streams: usize,
    /// The current transfers and endless replies of clients, by their number.
    endless: BTreeMap<u64, Unread>,
    /// The time at which the connection became idle, because its last request, call or stream ended.
    idle_since: Instant,
}

impl Activity {
    /// `draining` is cancelled when the server stops.
    pub(crate) fn new(busy: InflightRequests, draining: &CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            deadlines: Mutex::new(Deadlines::new(Instant::now())),
            busy,
            closing: draining.child_token(),
            is_peer_check_due: AtomicBool::new(false),
            sent: AtomicUsize::new(0),
            unsent: Arc::default(),
        })
    }

    /// Notes that the client has sent something.
    pub(crate) fn note_received(&self) {
        self.deadlines.lock().note_received(Instant::now());
    }

    /// The time at which the client last sent something, or connected.
    pub(crate) fn received_at(&self) -> Instant {
        self.deadlines.lock().received_at
    }

    /// Notes how the connection began.
    pub(crate) fn set_kind(&self, connection_kind: ConnectionKind) {
        self.deadlines.lock().set_kind(connection_kind);
    }

    /// Notes that a request's head is complete. The request ends when the guard is dropped.
    pub(crate) fn begin(self: &Arc<Self>, kind: RequestKind) -> Guard {
        let unread = matches!(kind, RequestKind::Transfer | RequestKind::Endless).then(Unread::default);
        let mut deadlines = self.deadlines.lock();
        // h2 returns a request as soon as its bytes have arrived, so their time is the time of the request.
        let now = if deadlines.is_http2() { deadlines.received_at } else { Instant::now() };
        let number = deadlines.begin(kind, unread.as_ref(), now);
        drop(deadlines);
        if kind.is_awaited() {
            self.busy.0.fetch_add(1, Ordering::AcqRel);
        }
        Guard { activity: self.clone(), number, kind, unread }
    }

    /// Begins a graceful close: the client is told that this connection ends.
    pub(crate) fn begin_close(&self) {
        self.closing.cancel();
    }

    /// Returns after [`Activity::begin_close`], or when the server stops.
    pub(crate) async fn closing(&self) {
        self.closing.cancelled().await;
    }

    /// The number of current requests, calls and endless replies.
    pub(crate) fn in_flight(&self) -> usize {
        let deadlines = self.deadlines.lock();
        deadlines.open.len() + deadlines.endless.len()
    }

    /// Whether the connection speaks HTTP/2.
    pub(crate) fn is_http2(&self) -> bool {
        self.deadlines.lock().is_http2()
    }

    /// Whether the other end is a member.
    pub(crate) fn is_member(&self) -> bool {
        self.deadlines.lock().is_member()
    }

    /// Returns when to check again, or the reason to cut the connection off now. At the limit of connections
    /// (`full`), idle connections are closed earlier. While other clients wait for memory (`has_too_many_unread`), so
    /// are those that have stopped reading a long reply.
    pub(crate) fn check(
        &self,
        limits: &Limits,
        full: bool,
        has_too_many_unread: bool,
    ) -> Result<Instant, TimeoutReason> {
        self.is_peer_check_due.store(true, Ordering::Relaxed);
        let deadlines = self.deadlines.lock();
        // The beginning of a new reply fits into the buffers, so it counts as being read.
        let is_reading = self.sent.swap(0, Ordering::Relaxed) >= MIN_READ_BYTES;
        if has_too_many_unread && !is_reading && Arc::strong_count(&self.unsent) > 1 && !deadlines.is_member()
        {
            return Err(TimeoutReason::Stalled);
        }
        deadlines.check(Instant::now(), limits, full)
    }

    pub(crate) fn note_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns true once after each [`Activity::check`]. That runs in the task of the connection, which then polls
    /// its stream, too.
    pub(crate) fn take_peer_check(&self) -> bool {
        self.is_peer_check_due.load(Ordering::Relaxed)
            && self.is_peer_check_due.swap(false, Ordering::Relaxed)
    }
}

impl Deadlines {
    fn new(now: Instant) -> Self {
        Self {
            has_received: false,
            received_at: now,
            connection_kind: None,
            head_since: None,
            open: BTreeMap::new(),
            next_number: 0,
            streams: 0,
            endless: BTreeMap::new(),
            idle_since: now,
        }
    }

    fn is_http2(&self) -> bool {
        matches!(self.connection_kind, Some(ConnectionKind::Http2 | ConnectionKind::Member))
    }

    fn is_member(&self) -> bool {
        self.connection_kind == Some(ConnectionKind::Member)
    }

    fn note_received(&mut self, now: Instant) {
        self.has_received = true;
        self.received_at = now;
        if !self.is_http2() && self.open.is_empty() && self.endless.is_empty() {
            self.head_since.get_or_insert(now);
        }
    }

    fn set_kind(&mut self, connection_kind: ConnectionKind) {
        self.connection_kind = Some(connection_kind);
        if self.is_http2() {
            self.head_since = None;
        }
    }

    /// Returns the number of the request, or `None` for a member's stream.
    fn begin(&mut self, kind: RequestKind, unread: Option<&Unread>, now: Instant) -> Option<u64> {
        self.head_since = None;
        let number = self.next_number;
        self.next_number += 1;
        match kind {
            RequestKind::Stream => {
                self.streams += 1;
                return None;
            }
            RequestKind::Transfer | RequestKind::Endless => {
                self.endless.extend(unread.map(|unread| (number, unread.clone())));
            }
            RequestKind::Request | RequestKind::Call => drop(self.open.insert(number, now)),
        }
        Some(number)
    }

    /// Gives a request the deadline of a transfer.
    fn become_transfer(&mut self, number: u64, unread: Unread) {
        self.open.remove(&number);
        self.endless.insert(number, unread);
    }

    fn end(&mut self, number: Option<u64>, now: impl FnOnce() -> Instant) {
        match number {
            Some(number) => {
                if self.open.remove(&number).is_none() {
                    self.endless.remove(&number);
                }
            }
            None => self.streams -= 1,
        }
        if self.open.is_empty() && self.endless.is_empty() && self.streams == 0 {
            self.idle_since = now();
        }
    }

    /// The time by which the current work must end, and the reason to cut the connection off then. `None`
    /// means no deadline.
    fn deadline(&self, limits: &Limits, full: bool) -> Option<(Instant, TimeoutReason)> {
        let slow = self
            .open
            .first_key_value()
            .map(|(_, began)| (*began + limits.max_request_duration, TimeoutReason::SlowRequest));
        let unread = self.endless.values().filter_map(|unread| *unread.0.lock()).min();
        let unread = unread.map(|since| (since + limits.unread_timeout, TimeoutReason::Unread));
        if let Some(first) = slow.into_iter().chain(unread).min_by_key(|(at, _)| *at) {
            return Some(first);
        }
        if self.streams > 0 || !self.endless.is_empty() {
            return None;
        }
        if !self.has_received {
            let timeout = Limits::opening_timeout(limits.first_byte_timeout, full);
            return Some((self.received_at + timeout, TimeoutReason::Silent));
        }
        if let Some(since) = self.head_since {
            let timeout = Limits::opening_timeout(limits.header_read_timeout, full);
            return Some((since + timeout, TimeoutReason::SlowHead));
        }
        let idle = match full && !self.is_member() {
            true => limits.idle_timeout_when_full,
            // A ping lets TCP detect a host that is gone.
            false if self.is_http2() => return None,
            false => limits.idle_timeout,
        };
        Some((self.idle_since + idle, TimeoutReason::Idle))
    }

    fn check(&self, now: Instant, limits: &Limits, full: bool) -> Result<Instant, TimeoutReason> {
        // A deadline may move closer when a request head begins, so the task never sleeps for long.
        let soon = now + limits.check_interval();
        match self.deadline(limits, full) {
            Some((at, cut)) if at <= now => Err(cut),
            Some((at, _)) => Ok(at.min(soon)),
            None => Ok(soon),
        }
    }
}

/// One current request, call or stream.
pub(crate) struct Guard {
    activity: Arc<Activity>,
    /// `None` for a member's stream.
    number: Option<u64>,
    kind: RequestKind,
    /// Set only for a transfer or an endless reply.
    unread: Option<Unread>,
}

impl Guard {
    /// From now on, the request may last as long as the client reads its reply.
    pub(crate) fn become_transfer(&mut self) {
        if let (Some(number), None) = (self.number, &self.unread) {
            let unread = self.unread.insert(Unread::default()).clone();
            self.activity.deadlines.lock().become_transfer(number, unread);
        }
    }

    /// Returns the same part of the reply. If it is long, the connection knows for how long it is unsent.
    pub(crate) fn track(&self, part: Bytes) -> Bytes {
        if part.len() <= SMALL_BYTES {
            return part;
        }
        Bytes::from_owner(UnsentPart { part, _unsent: self.activity.unsent.clone() })
    }

    /// Whether the reply may last as long as the client reads it.
    pub(crate) fn is_stream(&self) -> bool {
        self.unread.is_some()
    }

    /// Notes that the client has room for more of the reply, so it has read the last part.
    pub(crate) fn asked_for_more(&self) {
        if let Some(unread) = &self.unread {
            *unread.0.lock() = None;
        }
    }

    /// Notes that a part of the reply is on its way to the client.
    pub(crate) fn sent(&self) {
        if let Some(unread) = &self.unread {
            *unread.0.lock() = Some(Instant::now());
        }
    }
}

struct UnsentPart {
    part: Bytes,
    _unsent: Arc<()>,
}

impl AsRef<[u8]> for UnsentPart {
    fn as_ref(&self) -> &[u8] {
        &self.part
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.activity.deadlines.lock().end(self.number, Instant::now);
        if self.kind.is_awaited() {
            self.activity.busy.0.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

#[cfg(test)]
mod tests;
