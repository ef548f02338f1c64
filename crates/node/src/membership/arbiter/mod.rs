//! Decides whether this node bootstraps, joins, serves, waits or stops.
//!
//! Raft gives each cluster one leader, but it cannot know that an operator has made two clusters, or has put a
//! directory back to an earlier state. The [`Arbiter`] finds that out from this node's directory, its settings and
//! what its peers say. It does no I/O: `bootstrap` and `guard` collect the evidence and carry out the result. It asks
//! three questions, in this order:
//!
//! 1. `empty`: does a node without a cluster bootstrap one, or does one exist already?
//! 2. `forks`: do all members of this node's cluster continue the same history?
//! 3. `rivals`: do this cluster and another one name each other, and which of the two may serve?
//!
//! For example, node-1 is emptied, and bootstraps a cluster of its own because it has no `PEERS`. When node-2 calls
//! it, both find a rival. Node-2 has data and a quorum, so it continues. Node-1 has nothing to lose, so it departs
//! and joins node-2. Had it acknowledged a write meanwhile, it would keep its data, refuse clients, and report the
//! [`Conflict`] until an operator chooses.
//!
//! `explore` takes four nodes through every short sequence of an operator's actions.

mod conflict;
mod empty;
#[cfg(test)]
mod explore;
mod forks;
mod planted;
mod report;
mod rivals;

use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::proto::data::{Departure, Fence, Rival, Yield};
use bellwether_base::types::{ClusterId, MemberId};
use bellwether_doctor::Conflict;

pub(crate) use self::empty::{EmptyNode, ProbeResult};
use self::forks::History;
use self::planted::{PlantedBug, is_planted};
pub(crate) use self::report::{Contents, Link, Overlap, Report, Round, Stance, State};
use self::rivals::{Contest, Rivals};

/// The time for which a node that is about to serve waits for another one to notice it and yield. That is longer
/// than a round of hellos in which some peer is silent.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for which an undecided conflict outlasts the silence of the other side, so that a restart decides nothing.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time after a bootstrap in which every running node that has this node's address calls it, even on a busy
/// machine.
const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The decisions that a restart must not undo, because the other side may be down then.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Record {
    pub yields: Option<Yield>,
    pub fence: Option<Fence>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    Serve,
    /// Serve as soon as another node has yielded.
    Wait,
    /// Refuse clients, but take part in consensus.
    Hold,
    /// Refuse clients and members.
    Fence,
    /// Leave this cluster, and start again without its data.
    Depart(Departure),
    /// Stop permanently, for this reason. The cluster works without this copy of a member's directory.
    Refuse(String),
    /// Stop permanently, because an operator has removed this member.
    Remove,
}

#[derive(Clone, Debug)]
pub(crate) struct Decision {
    pub action: Action,
    pub conflict: Option<Conflict>,
}

/// The state of one boot of one node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arbiter {
    stance: Stance,
    record: Record,
    /// The rival for which this node is held without having yielded, and the time at which it last responded.
    undecided: Option<(Yield, Instant)>,
    waiting_since: Option<Instant>,
    /// The time at which this boot has bootstrapped or joined its cluster.
    member_since: Option<Instant>,
}

impl Arbiter {
    pub(crate) fn new(record: Record) -> Self {
        let mut arbiter = Self { record, ..Self::default() };
        arbiter.publish(State::Checking);
        arbiter
    }

    pub(crate) fn stance(&self) -> &Stance {
        &self.stance
    }

    /// This must be on disk before the node acts on the last decision.
    pub(crate) fn record(&self) -> &Record {
        &self.record
    }

    /// The addresses of the rivals for which this node is held. They count even when they have stopped calling.
    pub(crate) fn remembered_rivals(&self) -> Vec<(String, Link)> {
        let rivals = self.record.yields.iter().chain(self.undecided.as_ref().map(|(rival, _)| rival));
        let link = |called_as: u64| Link {
            called_as: (called_as != 0).then_some(MemberId(called_as)),
            ..Link::default()
        };
        rivals.flat_map(|rival| &rival.nodes).map(|node| (node.url.clone(), link(node.called_as))).collect()
    }

    /// A node that has just bootstrapped or joined has compared itself with its peers on the way.
    pub(crate) fn on_new_cluster(&mut self, now: Instant) {
        assert_eq!(self.record, Record::default(), "a new member has no past");
        self.member_since = Some(now);
        self.publish(State::Serving);
    }

    /// Decides for a member.
    pub(crate) fn on_round(&mut self, now: Instant, me: &Report, round: &Round) -> Decision {
        let me = &Report { stance: self.stance.clone(), ..me.clone() };
        let peers = round.peers.iter().map(|(peer, _)| peer);
        let members: Vec<&Report> =
            peers.filter(|it| it.cluster == me.cluster && it.member != me.member).collect();
        let is_new = self.member_since.is_some_and(|since| now < since + FIRST_CALL_TIMEOUT);
        let own = [&[me], &members[..]].concat();
        let rivals = Rivals::find(own, round, self.record.yields.as_ref(), is_new, &mut self.stance);

        // Version 0.5.0 also yielded to neighbours. Such a record ends unless the winner responds and confirms it.
        let is_proven =
            |it: &Rival| me.is_alone() || (it.called_as != 0 && round.configured.contains(&it.url));
        if let Some(rival) = self.record.yields.take_if(|it| !it.is_mutual && !it.nodes.iter().any(is_proven))
        {
            self.undecided = Some((rival, now));
        }

        let action = match forks::evaluate(me, &members, self.record.fence.as_ref(), &round.refusals) {
            History::Removed => Action::Remove,
            History::Superseded(why) => Action::Refuse(why),
            History::Forked(fence) => {
                self.record.fence = Some(fence);
                Action::Fence
            }
            History::Current { overrules } => {
                self.record.fence = None;
                self.stance.overrules.extend(overrules);
                self.against_rivals(now, &rivals, round)
            }
        };
        if action != Action::Wait {
            self.waiting_since = None;
        }
        self.publish(if action == Action::Serve { State::Serving } else { State::Held });

        let me = &Report { stance: self.stance.clone(), ..me.clone() };
        let absent = self.record.yields.as_ref().or(self.undecided.as_ref().map(|(rival, _)| rival));
        let conflict = conflict::describe(me, &rivals, self.record.fence.as_ref(), absent);
        let is_explained = conflict.is_some() || !matches!(action, Action::Hold | Action::Fence);
        assert!(is_explained, "a node that refuses clients names the other side");
        Decision { action, conflict }
    }

