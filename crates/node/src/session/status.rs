//! The status of a node. It comes from most services of the node, so no single service has it.

use std::time::Duration;

use crate::health::no_leader;
use crate::membership::changes::MemberStatus;
use bellwether_base::types::{ClusterId, LogIndex, MemberId, MemberName, Revision, Role, Term};
use bellwether_raft::election::Fitness;
use bellwether_raft::types::Aim;
use bellwether_raft::view::{MemberView, Summary, View};
use bellwether_raft::{Consensus, LARGE_PACKETS_LOST};

use super::Session;
use super::ops::AlarmKind;

/// The reason why no node is ready while an operator's alarm forbids all writes.
const CORRUPT: &str = "alarm activated: CORRUPT; `etcdctl alarm disarm` clears it";

/// The part of a node's status that every reply has.
#[derive(Clone, Debug)]
pub struct Leadership {
    pub role: Role,
    pub term: Term,
    pub leader: Option<MemberName>,
    /// False after a restart until everything applied before is applied again: local
    /// reads may show an older state than before the restart.
    pub recovered: bool,
}

#[derive(Clone, Debug)]
pub struct Status {
    pub name: MemberName,
    pub role: Role,
    pub term: Term,
    /// The leader, as far as this node knows, and its URL if it is known.
    pub leader: Option<MemberName>,
    pub leader_url: Option<String>,
    pub cluster: Option<ClusterId>,
    pub member: Option<MemberId>,
    pub members: Vec<MemberStatus>,
    pub last_log: Option<LogIndex>,
    pub committed: Option<LogIndex>,
    pub applied: Option<LogIndex>,
    pub revision: Revision,
    /// Why this node is not ready to serve; `None` when it is.
    pub not_ready: Option<String>,
    /// A fault of the settings or of the network that does not keep this node from serving.
    pub warning: Option<String>,
    /// The silence after which this node gives up its leader, at the measured round trip.
    pub election_timeout: Duration,
    pub draining: bool,
    /// This node's state is known to differ from the others'.
    pub in_alarm: bool,
}

impl Session {
    /// Returns only role, term and leader, which is cheap enough for every reply.
    pub fn leadership(&self) -> Leadership {
        let Some(running) = self.running() else {
            return Leadership { role: Role::Follower, term: 0, leader: None, recovered: false };
        };
        let Summary { role, term, leader } = running.consensus.summary();
        Leadership { role, term, leader, recovered: self.node().reads.has_recovered() }
    }

    pub fn status(&self) -> Status {
        let node = self.node();
        let health = &node.health;
        let founding = Status {
            name: node.config.name.clone(),
            role: Role::Follower,
            term: 0,
            leader: None,
            leader_url: None,
            cluster: None,
            member: None,
            members: Vec::new(),
            last_log: None,
            committed: None,
            applied: None,
            revision: node.store.revision(),
            not_ready: Some(health.failure().unwrap_or_else(|| health.waits_for())),
            warning: None,
            election_timeout: node.config.election_timeout,
            draining: health.is_draining(),
            in_alarm: health.is_in_alarm(),
        };
        let Some(running) = self.running() else { return founding };
        let view = running.consensus.view();
        let leader = view.leader.and_then(|id| view.member(id));
        let timing = running.consensus.timing();
        let loses_packets = running.consensus.fitness() == Fitness::LosesLargePackets;
        Status {
            role: view.role,
            term: view.term,
            leader: leader.map(|leader| leader.name.clone()),
            leader_url: leader.and_then(MemberView::client_url),
            cluster: Some(running.consensus.options().cluster),
            member: Some(running.consensus.me()),
            members: running.members.list(&view),
            last_log: view.last_log,
            committed: view.committed,
            applied: view.applied,
            not_ready: self.why_not_ready(&running.consensus, &view),
            warning: timing.advice().or_else(|| loses_packets.then(|| LARGE_PACKETS_LOST.to_owned())),
            election_timeout: timing.lease(),
            ..founding
        }
    }

    fn why_not_ready(&self, consensus: &Consensus, view: &View) -> Option<String> {
        let health = &self.node().health;
        if let Some(why) = health.failure() {
            return Some(why);
        }
        if let Some(alarm) = health.alarm() {
            return Some(format!("ALARM: {alarm}"));
        }
        if self.store().applied().alarms.all().iter().any(|alarm| alarm.kind == AlarmKind::Corrupt) {
            return Some(CORRUPT.to_owned());
        }
        if health.is_draining() {
            return Some("stopping: the node finishes its requests and hands over the leadership".to_owned());
        }
        if consensus.is_disk_broken() {
            return Some("this node's disk does not finish its writes".to_owned());
        }
        if let Some(progress) = consensus.receiving() {
            return Some(format!("this node receives its data from the leader: {progress}"));
        }
        match view.member(consensus.me()) {
            Some(me) if me.voter => {}
            Some(me) if me.aim == Aim::Learn => {
                return Some(format!(
                    "this node is a learner: `bellwether member promote {}` makes it a voter",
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
        if !self.node().reads.has_recovered() {
            return Some("catching up with the data from before the restart".to_owned());
        }
        None
    }
}
