//! The input of the rules. These types are also the JSON of `/v1/facts` and `/v1/diagnosis`.
//!
//! Members of different versions answer one client, so every field has a default, and unknown fields are ignored.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::conflict::Conflict;
use crate::stale::StaleSettings;

/// The responses of all nodes that a client has queried.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Survey {
    pub facts: Vec<Facts>,
    pub unanswered: Vec<Unanswered>,
    /// The endpoints that the user has named, and that the client cannot use.
    #[serde(skip)]
    pub unusable: Vec<Unanswered>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Unanswered {
    /// The URL that was asked.
    pub url: String,
    /// Why the request failed.
    pub why: String,
    /// The client has rejected the certificate at this URL for its age.
    #[serde(skip)]
    pub has_expired: bool,
}

/// The measurements of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Facts {
    pub node_id: String,
    pub member_id: Option<String>,
    pub cluster_id: Option<String>,
    /// `BELLWETHER_CLUSTER_NAME`
    pub cluster_name: Option<String>,
    pub version: String,
    pub uptime_seconds: u64,
    pub leader_id: Option<String>,
    pub term: u64,
    pub not_ready: Option<String>,
    /// A fault of the settings or of the network that does not keep this node from serving.
    pub warning: Option<String>,
    /// This node's data differs from that of the other members.
    pub in_alarm: bool,
    /// Nodes that are configured as one cluster with this node have another history.
    pub conflict: Option<Conflict>,
    /// The addresses in `PEERS`, if the node was restored and none of them has joined it yet.
    pub absent_peers: Vec<String>,
    pub stale_settings: Option<StaleSettings>,
    /// Variables of this node's environment that look like settings, but lack the prefix and have no effect.
    pub ignored_variables: Vec<String>,
    /// This node has replaced a corrupt database file, and its directory still has that file.
    pub has_repaired_table: bool,
    /// The alarms that were raised through etcd's API: `NOSPACE` or `CORRUPT`.
    pub alarms: Vec<String>,
    /// The elections of the last ten minutes that were not leader transfers, and their terms. Both survive a restart.
    pub elections: u64,
    pub election_terms: Vec<u64>,
    /// The age in seconds of each boot in the last ten minutes that followed an unclean shutdown.
    pub crashes: Vec<u64>,
    /// The result of the last `probe=true`, for a few seconds.
    pub probe: Option<Probe>,
    /// All members, including this node.
    pub members: Vec<Member>,
    /// Successful requests for keys that this node has answered.
    pub writes: Option<Latency>,
    pub reads: Option<Latency>,
    /// Requests that have timed out in the last ten seconds.
    pub timeouts: u64,
    /// Requests that the cluster could not serve, and the error of the last one.
    pub failures: Option<Episodes>,
    pub last_failure: Option<String>,
    /// The times that this node has refused another machine, because authentication is off.
    pub kept_out: Option<Episodes>,
    /// Successful requests that took at least a second.
    pub slow_requests: Option<Episodes>,
    /// The load of the last ten seconds, and the client with the most requests. Only the role root sees them.
    pub requests_per_second: f64,
    pub busiest_client: Option<Client>,
    /// The responses to clients in each of the last ten seconds, the oldest first, without those before the present
    /// leader was known. The status is that of the last failed one, or 0 if the client got no response.
    pub responses: Vec<Responses>,
    pub last_failed_status: u16,
    pub last_client_error: Option<ClientError>,
    /// The sender of the last write that this node refused as a follower. Only the role root sees it.
    pub last_misdirected_client: Option<String>,
    /// The time for which this node has known its present leader.
    pub leader_known_seconds: Option<u64>,
    pub most_connections: Option<ConnectionHolder>,
    /// The open connections of clients and members, and the number from which new clients are refused.
    pub connections: u64,
    pub max_connections: Option<u64>,
    /// Synced writes to the log.
    pub fsync: Option<Latency>,
    /// The time for which a write to the log has been pending without any write completing.
    pub fsync_stalled_ms: u64,
    /// Writes of the log that took at least half a second.
    pub fsync_stalls: Option<Episodes>,
    /// The age of the oldest unfinished write or fsync of any other file, usually the database.
    pub table_stalled_ms: u64,
    /// The time for which this node has been persisting a member's boot or address. That member waits for it.
    pub members_file_stalled_ms: u64,
    /// After a restart: the time for which this node has been answering the members. It is 0 while it registers.
    pub back_for_ms: Option<u64>,
    /// The time that a task waits for the consensus thread, and for a thread that serves clients.
    pub core_delay_ms: f64,
    pub serving_delay_ms: f64,
    /// The age of the oldest committed entry that is not applied yet, up to ten seconds.
    pub apply_lag_ms: u64,
    /// On the leader: the age of the oldest entry that is not committed yet, up to ten seconds.
    pub commit_lag_ms: u64,
    /// This node no longer applies the entries that the cluster commits, so it is not ready.
    pub has_stopped_applying: bool,
    /// This node declines the leadership, because its large packets are lost.
    pub loses_large_packets: bool,
    /// The number of the consensus thread's timers that fired at least 15 ms late, out of about 50 in the last ten
    /// seconds.
    pub late_timers: u64,
    /// Times at which the consensus thread did not run for at least half a second.
    pub pauses: Option<Episodes>,
    /// The CPU quota of the container or service, and the share of the last ten seconds in which it ran out.
    pub cpu_limit_cores: Option<f64>,
    pub cpu_throttled_share: f64,
    /// The share of TCP segments that this machine or container retransmitted in the last ten seconds.
    pub retransmitted_share: Option<f64>,
    pub keys: u64,
    /// The size of the keys and their history, which the quota limits.
    pub store_bytes: u64,
    /// The replaced values and deletions of which that history consists.
    pub old_versions: u64,
    /// The size of the database and the log on disk.
    pub disk_bytes: Option<u64>,
    pub quota_bytes: Option<u64>,
    pub free_disk_bytes: Option<u64>,
    pub min_free_bytes: u64,
    pub free_inodes: Option<u64>,
    /// Writes that grow the data may be refused.
    pub lacks_room: bool,
    pub resident_bytes: Option<u64>,
    /// The part of that memory which is not page cache, so that the kernel cannot reclaim it.
    pub anonymous_bytes: Option<u64>,
    /// The limit of the container or service.
    pub memory_limit_bytes: Option<u64>,
    /// The memory that programs on the machine can still get, including the page cache.
    pub machine_available_bytes: Option<u64>,
    pub certificates: Vec<Certificate>,
    /// The settings that should be equal on all members.
    pub settings: BTreeMap<String, String>,
    /// The time since this node last sent a complete backup.
    pub backup_age_seconds: Option<u64>,
    /// The age of the newest state that a continuous backup has stored from this node.
    pub backup_lag_seconds: Option<u64>,
    /// The reason why the audit log cannot be written now, and the records dropped since this node booted.
    pub audit_error: Option<String>,
    pub audit_records_lost: u64,
    /// With `BELLWETHER_FOLLOW_STATEFUL_SET`.
    pub stateful_set: Option<StatefulSet>,
    pub failing_work: Vec<FailingWork>,
}

