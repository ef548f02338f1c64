//! `GET /v1/watch`: the changes of some keys, as server-sent events.
//!
//! One event has all changes of one revision, and its id is that revision. So a client that reconnects with the last
//! id that it saw misses nothing and gets nothing twice, also on another node. The events come from the same watches
//! as those of etcd's clients (the node's `watch`), so a client that does not read costs only one event.
//!
//! Example: a client has seen revision 7 when its node ends. It asks another node with `Last-Event-ID: 7`, and
//! gets the changes from revision 8 on. If that node is at revision 5, the stream is silent until it has
//! revision 8.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, Stream, stream};
use http::HeaderMap;
use prost::Message;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::reply::error::{ApiError, ApiResult};
use crate::reply::events as sse;
use crate::reply::rows::{ChangeRow, Row};
use crate::request::params::{INITIAL, SINCE};
use crate::request::{Request, media, range};
use bellwether_api::long_reads::LongReadQueue;
use bellwether_base::error::Error;
use bellwether_base::types::Revision;
use bellwether_etcd_api::mvccpb::Event;
use bellwether_etcd_api::mvccpb::event::EventType;
use bellwether_node::session::ops::{Change, KeyRange, KeyValue, Pace, RangeQuery, RangeRead, Unauthorized};
use bellwether_node::session::{ReadOptions, Session, WatchEvent, Watches};
use bellwether_node::{Delivery, RefusedWatch, Subject, WatchEndReason, WatchSpec};

/// A silent stream moves the client's cursor after this time. Proxies cut connections that are silent for
/// longer, usually for a minute.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(10);
/// The pause that a client should make when this node has no room for its watch.
const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let permit = request.shared.long_calls.enter()?;
    let (session, range) = (request.session, range::of(&request.query)?);
    let cursor = cursor(request.query.number(SINCE), request.headers)?;
    let is_cursor_valid = match cursor.filter(|_| request.headers.contains_key(sse::LAST_EVENT_ID)) {
        Some(seen) => has_reached(request, seen).await?,
        None => true,
    };

    let initial = request.query.flag(INITIAL).then(|| request.read_options());
    let long_reads = request.shared.long_reads.clone();
    let mut watch_stream = WatchStream::begin(session, range, cursor, initial, long_reads).await?;
    if !is_cursor_valid {
        // The error is an event, because a browser does not reconnect after a status other than 200.
        return Ok(sse::reply(session, permit, stream::iter([sse::last(&watch_stream.no_leader_error())])));
    }
    if watch_stream.initial_keys.is_none() && media::accepts(request.headers, "text/event-stream") {
        // Without a cursor, a browser that loses the connection before the first event would miss changes.
        watch_stream.ready.splice(..0, sse::cursor(watch_stream.began_after));
    }
    Ok(sse::reply(session, permit, watch_stream.chunks()))
}

/// Refuses a client that has seen a revision which this cluster has never had. Its stream would be silent until the
/// cluster gets there. A browser cannot name the cluster from which it has its id. Returns false if this node cannot
/// find out, for lack of a leader.
async fn has_reached(request: &Request<'_>, seen: Revision) -> Result<bool, ApiError> {
    let session = request.session;
    if seen <= session.revision() {
        return Ok(true);
    }

    // This node may only be behind.
    let options = ReadOptions { awaits_leader: false, ..ReadOptions::newest(false, request.timeout()) };
    let is_newest = session.readable(options).await.is_ok();
    let newest = session.revision();
    if seen <= newest || !is_newest {
        return Ok(seen <= newest);
    }
    let hint = format!(
        "revision {seen} is from another cluster, because this one is at {newest}; read the keys again"
    );
    Err(ApiError::from(Error::Compacted { asked: seen, oldest: newest + 1 }).with_hint(hint))
}

/// The outcome of a wait for changes.
pub(crate) struct WaitOutcome {
    /// The keys have no change up to this revision, so a compaction of the history before it does no harm.
    pub quiet_until: Revision,
    /// This node has ended the wait because it stops, so it will refuse another read.
    pub is_stopping: bool,
}

