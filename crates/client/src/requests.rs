//! Routes a request to the right node, and retries it where that is safe.
//!
//! A write goes to the leader: the one that the client remembers, or the node that reports itself as the leader. If the
//! write is refused without effect, the client follows the refusal's hint and retries with exponential backoff until
//! the deadline. If the outcome is unknown, the client retries the write only if the cluster can recognise the
//! duplicate. Every other response is final.
//!
//! A read goes to the endpoint that answered last, and then to the others in order.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response, StatusCode};
use tokio::time::Instant;

use crate::client::lock;
use crate::jitter::jittered;
use crate::leader::Route;
use crate::reply::{self, Refusal, ReplyKind};
use crate::target::Target;
use crate::transport::{RawRequest, SendError};
use crate::{Client, Error, Value};

/// The first backoff after a refusal: about the time of one round of replication.
const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
/// The longest backoff. It is much shorter than an election, so the client finds a new leader soon.
const MAX_BACKOFF: Duration = Duration::from_millis(200);
/// The time by which a write waits longer than the server does, because the server's response says more about the
/// outcome than our own timeout.
const RESPONSE_GRACE: Duration = Duration::from_millis(250);
/// The shortest time that a read gives one node before it asks the next one.
const MIN_READ_TIMEOUT: Duration = Duration::from_millis(250);
/// The shortest time for an attempt of a write that can be repeated. It is longer than an election, so a
/// healthy cluster never gets the same write twice.
const MIN_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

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
    /// The node may wait until then, for example for a lock. The timeout counts after that.
    pub wait_until: Option<Instant>,
}

impl Write {
    pub fn new(method: Method, target: Target, timeout: Duration) -> Self {
        Self {
            method,
            target,
            headers: Vec::new(),
            body: Bytes::new(),
            repeat: Repeat::Keyed(None),
            timeout,
            wait_until: None,
        }
    }

    pub fn set_value(&mut self, value: Value) {
        self.headers.push(("content-type", value.content_type().to_owned()));
        self.body = value.into_body();
    }

