//! Every refusal, and the only map from the node's errors to HTTP.
//!
//! Errors keep the `error` text of the course chapter, and add what the client should do next: the `outcome`
//! of a write (`not_applied`: safe to repeat; `unknown`: read first), a `hint`, and where they help,
//! `leaderUrl` and `Retry-After`. Under `/v1` the same facts are `application/problem+json` (RFC 9457).

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Response, StatusCode, Uri, header};

use super::error_body::{ErrorBody, Problem, Text};
use crate::{percent, reply};
use bellwether_api::limits::{
    MAX_BODY_BYTES, MAX_KEY_BYTES, MAX_RELEASE_BODY_BYTES, MAX_RELEASE_BYTES, MAX_RELEASE_KEYS,
    MAX_VALUE_BYTES,
};
use bellwether_api::{ByDesign, Misdirected};
use bellwether_base::error::{Error, Refusal};
use bellwether_base::types::{Revision, Role};
use bellwether_node::RelayError;
use bellwether_node::session::ops::{AlarmKind, Unauthorized, Unfit};

pub(crate) type ApiResult = Result<Response<Body>, ApiError>;

const NOT_APPLIED: &str = "not_applied";
const UNKNOWN: &str = "unknown";
/// The course chapter's name for an unknown leader.
const NO_LEADER: &str = "Unknown";
/// Seconds until a retry when the disk is full, because space does not become free in a moment.
const DISK_FULL_RETRY_SECS: u64 = 10;
/// Seconds until a retry in a state that an election or a restart ends, usually within a second.
const RETRY_AFTER_SECS: u64 = 1;

/// A refusal. The fields are boxed, because results are moved around and most of them are no refusals.
#[derive(Debug)]
pub struct ApiError(Box<Fields>);

#[derive(Debug, Default)]
struct Fields {
    status: StatusCode,
    body: ErrorBody,
    /// `Retry-After`, `Allow`, `Location`, `ETag`.
    headers: HeaderMap,
    is_by_design: bool,
    is_misdirected: bool,
}

impl ApiError {
    fn new(status: StatusCode, code: &'static str, error: impl Into<Text>) -> Self {
        let body = ErrorBody { error: error.into(), code, ..ErrorBody::default() };
        Self(Box::new(Fields { status, body, ..Fields::default() }))
    }

    pub fn invalid(error: impl Into<Text>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid", error)
    }

