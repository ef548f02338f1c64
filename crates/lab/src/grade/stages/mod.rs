//! The stages, in the order of the course chapter. Each works alone, and leaves a cluster that the next one can use.
//!
//! The `basic` level accepts everything that the chapter accepts: asynchronous replication, stale reads, and data in
//! memory. So it checks a write only after it has seen it on the followers. The level `raft` has no such mercy.

mod basic;
mod raft;
mod routes;
mod waits;

use serde::Serialize;

use super::cluster::Cluster;
use super::timeline::Call;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// What the chapter and its exercises ask for
    Basic,
    /// Also: no acknowledged write is lost, and reads at the leader are linearizable
    Raft,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Routes,
    Leader,
    Replication,
    Failover,
    Return,
    TwoDown,
    Lag,
    Partition,
    Disruption,
    Durability,
    Linearizability,
}

pub const STAGES: [Stage; 11] = [
    Stage::Routes,
    Stage::Leader,
    Stage::Replication,
    Stage::Failover,
    Stage::Return,
    Stage::TwoDown,
    Stage::Lag,
    Stage::Partition,
    Stage::Disruption,
    Stage::Durability,
    Stage::Linearizability,
];

impl Stage {
    /// The name for `--stage`, what the stage checks, and the section of the chapter.
    fn texts(self) -> [&'static str; 3] {
        match self {
            Stage::Routes => ["routes", "one node serves /status and /key", "Implementation"],
            Stage::Leader => ["leader", "three nodes agree on one leader", "Leader Election; Step 2"],
            Stage::Replication => {
                ["replication", "followers copy writes, and refuse their own", "Steps 3 to 5"]
            }
            Stage::Failover => ["failover", "another node replaces a dead leader", "Steps 6 and 7"],
            Stage::Return => ["return", "the old leader returns and catches up", "Step 8"],
            Stage::TwoDown => ["two-down", "one node of three accepts no writes", "Exercise 1"],
            Stage::Lag => ["lag", "followers converge despite delays", "Exercise 2"],
            Stage::Partition => {
                ["partition", "a partition leaves one leader, and heals", "Leader Election; Exercise 3"]
            }
            Stage::Disruption => ["disruption", "a returning node leaves the leader alone", "Exercise 3"],
            Stage::Durability => {
                ["durability", "no acknowledged write is lost", "Synchronous vs Asynchronous Replication"]
            }
            Stage::Linearizability => {
                ["linearizability", "the leader returns the newest value", "Trade-offs"]
            }
        }
    }

    pub fn name(self) -> &'static str {
        self.texts()[0]
    }

    pub fn title(self) -> &'static str {
        self.texts()[1]
    }

    pub(super) fn section(self) -> &'static str {
        self.texts()[2]
    }

    /// From 1.
    pub fn number(self) -> usize {
        self as usize + 1
    }

    pub fn level(self) -> Level {
        if matches!(self, Stage::Durability | Stage::Linearizability) { Level::Raft } else { Level::Basic }
    }

    pub(super) fn nodes(self) -> usize {
        if self == Stage::Routes { 1 } else { 3 }
    }

    pub(super) async fn run(self, cluster: &Cluster<'_>) -> Graded {
        match self {
            Stage::Routes => routes::routes(cluster).await,
            Stage::Leader => basic::leader(cluster).await,
            Stage::Replication => basic::replication(cluster).await,
            Stage::Failover => basic::failover(cluster).await.map(drop),
            Stage::Return => basic::old_leader_returns(cluster).await,
            Stage::TwoDown => basic::two_down(cluster).await,
            Stage::Lag => basic::lag(cluster).await,
            Stage::Partition => basic::partition(cluster).await,
            Stage::Disruption => basic::disruption(cluster).await,
            Stage::Durability => raft::durability(cluster).await,
            Stage::Linearizability => raft::linearizability(cluster).await,
        }
    }
}

pub(super) type Graded<T = ()> = Result<T, Box<Flaw>>;

/// What a node has done wrong.
#[derive(Debug)]
pub(super) struct Flaw {
    pub expected: String,
    pub happened: String,
    pub hint: String,
    /// The requests that prove it. The last one is the contradiction.
    pub evidence: Vec<Call>,
    /// The nodes whose output is of interest.
    pub nodes: Vec<usize>,
    /// True if an election that a busy machine has caused would look the same.
    pub may_be_chance: bool,
}

impl Flaw {
    pub fn new(
        expected: impl Into<String>,
        happened: impl Into<String>,
        hint: impl Into<String>,
    ) -> Box<Self> {
        let (expected, happened, hint) = (expected.into(), happened.into(), hint.into());
        Box::new(Self {
            expected,
            happened,
            hint,
            evidence: Vec::new(),
            nodes: Vec::new(),
            may_be_chance: false,
        })
    }

    pub fn about(mut self: Box<Self>, node: usize) -> Box<Self> {
        if !self.nodes.contains(&node) {
            self.nodes.push(node);
        }
        self
    }

    pub fn shown_by<'c>(self: Box<Self>, calls: impl IntoIterator<Item = &'c Call>) -> Box<Self> {
        calls.into_iter().fold(self, |mut flaw, call| {
            flaw.evidence.push(call.clone());
            flaw.about(call.node)
        })
    }

    fn perhaps_by_chance(mut self: Box<Self>) -> Box<Self> {
        self.may_be_chance = true;
        self
    }
}