/// Waits for a change of these keys after the revision, at most for `wait`.
pub(crate) async fn wait_for_change(
    session: &Session,
    range: KeyRange,
    after: Revision,
    wait: Duration,
) -> Result<WaitOutcome, ApiError> {
    let timeout = session.config().request_timeout;
    let mut watches = session.watch(timeout).await?;
    watches.create(session, spec(range, Some(after)))?.map_err(refused)?;

    // The feed may be a moment behind the store, so a progress report ends the wait.
    let mut deadline = Instant::now() + wait;
    let mut is_over = false;
    let event = loop {
        match tokio::time::timeout_at(deadline, watches.next()).await {
            Ok(event) => break Some(event),
            Err(_) if is_over || watches.revision() <= after => break None,
            Err(_) => {
                is_over = true;
                deadline = Instant::now() + timeout;
                watches.ask_progress();
            }
        }
    };

    let is_stopping = matches!(event, Some(Err(WatchEndReason::Stopping)));
    let quiet_until = match event {
        Some(Ok(WatchEvent::Delivery(Delivery::Events { events, .. }))) => {
            events.into_iter().next().map(|first| change_of(first).revision() - 1)
        }
        None | Some(Ok(WatchEvent::Delivery(Delivery::Progress { .. })) | Err(WatchEndReason::Stopping)) => {
            watches.given_upto()
        }
        // The client learns the reason from the next read.
        Some(_) => None,
    };
    Ok(WaitOutcome { quiet_until: quiet_until.map_or(after, |revision| revision.max(after)), is_stopping })
}

/// The revision after which the stream begins. Browsers send the header when they reconnect.
fn cursor(since: Option<Revision>, headers: &HeaderMap) -> Result<Option<Revision>, ApiError> {
    let Some(id) = headers.get(sse::LAST_EVENT_ID) else { return Ok(since) };
    if id == sse::FROM_CURRENT_STATE {
        return Ok(None);
    }
    let revision = id.to_str().ok().and_then(|id| id.parse().ok());
    let invalid = || ApiError::invalid("Last-Event-ID must be the id of an event, which is a revision");
    revision.map(Some).ok_or_else(invalid)
}

fn spec(range: KeyRange, after: Option<Revision>) -> WatchSpec {
    let subject = Subject { range, puts: true, deletes: true, previous: false };
    WatchSpec { id: None, subject, start: after.map(|after| after.saturating_add(1)), progress: false }
}

fn refused(why: RefusedWatch) -> ApiError {
    match why {
        RefusedWatch::NoKeys => ApiError::invalid("the range has no keys: end must come after start"),
        other => Error::Overloaded { why: other.to_string(), retry_after: RETRY_AFTER }.into(),
    }
}

fn ended(session: &Session, why: WatchEndReason) -> ApiError {
    match why {
        WatchEndReason::Stopping => session.why_watches_stop().into(),
        WatchEndReason::StateDiffers => {
            Error::StateDiffers { why: "this node is in alarm".to_owned() }.into()
        }
        WatchEndReason::LoggedOut => Error::from(Unauthorized::UserEmpty).into(),
    }
}

/// One client's stream.
struct WatchStream {
    session: Session,
    watches: Watches,
    /// The revision up to which the history is compacted.
    compacted: watch::Receiver<Revision>,
    /// With `initial=true`: the current keys that the client has not received yet.
    initial_keys: Option<RangeRead>,
    /// Text that is ready to be sent.
    ready: Vec<u8>,
    /// The stream has the changes after this revision.
    began_after: Revision,
    /// The client has been given all changes up to this revision.
    seen: Revision,
    /// The stream ends although nothing is wrong with the client or with the events that it got.
    has_sent_all: bool,
    last_sent_at: Instant,
    long_reads: Arc<LongReadQueue>,
}

/// The changes of one revision.
#[derive(Serialize)]
struct RevisionEvent<'a> {
    revision: Revision,
    changes: Vec<ChangeRow<'a>>,
}