    pub fn forbidden(why: String) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", "Forbidden").with_hint(why)
    }

    pub fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "not-found", "Not found")
    }

    /// For a path that no route has. It may be the path of another store.
    pub(crate) fn no_route(path: &str) -> Self {
        const KEYS: [&str; 6] = ["/v1/kv", "/v2/keys", "/v1/key", "/kv", "/key", "/api/"];
        const CONSOLES: [&str; 5] = ["/ui", "/console", "/dashboard", "/admin", "/index.html"];
        let begins_with = |paths: &[&str]| paths.iter().any(|start| path.starts_with(start));
        Self::not_found().with_hint(if begins_with(&KEYS) {
            "a key is at /key/NAME, and /v1/keys?prefix=PREFIX lists keys"
        } else if begins_with(&CONSOLES) {
            "the web console is at /"
        } else {
            "/openapi.json lists all routes, and the web console is at /"
        })
    }

    pub(crate) fn not_relayed(member: &str, error: RelayError) -> Self {
        let hint = format!("this node cannot pass the request on to {member:?}: {error}");
        let unreachable = || Self::new(StatusCode::BAD_GATEWAY, "member-unreachable", "Member unreachable");
        match error {
            RelayError::Refused(error) => return error.into(),
            RelayError::NoSuchMember => Self::not_found(),
            RelayError::Unreachable(_) => unreachable(),
            RelayError::Broken(_) => unreachable().with_outcome(UNKNOWN),
        }
        .with_hint(hint)
        // The fault is that of the other member.
        .by_design()
    }

    pub fn key_not_found(key: &str) -> Self {
        let mut error = Self::new(StatusCode::NOT_FOUND, "key-not-found", "Key not found");
        error.0.body.key = Some(key.to_owned());
        error.by_design()
    }

    /// Another client holds the lock, or leads the election.
    pub fn held(queue: &[u8]) -> Self {
        let hint = format!("GET /v1/{} says who; ?wait=30s waits", percent::encode_path(queue));
        Self::new(StatusCode::CONFLICT, "held", "Held by another client").with_hint(hint)
    }

    /// The client's lease does not hold the lock, or does not lead the election.
    pub(crate) fn not_held(queue: &[u8]) -> Self {
        let hint = format!("stop what needs it, and ask again with POST /v1/{}", percent::encode_path(queue));
        Self::new(StatusCode::CONFLICT, "not-held", "Not held any more").with_hint(hint)
    }

    /// `allow` lists the methods that the path has.
    pub(crate) fn method_not_allowed(allow: &str) -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", "Method not allowed")
            .with_header(header::ALLOW, HeaderValue::from_str(allow).expect("methods are letters"))
    }

    pub(crate) fn invalid_json(error: &serde_json::Error, empty: bool) -> Self {
        let hint = match empty {
            true => "the body is empty; send one JSON value, such as \"text\", 30 or {\"a\":1}".into(),
            false => {
                format!(
                    "{error}; a string needs double quotes, raw bytes need Content-Type: application/octet-stream"
                )
            }
        };
        let mut api = Self::new(StatusCode::BAD_REQUEST, "invalid-json", "Invalid JSON").with_hint(hint);
        api.0.body.line = Some(error.line());
        api.0.body.column = Some(error.column());
        api
    }

    pub(crate) fn too_deep(max: usize) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid-json", "Invalid JSON")
            .with_hint(format!("the value is nested more than {max} levels deep"))
    }

    pub fn too_large() -> Self {
        let hint = format!(
            "the maximum is {MAX_VALUE_BYTES} bytes for a value, and {MAX_BODY_BYTES} bytes for a request body"
        );
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", "Too large").with_hint(hint)
    }

    pub(crate) fn release_too_large() -> Self {
        let hint = format!(
            "a folder has at most {MAX_RELEASE_KEYS} keys and {MAX_RELEASE_BYTES} bytes, and so have the changes of a release, with their old values. Use smaller folders, or `bellwether export` and `bellwether import`"
        );
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", "Too large").with_hint(hint)
    }

    pub(crate) fn release_body_too_large(max_bytes: usize) -> Self {
        let cause = if max_bytes < MAX_RELEASE_BODY_BYTES { " in this node's memory limit" } else { "" };
        Self::too_large().with_hint(format!(
            "the maximum for a transaction or a folder is {max_bytes} bytes of JSON{cause}. Use smaller folders, or `bellwether import`"
        ))
    }

    pub(crate) fn reply_too_large() -> Self {
        let hint = "the keys that this transaction reads do not fit into the node's memory: use GET /v1/keys";
        Self::too_large().with_hint(hint)
    }

    pub(crate) fn conflict(why: String) -> Self {
        Self::new(StatusCode::CONFLICT, "conflict", why)
    }

    pub(crate) fn no_document(why: String) -> Self {
        Self::conflict(why)
            .with_hint("so the folder is no document; a PUT replaces it, and GET /v1/keys lists it")
    }

    /// `key` is one that has changed.
    pub(crate) fn folder_changed(key: &str) -> Self {
        Self::new(StatusCode::PRECONDITION_FAILED, "precondition-failed", "The folder has changed")
            .with_hint(format!("{key} was changed after that revision, so nothing was written"))
    }

    /// A value is stored without its content encoding, so the reply to a read could not name it.
    pub fn compressed() -> Self {
        Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "compressed", "Content-Encoding is not supported")
            .with_hint("decompress the body, or leave out this header to store the body as it is")
            .with_header(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"))
    }

    pub(crate) fn key_too_long() -> Self {
        let hint = format!("the maximum is {MAX_KEY_BYTES} bytes after percent-decoding");
        Self::new(StatusCode::URI_TOO_LONG, "key-too-long", "Key too long").with_hint(hint)
    }

    pub(crate) fn slow_body() -> Self {
        Self::new(StatusCode::REQUEST_TIMEOUT, "slow-body", "The body did not arrive in time")
            .with_header(header::CONNECTION, HeaderValue::from_static("close"))
    }

    fn precondition_failed(current: Option<Revision>) -> Self {
        let hint = match current {
            Some(_) => "the key has changed; read it again before you retry",
            None => "the key does not exist",
        };
        let mut error =
            Self::new(StatusCode::PRECONDITION_FAILED, "precondition-failed", "Precondition failed");
        error.0.body.current_revision = Some(current);
        if let Some(current) = current {
            error.0.headers.insert(header::ETAG, reply::etag(current));
        }
        error.with_hint(hint)
    }

    /// Everything that the client knows about revisions, tags and leases belongs to another history.
    pub fn other_cluster() -> Self {
        Self::new(StatusCode::GONE, "other-cluster", "Another cluster")
            .with_hint("the cluster at this address was replaced or restored, so read its present state")
    }

    /// 401 asks the client to log in. 403 means that the user is known, and that the request is not allowed.
    fn unauthorized(why: Unauthorized) -> Self {
        match why {
            Unauthorized::UserEmpty
            | Unauthorized::UserChanged
            | Unauthorized::InvalidToken
            | Unauthorized::AuthenticationFailed => {
                let basic = HeaderValue::from_static("Basic realm=\"bellwether\"");
                Self::new(StatusCode::UNAUTHORIZED, "unauthorized", "Unauthorized")
                    .with_header(header::WWW_AUTHENTICATE, basic)
            }
            _ => Self::new(StatusCode::FORBIDDEN, "forbidden", "Forbidden"),
        }
    }

    /// The store returned a result that the request cannot have caused.
    pub fn unexpected(what: &'static str) -> Self {
        Self::from(Error::Failed { why: what.to_owned() })
    }

    /// For a failure after the write of its request may have been made.
    pub(crate) fn after_write(self) -> Self {
        self.with_outcome(UNKNOWN)
    }

    /// Adds the key to the refusal of a write whose condition failed.
    pub fn of_key(mut self, key: &str) -> Self {
        if self.0.status == StatusCode::PRECONDITION_FAILED {
            self.0.body.key = Some(key.to_owned());
        }
        self
    }

    pub(crate) fn with_hint(mut self, hint: impl Into<Text>) -> Self {
        self.0.body.hint = Some(hint.into());
        self
    }

    /// Names the way out for a read that no quorum has confirmed.
    pub(crate) fn or_read_locally(self) -> Self {
        let lacks_quorum = matches!(self.0.body.code, "not-leader" | "no-quorum" | "timeout");
        let Some(why) = self.0.body.hint.as_ref().filter(|_| lacks_quorum) else { return self };
        let hint =
            format!("{why}; with consistency=local, this node answers from its own data, which may be stale");
        self.with_hint(hint)
    }

    fn with_header(mut self, name: header::HeaderName, value: HeaderValue) -> Self {
        self.0.headers.insert(name, value);
        self
    }

    fn with_role(mut self, role: Role) -> Self {
        self.0.body.current_role = Some(role.as_str());
        self.0.body.leader_id = Some(NO_LEADER.into());
        self
    }

    fn with_outcome(mut self, outcome: &'static str) -> Self {
        self.0.body.outcome = Some(outcome);
        self
    }

    fn retry_after(self, seconds: u64) -> Self {
        self.with_header(header::RETRY_AFTER, seconds.max(1).into())
    }

    /// Says how to reach the leader, if one is known.
    pub(crate) fn or_advise(self, advice: &'static str) -> Self {
        if self.knows_leader() { self.with_hint(advice).by_design() } else { self }
    }

    fn knows_leader(&self) -> bool {
        !matches!(self.0.body.leader_id.as_deref(), None | Some(NO_LEADER))
    }

    /// See [`Misdirected`].
    pub(crate) fn or_misdirected(mut self, is_undecided: bool) -> Self {
        self.0.is_misdirected = is_undecided && self.knows_leader();
        self
    }

    /// Says what the caller lacks, if this is a denial.
    pub(crate) fn or_lacking(self, permission: Option<&str>) -> Self {
        match permission.filter(|_| self.0.status == StatusCode::FORBIDDEN) {
            Some(permission) => self.with_hint(format!("permission denied: this needs {permission}")),
            None => self,
        }
    }

    /// See [`ByDesign`].
    pub(crate) fn by_design(mut self) -> Self {
        self.0.is_by_design = true;
        self
    }

    /// Redirects the client to the leader if the leader is known and the client `asked` for that.
    pub(crate) fn or_redirect(mut self, asked: bool, uri: &Uri) -> Self {
        let target = self.0.body.leader_url.as_ref().filter(|_| asked);
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        let location = target.and_then(|url| HeaderValue::try_from(format!("{url}{path}")).ok());
        if let Some(location) = location {
            self.0.status = StatusCode::TEMPORARY_REDIRECT;
            self.0.headers.remove(header::RETRY_AFTER);
            self.0.headers.insert(header::LOCATION, location);
        }
        self
    }

    pub fn status(&self) -> StatusCode {
        self.0.status
    }

    pub fn oldest_revision(&self) -> Option<Revision> {
        self.0.body.oldest_revision
    }

    /// The pause before the client tries again.
    pub fn retry_secs(&self) -> u64 {
        let header = self.0.headers.get(header::RETRY_AFTER);
        header.and_then(|seconds| seconds.to_str().ok()?.parse().ok()).unwrap_or(RETRY_AFTER_SECS)
    }

    pub(crate) fn problem_json(&self) -> String {
        serde_json::to_string(&self.problem()).expect("a problem has string keys only")
    }

    /// The human-readable error and its hint.
    pub fn text(&self) -> String {
        self.problem().detail
    }

    #[cfg(test)]
    pub fn hint(&self) -> Option<&str> {
        self.0.body.hint.as_deref()
    }

    /// `write` says whether the request was to change something. Only such a request has an outcome, and
    /// unless the error says otherwise, a refused change was not made. `problem` selects the format of `/v1`.
    pub fn into_response(mut self, write: bool, problem: bool) -> Response<Body> {
        let body = &mut self.0.body;
        body.outcome = if write { body.outcome.or(Some(NOT_APPLIED)) } else { None };
        let mut response = match problem {
            true => reply::json(self.0.status, &self.problem()),
            false => reply::json(self.0.status, &self.0.body),
        };
        if problem {
            let content_type = HeaderValue::from_static("application/problem+json");
            response.headers_mut().insert(header::CONTENT_TYPE, content_type);
        }
        if self.0.is_misdirected {
            response.extensions_mut().insert(Misdirected);
        }
        if self.0.is_by_design {
            response.extensions_mut().insert(ByDesign);
        }
        response.headers_mut().extend(self.0.headers);
        response
    }

    pub fn problem(&self) -> Problem<'_> {
        let Fields { status, body, .. } = &*self.0;
        Problem {
            r#type: format!("urn:bellwether:{}", body.code),
            title: status.canonical_reason().unwrap_or(body.code),
            status: status.as_u16(),
            detail: match &body.hint {
                Some(hint) => format!("{}; {hint}", body.error),
                None => body.error.to_string(),
            },
            body,
        }
    }
}

