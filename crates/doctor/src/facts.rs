//! The input of the rules. These types are also the JSON of `/v1/facts` and `/v1/diagnosis`.
//!
//! Members of different versions answer one client, so every field has a default, and unknown fields are ignored.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The answers of all nodes that a client has asked.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Survey {
    pub facts: Vec<Facts>,
    /// The names of nodes that run a version without `/v1/facts`.
    pub outdated: Vec<String>,
    pub unanswered: Vec<Unanswered>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Unanswered {
    pub url: String,
    pub why: String,
}

/// The measurements of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Facts {
    pub node_id: String,
    pub member_id: Option<String>,
    pub cluster_id: Option<String>,
    pub version: String,
    pub uptime_seconds: u64,
    pub leader_id: Option<String>,
    pub term: u64,
    pub not_ready: Option<String>,
    /// A fault of the settings or of the network that does not keep this node from serving.
    pub warning: Option<String>,
    /// This node's data differs from that of the other members.
    pub in_alarm: bool,
    /// This node has replaced a damaged table, and its directory still has that file.
    pub has_repaired_table: bool,
    /// The terms that have begun in the last ten minutes.
    pub elections: u64,
    /// All members, including this node.
    pub members: Vec<Member>,
    /// Successful requests for keys that this node has answered.
    pub writes: Option<Latency>,
    pub reads: Option<Latency>,
    /// Requests that have timed out in the last ten seconds.
    pub timeouts: u64,
    /// The load of the last ten seconds, and the client with the most requests. Only the role root gets them.
    pub requests_per_second: f64,
    pub busiest_client: Option<Client>,
    /// Synced writes to the log.
    pub fsync: Option<Latency>,
    /// The time for which the disk has finished no write of the log, although it has one to do.
    pub fsync_stalled_ms: u64,
    /// The time that a task waits for the consensus thread, and for a thread that serves clients.
    pub core_delay_ms: f64,
    pub serving_delay_ms: f64,
    /// The age of the oldest committed entry that is not applied yet, up to ten seconds.
    pub apply_lag_ms: u64,
    pub keys: u64,
    /// The size of the keys and their history, which the quota limits.
    pub store_bytes: u64,
    pub quota_bytes: Option<u64>,
    pub free_disk_bytes: Option<u64>,
    pub min_free_bytes: u64,
    /// Writes that grow the data may be refused.
    pub lacks_room: bool,
    pub resident_bytes: Option<u64>,
    /// The limit of the container or service.
    pub memory_limit_bytes: Option<u64>,
    pub certificates: Vec<Certificate>,
    /// The settings that should be equal on all members.
    pub settings: BTreeMap<String, String>,
    /// The time since this node last sent a complete backup.
    pub backup_age_seconds: Option<u64>,
}

/// The typical duration of an operation in the last ten seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Latency {
    pub count: u64,
    /// The median of the means of each second, so a single stall has no effect.
    pub ms: f64,
}

/// A member, and the link to it from the node that reports.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Member {
    pub node_id: String,
    pub member_id: String,
    /// The URL for clients.
    pub url: String,
    pub peer_url: String,
    pub voter: bool,
    pub version: Option<String>,
    /// The member does not answer the node that reports.
    pub silent: bool,
    pub round_trip_ms: Option<f64>,
    /// On the leader: the time from sending entries to their acknowledgement, which includes the member's fsync.
    pub replication: Option<Latency>,
    /// On the leader: the entries that the member lacks, and the age of the oldest one, up to ten seconds.
    pub lag_entries: u64,
    pub lag_ms: u64,
    pub receives_snapshot: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Certificate {
    /// The path for the role root, and only the name for other users.
    pub file: String,
    /// Negative once the first certificate in the file has expired.
    pub expires_in_seconds: i64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Client {
    pub address: String,
    pub user: Option<String>,
    pub requests_per_second: f64,
}

impl Facts {
    pub(crate) fn leads(&self) -> bool {
        self.leader_id.as_ref() == Some(&self.node_id)
    }

    pub(crate) fn is(&self, member: &Member) -> bool {
        self.member_id.as_ref() == Some(&member.member_id)
    }

    /// This node's view of a member that another node has named.
    pub(crate) fn view_of(&self, member: &Member) -> Option<&Member> {
        self.members.iter().find(|seen| seen.member_id == member.member_id)
    }
}
