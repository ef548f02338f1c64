//! The watch stream of one side in one sequence.
//!
//! etcd answers the requests on a stream in their order. So after each request, the stream creates and
//! cancels another watch, which serves as a fence: when its cancellation is answered, or when its user may
//! not create it, everything before it has been answered. Answers to progress requests come at any time or
//! not at all, and are not compared. Events also come at any time. [`WatchStream::settle`] waits until each
//! watch has reported a change that was made after everything else, so its earlier events are complete.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::proto::*;
use super::side::UserChannel;

/// The number of requests that wait while the stream opens: a request and its fence.
const QUEUE: usize = 8;
/// The id of the watch that serves as a fence. It is much higher than the ids that servers choose.
const FENCE: i64 = 1 << 40;
/// The time after which a fence or an event counts as missing.
const TIMEOUT: Duration = Duration::from_secs(6);
/// The id in answers to progress requests.
const NO_WATCH: i64 = -1;

/// The messages of one watch since the last comparison.
#[derive(Clone, Debug, PartialEq)]
pub struct Watched {
    pub watch_id: i64,
    pub events: Vec<Event>,
    /// The message with which the server ended the watch, if it did.
    pub ended: Option<WatchResponse>,
    /// True if the events of one revision came in several responses.
    pub torn: bool,
    /// True if the watch never reported the last change, although it should have.
    pub silent: bool,
}

impl Watched {
    fn new(watch_id: i64) -> Self {
        Self { watch_id, events: vec![], ended: None, torn: false, silent: false }
    }

    fn add(&mut self, events: Vec<Event>) {
        let last = self.events.last().map(revision);
        self.torn |= last.is_some() && last == events.first().map(revision);
        self.events.extend(events);
    }

    fn has_told(&self, revision_due: i64) -> bool {
        self.ended.is_some() || self.events.last().is_some_and(|event| revision(event) >= revision_due)
    }
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// The changes that prove that a watch is complete: its key is put, and then deleted.
#[derive(Clone, Copy, Debug)]
pub struct Marks {
    pub put: i64,
    pub deleted: i64,
}

struct Live {
    request: WatchCreateRequest,
}

impl Live {
    /// The last mark that this watch must report, if it reports any.
    fn due(&self, marks: &BTreeMap<Bytes, Marks>) -> Option<i64> {
        let hides = |filter: FilterType| self.request.filters.contains(&(filter as i32));
        let shown = |marks: &Marks| match (hides(FilterType::Noput), hides(FilterType::Nodelete)) {
            (_, false) => Some(marks.deleted),
            (false, true) => Some(marks.put),
            (true, true) => None,
        };
        let within = marks.iter().filter(|(key, _)| self.covers(key));
        within.filter_map(|(_, marks)| shown(marks)).max().filter(|last| *last >= self.request.start_revision)
    }

    fn covers(&self, key: &[u8]) -> bool {
        let first = first_key(&self.request);
        match self.request.range_end.as_ref() {
            b"" => key == first,
            b"\0" => key >= first.as_ref(),
            end => (first.as_ref()..end).contains(&key),
        }
    }
}

pub struct WatchStream {
    pub node: usize,
    requests: mpsc::Sender<WatchRequest>,
    /// Servers open their half of the stream with the first answer, so only after the first request.
    replies: Streaming<WatchResponse>,
    live: BTreeMap<i64, Live>,
    told: BTreeMap<i64, Watched>,
    /// Watches that the server has ended. Answers to further requests about them are known to differ.
    ended: BTreeSet<i64>,
    /// True if a watch of the past has an id that the client chose, because the server may have ended this
    /// watch.
    chosen_may_have_ended: bool,
}

impl WatchStream {
    /// Opens a stream with its first request, which a fence follows.
    pub async fn open(
        node: usize,
        client: &mut WatchClient<UserChannel>,
        first: WatchRequest,
    ) -> Result<(Self, Vec<WatchResponse>), tonic::Status> {
        let (requests, queue) = mpsc::channel(QUEUE);
        for request in std::iter::once(first.clone()).chain(fence()) {
            requests.try_send(request).map_err(|_| tonic::Status::internal("the queue is too short"))?;
        }
        let opening = client.watch(ReceiverStream::new(queue));
        let replies = tokio::time::timeout(TIMEOUT, opening)
            .await
            .map_err(|_| tonic::Status::deadline_exceeded("the watch stream did not open"))??
            .into_inner();
        let mut stream = Self {
            node,
            requests,
            replies,
            live: BTreeMap::new(),
            told: BTreeMap::new(),
            ended: BTreeSet::new(),
            chosen_may_have_ended: false,
        };
        let control = stream.until_fence(Some(&first)).await?;
        Ok((stream, control))
    }

    /// Sends one request, and returns the answers to it.
    pub async fn control(&mut self, request: WatchRequest) -> Result<Vec<WatchResponse>, tonic::Status> {
        let asked = (!self.is_about_an_ended_one(&request)).then_some(request);
        for request in asked.clone().into_iter().chain(fence()) {
            let sent = self.requests.send(request).await;
            sent.map_err(|_| tonic::Status::unavailable("the watch stream is closed"))?;
        }
        self.until_fence(asked.as_ref()).await
    }

