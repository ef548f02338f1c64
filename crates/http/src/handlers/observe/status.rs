//! `GET /status`: the fields of the course chapter first, then our own.

use aws_lc_rs::digest::{SHA256, digest};
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::handlers::cluster::members::MemberReply;
use crate::reply::error::ApiResult;
use crate::reply::{self, value};
use crate::request::Request;
use bellwether_base::types::{ClusterId, Revision};
use bellwether_node::{LogFormats, Status};

/// Keys in a reply without `limit`: as many as a terminal shows at a glance.
const DEFAULT_KEYS: usize = 100;

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StatusReply<'a> {
    /// The name of this node.
    node_id: &'a str,
    /// `leader`, `follower` or `candidate`.
    role: &'static str,
    /// The current Raft term.
    term: u64,
    /// The name of the leader. `null` if this node knows none.
    leader_id: Option<&'a str>,
    /// The number of keys in the store.
    total_keys: u64,
    /// The first keys, up to `limit`.
    keys: Vec<String>,
    /// True if `keys` does not contain all keys.
    keys_truncated: bool,
    #[serde(flatten)]
    status: &'a Status,
    /// True if this node is ready to serve requests.
    ready: bool,
    /// The revision before which the history is compacted. 0 if it is complete.
    compacted_revision: Revision,
    /// The voters and the learners.
    members: Vec<MemberReply<'a>>,
    /// The names of the members that do not answer this node. A client that has not logged in gets them, too.
    silent_members: Vec<String>,
    /// This node's version of Bellwether.
    version: &'static str,
    /// The time since this node started.
    uptime_seconds: u64,
    /// The size of the database and the log on disk.
    disk_bytes: u64,
    /// The free space on the data disk. `null` if the operating system does not report it.
    free_disk_bytes: Option<u64>,
    /// Whether the cluster uses `Idempotency-Key`, so that a client may add one to every write.
    idempotency_keys: bool,
    /// The log formats, which decide whether an upgrade can be rolled back. `null` until the node has a cluster.
    log_format: Option<LogFormatReply>,
    /// The first 16 hexadecimal digits of the SHA-256 of `clusterId`. A client that has not logged in gets it, too,
    /// so it can tell whether two nodes belong to one cluster.
    cluster_fingerprint: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct LogFormatReply {
    /// The format that the cluster writes. A version that cannot read it cannot be a member.
    in_use: u32,
    /// The newest format that all members are known to read.
    read_by_all: u32,
    /// The newest format of this node's version.
    newest: u32,
    /// Whether the cluster can still go back to a version without the newest format.
    rollback_possible: bool,
}

impl From<LogFormats> for LogFormatReply {
    fn from(LogFormats { in_use, read_by_all, newest }: LogFormats) -> Self {
        Self { in_use, read_by_all, newest, rollback_possible: in_use < newest }
    }
}

pub(crate) fn get(request: &Request<'_>) -> ApiResult {
    let session = request.session;
    let keys = session.first_keys(request.query.limit_or(DEFAULT_KEYS))?;
    let (stats, formats, mut status) = (session.stats(), session.log_formats(), session.status());
    let cluster_fingerprint = status.cluster.map(fingerprint);
    if !session.is_trusted() {
        // A client that has not logged in learns nothing that helps to find or to impersonate a member.
        status = Status { members: Vec::new(), member: None, cluster: None, leader_url: None, ..status };
    }

    let reply = StatusReply {
        node_id: status.name.as_str(),
        role: status.role.as_str(),
        term: status.term,
        leader_id: status.leader.as_ref().map(|name| name.as_str()),
        total_keys: stats.keys,
        keys_truncated: (keys.len() as u64) < stats.keys,
        keys: keys.iter().map(|key| value::show_key(key).0.into_owned()).collect(),
        status: &status,
        ready: status.not_ready.is_none(),
        compacted_revision: stats.compacted,
        members: status.members.iter().map(MemberReply::from).collect(),
        silent_members: session.silent_members(),
        version: env!("CARGO_PKG_VERSION"),
        uptime_seconds: session.uptime().as_secs(),
        disk_bytes: stats.disk_bytes + session.log_disk_bytes(),
        free_disk_bytes: session.free_disk_bytes(),
        idempotency_keys: formats.is_some(),
        log_format: formats.map(Into::into),
        cluster_fingerprint,
    };
    Ok(reply::json(StatusCode::OK, &reply))
}

fn fingerprint(cluster: ClusterId) -> String {
    let hash = digest(&SHA256, cluster.to_string().as_bytes());
    hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use super::*;
    use bellwether_base::types::{MemberId, MemberName, Role};
    use bellwether_node::session::WriteOptions;
    use bellwether_node::session::ops::Put;
    use bellwether_node::testing::leading_node;
    use bellwether_node::{Caller, MemberStatus};

    /// A leader with one follower that lags by three entries.
    pub(crate) fn example() -> Status {
        let name = |text| MemberName::parse(text).expect("valid name");
        let member = |text, id, matched| MemberStatus {
            name: name(text),
            id: MemberId(id),
            url: format!("http://{text}:4000"),
            client_urls: Vec::new(),
            voter: true,
            stays_learner: false,
            has_started: true,
            matched: Some(matched),
            round_trip: (id != 1).then_some(Duration::from_millis(40)),
            snapshot: None,
            version: None,
        };
        Status {
            name: name("node-1"),
            role: Role::Leader,
            term: 3,
            leader: Some(name("node-1")),
            member: Some(MemberId(1)),
            members: vec![member("node-1", 1, 20), member("node-2", 2, 17)],
            last_log: Some(20),
            ..Status::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_chapters_fields_come_first_and_by_their_names() {
        let node = leading_node().await;
        let session = node.session(Caller::Anybody);
        for key in ["a", "b"] {
            let options = WriteOptions::committed(Duration::from_secs(5));
            session.put(Put { key: key.into(), ..Put::default() }, None, options).await.expect("written");
        }
        let text = async |uri| {
            let request = http::Request::get(uri).body(axum::body::Body::empty()).expect("a request");
            let body = crate::Api::of(&node).dispatch(request).await.into_body();
            String::from_utf8(axum::body::to_bytes(body, usize::MAX).await.expect("whole").into())
                .expect("text")
        };

        let capped = text("/status?limit=1").await;
        let chapter = r#"{"nodeId":"node-1","role":"leader","term":1,"leaderId":"node-1","totalKeys":2,"keys":["a"],"keysTruncated":true,"#;
        assert!(capped.starts_with(chapter), "{capped}");
        assert!(text("/status").await.contains(r#""keysTruncated":false"#));
    }
}
