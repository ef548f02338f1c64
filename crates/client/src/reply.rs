//! Interprets replies: done, refused without effect, or unknown.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::upgrade::LogFormat;
use crate::value::{Encoding, OCTETS};
use crate::wire_text::{is_leaderless, is_refusal, reason_of};
use crate::{Cause, Error, LeaseId, Reason, Value};

/// The value of a key on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub value: Value,
    /// The revision of the key's last write (`ETag`). [`crate::Condition::IfMatch`] takes this number.
    pub revision: Option<u64>,
    /// The revision that the answering node had applied (`X-Bellwether-Revision`).
    pub store_revision: Option<u64>,
    /// The key is deleted when this lease ends. `None` also for a raw read.
    pub lease: Option<LeaseId>,
}

/// A write that has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The revision of the store with this write. `None` if the write was acknowledged before it was applied
    /// (`ack=leader`).
    pub revision: Option<u64>,
    /// The leader that accepted the write.
    pub leader: Option<String>,
    /// The lease of a value with a time to live.
    pub lease: Option<LeaseId>,
    /// An earlier attempt with the same idempotency key had taken effect, and this is its response.
    pub is_replay: bool,
}

/// The status of a node, from `/status`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    pub node_id: String,
    /// `leader`, `follower` or `candidate`.
    pub role: String,
    pub term: u64,
    pub leader_id: Option<String>,
    pub leader_url: Option<String>,
    #[serde(default)]
    pub total_keys: u64,
    pub revision: Option<u64>,
    /// The reason for which the node is not ready to serve.
    #[serde(default)]
    pub not_ready: Option<String>,
    #[serde(default)]
    pub version: Option<String>,
    #[serde(default)]
    pub uptime_seconds: Option<u64>,
    /// The last log entry that the node knows to be committed, and the last one that it has applied.
    #[serde(default)]
    pub commit_index: Option<u64>,
    #[serde(default)]
    pub applied_index: Option<u64>,
    /// The size of the node's data on disk, and the free space of the disk.
    #[serde(default)]
    pub disk_bytes: Option<u64>,
    #[serde(default)]
    pub free_disk_bytes: Option<u64>,
    /// The cluster's members, as this node knows them.
    #[serde(default)]
    pub members: Vec<MemberStatus>,
    /// Whether the cluster uses idempotency keys, so that the client adds one to each write. A cluster of
    /// 0.10.0 does not while its log has a format below 5.
    #[serde(default)]
    pub idempotency_keys: bool,
    /// `None` while the node has no cluster.
    pub log_format: Option<LogFormat>,
    pub cluster_id: Option<String>,
    /// The names of the members that this node does not hear from.
    #[serde(default)]
    pub silent_members: Vec<String>,
    /// `None` unless this node leads.
    #[serde(flatten)]
    pub leader_reason: Option<LeaderReason>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    pub node_id: String,
    pub url: String,
}

/// The reason why a node is the leader.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaderReason {
    /// A name for programs, such as `priority` or `election`.
    #[serde(rename = "leaderReason")]
    pub name: String,
    /// The words after "node-1 leads because".
    #[serde(rename = "leadsBecause")]
    pub because: String,
}

impl NodeStatus {
    pub fn leads(&self) -> bool {
        self.role == "leader"
    }
}

/// A refusal that changed nothing: another attempt is safe.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub leader_url: Option<String>,
    pub retry_after: Option<Duration>,
    pub error: Error,
}

/// The classification of a reply.
#[derive(Debug)]
pub(crate) enum ReplyKind {
    Done,
    NotFound,
    /// Nothing was changed. The client may try again, perhaps at another node.
    Retryable(Refusal),
    Final(Error),
}

/// The body of an error reply. Every field is optional, because the reply may come from a proxy.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ErrorBody {
    error: Option<String>,
    outcome: Option<String>,
    hint: Option<String>,
    leader_id: Option<String>,
    leader_url: Option<String>,
    current_role: Option<String>,
    oldest_revision: Option<u64>,
    /// Identifies the refusal for programs.
    code: Option<String>,
}

impl ErrorBody {
    fn read(response: &Response<Bytes>) -> Self {
        serde_json::from_slice(response.body()).unwrap_or_default()
    }

    /// The server's message with its hint, which says more than the fixed error texts.
    fn message(&self, status: StatusCode) -> String {
        match (&self.error, &self.hint) {
            (Some(error), Some(hint)) => format!("{error} ({hint})"),
            (Some(error), None) => error.clone(),
            (None, _) => status.to_string(),
        }
    }

    /// Whether the request was about something that does not exist. An unknown path is another matter: the
    /// node is too old for the request.
    fn is_not_found(&self) -> bool {
        self.code.as_deref().is_some_and(|code| code.ends_with("-not-found"))
            || self.error.as_deref() == Some("Key not found")
    }

    fn knows_leader(&self) -> bool {
        self.leader_url.is_some() || self.leader_id.as_deref().is_some_and(|id| id != "Unknown")
    }
}