    /// The keys whose changes prove that the watches are complete.
    pub fn keys(&self) -> Vec<Bytes> {
        let mut keys: Vec<_> = self.live.values().map(|live| first_key(&live.request)).collect();
        keys.sort();
        keys.dedup();
        keys
    }

    /// Waits until each watch has reported its marks, and returns all messages.
    pub async fn settle(&mut self, marks: &BTreeMap<Bytes, Marks>) -> Result<Vec<Watched>> {
        let due = self.live.iter().filter_map(|(id, live)| Some((*id, live.due(marks)?)));
        let due: Vec<(i64, i64)> = due.collect();
        let deadline = Instant::now() + TIMEOUT;
        while let Some(silent) = due.iter().find(|(id, revision)| !self.has_told(*id, *revision)) {
            match timeout_at(deadline, self.replies.message()).await {
                Ok(Ok(Some(reply))) => drop(self.file(reply)),
                Ok(Ok(None)) => bail!("the watch stream ended"),
                Ok(Err(status)) => return Err(status).context("watching"),
                Err(_) => {
                    self.entry(silent.0).silent = true;
                    break;
                }
            }
        }
        let told = std::mem::take(&mut self.told);
        for ended in told.values().filter(|watched| watched.ended.is_some()) {
            self.live.remove(&ended.watch_id);
            self.ended.insert(ended.watch_id);
        }
        Ok(told.into_values().collect())
    }

    fn is_about_an_ended_one(&self, request: &WatchRequest) -> bool {
        match &request.request_union {
            // With 0, the server chooses the id, which may be one that the client chose earlier.
            Some(WatchUnion::CreateRequest(create)) => match create.watch_id {
                0 => self.chosen_may_have_ended,
                id => self.ended.contains(&id),
            },
            Some(WatchUnion::CancelRequest(cancel)) => self.ended.contains(&cancel.watch_id),
            _ => false,
        }
    }

    fn has_told(&self, id: i64, revision: i64) -> bool {
        self.told.get(&id).is_some_and(|watched| watched.has_told(revision))
    }

    fn entry(&mut self, id: i64) -> &mut Watched {
        self.told.entry(id).or_insert_with(|| Watched::new(id))
    }

    /// Returns the answers to the request before the fence.
    async fn until_fence(
        &mut self,
        asked: Option<&WatchRequest>,
    ) -> Result<Vec<WatchResponse>, tonic::Status> {
        let asked = asked.and_then(|request| request.request_union.as_ref());
        let is_answered = !matches!(asked, Some(WatchUnion::CreateRequest(_)));
        let mut control = Vec::new();
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let reply = timeout_at(deadline, self.replies.message()).await;
            let reply = reply.map_err(|_| tonic::Status::deadline_exceeded("a fence had no answer"))??;
            let reply = reply.ok_or_else(|| tonic::Status::unavailable("the watch stream ended"))?;
            let is_refused = reply.watch_id == NO_WATCH && reply.canceled;
            if reply.watch_id == FENCE && reply.canceled || is_refused && (is_answered || !control.is_empty())
            {
                break;
            }
            control.extend(self.file(reply));
        }
        self.note(asked, &control);
        Ok(control)
    }

    /// Stores the message of a watch. Returns an answer to a request.
    fn file(&mut self, reply: WatchResponse) -> Option<WatchResponse> {
        if reply.canceled && reply.compact_revision != 0 {
            let id = reply.watch_id;
            self.entry(id).ended = Some(reply);
            return None;
        }
        if reply.watch_id == FENCE || is_progress(&reply) {
            return None;
        }
        if reply.created || reply.canceled {
            return Some(reply);
        }
        self.entry(reply.watch_id).add(reply.events);
        None
    }

    /// Updates the list of current watches.
    fn note(&mut self, asked: Option<&WatchUnion>, control: &[WatchResponse]) {
        for reply in control {
            match asked {
                Some(WatchUnion::CreateRequest(create)) if reply.created && !reply.canceled => {
                    self.chosen_may_have_ended |= create.watch_id != 0 && create.start_revision != 0;
                    self.live.insert(reply.watch_id, Live { request: create.clone() });
                }
                // The refusal of a new watch has an id that stands for no watch.
                _ if reply.canceled && !reply.created => drop(self.live.remove(&reply.watch_id)),
                _ => {}
            }
        }
    }
}

/// The first key of the watch. An empty key means the smallest key.
fn first_key(request: &WatchCreateRequest) -> Bytes {
    if request.key.is_empty() { Bytes::from_static(b"\0") } else { request.key.clone() }
}

/// The requests that create and cancel a watch on a key that is never written.
fn fence() -> [WatchRequest; 2] {
    let create = WatchCreateRequest { key: "fence".into(), watch_id: FENCE, ..WatchCreateRequest::default() };
    let requests = [
        WatchUnion::CreateRequest(create),
        WatchUnion::CancelRequest(WatchCancelRequest { watch_id: FENCE }),
    ];
    requests.map(|request| WatchRequest { request_union: Some(request) })
}

fn is_progress(reply: &WatchResponse) -> bool {
    reply.watch_id == NO_WATCH && !reply.created && !reply.canceled && reply.events.is_empty()
}
