//! Routes a request to the right node, and retries it where that is safe.
//!
//! A write goes to the leader: the one that the client remembers, or the node that reports itself as the leader. If the
//! write is refused without effect, the client follows the refusal's hint and retries with exponential backoff until
//! the deadline. If the outcome is unknown, the client retries the write only if the cluster can recognise the
//! duplicate. Every other response is final.
//!
//! A read goes to the endpoint that answered last, and then to the others in order.
//!
//! A silent node may be frozen, or only slow. So an attempt that is *overdue* is not dropped: it keeps the whole time of
//! the call, the next attempt runs beside it, and the first result counts.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response, StatusCode};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::call_queue::CallQueue;
use crate::client::lock;
use crate::jitter::jittered;
use crate::leader::Route;
use crate::reply::{self, Refusal, ReplyKind};
use crate::status_poll::StatusPoll;
use crate::target::Target;
use crate::transport::{OVERDUE, RawRequest, SendError};
use crate::{Cause, Client, Error, Reason, Value};

/// The first backoff after a refusal: about the time of one round of replication.
const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
/// The longest backoff. It is much shorter than an election, so the client finds a new leader soon.
const MAX_BACKOFF: Duration = Duration::from_millis(200);
/// The time by which a write waits longer than the server does, because the server's response says more about the
/// outcome than our own timeout.
const RESPONSE_GRACE: Duration = Duration::from_millis(250);
/// The shortest time that a read gives one node before it asks the next one.
const MIN_READ_TIMEOUT: Duration = Duration::from_millis(250);
/// The shortest time after which a write is overdue. It is longer than an election, so a
/// healthy cluster never gets the same write twice.
const MIN_WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest `timeout` that a node accepts.
const MAX_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of a call. `None` means that the resource, such as the key, does not exist.
type Outcome = Result<Option<Response<Bytes>>, Error>;

/// The reason for which a write may be sent again after an unknown outcome, if there is one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// The cluster recognises the write by a key. `Some` is the caller's key.
    Keyed(Option<String>),
    /// The second write changes nothing, for example when a lease is renewed.
    Idempotent,
    /// The write is not retried. With a key, it would wait for a majority, and the caller wants only the leader's
    /// acknowledgement.
    Never,
}

pub(crate) struct Write {
    pub method: Method,
    pub target: Target,
    pub headers: Vec<(&'static str, String)>,
    pub body: Bytes,
    pub repeat: Repeat,
    pub timeout: Duration,
    /// Whether a follower should forward the write, even if the client took it for the leader.
    pub forwards: bool,
    /// Whether the write is retried while the leader's disk is full.
    pub waits_for_room: bool,
    pub queue: Option<CallQueue>,
}

impl Write {
    pub(crate) fn new(method: Method, target: Target, timeout: Duration) -> Self {
        Self {
            method,
            target,
            headers: Vec::new(),
            body: Bytes::new(),
            repeat: Repeat::Keyed(None),
            timeout,
            forwards: false,
            waits_for_room: true,
            queue: None,
        }
    }

    pub(crate) fn set_value(&mut self, value: Value) {
        self.headers.push(("content-type", value.content_type().to_owned()));
        self.body = value.into_body();
    }

    fn is_repeatable(&self, key: Option<&str>) -> bool {
        key.is_some() || self.repeat == Repeat::Idempotent
    }

    fn to_request(&self, target: Target, key: Option<&str>, forwards: bool) -> RawRequest {
        let target = if forwards || self.forwards { target.with("forward", true) } else { target };
        let mut headers = self.headers.clone();
        headers.extend(key.map(|key| ("idempotency-key", key.to_owned())));
        let (method, body) = (self.method.clone(), self.body.clone());
        RawRequest { method, target: target.as_str().to_owned(), headers, body }
    }
}

pub(crate) struct Read {
    pub target: Target,
    pub headers: Vec<(&'static str, String)>,
    pub timeout: Duration,
    /// The node may wait for a change until then. The timeout counts after that.
    pub wait_until: Option<Instant>,
    pub queue: Option<CallQueue>,
}

impl Read {
    pub(crate) fn new(target: Target, timeout: Duration) -> Self {
        Self { target, headers: Vec::new(), timeout, wait_until: None, queue: None }
    }
}

/// The time that is left for a wait, and the target that asks for it.
fn with_wait(target: &Target, until: Option<Instant>) -> (Duration, Target) {
    let Some(until) = until else { return (Duration::ZERO, target.clone()) };
    let wait = until.saturating_duration_since(Instant::now());
    (wait, target.clone().with_time("wait", wait))
}

/// The deadline of a call, and its next backoff.
pub(crate) struct Deadline {
    at: Instant,
    pause: Duration,
}

impl Deadline {
    pub(crate) fn after(timeout: Duration) -> Self {
        Self::at(Instant::now() + timeout)
    }

