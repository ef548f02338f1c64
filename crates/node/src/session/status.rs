//! The status of a node. It comes from most services of the node, so no single service has it.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Serialize, Serializer};

use crate::health::{CHECKING, no_leader};
use crate::membership::changes::MemberStatus;
use crate::vitals::applying::STOPPED;
use bellwether_base::advice::IS_LEARNER;
use bellwether_base::clients::Resource;
use bellwether_base::types::{ClusterId, LogIndex, MemberId, MemberName, Revision, Role, Term};
use bellwether_raft::election::{Condition, Reason};
use bellwether_raft::types::PromotionPlan;
use bellwether_raft::view::{MemberView, Summary, View};
use bellwether_raft::{Consensus, LARGE_PACKETS_LOST};

use super::Session;
use super::ops::AlarmKind;
use super::protected::PROTECTED;

/// The reason why no node is ready while an operator's alarm forbids all writes.
const CORRUPT: &str = "alarm activated: CORRUPT; `bellwether alarm disarm` clears it";

/// The role for which a node's readiness is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadyAs {
    Voter,
    Replica,
}

/// The part of a node's status that every reply has.
#[derive(Clone, Debug)]
pub struct RoleStatus {
    pub role: Role,
    pub term: Term,
    pub leader: Option<MemberName>,
    /// False after a restart until everything applied before is applied again: local
    /// reads may show an older state than before the restart.
    pub recovered: bool,
}

/// A node's view of itself and its cluster.
// `GET /status` shows a new field as soon as `Session::status` gives it a value. It shows the skipped ones in a form or
// at a place of their own, or not at all.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[cfg_attr(feature = "testing", derive(Default))]
#[serde(rename_all = "camelCase")]
pub struct Status {
    #[serde(skip)]
    pub name: MemberName,
    #[serde(skip)]
    pub role: Role,
    #[serde(skip)]
    pub term: Term,
    /// The leader, as far as this node knows.
    #[serde(skip)]
    pub leader: Option<MemberName>,
    /// The leader's URL for clients.
    pub leader_url: Option<String>,
    /// On the leader: why it leads, as a name for programs, such as `election`.
    pub leader_reason: Option<&'static str>,
    /// The same reason for people, such as "it won the last election".
    pub leads_because: Option<String>,
    /// This node's `BELLWETHER_LEADER_PRIORITY`.
    pub leader_priority: u32,
    /// The cluster's id.
    #[serde(rename = "clusterId", serialize_with = "as_text")]
    #[schemars(with = "Option<String>")]
    pub cluster: Option<ClusterId>,
    /// This node's member id.
    #[serde(rename = "memberId", serialize_with = "as_text")]
    #[schemars(with = "Option<String>")]
    pub member: Option<MemberId>,
    /// Why this node is not ready to serve, unless it is.
    pub not_ready: Option<String>,
    /// True while this node is shutting down.
    pub draining: bool,
    /// The store's revision on this node.
    pub revision: Revision,
    /// The index of the last entry in this node's log.
    #[serde(rename = "lastLogIndex")]
    pub last_log: Option<LogIndex>,
    /// The index of the last entry that this node knows to be committed.
    #[serde(rename = "commitIndex")]
    pub committed: Option<LogIndex>,
    /// The index of the last entry that this node has applied.
    #[serde(rename = "appliedIndex")]
    pub applied: Option<LogIndex>,
    /// The silence after which this node gives up its leader. Unless it is set, it includes the RTT.
    #[serde(rename = "electionTimeoutMs", serialize_with = "as_milliseconds")]
    #[schemars(with = "u64")]
    pub election_timeout: Duration,
    #[serde(skip)]
    pub members: Vec<MemberStatus>,
    /// A fault of the settings or of the network that does not keep this node from serving.
    #[serde(skip)]
    pub warning: Option<String>,
    /// This node's state is known to differ from the others'.
    #[serde(skip)]
    pub in_alarm: bool,
}

fn as_text<S: Serializer>(id: &Option<impl ToString>, to: S) -> Result<S::Ok, S::Error> {
    id.as_ref().map(ToString::to_string).serialize(to)
}

fn as_milliseconds<S: Serializer>(time: &Duration, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u64(time.as_millis() as u64)
}

impl Session {
    /// Returns only role, term and leader, which is cheap enough for every reply.
    pub fn leadership(&self) -> RoleStatus {
        // Reads are served a moment before the rest of the node runs.
        let recovered = self.node().reads.has_recovered();
        let Some(running) = self.running() else {
            return RoleStatus { role: Role::Follower, term: 0, leader: None, recovered };
        };
        let Summary { role, term, leader } = running.consensus.summary();
        RoleStatus { role, term, leader, recovered }
    }

    pub fn status(&self) -> Status {
        self.status_as(ReadyAs::Voter)
    }

    /// Like [`Session::status`], but a learner that is meant to stay one counts as ready.
    pub fn status_as_replica(&self) -> Status {
        self.status_as(ReadyAs::Replica)
    }

