//! Asks all endpoints for their status at once.
//!
//! Silence alone does not tell a frozen node from a slow link. So a round lasts until some node has responded, or
//! until the caller's deadline. Only then do the others get a short grace period. Their requests continue even after
//! that, and count in the next round.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use crate::internal::NodeStatus;
use crate::options::DEFAULT_TIMEOUT;
use crate::transport::OVERDUE;
use crate::{Client, Error, Reason};

/// The time for which a person can be expected to wait for a node that is farther away than the others.
const SLOW_NODE_TIMEOUT: Duration = Duration::from_secs(3);
/// Meanwhile, the other nodes are asked this often whether they still reach that node.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) type Status = Result<NodeStatus, Error>;
type NodeStatuses = Vec<(String, Status)>;

pub(crate) struct StatusPoll<'a> {
    client: &'a Client,
    endpoints: BTreeSet<&'a String>,
    deadline: Instant,
    requests: JoinSet<(String, Status)>,
    /// The endpoints of `requests`.
    pending: BTreeSet<String>,
    round_began: Instant,
    /// `None` until a node has responded in this round.
    round_ends: Option<Instant>,
    /// The time of each endpoint's first response.
    responded_at: BTreeMap<String, Instant>,
}

impl<'a> StatusPoll<'a> {
    pub(crate) fn new(client: &'a Client, timeout: Duration) -> Self {
        let now = Instant::now();
        Self {
            client,
            endpoints: client.endpoints().iter().collect(),
            deadline: now + timeout,
            requests: JoinSet::new(),
            pending: BTreeSet::new(),
            round_began: now,
            round_ends: None,
            responded_at: BTreeMap::new(),
        }
    }

    pub(crate) fn begin_round(&mut self) {
        self.round_began = Instant::now();
        self.round_ends = None;
        // A round that the deadline cuts short would blame nodes that had no time to respond.
        self.deadline = self.deadline.max(self.round_began + OVERDUE);
        self.ask_idle();
    }

    fn ask_idle(&mut self) {
        let limit = self.deadline.saturating_duration_since(Instant::now());
        for &endpoint in &self.endpoints {
            if self.pending.insert(endpoint.clone()) {
                let (client, endpoint) = (self.client.clone(), endpoint.clone());
                self.requests.spawn(async move {
                    let status = client.status_within(&endpoint, limit).await;
                    (endpoint, status)
                });
            }
        }
    }

    /// The next result, or `None` at the end of the round. An endpoint that has failed may come again.
    pub(crate) async fn next(&mut self, grace: Duration) -> Option<(String, Status)> {
        loop {
            let until = self.round_ends.unwrap_or_else(|| Instant::now() + OVERDUE).min(self.deadline);
            let Ok(joined) = timeout_at(until, self.requests.join_next()).await else {
                if self.round_ends.is_some() || until == self.deadline {
                    return None;
                }
                // A node that has refused the connection may be back.
                self.ask_idle();
                continue;
            };

            // A task can only be lost while the runtime shuts down.
            let (endpoint, status) = joined?.ok()?;
            self.pending.remove(&endpoint);
            if is_response(&status) {
                let now = Instant::now();
                self.responded_at.entry(endpoint.clone()).or_insert(now);
                self.round_ends.get_or_insert(now + grace.max((now - self.round_began) / 2));
            }
            return Some((endpoint, status));
        }
    }

    /// Adds an error for each endpoint that has not responded yet. An earlier error says more than a silent retry.
    pub(crate) fn add_silent<T>(&self, statuses: &mut BTreeMap<String, Result<T, Error>>) {
        let transport = &self.client.inner.transport;
        for endpoint in &self.pending {
            statuses
                .entry(endpoint.clone())
                .or_insert_with(|| Err(transport.timed_out(&[endpoint], Reason::silence_of(endpoint))));
        }
    }

    pub(crate) async fn finish_round(&mut self, grace: Duration, statuses: &mut BTreeMap<String, Status>) {
        while let Some((endpoint, status)) = self.next(grace).await {
            statuses.insert(endpoint, status);
        }
        self.add_silent(statuses);
    }