    fn against_rivals(&mut self, now: Instant, rivals: &Rivals<'_>, round: &Round) -> Action {
        let (me, members) = (rivals.own[0], &rivals.own[1..]);
        // A member that returns with an old record must not stop those that have been serving without it.
        let others_serve = members.iter().any(|it| it.stance.state == State::Serving && it.leader.is_some());
        let is_serving = me.stance.state == State::Serving;

        // A rival that no longer responds may only be restarting. It is gone when something else responds for it.
        self.record.yields.take_if(|rival| rivals.is_gone(rival, round));
        self.undecided
            .take_if(|(rival, seen)| now >= *seen + SILENCE_TIMEOUT || rivals.is_gone(rival, round));

        match rivals.contest(round.may_be_new) {
            Contest::Depart(departure) => return Action::Depart(departure),
            Contest::Yield(rival) if !is_planted(PlantedBug::YieldForgotten) => {
                self.record.yields = Some(rival);
                return Action::Hold;
            }
            Contest::Yield(rival) | Contest::Hold(rival) => {
                self.undecided = Some((rival, now));
                return Action::Hold;
            }
            Contest::Win => {}
        }

        // This node beats all rivals that respond.
        self.record.yields.take_if(|rival| others_serve || rivals.responds(ClusterId(rival.cluster)));
        self.undecided.take_if(|(rival, _)| rivals.responds(ClusterId(rival.cluster)));
        let member_yields = !is_serving && !others_serve && rivals.absent_winner().is_some();
        if self.record.yields.is_some() || self.undecided.is_some() || member_yields {
            return Action::Hold;
        }
        if is_serving || is_planted(PlantedBug::WinnerDoesNotWait) {
            return Action::Serve;
        }

        let is_within_timeout = now < *self.waiting_since.get_or_insert(now) + NOTICE_TIMEOUT;
        let awaits_rival = !others_serve && rivals.may_acknowledge(is_within_timeout);
        let awaits_copy = is_within_timeout && forks::has_unfenced_copy(me, members);
        if awaits_rival || awaits_copy { Action::Wait } else { Action::Serve }
    }

    /// Carries out an operator's choice to keep the data of the node `keep`. Returns how this node departs, unless it
    /// continues as it is. With `recovers`, that node bootstraps a new cluster, which all others join.
    pub(crate) fn on_choice(
        &mut self,
        me: &Report,
        round: &Round,
        conflict: &Conflict,
        keep: &str,
        recovers: bool,
    ) -> Result<Option<Departure>, String> {
        let (kept, keep) = conflict.find(keep)?;
        assert!(conflict.is_resolvable(), "a working cluster never gives way to a neighbour");
        let is_own_cluster = kept.cluster_id == me.cluster.to_string();

        // The conflict may be older than an opposite choice. A node that recovers is already restarting.
        let is_kept =
            |node: &Report| node.cluster.to_string() == kept.cluster_id && kept.has(node.name.as_str());
        let is_there = is_kept(me) || round.peers.iter().any(|(peer, _)| is_kept(peer));
        if kept.is_silent || !(is_there || recovers) {
            return Err(format!("{keep} does not answer this node: start it first"));
        }
        if is_own_cluster && kept.has(me.name.as_str()) && !recovers {
            if self.record.fence.is_some() {
                return Err("this node cannot continue in its cluster, because that has forked".to_owned());
            }
            self.record.yields = None;
            self.undecided = None;
            self.publish(self.stance.state);
            return Ok(None);
        }

        let is_source = is_own_cluster && me.name.as_str() == keep;
        let targets = kept.nodes.iter().filter(|node| !is_source && (!recovers || node.node_id == keep));
        Ok(Some(Departure {
            urls: targets.map(|node| node.peer_url.clone()).collect(),
            // The rest of this node's cluster may still have a leader, because its nodes depart one by one.
            avoids: if is_own_cluster && !recovers { 0 } else { me.cluster.0 },
            keeps_data: true,
            recovers: is_source,
            stays_learner: !is_source && me.is_replica,
        }))
    }

    /// `state` counts unless the node is fenced.
    fn publish(&mut self, state: State) {
        self.stance.yields_to = self.record.yields.as_ref().map(|rival| ClusterId(rival.cluster));
        self.stance.state = match &self.record.fence {
            Some(fence) if fence.is_left_behind => State::LeftBehind,
            Some(_) => State::RolledBack,
            None => state,
        };
    }
}