#[derive(Serialize)]
struct CurrentEvent {
    revision: Revision,
}

impl WatchStream {
    async fn begin(
        session: &Session,
        range: KeyRange,
        cursor: Option<Revision>,
        initial: Option<ReadOptions>,
        long_reads: Arc<LongReadQueue>,
    ) -> Result<Self, ApiError> {
        let timeout = session.config().request_timeout;
        let mut watches = session.watch(timeout).await?;
        let initial_keys = if let Some(options) = initial.filter(|_| cursor.is_none()) {
            let query = RangeQuery { range: range.clone(), ..RangeQuery::default() };
            let mut read = session.range(query, options).await?;
            // The client may take any time to read the keys.
            read.give_way();
            Some(read)
        } else {
            None
        };
        let after = cursor.or(initial_keys.as_ref().map(RangeRead::revision));
        let created = watches.create(session, spec(range, after))?.map_err(refused)?;
        // If the history is gone, the watch says so at once, and the reply can still have another status.
        let first = watches.next().now_or_never();
        let seen = after.unwrap_or(created.revision);
        let (session, last_sent_at) = (session.clone(), Instant::now());
        let mut watch_stream = Self {
            session,
            compacted: watches.compactions(),
            watches,
            initial_keys,
            ready: Vec::new(),
            began_after: seen,
            seen,
            has_sent_all: false,
            last_sent_at,
            long_reads,
        };
        if let Some(first) = first {
            watch_stream.ready = watch_stream.encode_event(first)?;
        }
        Ok(watch_stream)
    }

    /// All chunks of the stream. An error is the last one.
    fn chunks(self) -> impl Stream<Item = Vec<u8>> + Send {
        stream::unfold(Some(self), |watch_stream| async move {
            let mut watch_stream = watch_stream?;
            Some(match watch_stream.next().await {
                Ok(text) => (text, Some(watch_stream)),
                Err(error) => ([watch_stream.last_cursor(), sse::last(&error)].concat(), None),
            })
        })
    }

    /// Another node may already have compacted the changes of other keys since the last event.
    fn last_cursor(&self) -> Vec<u8> {
        let given = self.watches.given_upto().filter(|_| self.has_sent_all);
        given.filter(|given| *given > self.seen).map(sse::cursor).unwrap_or_default()
    }

    async fn next(&mut self) -> Result<Vec<u8>, ApiError> {
        while let Some(read) = &mut self.initial_keys {
            self.long_reads.next_step().await;
            let unread = self.session.stream_budget();
            unread.room_for(unread.needed_by(read)).await;
            let mut text = Vec::new();
            let has_more = read.step(|kv| sse::write(&mut text, "key", &Row::of(&kv, false)));
            if !has_more.map_err(|error| error.at(None))? {
                let revision = read.revision();
                sse::write_at(&mut text, revision, "current", &CurrentEvent { revision });
                self.initial_keys = None;
            }
            if !text.is_empty() {
                return Ok(text);
            }
        }
        while self.ready.is_empty() {
            let event = tokio::select! { biased;
                () = self.session.leaderless() => return Err(self.no_leader_error()),
                event = self.watches.next() => Some(event),
                // With its old cursor, the client could not resume after a broken connection.
                Ok(()) = self.compacted.changed() => None,
                () = tokio::time::sleep_until(self.last_sent_at + HEARTBEAT) => None,
            };
            self.last_sent_at = Instant::now();
            match event {
                Some(event) => self.ready = self.encode_event(event)?,
                // This node is behind the client. Repeating its cursor shows that the connection is alive.
                None if self.watches.revision() < self.seen => self.ready = sse::cursor(self.seen),
                None => self.watches.ask_progress(),
            }
        }
        Ok(std::mem::take(&mut self.ready))
    }