/// Interprets a reply. If the reply does not tell the outcome, a read has failed without harm, and the
/// outcome of a write is *unknown*.
pub(crate) fn classify(response: &Response<Bytes>, write: bool) -> ReplyKind {
    let status = response.status();
    if status.is_success() {
        return ReplyKind::Done;
    }
    let body = ErrorBody::read(response);
    let message = body.message(status);
    let plain = body.error.clone().unwrap_or_else(|| status.to_string());
    match status {
        StatusCode::NOT_FOUND if body.is_not_found() => ReplyKind::NotFound,
        StatusCode::NOT_FOUND if plain == "Not found" => ReplyKind::Final(Error::Invalid {
            message: "the node does not know this request".into(),
            hint: Some("it or the leader may run an older version; upgrade all nodes first".to_owned()),
        }),
        StatusCode::BAD_REQUEST if body.code.as_deref() == Some("future-revision") => {
            ReplyKind::Final(Error::Invalid {
                message: Reason::new(plain, Cause::FutureRevision),
                hint: body.hint,
            })
        }
        StatusCode::CONFLICT => ReplyKind::Final(Error::Conflict { message: plain, hint: body.hint }),
        StatusCode::GONE => ReplyKind::Final(Error::Compacted { message, oldest: body.oldest_revision }),
        StatusCode::PRECONDITION_FAILED => ReplyKind::Final(Error::PreconditionFailed { message }),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            ReplyKind::Final(Error::Unauthenticated { message: reason_of(message) })
        }
        StatusCode::SERVICE_UNAVAILABLE
        | StatusCode::TOO_MANY_REQUESTS
        | StatusCode::INSUFFICIENT_STORAGE => refusal(response, body, write),
        StatusCode::GATEWAY_TIMEOUT | StatusCode::REQUEST_TIMEOUT if !write => {
            ReplyKind::Final(Error::Timeout { why: message.into() })
        }
        _ if status.is_client_error()
            && status != StatusCode::REQUEST_TIMEOUT
            && body.outcome.as_deref() != Some("unknown") =>
        {
            ReplyKind::Final(Error::Invalid { message: reason_of(plain), hint: body.hint })
        }
        _ if write && body.outcome.as_deref() != Some("not_applied") => {
            ReplyKind::Final(Error::Unknown { why: message })
        }
        _ => ReplyKind::Final(Error::Server { status: status.as_u16(), message }),
    }
}

/// Interprets the status codes 503, 429 and 507. A write is safe to repeat only if the reply says
/// `not_applied`. A reply without this word may come from a proxy that lost its connection to the node.
fn refusal(response: &Response<Bytes>, body: ErrorBody, write: bool) -> ReplyKind {
    let message = body.message(response.status());
    if write && body.outcome.as_deref() != Some("not_applied") {
        return ReplyKind::Final(Error::Unknown { why: message });
    }
    let unavailable = response.status() == StatusCode::SERVICE_UNAVAILABLE;
    let leaderless = unavailable && body.current_role.is_some() && !body.knows_leader();
    let error = if leaderless || body.error.as_deref().is_some_and(is_leaderless) {
        Error::NoLeader { why: message.into() }
    } else {
        let plain = body.error.clone().unwrap_or_else(|| response.status().to_string());
        Error::Refused { message: reason_of(plain), hint: body.hint.clone() }
    };
    ReplyKind::Retryable(Refusal {
        leader_url: body.leader_url,
        retry_after: retry_after(response.headers()),
        error,
    })
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    headers.get("retry-after")?.to_str().ok()?.trim().parse().ok().map(Duration::from_secs)
}

/// An error of etcd's gateway. Its text begins with the name of the service that reports it.
#[derive(Deserialize)]
struct CallError {
    code: i32,
    message: String,
}

/// Codes of gRPC that mean that the client must log in, or lacks a permission.
const INVALID_ARGUMENT: i32 = 3;
const PERMISSION_DENIED: i32 = 7;
const UNAUTHENTICATED: i32 = 16;
const UNAVAILABLE: i32 = 14;

/// Whether a node has refused an operator's call without acting on it.
pub(crate) fn has_changed_nothing(response: &Response<Bytes>) -> bool {
    match serde_json::from_slice::<CallError>(response.body()) {
        Ok(_) => matches!(call_result(response), Err(Error::NoLeader { .. } | Error::Refused { .. })),
        Err(_) => matches!(classify(response, true), ReplyKind::Retryable(_)),
    }
}