    fn at(at: Instant) -> Self {
        Self { at, pause: INITIAL_BACKOFF }
    }

    pub(crate) fn remaining(&self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }

    /// Pauses at least as long as the server asked for. Returns false if the deadline comes first.
    pub(crate) async fn pause(&mut self, asked: Option<Duration>) -> bool {
        let pause = jittered(self.pause).max(asked.unwrap_or_default());
        self.pause = (self.pause * 2).min(MAX_BACKOFF);
        if pause >= self.remaining() {
            return false;
        }
        tokio::time::sleep(pause).await;
        true
    }
}

impl Client {
    /// Sends a write until it succeeds, fails permanently, or the deadline passes.
    pub(crate) async fn write(&self, write: Write) -> Outcome {
        let turn = self.wait_for_turn(write.queue, write.timeout).await.map_err(Error::before_write)?;
        self.reach_cluster(turn.time_left).await.map_err(Error::before_write)?;
        let mut deadline = Deadline::after(turn.time_left);
        let mut poll = StatusPoll::new(self, turn.time_left);
        let mut earlier = EarlierAttempts::default();
        let mut key = None;
        loop {
            let routing = async {
                match write.queue {
                    Some(_) => self.shared_route(&mut poll, deadline.remaining()).await,
                    None => self.route(&mut poll).await,
                }
            };
            let route = tokio::select! { biased;
                Some(outcome) = earlier.outcome() => return outcome,
                route = routing => route,
            };
            let attempt = match route {
                Err(error @ Error::Unreachable { .. }) if !earlier.may_apply() => return Err(error),
                Err(error) => Attempt::refused(error),
                // The search for the leader took all the time.
                Ok(_) if deadline.remaining().is_zero() => {
                    Attempt::refused(Error::Timeout { why: Reason::silence_of("the leader") }.before_write())
                }
                Ok(route) => {
                    if !earlier.may_apply() {
                        key = self.key_of(&write);
                    }
                    let limit = deadline.remaining().min(MAX_ATTEMPT_TIMEOUT);
                    let target = write.target.clone().with_time("timeout", limit);
                    let request = write.to_request(target, key.as_deref(), route.forwards);
                    let mut sending = Box::pin(self.clone().attempt(route, request, limit));

                    let patience = (limit / 2).max(MIN_WRITE_TIMEOUT);
                    tokio::select! { biased;
                        attempt = &mut sending => attempt,
                        Some(outcome) = earlier.outcome() => return outcome,
                        () = tokio::time::sleep(patience), if write.is_repeatable(key.as_deref()) && patience < limit => {
                            self.remember(None);
                            earlier.overdue.spawn(sending);
                            continue;
                        }
                    }
                }
            };

            let (error, retry_after) = match attempt {
                Attempt::Decided(outcome) => return outcome,
                Attempt::Refused(refusal) => (refusal.error, refusal.retry_after),
                Attempt::Failed(Error::Unknown { why }) if write.is_repeatable(key.as_deref()) => {
                    self.remember(None);
                    earlier.doubt.get_or_insert(why.clone());
                    (Error::Unknown { why }, None)
                }
                Attempt::Failed(error) => return earlier.conclude(error).await,
            };
            let is_final = !write.waits_for_room && error.cause() == Some(Cause::DiskFull);
            if is_final || !deadline.pause(retry_after).await {
                return earlier.conclude(error).await;
            }
        }
    }

    /// The idempotency key of the write, if the cluster remembers such keys.
    fn key_of(&self, write: &Write) -> Option<String> {
        let is_remembered = self.inner.uses_idempotency_keys.load(Ordering::Relaxed);
        match &write.repeat {
            Repeat::Idempotent | Repeat::Never => None,
            Repeat::Keyed(Some(key)) => Some(key.clone()),
            Repeat::Keyed(None) => is_remembered.then(|| self.inner.idempotency_keys.next()),
        }
    }

