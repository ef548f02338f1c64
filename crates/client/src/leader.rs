//! Finds the node for a write: the leader, or a node that forwards to it.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;

use crate::client::{CALL_TIMEOUT, lock};
use crate::internal::{NodeStatus, parse_endpoint};
use crate::one_cluster::another_cluster;
use crate::status_poll::{StatusPoll, reasons, require_response};
use crate::transport::{OVERDUE, SendError};
use crate::{Client, Error, Reason};

/// The target of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub node: String,
    /// True if the node does not lead and must forward the write.
    pub forwards: bool,
}

impl Client {
    /// The route to an address that a node has named as the leader's, if this client may use it.
    pub(crate) fn route_to(&self, url: &str) -> Option<Route> {
        let node = parse_endpoint(url, false).ok().filter(|node| self.trusts(node))?;
        Some(Route { node, forwards: false })
    }

    /// Returns the remembered route to the leader, or asks the endpoints for the leader.
    pub(crate) async fn route(&self, poll: &mut StatusPoll<'_>) -> Result<Route, Error> {
        let known = lock(&self.inner.route).clone();
        if let Some(route) = known {
            return Ok(route);
        }
        let route = self.find_leader(poll).await?;
        self.remember(Some(route.clone()));
        Ok(route)
    }

    /// Like [`Client::route`], but one call searches at a time. The wait for that ends after `limit`.
    pub(crate) async fn shared_route(
        &self,
        poll: &mut StatusPoll<'_>,
        limit: Duration,
    ) -> Result<Route, Error> {
        let known = lock(&self.inner.route).clone();
        if let Some(route) = known {
            return Ok(route);
        }
        let Ok(_searching) = timeout(limit, self.inner.searching.lock()).await else {
            return Err(
                Error::Timeout { why: Reason::silence_of(&self.endpoints().join(", ")) }.before_write()
            );
        };
        self.route(poll).await
    }

    /// A client whose only endpoint leads to the leader itself, if need be through another node.
    pub(crate) async fn at_leader(&self) -> Result<Self, Error> {
        self.reach_cluster(CALL_TIMEOUT).await.map_err(Error::before_write)?;
        let route = self.find_leader(&mut StatusPoll::new(self, CALL_TIMEOUT)).await?;
        let leader = match route.forwards {
            true => self.status_of(&route.node).await?.leader_id,
            false => None,
        };
        match leader {
            Some(leader) => self.through(&route.node, &leader),
            None => self.of([route.node]),
        }
    }

    pub(crate) fn remember(&self, route: Option<Route>) {
        *lock(&self.inner.route) = route;
    }

    /// Returns the first node that reports itself as the leader, so a paused node costs no time. If none does, uses
    /// what the other nodes know. A stale response does no harm: that node refuses the write, or names the new leader.
    async fn find_leader(&self, poll: &mut StatusPoll<'_>) -> Result<Route, Error> {
        let full_node = lock(&self.inner.full_node).take();
        let mut answers = BTreeMap::new();
        poll.begin_round();
        while let Some((url, mut answer)) = poll.next(OVERDUE).await {
            // The nodes may have come up since the call began.
            if answer.is_ok() {
                self.check_endpoints().await?;
            }
            if let Ok(status) = &answer
                && !self.accepts(status.cluster_id.as_deref()).await
            {
                answer = Err(Error::Unreachable { why: SendError::NotSent(another_cluster()).why(&url) });
            }
            if let Ok(status) = &answer {
                self.inner.uses_idempotency_keys.store(status.idempotency_keys, Ordering::Relaxed);
                // A node without room for a client still answers for its status, and still has its members' connections.
                let is_usable = match &full_node {
                    Some(full) => *full != url && (status.leads() || status.leader_id.is_some()),
                    None => status.leads(),
                };
                if is_usable {
                    return Ok(Route { node: url, forwards: !status.leads() });
                }
            }
            answers.insert(url, answer);
        }
        poll.add_silent(&mut answers);

        let unreachable_leader = lock(&self.inner.unreachable_leader).clone();
        reported_leader(&answers, |url| {
            self.route_to(url).filter(|route| Some(&route.node) != unreachable_leader.as_ref())
        })
    }
}

/// The target of a write if none of the reachable nodes leads: the leader's address from the response with the newest
/// term. If there is no `route_to` that address, as with the names of containers, the target is the node that gave the
/// address, because it forwards writes.
fn reported_leader(
    answers: &BTreeMap<String, Result<NodeStatus, Error>>,
    route_to: impl Fn(&str) -> Option<Route>,
) -> Result<Route, Error> {
    let heard = || answers.iter().filter_map(|(node, answer)| Some((node, answer.as_ref().ok()?)));
    let reported =
        heard().filter_map(|(node, status)| Some((status.term, node, status.leader_url.as_deref()?)));
    if let Some((_, node, url)) = reported.max_by_key(|(term, _, _)| *term) {
        return Ok(route_to(url).unwrap_or_else(|| Route { node: node.clone(), forwards: true }));
    }
    // A client without a login gets the leader's name but not its address, and must hear that it needs one.
    if let Some((node, _)) =
        heard().find(|(_, status)| status.leader_id.is_some() && status.not_ready.is_none())
    {
        return Ok(Route { node: node.clone(), forwards: true });
    }
    // The reason that a responding node gives is more informative than the timeouts of the others.
    if let Some((_, status)) = heard().find(|(_, status)| status.not_ready.is_some()) {
        let why = status.not_ready.as_deref().unwrap_or_default();
        return Err(Error::NoLeader { why: format!("{} says: {why}", status.node_id).into() });
    }
    require_response(answers).map_err(Error::before_write)?;
    let why = reasons(answers);
    let why = if why.is_empty() { "no node knows one".into() } else { why };
    Err(Error::NoLeader { why })
}
