//! Nodes that have each other's addresses, but different histories.
//!
//! A node reports this among its facts. The same words describe it in the log, in refusals and in findings.

use std::fmt;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::words;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Conflict {
    /// One for each history, so at least two.
    pub sides: Vec<Side>,
}

/// The nodes that share one history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Side {
    /// The node with the longest log comes first.
    pub nodes: Vec<SideNode>,
    /// Two sides have the same id if a rollback has forked their cluster.
    pub cluster_id: String,
    pub keys: u64,
    /// 0 if it is not known.
    pub revision: u64,
    /// In milliseconds since the Unix epoch.
    pub newest_write_ms: Option<u64>,
    /// Its nodes could continue as they are. Otherwise their data can only start a new cluster.
    pub has_quorum: bool,
    pub is_serving: bool,
    /// Its nodes do not answer, so the numbers may be stale.
    pub is_silent: bool,
    /// It and the reporting node's cluster do not both name the other, so it does not give way.
    pub is_unrelated: bool,
    /// Present if the reporting node does not give way to it either.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub neighbour: Option<Neighbour>,
    pub is_rolled_back: bool,
    pub is_restored: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SideNode {
    pub node_id: String,
    /// The URL for clients.
    pub url: String,
    pub peer_url: String,
    pub is_replica: bool,
}

/// The way in which a separate cluster touches that of the reporting node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Neighbour {
    /// It is at an address in the reporting node's settings or members.
    Named,
    /// It has the reporting node's address in its own.
    Caller,
}

impl Conflict {
    /// Whether this is only an outdated address, for which no node refuses clients.
    pub fn is_between_neighbours(&self) -> bool {
        self.sides.iter().any(|side| side.neighbour.is_some())
    }

    /// Whether the reporting node obeys `bellwether resolve`. Beside a neighbour, it does so only if its own cluster has
    /// no quorum and names the other, as an old node does that was pointed at its recovered cluster.
    pub fn is_resolvable(&self) -> bool {
        let is_stranded = |it: &Side| it.neighbour.map_or(!it.has_quorum, |kind| kind == Neighbour::Named);
        !self.is_between_neighbours() || self.sides.iter().all(is_stranded)
    }

    /// A sentence about each neighbour of the node `me`, which has reported this. `None` if it has none.
    pub fn describe_neighbours(&self, me: &str) -> Option<String> {
        let own = self.sides.first()?.nodes.iter().find(|node| node.node_id == me)?;
        let sentences = self.sides.iter().map(|side| {
            let urls = side.peer_urls();
            Some(match side.neighbour? {
                Neighbour::Named => {
                    format!("The settings or members of {me} name {urls}, where a separate cluster answers.")
                }
                Neighbour::Caller => format!(
                    "A separate cluster at {urls} has the address of {me}, {}, in its settings or members.",
                    own.peer_url
                ),
            })
        });
        self.is_between_neighbours().then(|| sentences.flatten().collect::<Vec<_>>().join(" "))
    }

    /// Whether two sides belong to the same cluster.
    pub(crate) fn is_fork(&self) -> bool {
        let shares_cluster_id =
            |side: &Side| self.sides.iter().filter(|it| it.cluster_id == side.cluster_id).count() > 1;
        self.sides.iter().any(shares_cluster_id)
    }

    /// The fault in a few words.
    pub fn cause(&self) -> &'static str {
        match self.is_fork() {
            true => "a data directory was rolled back, so the nodes have different histories",
            false => "the nodes belong to different clusters",
        }
    }

    /// The number of nodes that answer. The node that sees the most of them has the most complete report.
    pub fn answering(&self) -> usize {
        self.sides.iter().filter(|side| !side.is_silent).map(|side| side.nodes.len()).sum()
    }

    /// The sides whose data an operator can choose to keep. An unrelated cluster would not give up its data, and one
    /// that serves has no reason to join it.
    pub fn choices(&self) -> impl Iterator<Item = &Side> {
        self.sides.iter().filter(|kept| {
            let stays = |other: &Side| other.is_unrelated || (kept.is_unrelated && other.is_serving);
            !kept.is_silent
                && kept.neighbour.is_none()
                && !self.sides.iter().filter(|side| side != kept).any(stays)
        })
    }

    /// The side and the name of a node that is given as [`Conflict::selector`] writes it.
    pub fn find<'a>(&self, node: &'a str) -> Result<(&Side, &'a str), String> {
        let name_in = |side: &Side| {
            let name = node.strip_suffix(&format!("@{}", side.cluster_id)).unwrap_or(node);
            side.has(name).then_some(name)
        };
        let mut found = self.sides.iter().filter_map(|side| Some((side, name_in(side)?)));
        match (found.next(), found.next()) {
            (Some(only), None) => Ok(only),
            (Some((one, name)), Some((other, _))) => Err(format!(
                "two sides have a node called {name}: write {name}@{} or {name}@{}",
                one.cluster_id, other.cluster_id
            )),
            (None, _) => Err(format!("{node} is not part of the conflict: {self}")),
        }
    }

    /// Translates a side from another node's report into a selector for the node that reports this conflict, which
    /// may know only some of that side's nodes.
    pub fn translate(&self, side: &Side) -> Option<String> {
        let same = self.sides.iter().filter(|own| own.cluster_id == side.cluster_id && !own.is_silent);
        let mut nodes = same.flat_map(|own| own.nodes.iter().map(move |node| (own, &node.node_id)));
        nodes.find(|(_, name)| side.has(name)).map(|(own, name)| self.selector(own, name))
    }

    /// The name of a node of this side, with its cluster's id if another side has the same name.
    pub fn selector(&self, side: &Side, name: &str) -> String {
        if self.find(name).is_ok() { name.to_owned() } else { format!("{name}@{}", side.cluster_id) }
    }
}

impl Side {
    pub fn has(&self, node: &str) -> bool {
        self.nodes.iter().any(|it| it.node_id == node)
    }

    fn peer_urls(&self) -> String {
        let mut urls: Vec<String> = self.nodes.iter().map(|node| node.peer_url.clone()).collect();
        urls.sort();
        words::list(&urls)
    }

    /// `node-1 and node-2`.
    pub fn names(&self) -> String {
        let mut names: Vec<String> = self.nodes.iter().map(|node| node.node_id.clone()).collect();
        names.sort();
        if names.is_empty() { "another cluster".to_owned() } else { words::list(&names) }
    }

    /// `51 keys, revision 52, newest write at 2026-01-31 12:00:00 UTC, serving`.
    pub fn summary(&self) -> String {
        let time = self.newest_write_ms.and_then(|ms| Timestamp::from_millisecond(ms.try_into().ok()?).ok());
        let parts = [
            (self.revision > 0)
                .then(|| format!("{}, revision {}", words::count(self.keys, "key"), self.revision)),
            time.map(|time| format!("newest write at {}", time.strftime("%Y-%m-%d %H:%M:%S UTC"))),
            self.is_restored.then(|| "restored from a backup".to_owned()),
            (self.is_restored && time.is_none()).then(|| "no write since".to_owned()),
            self.is_rolled_back.then(|| "rolled back".to_owned()),
            self.is_serving.then(|| "serving".to_owned()),
            self.is_silent.then(|| "not answering".to_owned()),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}

/// All sides, without ids or addresses, so a client that has not logged in may see it.
impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sides: Vec<String> =
            self.sides.iter().map(|side| format!("{} ({})", side.names(), side.summary())).collect();
        f.write_str(&sides.join(" against "))
    }
}