    async fn attempt(self, route: Route, request: RawRequest, limit: Duration) -> Attempt {
        let response = match self.send(&route.node, &request, limit + RESPONSE_GRACE).await {
            Ok(response) => response,
            Err(error) => {
                self.remember(None);
                let why = error.why(&route.node);
                return match error {
                    SendError::NotSent(_) | SendError::NotConnected => {
                        *lock(&self.inner.unreachable_leader) = Some(route.node.clone());
                        Attempt::refused(Error::Timeout { why }.before_write())
                    }
                    SendError::Broken(_) | SendError::TimedOut => {
                        Attempt::Failed(Error::Unknown { why: why.to_string() })
                    }
                };
            }
        };
        match reply::classify(&response, true) {
            ReplyKind::Done => Attempt::Decided(Ok(Some(response))),
            ReplyKind::NotFound => Attempt::Decided(Ok(None)),
            // Without a key, an earlier attempt may be what has made the condition false.
            ReplyKind::Final(error @ Error::PreconditionFailed { .. })
                if !request.headers.iter().any(|(name, _)| *name == "idempotency-key") =>
            {
                Attempt::Failed(error)
            }
            ReplyKind::Final(error @ (Error::PreconditionFailed { .. } | Error::Conflict { .. })) => {
                Attempt::Decided(Err(error))
            }
            ReplyKind::Final(error) => Attempt::Failed(error),
            ReplyKind::Retryable(refusal) => {
                if response.headers().get(http::header::CONNECTION).is_some_and(|it| it == "close") {
                    *lock(&self.inner.full_node) = Some(route.node.clone());
                }
                // A busy leader is still the leader. Any other refusal means that this node does not lead.
                if response.status() != StatusCode::TOO_MANY_REQUESTS {
                    let leader = refusal.leader_url.as_deref().and_then(|url| self.route_to(url));
                    self.remember(leader.filter(|leader| leader.node != route.node));
                }
                Attempt::Refused(refusal)
            }
        }
    }

    /// Reads from any node, until the deadline passes.
    pub(crate) async fn read(&self, read: Read) -> Outcome {
        let turn = self.wait_for_turn(read.queue, read.timeout).await?;
        self.reach_cluster(turn.time_left).await?;
        let mut deadline = Deadline::at(read.wait_until.unwrap_or_else(Instant::now) + turn.time_left);
        let mut last: Option<Error> = None;
        let mut overdue = OverdueReads::new();
        loop {
            let is_cut_short = deadline.remaining() < MIN_READ_TIMEOUT;
            match self.read_round(&read, &deadline, &mut overdue).await {
                // The deadline has ended this round, so it says less than the one before.
                Round::Retryable(Some(Error::Timeout { .. })) if is_cut_short && last.is_some() => {}
                Round::Answered(response) => return Ok(response),
                Round::Final(error) => return Err(error),
                Round::Retryable(error) => last = error.or(last),
            }
            if !deadline.pause(None).await {
                let why = "no node answered".into();
                return Err(match last.unwrap_or(Error::Timeout { why }) {
                    Error::Timeout { why } if read.timeout > OVERDUE => {
                        self.inner.transport.timed_out(self.endpoints(), why)
                    }
                    error => error,
                });
            }
        }
    }

