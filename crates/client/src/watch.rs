//! Watches: all changes of some keys, each once and in the order of their revisions.
//!
//! A watch reads `GET /v1/watch` from one node. The server sends one event for each revision, and its id is
//! the revision. If the connection breaks, the watch asks the next node for everything after the last revision
//! that the caller has got. So nothing is missed and nothing comes twice, whatever happens to the nodes.
//! If the cluster itself is replaced, that revision means nothing any more, and the watch ends with an error.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use serde::Deserialize;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::client::lock;
use crate::options::DEFAULT_TIMEOUT;
use crate::reply::{self, Cluster, ReplyKind, unexpected_reply};
use crate::requests::Deadline;
use crate::rows::Row;
use crate::sse::{Event, Parser};
use crate::target::Target;
use crate::transport::{OVERDUE, RawRequest, SendError, Transport};
use crate::{Change, Client, Error, KeyRange, ReadOptions, Reason};

/// A node sends at least an empty event every 10 s. A node that is silent for longer has lost this connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// A watch probes its node at this interval.
const PROBE_INTERVAL: Duration = Duration::from_millis(1500);
/// The longest time after which a watch also tries the next node. A node that is behind waits for the others.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The default time for which a watch tries to reconnect before it returns an error.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// A stream that lasts this long counts as established, even if it had no event.
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// The longest error body that the client reads.
const MAX_REFUSAL_BYTES: usize = 64 * 1024;

/// All changes that were made at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    pub revision: u64,
    /// At least one. A transaction can change several keys at once.
    pub changes: Vec<Change>,
}

/// A stream of changes that never ends by itself.
#[must_use = "a watch delivers changes only through `next` or `into_stream`"]
pub struct Watch {
    client: Client,
    range: KeyRange,
    /// All changes up to this revision have been returned.
    revision: u64,
    cluster: Cluster,
    /// Whether a node has reported that revision. Otherwise the caller may have chosen one in the future.
    is_seen: bool,
    /// The index of the endpoint that is asked first.
    node: usize,
    stream: Option<Stream>,
    /// The attempts to open a stream after `revision`. An overdue one continues beside the next.
    opening: JoinSet<Opened>,
    /// The time at which the newest attempt is overdue, while it is being awaited.
    overdue_at: Option<Instant>,
    reconnect_timeout: Duration,
    /// The deadline for reconnecting, counted from the last sign of life from a node.
    reconnect_deadline: Option<Deadline>,
}

struct Stream {
    body: Incoming,
    parser: Parser,
    opened_at: Instant,
    heard_at: Instant,
    /// Ends when the node no longer answers. It runs by itself, because a caller may cancel each wait.
    probing: JoinSet<()>,
}

/// The end of an attempt to open a stream.
struct Opened {
    /// The index of its endpoint.
    node: usize,
    took: Duration,
    response: Result<Response<Incoming>, SendError>,
}

/// A failure after which the watch tries another node.
struct Retryable(Error);

#[derive(Deserialize)]
struct ChangesBody<'a> {
    revision: u64,
    #[serde(borrow)]
    changes: Vec<Row<'a>>,
}

impl Client {
    /// Watches the keys of a range: all changes after the revision `after`, or after this call if it is
    /// `None`.
    ///
    /// To begin with the present state, read it first:
    ///
    /// ```no_run
    /// # async fn example(client: &bellwether_client::Client) -> Result<(), bellwether_client::Error> {
    /// use bellwether_client::{KeyRange, ReadOptions};
    ///
    /// let range = KeyRange::prefix("config/");
    /// let config = client.list(&range, &ReadOptions::default()).await?;
    /// let mut watch = client.watch(&range, Some(config.revision)).await?;
    /// while let Ok(changes) = watch.next().await {
    ///     println!("{changes:?}");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn watch(&self, range: &KeyRange, after: Option<u64>) -> Result<Watch, Error> {
        let revision = match after {
            Some(revision) => revision,
            None => self.newest_revision(range).await?,
        };
        let (listed, cluster) = lock(&self.inner.listed).clone();
        let mut watch = Watch {
            client: self.clone(),
            range: range.clone(),
            revision,
            cluster: if listed == revision { cluster } else { Cluster::default() },
            is_seen: listed == revision,
            node: self.inner.reader.load(Ordering::Relaxed),
            stream: None,
            opening: JoinSet::new(),
            overdue_at: None,
            reconnect_timeout: DEFAULT_TIMEOUT,
            reconnect_deadline: None,
        };
        // Errors such as a missing permission show at once.
        watch.connect().await?;
        watch.reconnect_timeout = RECONNECT_TIMEOUT;
        Ok(watch)
    }

    /// The revision after every write that was acknowledged before this call. It is read together with the first key of
    /// the range, because every user who may watch the range may also read that key.
    async fn newest_revision(&self, range: &KeyRange) -> Result<u64, Error> {
        let first = match range {
            KeyRange::All => "",
            KeyRange::Key(key) | KeyRange::Prefix(key) | KeyRange::From(key) | KeyRange::Between(key, _) => {
                key
            }
        };
        let first = KeyRange::key(if first.is_empty() { "\0" } else { first });
        let options = ReadOptions::default();
        let page = self.without_queue().pages(&first, &options).keys_only().next().await?;
        Ok(page.map_or(0, |page| page.revision))
    }
}