    fn to_request(&self, target: Target, key: Option<&str>, forwards: bool) -> RawRequest {
        let target = if forwards { target.with("forward", true) } else { target };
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
    /// As in [`Write`].
    pub wait_until: Option<Instant>,
}

impl Read {
    pub fn new(target: Target, timeout: Duration) -> Self {
        Self { target, headers: Vec::new(), timeout, wait_until: None }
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
    pub fn after(timeout: Duration) -> Self {
        Self::at(Instant::now() + timeout)
    }

    fn at(at: Instant) -> Self {
        Self { at, pause: INITIAL_BACKOFF }
    }

    pub fn remaining(&self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }

    /// Pauses at least as long as the server asked for. Returns false if the deadline comes first.
    pub async fn pause(&mut self, asked: Option<Duration>) -> bool {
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
    /// Sends a write until it succeeds, fails permanently, or the deadline passes. `None` means that the resource, such
    /// as the key, does not exist.
    pub(crate) async fn write(&self, write: Write) -> Result<Option<Response<Bytes>>, Error> {
        self.check_endpoints().await?;
        let mut deadline = Deadline::at(write.wait_until.unwrap_or_else(Instant::now) + write.timeout);
        let mut key = None;
        // The reason for which an earlier attempt may have taken effect. From then on, a refusal no longer
        // means that nothing was changed.
        let mut maybe_applied: Option<String> = None;
        loop {
            let refusal = match self.route().await {
                Err(error @ Error::Unreachable { .. }) if maybe_applied.is_none() => return Err(error),
                Err(error) => Refusal { leader_url: None, retry_after: None, error },
                // The search for the leader took all the time.
                Ok(_) if deadline.remaining().is_zero() => {
                    let why = "it was not found in time".to_owned();
                    Refusal { leader_url: None, retry_after: None, error: Error::NoLeader { why } }
                }
                Ok(route) => {
                    if maybe_applied.is_none() {
                        key = self.key_of(&write)?;
                    }
                    let is_repeatable = key.is_some() || write.repeat == Repeat::Idempotent;
                    let (wait, target) = with_wait(&write.target, write.wait_until);
                    let share = share(deadline.remaining().saturating_sub(wait), is_repeatable);
                    let request =
                        write.to_request(target.with_time("timeout", share), key.as_deref(), route.forwards);
                    match self.attempt(&route, &request, share + wait).await {
                        Attempt::Answered(response) => return Ok(response),
                        Attempt::Refused(refusal) => refusal,
                        Attempt::Failed(Error::Unknown { why }) if is_repeatable => {
                            self.remember(None);
                            let error = Error::Unknown { why: why.clone() };
                            maybe_applied.get_or_insert(why);
                            Refusal { leader_url: None, retry_after: None, error }
                        }
                        Attempt::Failed(error) => return Err(final_error(maybe_applied, error)),
                    }
                }
            };
            if !deadline.pause(refusal.retry_after).await {
                return Err(final_error(maybe_applied, refusal.error));
            }
        }
    }

    /// The idempotency key of the write, if the cluster remembers such keys.
    fn key_of(&self, write: &Write) -> Result<Option<String>, Error> {
        let is_remembered = self.inner.uses_idempotency_keys.load(Ordering::Relaxed);
        match &write.repeat {
            Repeat::Idempotent | Repeat::Never => Ok(None),
            Repeat::Keyed(Some(_)) if !self.inner.accepts_keys.load(Ordering::Relaxed) => {
                Err(Error::Refused {
                    message: "the cluster does not remember idempotency keys yet".to_owned(),
                    hint: Some("update all members first, or leave out the key".to_owned()),
                })
            }
            Repeat::Keyed(Some(key)) => Ok(Some(key.clone())),
            Repeat::Keyed(None) => Ok(is_remembered.then(|| self.inner.idempotency_keys.next())),
        }
    }

    async fn attempt(&self, route: &Route, request: &RawRequest, limit: Duration) -> Attempt {
        let response = match self.send(&route.node, request, limit + RESPONSE_GRACE).await {
            Ok(response) => response,
            Err(error) => {
                self.remember(None);
                let why = error.why(&route.node);
                return match error {
                    SendError::NotSent(_) => {
                        *lock(&self.inner.unreachable_leader) = Some(route.node.clone());
                        let error = Error::NoLeader { why };
                        Attempt::Refused(Refusal { leader_url: None, retry_after: None, error })
                    }
                    SendError::Broken(_) | SendError::TimedOut => Attempt::Failed(Error::Unknown { why }),
                };
            }
        };
        match reply::classify(&response, true) {
            ReplyKind::Done => Attempt::Answered(Some(response)),
            ReplyKind::NotFound => Attempt::Answered(None),
            ReplyKind::Final(error) => Attempt::Failed(error),
            ReplyKind::Retryable(refusal) => {
                // A busy leader is still the leader. Any other refusal means that this node does not lead.
                if response.status() != StatusCode::TOO_MANY_REQUESTS {
                    let leader = refusal.leader_url.as_deref().and_then(|url| self.route_to(url));
                    self.remember(leader.filter(|leader| leader.node != route.node));
                }
                Attempt::Refused(refusal)
            }
        }
    }

    /// Reads from any node, until the deadline passes. `None` means that the resource, such as the key, does not exist.
    pub(crate) async fn read(&self, read: Read) -> Result<Option<Response<Bytes>>, Error> {
        self.check_endpoints().await?;
        let mut deadline = Deadline::at(read.wait_until.unwrap_or_else(Instant::now) + read.timeout);
        let mut last: Option<Error> = None;
        loop {
            let is_cut_short = deadline.remaining() < MIN_READ_TIMEOUT;
            match self.read_round(&read, &deadline).await {
                // The deadline has ended this round, so it says less than the one before.
                Round::Retryable(Some(Error::Timeout { .. })) if is_cut_short && last.is_some() => {}
                Round::Answered(response) => return Ok(response),
                Round::Final(error) => return Err(error),
                Round::Retryable(error) => last = error.or(last),
            }
            if !deadline.pause(None).await {
                let why = "no node answered".to_owned();
                return Err(last.unwrap_or(Error::Timeout { why }));
            }
        }
    }

    /// Asks each endpoint once. Reads change nothing, so after any failure the next endpoint is asked.
    async fn read_round(&self, read: &Read, deadline: &Deadline) -> Round {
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
            let target = target.with_time("timeout", share);
            let request = RawRequest { headers: read.headers.clone(), ..RawRequest::get(target.as_str()) };
            match self.send(node, &request, share + wait).await {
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

/// The time for one attempt. A write that can be repeated leaves time for another node, in case the leader is
/// paused or cut off.
fn share(remaining: Duration, is_repeatable: bool) -> Duration {
    if is_repeatable { (remaining / 2).max(MIN_WRITE_TIMEOUT).min(remaining) } else { remaining }
}

/// The error to report if an earlier attempt may have taken effect. The outcome stays unknown, except after a failed
/// condition or a conflict: those come from the log itself, which would have recognised a duplicate.
fn final_error(maybe_applied: Option<String>, error: Error) -> Error {
    match (maybe_applied, error) {
        (None, error) => error,
        (Some(_), error @ (Error::PreconditionFailed { .. } | Error::Conflict { .. })) => error,
        (Some(why), Error::Unknown { .. }) => Error::Unknown { why },
        (Some(why), error) => Error::Unknown { why: format!("{why}; then: {error}") },
    }
}

enum Attempt {
    /// `None` means that the resource does not exist.
    Answered(Option<Response<Bytes>>),
    /// Nothing was changed by this attempt.
    Refused(Refusal),
    Failed(Error),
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
    silent: Option<String>,
    unreachable: Vec<String>,
}

impl Failures {
    fn refused(&mut self, error: Error) {
        self.refused = Some(error);
    }

    fn unanswered(&mut self, node: &str, error: SendError) {
        let why = error.why(node);
        match error {
            SendError::NotSent(_) => self.unreachable.push(why),
            SendError::Broken(_) | SendError::TimedOut => self.silent = Some(why),
        }
    }

    /// If no node even accepts a connection, waiting does not help, so the error is final.
    fn verdict(self, count: usize) -> Round {
        match (self.refused, self.silent) {
            (Some(error), _) => Round::Retryable(Some(error)),
            (None, Some(why)) => Round::Retryable(Some(Error::Timeout { why })),
            (None, None) if self.unreachable.len() == count => {
                Round::Final(Error::Unreachable { why: self.unreachable.join("; ") })
            }
            (None, None) => Round::Retryable(None),
        }
    }
}