    /// Encodes an event from the node's watches. The event may also end the stream.
    fn encode_event(&mut self, event: Result<WatchEvent, WatchEndReason>) -> Result<Vec<u8>, ApiError> {
        self.has_sent_all = matches!(event, Err(WatchEndReason::Stopping));
        let delivery = match event.map_err(|why| ended(&self.session, why))? {
            WatchEvent::Delivery(delivery) => delivery,
            WatchEvent::Forbidden { why, .. } => return Err(why.into()),
        };
        match delivery {
            Delivery::Events { events, revision, .. } => {
                self.seen = self.seen.max(revision);
                Ok(events_of(events))
            }
            Delivery::Progress { revision, .. } => {
                self.seen = self.seen.max(revision);
                Ok(sse::cursor(self.seen))
            }
            Delivery::Compacted { oldest, .. } => Err(Error::Compacted { asked: self.seen, oldest }.into()),
        }
    }

    /// A node without a leader gets no changes. The client should go on at another node.
    fn no_leader_error(&self) -> ApiError {
        let why = "this node has no leader, so it gets no changes: ask another node".to_owned();
        Error::NoQuorum { role: self.session.leadership().role, why }.into()
    }
}

/// One event for each revision.
fn events_of(encoded: Vec<Bytes>) -> Vec<u8> {
    let changes: Vec<Change> = encoded.into_iter().map(change_of).collect();
    let mut text = Vec::new();
    for same in changes.chunk_by(|one, next| one.revision() == next.revision()) {
        let revision = same.first().map_or(0, Change::revision);
        let event = RevisionEvent { revision, changes: same.iter().map(ChangeRow::of).collect() };
        sse::write_at(&mut text, revision, "change", &event);
    }
    text
}

/// The watches of a node share their events in etcd's encoding.
fn change_of(encoded: Bytes) -> Change {
    let event = Event::decode(encoded).expect("this node has encoded it");
    let kind = event.r#type();
    let kv = event.kv.unwrap_or_default();
    let revision = kv.mod_revision.cast_unsigned();
    match kind {
        EventType::Delete => Change::Delete { key: kv.key, revision },
        EventType::Put => Change::Put(KeyValue {
            key: kv.key,
            value: kv.value,
            create_revision: kv.create_revision.cast_unsigned(),
            mod_revision: revision,
            version: kv.version.cast_unsigned(),
            lease: kv.lease,
        }),
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;
    use bellwether_etcd_api::mvccpb;

    fn encoded(kind: EventType, key: &'static str, revision: i64) -> Bytes {
        let kv = mvccpb::KeyValue {
            key: key.into(),
            value: if kind == EventType::Put { "1".into() } else { Bytes::new() },
            create_revision: 3,
            mod_revision: revision,
            version: 2,
            lease: 0,
        };
        Event { r#type: kind.into(), kv: Some(kv), prev_kv: None }.encode_to_vec().into()
    }

    #[test]
    fn a_revision_is_one_event() {
        let events = vec![
            encoded(EventType::Put, "a", 9),
            encoded(EventType::Delete, "b", 9),
            encoded(EventType::Put, "a", 10),
        ];
        let put = |revision| {
            format!(
                r#"{{"type":"put","key":"a","value":1,"revision":{revision},"createRevision":3,"version":2}}"#
            )
        };
        let expected = format!(
            "id: 9\nevent: change\ndata: {{\"revision\":9,\"changes\":[{},{{\"type\":\"delete\",\"key\":\"b\",\"revision\":9}}]}}\n\n\
             id: 10\nevent: change\ndata: {{\"revision\":10,\"changes\":[{}]}}\n\n",
            put(9),
            put(10)
        );
        assert_eq!(String::from_utf8(events_of(events)).expect("text"), expected);
    }

    #[test]
    fn last_event_id_overrides_since() {
        let headers = |id: &'static str| {
            HeaderMap::from_iter([(
                http::HeaderName::from_static("last-event-id"),
                HeaderValue::from_static(id),
            )])
        };
        assert_eq!(cursor(Some(3), &HeaderMap::new()).expect("valid"), Some(3));
        assert_eq!(cursor(Some(3), &headers("9")).expect("valid"), Some(9));
        assert!(cursor(Some(3), &headers("nine")).is_err());
    }
}
