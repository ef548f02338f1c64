//! The stages, in the order of the course. Each works alone.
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
//! They share `waits` for results, `steering` to choose the winner of an election, and `audit` to look for lost writes.

mod audit;
mod chapter;
mod clients;
mod commits;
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

pub use self::flaw::{Flaw, Graded};
use self::trial::Trial;
pub use self::trial::{Coverage, FLAKY_RETRIES, attempt};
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
    ($($part:ident $name:literal, $title:literal, $section:literal, $needs:expr, $run:path;)+) => {
        [$(Stage {
            name: $name,
            title: $title,
            part: Part::$part,
            section: $section,
            needs: $needs,
            run: |trial| Box::pin(async { $run(trial).await.map(Coverage::from) }),
        }),+]
    };
}

pub static STAGES: [Stage; 23] = stages! {
    Chapter "routes", "one node serves /status and /key", "Implementation", None, routes::routes;
    Chapter "leader", "three nodes agree on one leader", "Leader Election; Step 2", None, chapter::leader;
    Chapter "replication", "followers copy writes, and refuse their own", "Steps 3 to 5", None, chapter::replication;
    Chapter "failover", "another node replaces a dead leader", "Steps 6 and 7", None, chapter::failover;
    Chapter "return", "the old leader returns and catches up", "Step 8", FAILOVER, chapter::old_leader_returns;
    Exercises "two-down", "one node of three accepts no writes", "Exercise 1", None, exercises::two_down;
    Exercises "lag", "followers converge despite delays", "Exercise 2", None, exercises::lag;
    Exercises "partition", "a partition leaves one leader, and heals", "Leader Election; Exercise 3", FAILOVER, exercises::partition;
    Extra "disruption", "a returning node leaves the leader alone", "Exercise 3", None, exercises::disruption;
    Raft "durability", "no acknowledged write is lost", "Synchronous vs Asynchronous Replication", FAILOVER, commits::durability;
    Raft "linearizability", "the leader returns the newest value", "Trade-offs", FAILOVER, reads::linearizability;
    Raft "stale-candidate", "a node that lacks a write cannot win", "the Raft paper, 5.4.1", FAILOVER, logs::stale_candidate;
    Raft "long-log", "a long log of an old term cannot win", "the Raft paper, 5.4.1", FAILOVER, logs::long_log;
    Raft "log-matching", "a follower gives up entries that differ", "the Raft paper, 5.3", FAILOVER, logs::log_matching;
    Raft "healing", "an overwritten write has no effect", "the Raft paper, 5.3 and 8", FAILOVER, commits::healing;
    Raft "late-message", "a late request removes no entries", "the Raft paper, figure 2", FAILOVER, messages::late_message;
    Raft "late-leader", "a request of an old term is refused", "the Raft paper, 5.1", FAILOVER, messages::late_leader;
    Raft "late-reply", "a reply counts only for its request", "the Raft paper, figure 2", FAILOVER, messages::late_reply;
    Raft "two-candidates", "a node votes once in a term", "the Raft paper, 5.2", FAILOVER, votes::two_candidates;
    Raft "saved-vote", "a vote survives a crash", "the Raft paper, figure 2", FAILOVER, votes::saved_vote;
    Raft "figure-8", "a majority does not commit an old entry", "the Raft paper, 5.4.2", FAILOVER, commits::figure_8;
    Raft "deposed-leader", "a replaced leader serves no old value", "the Raft paper, 8", FAILOVER, reads::deposed_leader;
    Raft "random", "all rules hold under random faults", "the Raft paper, figure 3", FAILOVER, reads::random;
};