    /// Why this node is not ready as a read replica, unless it is. Unlike [`Status::not_ready`], it accepts a learner.
    pub fn not_ready_as_replica(&self) -> Option<String> {
        self.status_as(ReadyAs::Replica).not_ready
    }

    /// A node may lack its quorum because another cluster has replaced its own.
    fn with_neighbour(&self, why: String) -> String {
        match self.node().guard.conflict().filter(|it| it.is_between_neighbours() && it.is_resolvable()) {
            Some(conflict) => format!("{why}; {}: {conflict}", conflict.cause()),
            None => why,
        }
    }

    fn status_as(&self, ready_as: ReadyAs) -> Status {
        let (node, running) = (self.node(), self.running());
        let health = &node.health;
        // Both are missing until the node has a cluster.
        let consensus = running.map(|running| &running.consensus);
        let view = consensus.map(Consensus::view);
        let view = view.as_ref();
        let leader = view.and_then(View::leading_member);
        let reason = consensus.and_then(Consensus::reason_to_lead);

        Status {
            name: node.config.name.clone(),
            role: view.map_or(Role::Follower, |view| view.role),
            term: view.map_or(0, |view| view.term),
            leader: leader.map(|leader| leader.name.clone()),
            leader_url: leader.and_then(MemberView::client_url),
            leader_reason: reason.map(Reason::as_str),
            leads_because: reason.map(|reason| reason.to_string()),
            leader_priority: node.config.leader_priority,
            cluster: consensus.map(|consensus| consensus.options().cluster),
            member: consensus.map(Consensus::me),
            not_ready: match consensus.zip(view) {
                Some((consensus, view)) => {
                    self.why_not_ready(consensus, view, ready_as).map(|why| self.with_neighbour(why))
                }
                None => Some(health.failure().unwrap_or_else(|| health.waits_for())),
            },
            draining: health.is_draining(),
            revision: node.store.revision(),
            last_log: view.and_then(|view| view.last_log),
            committed: view.and_then(|view| view.committed),
            applied: view.and_then(|view| view.applied),
            election_timeout: consensus.map_or(node.config.election_timeout, |it| it.timing().lease()),
            members: running.zip(view).map(|(running, view)| running.members.list(view)).unwrap_or_default(),
            warning: consensus.and_then(|consensus| {
                let loses_packets = consensus.has_condition(Condition::LosesLargePackets);
                consensus.timing().advice().or_else(|| loses_packets.then(|| LARGE_PACKETS_LOST.to_owned()))
            }),
            in_alarm: health.is_in_alarm(),
        }
    }

    fn why_not_ready(&self, consensus: &Consensus, view: &View, ready_as: ReadyAs) -> Option<String> {
        let health = &self.node().health;
        if let Some(why) = health.failure() {
            return Some(why);
        }
        if let Some(alarm) = health.alarm() {
            return Some(format!("ALARM: {alarm}"));
        }
        if let Some(why) = health.why_held() {
            return Some(why);
        }
        if self.store().applied().alarms.all().iter().any(|alarm| alarm.kind == AlarmKind::Corrupt) {
            return Some(CORRUPT.to_owned());
        }
        if health.is_draining() {
            return Some("stopping: the node finishes its requests and transfers leadership".to_owned());
        }
        if consensus.is_disk_broken() {
            return Some("this node's disk does not finish its writes".to_owned());
        }
        if let Some(progress) = consensus.incoming_snapshot() {
            return Some(format!("this node receives its data from the leader: {progress}"));
        }
        match view.member(consensus.me()) {
            Some(me)
                if me.voter || me.promotion == PromotionPlan::StayLearner && ready_as == ReadyAs::Replica => {
            }
            Some(me) if me.promotion == PromotionPlan::StayLearner => {
                return Some(format!(
                    "{IS_LEARNER}: `bellwether member promote {}` makes it a voter",
                    me.name
                ));
            }
            _ => {
                return Some("not a voter yet: this node still receives its data from the leader".to_owned());
            }
        }
        if view.leader.is_none() {
            return Some(no_leader(view));
        }
        if !health.is_open() {
            return Some(CHECKING.to_owned());
        }
        if health.has_stopped_applying() {
            return Some(STOPPED.to_owned());
        }
        if !self.node().reads.has_recovered() {
            return Some("catching up with the data from before the restart".to_owned());
        }
        if self.is_kept_out() {
            return Some(PROTECTED.to_owned());
        }
        self.why_connections_are_refused()
    }

    /// A load balancer that has used up its own share must move on, but other clients need not.
    fn why_connections_are_refused(&self) -> Option<String> {
        let (clients, limit) = (&self.node().metrics.clients, self.config().max_connections());
        if clients.used(Resource::Connections) >= limit {
            return Some(format!("all {limit} connections are in use, so new clients are refused"));
        }
        let address = self.address()?.to_canonical();
        let is_refused = clients.usage_of(address).has_room(Resource::Connections, limit).is_err();
        is_refused.then(|| {
            format!("{address} has its share of the {limit} connections, so its new ones are refused")
        })
    }
}
