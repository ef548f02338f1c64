//! The stages, in the order of the course. Each works alone.
//!
//! A stage names the situation that it needs, and returns [`Coverage::Tested`] only if it has seen that arise.
//!
//! The stages of the chapter and its exercises (`routes`, `chapter`, `exercises`) accept everything that the chapter
//! accepts: asynchronous replication, stale reads, and data in memory. So they check a write only after they have seen
//! it on the followers. The other stages are strict, and each sets up the scenario for one of Raft's rules:
//!
//! - `logs`: which node may win an election, and what a follower does with a log that differs;
//! - `commits`: when a write may be acknowledged or applied;
//! - `messages`: requests and replies that arrive late;
//! - `votes`: one vote in each term;
//! - `reads`: the newest value, also under random faults, for which it has `clients`.
//!
//! They share `waits` for results, `steering` to choose the winner of an election, `coup` to replace a leader behind
//! its back, and `audit` to look for lost writes.

mod audit;
mod chapter;
mod clients;
mod commits;
mod coup;
mod exercises;
mod flaw;
mod logs;
mod messages;
mod reads;
mod routes;
mod steering;
mod trial;
mod votes;
mod waits;

use futures::future::LocalBoxFuture;
use serde::Serialize;

pub(crate) use self::flaw::{Flaw, Graded};
use self::trial::Trial;
pub(crate) use self::trial::{Coverage, FLAKY_RETRIES, attempt};
use super::Api;

/// The part of the course that asks for a stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Part {
    Chapter,
    Exercises,
    /// An exercise that no level needs.
    Extra,
    Raft,
}

type Run = for<'a> fn(&'a Trial<'a>) -> LocalBoxFuture<'a, Graded<Coverage>>;

#[derive(Debug)]
pub struct Stage {
    /// For `--stage`.
    pub name: &'static str,
    pub title: &'static str,
    pub part: Part,
    /// The place in the course chapter or in the Raft paper.
    pub(super) section: &'static str,
    /// If this stage has failed, this one would fail for the same reason.
    pub(super) needs: Option<&'static str>,
    /// The events that must arise for a pass to mean something.
    pub(super) situation: &'static str,
    run: Run,
}

impl Stage {
    /// From 1. The numbers of released stages never change.
    pub fn number(&self) -> usize {
        STAGES.iter().position(|stage| stage.name == self.name).expect("every stage is listed") + 1
    }

    /// The Raft chapters never run a node alone.
    pub(super) fn nodes(&self, api: Api) -> usize {
        if self.name == "routes" && api == Api::Store { 1 } else { 3 }
    }
}

const FAILOVER: Option<&str> = Some("failover");

macro_rules! stages {
    ($($part:ident $name:literal, $title:literal, $section:literal, $needs:expr, $run:path, $situation:literal;)+) => {
        [$(Stage {
            name: $name,
            title: $title,
            part: Part::$part,
            section: $section,
            needs: $needs,
            situation: $situation,
            run: |trial| Box::pin($run(trial)),
        }),+]
    };
}

pub(crate) static STAGES: [Stage; 23] = stages! {
    Chapter "routes", "one node serves /status and /key", "Implementation", None, routes::routes,
        "a node that answers requests";
    Chapter "leader", "three nodes agree on one leader", "Leader Election; Step 2", None, chapter::leader,
        "a leader that must stay for the longest timeout";
    Chapter "replication", "followers copy writes, and refuse their own", "Steps 3 to 5", None, chapter::replication,
        "a write at a leader with two followers";
    Chapter "failover", "another node replaces a dead leader", "Steps 6 and 7", None, chapter::failover,
        "a leader that is killed";
    Chapter "return", "the old leader returns and catches up", "Step 8", FAILOVER, chapter::old_leader_returns,
        "a node that was down during a write";
    Exercises "two-down", "one node of three accepts no writes", "Exercise 1", None, exercises::two_down,
        "a write at a node whose peers are down";
    Exercises "lag", "followers converge despite delays", "Exercise 2", None, exercises::lag,
        "a message that a later one overtakes";
    Exercises "partition", "a partition leaves one leader, and heals", "Leader Election; Exercise 3", FAILOVER, exercises::partition,
        "an old leader that asks for a vote without the newest data";
    Extra "disruption", "a returning node leaves the leader alone", "Exercise 3", None, exercises::disruption,
        "a follower that times out while it is cut off";
    Raft "durability", "no acknowledged write is lost", "Synchronous vs Asynchronous Replication", FAILOVER, commits::durability,
        "a crash of all nodes after an acknowledged write";
    Raft "linearizability", "the leader returns the newest value", "Trade-offs", FAILOVER, reads::linearizability,
        "reads and writes while leaders are replaced";
    Raft "stale-candidate", "a node that lacks a write cannot win", "the Raft paper, 5.4.1", FAILOVER, logs::stale_candidate,
        "a node that asks for a vote without an acknowledged write";
    Raft "long-log", "a long log of an old term cannot win", "the Raft paper, 5.4.1", FAILOVER, logs::long_log,
        "an old leader that asks for a vote with many uncommitted entries";
    Raft "log-matching", "a follower gives up entries that differ", "the Raft paper, 5.3", FAILOVER, logs::log_matching,
        "an old leader that follows a third one with an uncommitted entry";
    Raft "healing", "an overwritten write has no effect", "the Raft paper, 5.3 and 8", FAILOVER, commits::healing,
        "a write that still waits when its leader hears from the next one";
    Raft "late-message", "a late request removes no entries", "the Raft paper, figure 2", FAILOVER, messages::late_message,
        "a request that arrives after a later one";
    Raft "late-leader", "a request of an old term is refused", "the Raft paper, 5.1", FAILOVER, messages::late_leader,
        "an entry that arrives when its leader has been replaced";
    Raft "late-reply", "a reply counts only for its request", "the Raft paper, figure 2", FAILOVER, messages::late_reply,
        "a reply that arrives when the log has grown";
    Raft "two-candidates", "a node votes once in a term", "the Raft paper, 5.2", FAILOVER, votes::two_candidates,
        "two candidates in one term, who ask a third node and each other";
    Raft "saved-vote", "a vote survives a crash", "the Raft paper, figure 2", FAILOVER, votes::saved_vote,
        "two candidates in one term, whose voter crashes between their requests";
    Raft "figure-8", "a majority does not commit an old entry", "the Raft paper, 5.4.2", FAILOVER, commits::figure_8,
        "a leader that copies an uncommitted entry of an earlier term, while a rival has a later one";
    Raft "deposed-leader", "a replaced leader serves no old value", "the Raft paper, 8", FAILOVER, reads::deposed_leader,
        "a read at a leader that does not know yet that it was replaced, and one at a new leader";
    Raft "random", "all rules hold under random faults", "the Raft paper, figure 3", FAILOVER, reads::random,
        "acknowledged writes and a change of the leader during the faults";
};