    /// Extends a finished round while a silent endpoint may be a member that the other nodes reach.
    async fn await_slow_nodes(&mut self, statuses: &mut BTreeMap<String, Status>) {
        let deadline = self.deadline.min(self.round_began + SLOW_NODE_TIMEOUT);
        // A refused login must not be repeated.
        self.endpoints.retain(|endpoint| statuses[*endpoint].is_ok());

        // The others need a moment to notice a frozen node, so their first responses cannot decide.
        while Instant::now() < deadline && self.expects_more(statuses) {
            self.ask_idle();
            self.round_ends = Some(Instant::now() + RECHECK_INTERVAL);
            while let Some((endpoint, status)) = self.next(OVERDUE).await {
                if status.is_err() && statuses[&endpoint].is_ok() {
                    // Its earlier status stands.
                    self.endpoints.remove(&endpoint);
                } else {
                    statuses.insert(endpoint, status);
                }
            }
        }
    }

    fn expects_more(&self, statuses: &BTreeMap<String, Status>) -> bool {
        let responses = Vec::from_iter(statuses.values().flatten());
        self.pending.iter().any(|endpoint| statuses[endpoint].is_err())
            && responses.iter().all(|it| it.silent_members.is_empty() && it.members.len() != responses.len())
    }
}

/// The reasons of all endpoints that have failed.
pub(crate) fn reasons<T>(statuses: &BTreeMap<String, Result<T, Error>>) -> Reason {
    statuses.values().filter_map(|status| status.as_ref().err()).map(Reason::from).collect()
}

/// A refusal counts, too.
fn is_response<T>(status: &Result<T, Error>) -> bool {
    !matches!(status, Err(Error::Unreachable { .. } | Error::Timeout { .. }))
}

/// Fails unless some endpoint has responded.
pub(crate) fn require_response<T>(statuses: &BTreeMap<String, Result<T, Error>>) -> Result<(), Error> {
    if statuses.values().all(|it| matches!(it, Err(Error::Unreachable { .. }))) {
        return Err(Error::Unreachable { why: reasons(statuses) });
    }
    if !statuses.values().any(is_response) {
        return Err(Error::Timeout { why: reasons(statuses) });
    }
    Ok(())
}

impl Client {
    /// The status of each endpoint, in the order of the endpoints. A paused node delays the result by about a second.
    #[doc(hidden)]
    pub async fn status(&self) -> Vec<(String, Result<NodeStatus, Error>)> {
        self.poll_status(false).await.0
    }

    /// Like [`Client::status`], but waits longer for a member that the other nodes do reach. Also returns the time
    /// that the slowest responding endpoint took, including the name lookup.
    #[doc(hidden)]
    pub async fn status_with_slow_nodes(&self) -> (NodeStatuses, Duration) {
        self.poll_status(true).await
    }

    async fn poll_status(&self, awaits_slow_nodes: bool) -> (NodeStatuses, Duration) {
        let began = Instant::now();
        self.inner.transport.resolve_first(self.endpoints()).await;
        let mut statuses = BTreeMap::new();
        let mut poll = StatusPoll::new(self, DEFAULT_TIMEOUT);
        poll.begin_round();
        poll.finish_round(OVERDUE, &mut statuses).await;
        if awaits_slow_nodes {
            poll.await_slow_nodes(&mut statuses).await;
        }

        let ordered = self.endpoints().iter().map(|endpoint| (endpoint.clone(), statuses[endpoint].clone()));
        (ordered.collect(), poll.responded_at.into_values().max().unwrap_or(began) - began)
    }

    /// Returns when a connection to `node` is overdue, and another endpoint has responded.
    pub(crate) async fn until_another_responds(&self, node: &str, limit: Duration) {
        let began = Instant::now();
        sleep(self.inner.transport.overdue_after()).await;

        // All running calls get here at about the same time, and one response serves them all.
        let mut last_response = self.inner.probing.lock().await;
        if last_response.as_ref().is_some_and(|(endpoint, at)| endpoint != node && *at >= began) {
            return;
        }
        let mut poll = StatusPoll::new(self, limit);
        poll.endpoints.retain(|endpoint| *endpoint != node);
        loop {
            poll.begin_round();
            while let Some((endpoint, status)) = poll.next(Duration::ZERO).await {
                if status.is_ok() {
                    *last_response = Some((endpoint, Instant::now()));
                    return;
                }
            }
            sleep(OVERDUE / 4).await;
        }
    }
}