/// Maps the node's errors to statuses. 503 means "ask another node, or retry later", 429 "slow down", 504 "the
/// request took too long", 507 "free some space", and 4xx "fix the request".
impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        let text = error.to_string();
        match error {
            Error::NotLeader { role, leader } => {
                let mut api = unavailable("not-leader", "Not the leader").with_role(role);
                let hint = match &leader {
                    Some(_) => "the leader has just changed or does not answer; retry in about a second",
                    None => "there is no leader now; retry in about a second, after the election",
                };
                if let Some(leader) = leader {
                    api.0.body.leader_id = Some(leader.name.as_str().to_owned().into());
                    api.0.body.leader_url = leader.url;
                }
                api.with_hint(hint)
            }
            Error::NoQuorum { role, why } => {
                unavailable("no-quorum", "No quorum").with_role(role).with_hint(why)
            }
            Error::NotReady { why } => unavailable("not-ready", "Not ready").with_hint(why),
            Error::Stopping => unavailable("not-ready", "Not ready").with_hint("this node is stopping"),
            Error::StateDiffers { why } => unavailable("state-differs", "State differs")
                .with_hint(format!("send the request to another node: {why}")),
            full @ Error::DiskFull => Self::new(StatusCode::INSUFFICIENT_STORAGE, "disk-full", "Disk full")
                .with_hint(full.to_string())
                .retry_after(DISK_FULL_RETRY_SECS),
            Error::Overloaded { why, retry_after } => {
                // Whole seconds, rounded up: a client that comes back too early is only refused again.
                let seconds = retry_after.as_millis().div_ceil(1000);
                Self::new(StatusCode::TOO_MANY_REQUESTS, "overloaded", "Overloaded")
                    .with_hint(why)
                    .retry_after(u64::try_from(seconds).unwrap_or(RETRY_AFTER_SECS))
            }
            Error::Unknown { why } => {
                Self::new(StatusCode::GATEWAY_TIMEOUT, "outcome-unknown", "Outcome unknown")
                    .with_outcome(UNKNOWN)
                    .with_hint(format!(
                        "{why}; the change may still be made: read the current state before you repeat it"
                    ))
            }
            Error::ReadTimeout { why } => {
                Self::new(StatusCode::GATEWAY_TIMEOUT, "timeout", "Timed out").with_hint(why)
            }
            Error::Invalid(why) => Self::invalid(why),
            Error::Compacted { oldest, .. } => {
                let mut api = Self::new(StatusCode::GONE, "compacted", "Compacted").with_hint(text);
                api.0.body.oldest_revision = Some(oldest);
                api
            }
            Error::FutureRevision { current, .. } => {
                let mut api = Self::new(StatusCode::BAD_REQUEST, "future-revision", "Future revision");
                api.0.body.current_revision = Some(Some(current));
                api.with_hint(format!("{text}; a read can use min_revision to wait for it"))
            }
            Error::Refused(Refusal::Alarm(kind)) => match kind {
                AlarmKind::NoSpace => Self::new(StatusCode::INSUFFICIENT_STORAGE, "alarm", "Alarm"),
                AlarmKind::Corrupt => unavailable("alarm", "Alarm"),
            }
            .with_hint(text),
            Error::Refused(Refusal::Unauthorized(why)) => Self::unauthorized(why).with_hint(text),
            Error::Unfit(why, text) => {
                let status =
                    if why == Unfit::MemberNotFound { StatusCode::NOT_FOUND } else { StatusCode::CONFLICT };
                Self::new(status, "membership", "Membership change refused").with_hint(text)
            }
            Error::Refused(Refusal::LeaseNotFound) => {
                Self::new(StatusCode::NOT_FOUND, "lease-not-found", "Lease not found")
                    .with_hint("the lease has ended; POST /v1/leases grants a new one")
            }
            Error::Refused(Refusal::KeyNotFound) => {
                Self::new(StatusCode::NOT_FOUND, "key-not-found", "Key not found").with_hint(text).by_design()
            }
            Error::Refused(Refusal::NoInteger | Refusal::IntegerOverflow) => {
                Self::new(StatusCode::CONFLICT, "no-integer", "Not an integer").with_hint(text)
            }
            Error::Refused(Refusal::IdempotencyKeyReused) => Self::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "idempotency-key-reused",
                "Idempotency key reused",
            )
            .with_hint(text),
            // The first request may have been refused, which nobody knows any more.
            Error::Refused(Refusal::AnswerTooLong { .. }) => {
                Self::new(StatusCode::UNPROCESSABLE_ENTITY, "answer-not-kept", "Answer not kept")
                    .with_outcome(UNKNOWN)
                    .with_hint(text)
            }
            Error::Refused(why) => Self::invalid(why.to_string()),
            Error::ConditionFailed { current } => Self::precondition_failed(current),
            Error::Failed { .. } => Self::new(StatusCode::INTERNAL_SERVER_ERROR, "failed", "Node failed")
                .with_outcome(UNKNOWN)
                .with_hint(text),
        }
    }
}

