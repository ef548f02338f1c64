//! The part of an election's state that is published after each event, and the role that follows from it.
//!
//! The engine still says *leader* on a node that is cut off, and names the leader of its stored vote after a restart.
//! So a node calls itself leader only while a majority answers it, and names only a leader that it has heard lately.

use tokio::time::Instant;

use bellwether_base::types::{MemberId, Role, Term};

use super::cluster::Engine;
use super::fitness::{Condition, Conditions, Fitness};

/// The current leader, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// This node leads, and a majority has answered it lately.
    Confirmed,
    /// This node has won, but no majority has answered it yet. Requests may wait for that.
    JustElected,
    Other(MemberId),
    Unknown,
}

impl Leadership {
    /// The leader that the node `me` names to others.
    pub(crate) fn leader(self, me: MemberId) -> Option<MemberId> {
        match self {
            Leadership::Confirmed => Some(me),
            Leadership::Other(leader) => Some(leader),
            Leadership::JustElected | Leadership::Unknown => None,
        }
    }
}

/// The last message of a leader. While this node leads, it counts as its own leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Contact {
    pub term: Term,
    pub leader: MemberId,
    pub at: Instant,
    /// True if the leader's process has ended since then (`detector`).
    pub is_gone: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PublishedState {
    me: MemberId,
    started: Instant,
    pub(super) contact: Option<Contact>,
    pub conditions: Conditions,
    /// True if this node must not send heartbeats, entries or snapshots (`check_quorum`).
    pub is_silent: bool,
}

impl PublishedState {
    pub(super) fn new(me: MemberId, started: Instant) -> Self {
        Self { me, started, contact: None, conditions: Conditions::default(), is_silent: false }
    }

    pub(crate) fn fitness(&self) -> Fitness {
        self.conditions.fitness()
    }

    /// The time of the last message of any leader, or of the start.
    pub(crate) fn heard_at(&self) -> Instant {
        self.contact.map_or(self.started, |contact| contact.at)
    }

    /// The last leader, if its process has ended.
    pub(crate) fn gone_leader(&self) -> Option<MemberId> {
        self.contact.filter(|contact| contact.is_gone).map(|contact| contact.leader)
    }

    /// The last message of another node as the leader of `term`, until its lease is over.
    fn lease(&self, now: Instant, term: Term, engine: &Engine) -> Option<Contact> {
        let contact = self.contact.filter(|contact| contact.term == term && contact.leader != self.me)?;
        (now - contact.at <= engine.timing.lease()).then_some(contact)
    }

    /// Like `lease`, for the leader whose vote this node has stored.
    pub(super) fn followed(&self, now: Instant, engine: &Engine) -> Option<Contact> {
        let vote = engine.vote;
        self.lease(now, vote.term, engine).filter(|it| vote.committed && it.leader.0 == vote.voted_for)
    }

    /// Whether this node refuses candidates because its leader is alive. The engine's own lease is not enough: it
    /// does not grow with the round trip, and is not renewed in a term in which it was given up.
    pub(super) fn protects_leader(&self, now: Instant, engine: &Engine) -> bool {
        self.followed(now, engine).is_some_and(|contact| !contact.is_gone)
    }

    pub(crate) fn leadership(&self, now: Instant, engine: &Engine) -> Leadership {
        debug_assert!(engine.votes || !engine.is_alone, "a node that decides alone has a vote");
        if !engine.leads {
            let heard = self.lease(now, engine.term, engine).filter(|contact| !contact.is_gone);
            return heard.map_or(Leadership::Unknown, |contact| Leadership::Other(contact.leader));
        }

        match engine.quorum_acked_ago {
            _ if engine.is_alone => Leadership::Confirmed,
            None => Leadership::JustElected,
            // This is longer than a lease, so that a leader whose disk stalls for a moment refuses no requests.
            Some(ago) if ago <= engine.timing.quorum_timeout() => Leadership::Confirmed,
            Some(_) => Leadership::Unknown,
        }
    }

    /// The role that this node reports.
    pub(crate) fn role(&self, now: Instant, engine: &Engine) -> Role {
        // A node that has just started waits for a message before it considers the leader lost.
        let misses_leader = || self.gone_leader().is_some() || now - self.heard_at() > engine.timing.lease();
        let could_campaign = engine.votes && !self.conditions.holds(Condition::DiskStalled);

        match self.leadership(now, engine) {
            Leadership::Confirmed => Role::Leader,
            Leadership::Other(_) => Role::Follower,
            _ if engine.leads || could_campaign && misses_leader() => Role::Candidate,
            _ => Role::Follower,
        }
    }
}