impl Watch {
    /// Sets for how long the watch looks for a node that answers before [`Watch::next`] returns an error. The
    /// default is 30 s.
    pub fn set_reconnect_timeout(&mut self, timeout: Duration) {
        self.reconnect_timeout = timeout;
    }

    /// All changes up to this revision have been returned. A new watch after this revision continues exactly
    /// here, also in another process.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Waits for the next changes.
    ///
    /// After [`Error::Unreachable`] and other transient errors, call this function again: nothing is missed. After
    /// [`Error::Compacted`], which also reports that another cluster now responds, read the current state and start a
    /// new watch. The function is cancel safe, so it can be used in `tokio::select!`.
    pub async fn next(&mut self) -> Result<Changes, Error> {
        loop {
            self.connect().await?;
            let Some(stream) = &mut self.stream else { continue };
            let event = match stream.next().await {
                Ok(event) => event,
                Err(why) => {
                    if stream.opened_at.elapsed() > STABLE_AFTER {
                        // The node may have been gone for as long as it takes to notice that.
                        self.reconnect_deadline =
                            Some(Deadline::after(self.reconnect_timeout.saturating_sub(OVERDUE)));
                    }
                    self.fail_over(Error::Timeout { why: why.into() }).await?;
                    continue;
                }
            };
            // A node without a leader accepts a watch, and then ends it with an error.
            if event.name != "error" || stream.opened_at.elapsed() > STABLE_AFTER {
                self.reconnect_deadline = None;
            }
            match event.name.as_str() {
                "change" => {
                    let changes = read_changes(&event.data).inspect_err(|_| self.stream = None)?;
                    // A node must not send a revision twice. If it does, the caller does not notice.
                    if changes.revision > self.revision {
                        (self.revision, self.is_seen) = (changes.revision, true);
                        return Ok(changes);
                    }
                }
                "error" => {
                    self.stream = None;
                    let Retryable(error) = refusal(&problem(&event.data))?;
                    self.fail_over(error).await?;
                }
                // An id without an event is a progress notification, which advances the revision while nothing changes.
                _ => {
                    let revision = event.id.and_then(|id| id.parse().ok());
                    if let Some(revision) = revision.filter(|revision| *revision > self.revision) {
                        (self.revision, self.is_seen) = (revision, true);
                    }
                }
            }
        }
    }

    /// The results of [`Watch::next`] as a `Stream`. It goes on after an error that [`Error::is_temporary`], and ends
    /// after any other.
    pub fn into_stream(self) -> impl futures_util::Stream<Item = Result<Changes, Error>> + Send + Unpin {
        let results = futures_util::stream::unfold(Some(self), |watch| async move {
            let mut watch = watch?;
            let next = watch.next().await;
            let goes_on = next.as_ref().err().is_none_or(Error::is_temporary);
            Some((next, goes_on.then_some(watch)))
        });
        Box::pin(futures_util::StreamExt::fuse(results))
    }

    /// Opens a stream if there is none.
    async fn connect(&mut self) -> Result<(), Error> {
        while self.stream.is_none() {
            match self.open().await? {
                Ok(stream) => self.stream = Some(stream),
                Err(Retryable(error)) => self.fail_over(error).await?,
            }
        }
        Ok(())
    }

    fn begin_attempt(&mut self) {
        let (client, node) = (self.client.clone(), self.node);
        let target = Target::new("/v1/watch").with_range(&self.range).with("since", self.revision);
        let mut headers = self.cluster.headers();
        // A cluster that was put back from a copy of its files has the same id, but lacks that revision.
        headers.extend(self.is_seen.then(|| ("last-event-id", self.revision.to_string())));
        let request = RawRequest { headers, ..RawRequest::get(target.as_str()) };
        self.opening.spawn(async move {
            let asked_at = Instant::now();
            let response = timeout(IDLE_TIMEOUT, client.begin(&client.endpoints()[node], &request)).await;
            Opened { node, took: asked_at.elapsed(), response: response.unwrap_or(Err(SendError::TimedOut)) }
        });
    }