fn unavailable(code: &'static str, error: &'static str) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, code, error).retry_after(RETRY_AFTER_SECS)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::*;
    use crate::reply::body_of;
    use bellwether_base::error::{LeaderHint, Refusal};
    use bellwether_base::types::MemberName;

    async fn shown(error: Error, write: bool) -> (u16, Value) {
        let response = ApiError::from(error).into_response(write, false);
        (response.status().as_u16(), body_of(response).await)
    }

    fn not_leader(known: bool) -> Error {
        let name = MemberName::parse("node-1").expect("valid name");
        let leader = known.then(|| LeaderHint { name, url: Some("http://node1:4000".into()) });
        Error::NotLeader { role: Role::Follower, leader }
    }

    #[tokio::test]
    async fn the_chapters_refusal_of_a_follower() {
        let (status, body) = shown(not_leader(true), true).await;
        assert_eq!(status, 503);
        for (field, value) in [
            ("error", "Not the leader"),
            ("currentRole", "follower"),
            ("leaderId", "node-1"),
            ("leaderUrl", "http://node1:4000"),
            ("outcome", "not_applied"),
        ] {
            assert_eq!(body[field], value, "{field}");
        }
        let (_, body) = shown(not_leader(false), true).await;
        assert_eq!(body["leaderId"], "Unknown");
    }

    #[tokio::test]
    async fn a_write_that_timed_out_is_unknown_never_failed() {
        let unknown = || Error::Unknown { why: "deadline".into() };
        assert_eq!(shown(unknown(), true).await.1["outcome"], "unknown");
        let failed = Error::Failed { why: "disk".into() };
        assert_eq!(shown(failed, true).await.1["outcome"], "unknown");
    }

    #[tokio::test]
    async fn a_refusal_of_the_state_is_a_client_error() {
        let future = Refusal::FutureRevision { asked: 9, current: 4 };
        let (status, body) = shown(Error::Refused(future), true).await;
        assert_eq!((status, &body["outcome"]), (400, &json!("not_applied")));
    }

    #[tokio::test]
    async fn only_writes_have_an_outcome() {
        let (status, body) = shown(Error::ReadTimeout { why: "slow".into() }, false).await;
        assert_eq!((status, body.get("outcome")), (504, None));
        assert_eq!(shown(Error::Invalid("bad".into()), true).await.1["outcome"], "not_applied");
    }

    #[test]
    fn transient_errors_have_retry_after() {
        let after =
            |error: Error| ApiError::from(error).into_response(true, false).headers()["retry-after"].clone();
        assert_eq!(after(not_leader(false)), "1");
        let overloaded =
            |ms| Error::Overloaded { why: String::new(), retry_after: Duration::from_millis(ms) };
        assert_eq!(after(overloaded(0)), "1");
        assert_eq!(after(overloaded(1001)), "2");
    }

    #[test]
    fn redirects_only_on_demand_and_only_to_a_known_leader() {
        let uri: Uri = "/key/a%2Fb?redirect=true".parse().expect("valid");
        let go = ApiError::from(not_leader(true)).or_redirect(true, &uri).into_response(true, false);
        assert_eq!(go.status(), StatusCode::TEMPORARY_REDIRECT);
        assert_eq!(go.headers()[header::LOCATION], "http://node1:4000/key/a%2Fb?redirect=true");
        for (known, asked) in [(false, true), (true, false)] {
            let stay = ApiError::from(not_leader(known)).or_redirect(asked, &uri);
            assert_eq!(stay.status(), StatusCode::SERVICE_UNAVAILABLE);
        }
    }

    #[tokio::test]
    async fn problems_carry_the_same_facts() {
        let error = ApiError::from(Error::Compacted { asked: 3, oldest: 9 });
        let response = error.into_response(false, true);
        assert_eq!(response.headers()[header::CONTENT_TYPE], "application/problem+json");
        let body = body_of(response).await;
        assert_eq!(body["type"], "urn:bellwether:compacted");
        assert_eq!((&body["status"], &body["oldestRevision"]), (&json!(410), &json!(9)));
    }

    #[tokio::test]
    async fn a_failed_precondition_shows_the_current_revision() {
        let response = ApiError::precondition_failed(Some(7)).into_response(true, false);
        assert_eq!(response.headers()[header::ETAG], "\"7\"");
        assert_eq!(body_of(response).await["currentRevision"], 7);
        let body = body_of(ApiError::precondition_failed(None).into_response(true, false)).await;
        assert_eq!(body.get("currentRevision"), Some(&Value::Null));
    }
}
