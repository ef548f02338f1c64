//! `GET /status`: the fields of the course chapter first, then our own.

use std::time::Duration;

use http::StatusCode;
use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::error::ApiResult;
use super::members::MemberReply;
use super::{query, reply, value};
use crate::routes::Route;
use bellwether_base::types::{LogIndex, Revision};
use bellwether_node::session::ops::StoreStats;
use bellwether_node::{LogFormats, Session, Status};

/// Keys in a reply without `limit`: as many as a terminal shows at a glance.
const DEFAULT_KEYS: usize = 100;

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StatusReply<'a> {
    node_id: &'a str,
    role: &'static str,
    term: u64,
    leader_id: Option<&'a str>,
    total_keys: u64,
    keys: Vec<String>,
    /// True if `keys` does not contain all keys.
    keys_truncated: bool,
    leader_url: Option<&'a str>,
    cluster_id: Option<String>,
    member_id: Option<String>,
    ready: bool,
    not_ready: Option<&'a str>,
    draining: bool,
    revision: Revision,
    compacted_revision: Revision,
    last_log_index: Option<LogIndex>,
    commit_index: Option<LogIndex>,
    applied_index: Option<LogIndex>,
    members: Vec<MemberReply<'a>>,
    version: &'static str,
    uptime_seconds: u64,
    disk_bytes: u64,
    /// `null` if the operating system does not say.
    free_disk_bytes: Option<u64>,
    /// Whether the cluster uses `Idempotency-Key`, so that a client may add one to every write.
    idempotency_keys: bool,
    /// The silence after which this node gives up its leader. Unless it is set, it includes the round trip.
    election_timeout_ms: u64,
    /// `null` until the node has a cluster.
    log_format: Option<LogFormatReply>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct LogFormatReply {
    /// A version that does not read this format cannot be a member.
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

/// The resources that a node uses, and the disk space that it has left.
#[derive(Clone, Copy, Default)]
struct Usage {
    uptime: Duration,
    disk_bytes: u64,
    free_disk_bytes: Option<u64>,
}

pub fn get(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::Status.query())?;
    let keys = session.first_keys(params.limit.unwrap_or(DEFAULT_KEYS))?;
    let keys = keys.iter().map(|key| value::show_key(key).0.into_owned()).collect();
    let stats = session.stats();
    let usage = Usage {
        uptime: session.uptime(),
        disk_bytes: stats.disk_bytes + session.log_disk_bytes(),
        free_disk_bytes: session.free_disk_bytes(),
    };
    let status = session.status();
    let formats = session.log_formats();
    let (idempotency_keys, log_format) =
        (formats.is_some_and(LogFormats::has_idempotency_keys), formats.map(Into::into));
    let reply = StatusReply { idempotency_keys, log_format, ..status_reply(&status, &stats, usage, keys) };
    Ok(reply::json(StatusCode::OK, &if session.is_trusted() { reply } else { reply.without_members() }))
}

impl StatusReply<'_> {
    /// The status for a client that has not logged in: without anything that helps to find or to
    /// impersonate a member.
    fn without_members(self) -> Self {
        Self { members: Vec::new(), member_id: None, cluster_id: None, leader_url: None, ..self }
    }
}

fn status_reply<'a>(
    status: &'a Status,
    stats: &StoreStats,
    usage: Usage,
    keys: Vec<String>,
) -> StatusReply<'a> {
    StatusReply {
        node_id: status.name.as_str(),
        role: status.role.as_str(),
        term: status.term,
        leader_id: status.leader.as_ref().map(|name| name.as_str()),
        total_keys: stats.keys,
        keys_truncated: (keys.len() as u64) < stats.keys,
        keys,
        leader_url: status.leader_url.as_deref(),
        cluster_id: status.cluster.map(|id| id.to_string()),
        member_id: status.member.map(|id| id.to_string()),
        ready: status.not_ready.is_none(),
        not_ready: status.not_ready.as_deref(),
        draining: status.draining,
        revision: status.revision,
        compacted_revision: stats.compacted,
        last_log_index: status.last_log,
        commit_index: status.committed,
        applied_index: status.applied,
        members: status.members.iter().map(MemberReply::from).collect(),
        version: env!("CARGO_PKG_VERSION"),
        uptime_seconds: usage.uptime.as_secs(),
        disk_bytes: usage.disk_bytes,
        free_disk_bytes: usage.free_disk_bytes,
        idempotency_keys: false,
        election_timeout_ms: status.election_timeout.as_millis() as u64,
        log_format: None,
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use bellwether_base::types::{MemberId, MemberName, Role};
    use bellwether_node::MemberStatus;

    /// A leader with one follower that lags by three entries.
    pub fn example() -> Status {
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
            leader_url: None,
            cluster: None,
            member: Some(MemberId(1)),
            members: vec![member("node-1", 1, 20), member("node-2", 2, 17)],
            last_log: Some(20),
            committed: Some(20),
            applied: Some(19),
            revision: 12,
            not_ready: None,
            warning: None,
            election_timeout: Duration::from_millis(390),
            draining: false,
            in_alarm: false,
        }
    }

    #[test]
    fn the_chapters_fields_come_first_and_by_their_names() {
        let stats = StoreStats { keys: 2, ..StoreStats::default() };
        let text = |keys| {
            serde_json::to_string(&status_reply(&example(), &stats, Usage::default(), keys))
                .expect("serialisable")
        };
        let capped = text(vec!["a".into()]);
        let chapter = r#"{"nodeId":"node-1","role":"leader","term":3,"leaderId":"node-1","totalKeys":2,"keys":["a"],"keysTruncated":true,"#;
        assert!(capped.starts_with(chapter), "{capped}");
        assert!(text(vec!["a".into(), "b".into()]).contains(r#""keysTruncated":false"#));
    }
}