    async fn open(&mut self) -> Result<Result<Stream, Retryable>, Error> {
        self.client.check_endpoints().await?;
        // One paused node must not use up much more than the rest of the reconnect timeout.
        let left = self.reconnect_deadline.as_ref().map_or(self.reconnect_timeout, Deadline::remaining);
        // A caller may cancel each wait, which must neither add an attempt nor prolong it.
        if self.overdue_at.is_none() {
            self.begin_attempt();
        }
        let overdue_at =
            *self.overdue_at.get_or_insert(Instant::now() + left.clamp(2 * OVERDUE, BEGIN_TIMEOUT));
        let opened = timeout_at(overdue_at, self.opening.join_next()).await;
        self.overdue_at = None;

        let endpoints = self.client.endpoints();
        let Ok(Some(Ok(opened))) = opened else {
            let why = Reason::silence_of(&endpoints[self.node]);
            return Ok(Err(Retryable(self.client.inner.transport.timed_out(endpoints, why))));
        };
        let node = &endpoints[opened.node];
        let response = match opened.response {
            Ok(response) => response,
            Err(error @ SendError::NotSent(_)) => {
                return Ok(Err(Retryable(Error::Unreachable { why: error.why(node) })));
            }
            Err(error) => return Ok(Err(Retryable(Error::Timeout { why: error.why(node) }))),
        };
        let (head, body) = response.into_parts();
        if head.status.is_success() {
            self.node = opened.node;
            self.opening = JoinSet::new();
            self.cluster.learn(&head.headers);
            let (now, mut probing) = (Instant::now(), JoinSet::new());
            let limit = self.client.inner.transport.overdue_after().max(OVERDUE + 2 * opened.took);
            probing.spawn(until_unresponsive(self.client.inner.transport.anonymous(), node.clone(), limit));
            return Ok(Ok(Stream {
                body,
                parser: Parser::default(),
                opened_at: now,
                heard_at: now,
                probing,
            }));
        }
        let body = timeout(BEGIN_TIMEOUT, Limited::new(body, MAX_REFUSAL_BYTES).collect()).await;
        let body = body.ok().and_then(Result::ok).map(|body| body.to_bytes()).unwrap_or_default();
        refusal(&Response::from_parts(head, body)).map(Err)
    }

    /// Switches to the next node. Returns the error if no node has responded for too long.
    async fn fail_over(&mut self, error: Error) -> Result<(), Error> {
        self.stream = None;
        self.node = (self.node + 1) % self.client.endpoints().len();
        let reconnect_timeout = self.reconnect_timeout;
        let reconnect_deadline =
            self.reconnect_deadline.get_or_insert_with(|| Deadline::after(reconnect_timeout));
        if reconnect_deadline.pause(None).await {
            return Ok(());
        }
        self.reconnect_deadline = None;
        Err(error)
    }
}

impl Stream {
    /// The next event, or the reason for which there will be none.
    async fn next(&mut self) -> Result<Event, String> {
        loop {
            if let Some(event) = self.parser.next() {
                return Ok(event);
            }
            let frame = tokio::select! { biased;
                frame = timeout_at(self.heard_at + IDLE_TIMEOUT, self.body.frame()) => frame,
                _ = self.probing.join_next() => return Err("the node does not answer".to_owned()),
            };
            let frame = frame.map_err(|_| "the node is silent".to_owned())?;
            let frame = frame.ok_or_else(|| "the node has ended the watch".to_owned())?;
            let frame =
                frame.map_err(|error| format!("the connection broke: {}", Reason::of_connection(&error)))?;
            self.heard_at = Instant::now();
            if let Ok(data) = frame.into_data()
                && !self.parser.add(&data)
            {
                return Err("an event is too long".to_owned());
            }
        }
    }
}

/// A paused node keeps its connections open, and would look like one on which nothing changes.
async fn until_unresponsive(transport: Transport, node: String, limit: Duration) {
    loop {
        sleep(PROBE_INTERVAL).await;
        // Any response will do. A node that refuses new connections may still serve this one.
        if let Err(SendError::NotConnected | SendError::TimedOut) =
            transport.send(&node, &RawRequest::get("/livez"), limit).await
        {
            return;
        }
    }
}

fn read_changes(data: &str) -> Result<Changes, Error> {
    let response = problem(data);
    let body: ChangesBody = reply::parse(&response)?;
    let changes: Result<_, _> = body.changes.into_iter().map(Row::change).collect();
    Ok(Changes { revision: body.revision, changes: changes.map_err(|why| unexpected_reply(&response, why))? })
}

/// The data of an event as if it were the body of a reply. A problem names its status.
fn problem(data: &str) -> Response<Bytes> {
    #[derive(Deserialize)]
    struct Problem {
        status: u16,
    }
    let problem = serde_json::from_str(data).map(|Problem { status }| StatusCode::from_u16(status));
    let mut response = Response::new(Bytes::copy_from_slice(data.as_bytes()));
    *response.status_mut() = problem.ok().and_then(Result::ok).unwrap_or_default();
    response
}

/// Classifies a refusal: `Ok` for a transient error, and `Err` for one that every node would return.
fn refusal(response: &Response<Bytes>) -> Result<Retryable, Error> {
    match reply::classify(response, false) {
        ReplyKind::Retryable(refusal) => Ok(Retryable(refusal.error)),
        ReplyKind::Final(error @ (Error::Timeout { .. } | Error::Server { .. })) => Ok(Retryable(error)),
        ReplyKind::Final(error) => Err(error),
        ReplyKind::Done | ReplyKind::NotFound => Err(unexpected_reply(response, "not an event")),
    }
}