/// The reply to an operator's call, through etcd's gateway or under `/v1`.
pub(crate) fn call_result(response: &Response<Bytes>) -> Result<Bytes, Error> {
    if response.status().is_success() {
        return Ok(response.body().clone());
    }
    let Ok(CallError { code, message }) = serde_json::from_slice(response.body()) else {
        return Err(match classify(response, false) {
            ReplyKind::Retryable(refusal) => refusal.error,
            // These calls change the members, and the operator has to change the request.
            ReplyKind::Final(Error::Conflict { message, hint }) => {
                Error::Invalid { message: message.into(), hint }
            }
            ReplyKind::Final(error) => error,
            ReplyKind::Done | ReplyKind::NotFound => Error::Server {
                status: response.status().as_u16(),
                message: "an unexpected reply".to_owned(),
            },
        });
    };
    let message = message.trim_start_matches("etcdserver: ").to_owned();
    Err(match code {
        PERMISSION_DENIED | UNAUTHENTICATED => Error::Unauthenticated { message: reason_of(message) },
        UNAVAILABLE if is_leaderless(&message) || message == "leader changed" => {
            Error::NoLeader { why: message.into() }
        }
        UNAVAILABLE if is_refusal(&message) => Error::Refused { message: message.into(), hint: None },
        UNAVAILABLE if message != "unhealthy cluster" => Error::Unknown { why: message },
        // etcd has no code of their own for these two.
        INVALID_ARGUMENT if message.starts_with("authentication failed") => {
            Error::Unauthenticated { message: reason_of(message) }
        }
        INVALID_ARGUMENT if message == "user name is empty" => {
            Error::Unauthenticated { message: "authentication is on, and this request names no user".into() }
        }
        _ => Error::invalid(reason_of(message)),
    })
}

#[derive(Deserialize)]
struct EntryBody<'a> {
    #[serde(borrow)]
    value: &'a RawValue,
    encoding: Option<Encoding>,
    lease: Option<LeaseId>,
}

/// The reply to a successful GET of a key.
pub(crate) fn entry(response: &Response<Bytes>) -> Result<Entry, Error> {
    let headers = response.headers();
    let raw = headers.get("content-type").is_some_and(|kind| kind.as_bytes().starts_with(OCTETS.as_bytes()));
    let (value, lease) = if raw {
        (Value::Bytes(response.body().clone()), None)
    } else {
        let body: EntryBody = parse(response)?;
        (
            Value::from_fields(body.value, body.encoding).map_err(|why| unexpected_reply(response, why))?,
            body.lease,
        )
    };
    Ok(Entry {
        value,
        revision: header_number(headers, "etag"),
        store_revision: header_number(headers, "x-bellwether-revision"),
        lease,
    })
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WrittenBody {
    leader_id: Option<String>,
    revision: Option<u64>,
    lease: Option<LeaseId>,
}

/// The reply to a successful PUT or DELETE.
pub(crate) fn written(response: &Response<Bytes>) -> Result<Written, Error> {
    let body: WrittenBody = parse(response)?;
    Ok(Written {
        revision: body.revision,
        leader: body.leader_id,
        lease: body.lease,
        is_replay: is_replay(response),
    })
}

/// The header that names a cluster. A node refuses a request that names another one than its own.
pub(crate) const CLUSTER: &str = "x-bellwether-cluster";

/// The cluster to which a revision belongs. It is unknown before the first reply.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cluster(Option<String>);

impl Cluster {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        Self(headers.get(CLUSTER).and_then(|id| id.to_str().ok()).map(str::to_owned))
    }

    /// Takes the cluster of a reply, unless one is known already.
    pub(crate) fn learn(&mut self, headers: &HeaderMap) {
        self.0 = self.0.take().or(Self::of(headers).0);
    }

    /// The headers of a request that is only for this cluster.
    pub(crate) fn headers(&self) -> Vec<(&'static str, String)> {
        self.0.iter().map(|id| (CLUSTER, id.clone())).collect()
    }
}

/// Whether the response is replayed from an earlier attempt.
pub(crate) fn is_replay(response: &Response<Bytes>) -> bool {
    response.headers().get("idempotent-replay").is_some_and(|value| value == "true")
}

pub(crate) fn parse<'a, T: Deserialize<'a>>(response: &'a Response<Bytes>) -> Result<T, Error> {
    serde_json::from_slice(response.body()).map_err(|error| unexpected_reply(response, error))
}

/// Parses a reply to `/status`. For a refusal, returns its reason, which is more useful than a missing-field error.
pub(crate) fn parse_status<'a, T: Deserialize<'a>>(response: &'a Response<Bytes>) -> Result<T, Error> {
    parse(response).or_else(|unexpected_reply| call_result(response).and(Err(unexpected_reply)))
}

/// Unwraps the reply to a request whose resource always exists.
pub(crate) fn found(response: Option<Response<Bytes>>) -> Result<Response<Bytes>, Error> {
    response.ok_or_else(|| Error::Server { status: 404, message: "not found".to_owned() })
}

/// The error for a malformed or unexpected reply.
pub(crate) fn unexpected_reply(response: &Response<Bytes>, why: impl Display) -> Error {
    Error::Server {
        status: response.status().as_u16(),
        message: format!("its reply is not what a Bellwether node sends: {why}"),
    }
}

/// Reads a number from a header, also if it is in quotes as in an entity tag.
pub(crate) fn header_number(headers: &HeaderMap, name: &str) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.trim_start_matches("W/").trim_matches('"').parse().ok()
}