    /// Asks each endpoint once. Reads change nothing, so after any failure the next endpoint is asked.
    async fn read_round(&self, read: &Read, deadline: &Deadline, overdue: &mut OverdueReads) -> Round {
        let count = self.inner.endpoints.len();
        let first = self.inner.reader.load(Ordering::Relaxed);
        let mut failures = Failures::default();
        for step in 0..count {
            let index = (first + step) % count;
            // The endpoints share the remaining time, so a paused node leaves some of it to the others.
            let (wait, target) = with_wait(&read.target, read.wait_until);
            let remaining = deadline.remaining().saturating_sub(wait);
            let share = (remaining / (count - step) as u32).max(MIN_READ_TIMEOUT).min(remaining);
            if share.is_zero() {
                break;
            }
            let node = &self.inner.endpoints[index];
            let limit = remaining.min(MAX_ATTEMPT_TIMEOUT);
            let target = target.with_time("timeout", limit);
            let request = RawRequest { headers: read.headers.clone(), ..RawRequest::get(target.as_str()) };
            let client = self.clone();
            let mut sending =
                Box::pin(
                    async move { client.send(&client.inner.endpoints[index], &request, limit + wait).await },
                );

            let sent = tokio::select! { biased;
                sent = timeout(share + wait, &mut sending) => sent,
                Some(response) = late_response(overdue) => return Round::Answered(response),
            };
            let sent = sent.unwrap_or_else(|_| {
                overdue.spawn(sending);
                Err(SendError::TimedOut)
            });
            match sent {
                Err(error) => failures.unanswered(node, error),
                Ok(response) => match reply::classify(&response, false) {
                    ReplyKind::Done => {
                        self.inner.reader.store(index, Ordering::Relaxed);
                        return Round::Answered(Some(response));
                    }
                    ReplyKind::NotFound => {
                        self.inner.reader.store(index, Ordering::Relaxed);
                        return Round::Answered(None);
                    }
                    ReplyKind::Retryable(refusal) => failures.refused(refusal.error),
                    ReplyKind::Final(error @ Error::Timeout { .. }) => failures.refused(error),
                    ReplyKind::Final(error) => return Round::Final(error),
                },
            }
        }
        failures.verdict(count)
    }
}

type OverdueReads = JoinSet<Result<Response<Bytes>, SendError>>;

/// Waits until an overdue read has succeeded, or all of them have failed.
async fn late_response(overdue: &mut OverdueReads) -> Option<Option<Response<Bytes>>> {
    loop {
        let Ok(Ok(response)) = overdue.join_next().await? else { continue };
        match reply::classify(&response, false) {
            ReplyKind::Done => return Some(Some(response)),
            ReplyKind::NotFound => return Some(None),
            ReplyKind::Retryable(_) | ReplyKind::Final(_) => {}
        }
    }
}

/// The attempts of a write that may still take effect, so that a refusal no longer means that nothing was changed.
#[derive(Default)]
struct EarlierAttempts {
    overdue: JoinSet<Attempt>,
    /// The reason for which one has ended with an unknown outcome.
    doubt: Option<String>,
}

impl EarlierAttempts {
    fn may_apply(&self) -> bool {
        self.doubt.is_some() || !self.overdue.is_empty()
    }

    /// Waits until an overdue attempt has decided the write, or all of them have ended. It is cancel safe.
    async fn outcome(&mut self) -> Option<Outcome> {
        loop {
            let why = match self.overdue.join_next().await? {
                Ok(Attempt::Decided(outcome)) => return Some(outcome),
                Ok(Attempt::Failed(Error::Unknown { why })) => why,
                Ok(Attempt::Refused(_) | Attempt::Failed(_)) => continue,
                Err(cancelled) => cancelled.to_string(),
            };
            self.doubt.get_or_insert(why);
        }
    }

    /// The outcome of a write whose last attempt has ended with this error.
    async fn conclude(mut self, error: Error) -> Outcome {
        if let Some(outcome) = self.outcome().await {
            return outcome;
        }
        Err(match (self.doubt, error) {
            (None, error) => error,
            (Some(why), Error::Unknown { .. }) => Error::Unknown { why },
            (Some(why), error) => Error::Unknown { why: format!("{why}; then: {error}") },
        })
    }
}

enum Attempt {
    /// The result comes from the log, which would have recognised a duplicate. So it holds for all attempts.
    Decided(Outcome),
    /// Nothing was changed by this attempt.
    Refused(Refusal),
    Failed(Error),
}

impl Attempt {
    fn refused(error: Error) -> Self {
        Self::Refused(Refusal { leader_url: None, retry_after: None, error })
    }
}

/// The result of a round over all endpoints.
enum Round {
    Answered(Option<Response<Bytes>>),
    Retryable(Option<Error>),
    Final(Error),
}

/// The failures of one round of reads, with the most informative first.
#[derive(Default)]
struct Failures {
    /// A node answered, but without the value.
    refused: Option<Error>,
    /// A node accepted the request, but did not respond.
    silent: Option<Reason>,
    unreachable: Vec<Reason>,
}

impl Failures {
    fn refused(&mut self, error: Error) {
        self.refused = Some(error);
    }

    fn unanswered(&mut self, node: &str, error: SendError) {
        let why = error.why(node);
        match error {
            SendError::NotSent(_) => self.unreachable.push(why),
            SendError::NotConnected | SendError::Broken(_) | SendError::TimedOut => self.silent = Some(why),
        }
    }

    /// If no node even accepts a connection, waiting does not help, so the error is final.
    fn verdict(self, count: usize) -> Round {
        match (self.refused, self.silent) {
            (Some(error), _) => Round::Retryable(Some(error)),
            (None, Some(why)) => Round::Retryable(Some(Error::Timeout { why })),
            (None, None) if self.unreachable.len() == count => {
                Round::Final(Error::Unreachable { why: self.unreachable.into_iter().collect() })
            }
            (None, None) => Round::Retryable(None),
        }
    }
}