/// Background work whose last attempt has failed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FailingWork {
    /// Completes the sentence "This node cannot ...".
    pub work: String,
    /// The time from the first to the last failure in a row.
    pub seconds: u64,
    /// Only the role root sees it, because it may name files.
    pub error: Option<String>,
}

/// The StatefulSet of a pod, as that pod sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct StatefulSet {
    pub name: String,
    pub namespace: String,
    /// The reason why the Kubernetes API has not reported the size for ten seconds.
    pub api_error: Option<String>,
    /// The size that brings back the voters whose pods a scale-down has ended, if there is no quorum without them.
    pub needed_size: Option<u32>,
    /// Kubernetes stops this pod, which keeps running until these voters are back.
    pub stop_waits_for: Vec<String>,
    /// The release asks for a restore, but this pod had data already.
    pub has_ignored_restore: bool,
}

impl StatefulSet {
    /// A `kubectl` command in the namespace of this set.
    pub(crate) fn kubectl(&self, arguments: &[&str]) -> String {
        let arguments = arguments.iter().copied().chain(["--namespace", self.namespace.as_str()]);
        arguments.fold("kubectl".to_owned(), |command, word| {
            format!("{command} {}", crate::words::shell_quote(word))
        })
    }

    pub fn scale_up_command(&self) -> Option<String> {
        let size = self.needed_size?.to_string();
        Some(self.kubectl(&["scale", "statefulset", &self.name, "--replicas", &size]))
    }
}

/// The responses of one second. Health checks, and refusals that the client has asked for, do not count.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Responses {
    pub served: u64,
    /// With status 429 or 5xx, or without a response.
    pub failed: u64,
    /// Tokens and TLS handshakes that were not accepted.
    pub rejected: u64,
    /// Requests that were wrong or not allowed. A missing key or a condition that does not hold counts as served.
    pub client_errors: u64,
    /// Writes that this node refused because it is a follower, and was not asked to forward them.
    pub misdirected: u64,
}

/// A request that was wrong or not allowed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientError {
    /// The HTTP status, or the one that a gRPC code stands for.
    pub status: u16,
    /// Only the role root sees it.
    pub address: Option<String>,
}

/// The client with the most connections.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ConnectionHolder {
    /// Only the role root sees it.
    pub address: Option<String>,
    pub connections: u64,
    /// Further connections from this client are refused.
    pub is_refused: bool,
}

/// An end-to-end test of a commit and a read. It changes no key and no revision.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Probe {
    /// On the leader: the commit of an empty log entry.
    pub commit: Option<Attempt>,
    /// A linearizable read.
    pub read: Option<Attempt>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Attempt {
    pub ms: f64,
    pub error: Option<String>,
}

/// Events of the last five minutes that a median would hide.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Episodes {
    pub count: u64,
    /// The events of the last 30 seconds, and the number of seconds over which they are spread.
    pub recent: u64,
    pub recent_seconds: u64,
    pub worst_ms: f64,
    /// The age of the last one.
    pub ago_seconds: u64,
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
    /// The reason why the last ping failed, and its kind if the member's process has answered.
    pub failure: Option<String>,
    pub refusal: Option<Refusal>,
    /// No process listens at the member's address.
    pub refuses_connections: bool,
    /// The time for which all pings have failed, at most the uptime of the reporting node.
    pub silent_seconds: Option<u64>,
    /// The number of the last 30 pings that took much longer than most others.
    pub late_pings: u64,
    /// In the last probe, a large ping was lost while small ones arrived.
    pub loses_large_packets: bool,
    /// How far the member's clock is ahead of that of the node that reports.
    pub clock_ahead_ms: Option<i64>,
    /// The boots of the member in the last 30 seconds.
    pub restarts: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Refusal {
    OtherSecret,
    /// It hangs up instead of proving a secret, as a proxy in front of a stopped node does, too.
    NoSecret,
    Certificate,
    /// It has started on an empty directory.
    NoData,
    /// The address leads to another member.
    OtherMember,
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Certificate {
    /// The path for the role root, and only the name for other users.
    pub file: String,
    /// Negative once the first certificate in the file has expired.
    pub expires_in_seconds: i64,
    /// The total validity period of that certificate.
    pub lifetime_seconds: i64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Client {
    pub address: String,
    pub user: Option<String>,
    pub requests_per_second: f64,
}

impl Episodes {
    /// Longer than the pause between two symptoms of a fault that comes and goes.
    const ONGOING_SECONDS: u64 = 10;

    pub(crate) fn is_ongoing(&self) -> bool {
        self.ago_seconds <= Self::ONGOING_SECONDS
    }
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
