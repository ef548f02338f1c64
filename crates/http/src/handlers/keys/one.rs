//! `GET`, `PUT` and `DELETE` of `/key/{key}`.
//!
//! The life of a PUT begins and ends in this module, which parses the request and builds the reply. JSON
//! values are never taken apart: their text goes from the request's buffer to the node and into the reply.

use axum::body::{Body, Bytes};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;

use super::ttl;
use crate::reply::error::{ApiError, ApiResult};
use crate::reply::lease::LeaseId;
use crate::reply::value::{self, ShownValue};
use crate::reply::{self, OCTETS};
use crate::request::params::REVISION;
use crate::request::query::TimeToLive;
use crate::request::write::{Write, WriteOutcome, Writer};
use crate::request::{Request, conditions, media};
use bellwether_api::RequestBody;
use bellwether_api::limits::MAX_VALUE_BYTES;
use bellwether_api::long_reads::LONG_BYTES;
use bellwether_base::error::Result;
use bellwether_base::types::{Ack, MemberName, Revision};
use bellwether_node::RoleStatus;
use bellwether_node::session::Written;
use bellwether_node::session::ops::{Delete, Deleted, KeyRange, KeyValue, Put, PutDone};

/// Bytes of a reply beyond its key and value.
const REPLY_OVERHEAD_BYTES: usize = 256;

pub(crate) async fn get(request: &mut Request<'_>) -> ApiResult {
    let (session, key) = (request.session, request.key()?);
    let first_rows = &request.shared.budgets.first_rows;
    let (found, _held) = loop {
        let found =
            session.get(key.as_bytes(), request.query.number(REVISION), request.read_options()).await?;
        let Some(found) = found else { return Err(ApiError::key_not_found(&key)) };
        if found.value.len() <= LONG_BYTES {
            break (found, None);
        }
        // A long value waits for its turn below. If too many do, the request waits without it.
        let bytes = found.value.len();
        if first_rows.has_room_for(bytes) {
            break (found, Some(first_rows.charge(bytes)));
        }
        drop(found);
        first_rows.room_for(bytes).await;
    };

    let permit = request.long_reads().acquire_for(found.value.len()).await?;
    let (here, written_ms) = (session.leadership(), session.time_of(found.mod_revision));
    let mut response = get_reply(std::mem::take(request.headers), &key, &found, written_ms, &here)?;
    if let Some(permit) = permit {
        permit.end(found.value.len()).await;
    }
    reply::set_node_headers(response.headers_mut(), &here, session.revision());
    Ok(response)
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GetReply<'a> {
    /// The key.
    key: &'a str,
    /// The value: JSON, or a string if there is an `encoding`.
    value: ShownValue<'a>,
    /// `text` or `base64` if the value is not JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
    /// The role of the node that responded: `leader`, `follower` or `candidate`.
    node_role: &'static str,
    /// The revision of the key's last write. Pass it in `If-Match` for a compare-and-swap.
    revision: Revision,
    /// The revision at which the key was created.
    create_revision: Revision,
    /// The number of writes since the key was created.
    version: u64,
    /// The id of the key's lease, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
}

/// `headers` are those of the request. The reply's headers reuse their memory.
fn get_reply(
    headers: HeaderMap,
    key: &str,
    found: &KeyValue,
    written_ms: Option<u64>,
    here: &RoleStatus,
) -> ApiResult {
    let mut response = if conditions::is_unmodified(&headers, found.mod_revision, written_ms)? {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        response
    } else if media::accepts(&headers, OCTETS) {
        reply::bytes_in(headers, StatusCode::OK, HeaderValue::from_static(OCTETS), found.value.clone())
    } else {
        let (value, encoding) = value::show(&found.value);
        let body = GetReply {
            key,
            value,
            encoding,
            node_role: here.role.as_str(),
            revision: found.mod_revision,
            create_revision: found.create_revision,
            version: found.version,
            lease: LeaseId::of_key(found),
        };
        let size = key.len() + found.value.len() + REPLY_OVERHEAD_BYTES;
        reply::json_in(headers, StatusCode::OK, &body, size)
    };
    let headers = response.headers_mut();
    headers.insert(header::ETAG, reply::etag(found.mod_revision));
    if let Some(date) = written_ms.map(reply::date) {
        headers.insert(header::LAST_MODIFIED, bellwether_api::never_indexed(date));
    }
    // JSON and raw bytes have the same tag, so a cache must keep them apart.
    headers.insert(header::VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}

pub(crate) async fn put(request: &mut Request<'_>, body: impl RequestBody) -> ApiResult {
    let (key, ttl, lease) = (request.key()?, request.query.ttl(), request.query.lease());
    if ttl.is_some() && lease.is_some() {
        return Err(ApiError::invalid("a key has one lease: name it with lease, or let ttl make one"));
    }
    if request.headers.contains_key(header::CONTENT_RANGE) {
        // The body is only a part of the value (RFC 9110, section 14.5).
        return Err(ApiError::invalid(
            "a PUT replaces the whole value: send all of it, without Content-Range",
        ));
    }

    let (body, _reservation) = request.body(body).await?;
    let permit = request.long_reads().acquire_for(body.len()).await?;
    let is_raw = media::has_type(request.headers, OCTETS);
    let body = if is_raw { body } else { value::strip_bom(body) };
    let sent = PutValue::parse(is_raw, &body)?;
    if let Some(permit) = permit {
        permit.end(body.len()).await;
    }

    let put = PutKey { key: &key, value: sent.bytes(&body), lease, ttl };
    let written = request.write(put).await?;
    let (put, lease) = &written.result;
    let (headers, warning) = (std::mem::take(request.headers), request.query.warning());
    Ok(written.with_write_headers(put_reply(headers, &key, &sent, lease, put, written.ack, warning)))
}

struct PutKey<'a> {
    key: &'a str,
    value: Bytes,
    lease: Option<LeaseId>,
    ttl: Option<TimeToLive>,
}

/// The lease of a key as far as its write knows it, and the time to live if the lease was granted for this key.
#[derive(Debug, Default)]
struct KeyLease {
    id: Option<LeaseId>,
    ttl_s: Option<i64>,
}

impl Write for PutKey<'_> {
    type Result = (Written<PutDone>, KeyLease);

    const TAKES_CONDITION: bool = true;
    const NEEDS_RESULT: bool = false;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<Self::Result>> {
        let put = Put {
            key: Bytes::copy_from_slice(self.key.as_bytes()),
            value: self.value,
            lease: self.lease.map_or(0, |lease| lease.0),
            ignore_lease: self.ttl == Some(TimeToLive::Keep),
            ..Put::default()
        };
        let (written, lease) = match self.ttl {
            // On the heap, because otherwise every put would carry the state of three writes.
            Some(TimeToLive::Seconds(ttl_s)) => Box::pin(put_with_new_lease(writer, put, ttl_s)).await?,
            Some(TimeToLive::Keep) | None => {
                let written = writer.session().put(put, writer.condition, writer.options).await?;
                (written, KeyLease { id: self.lease, ttl_s: None })
            }
        };
        Ok(WriteOutcome::acknowledged(written, |done| done.revision).map(|written| (written, lease)))
    }
}

async fn put_with_new_lease(
    writer: &Writer<'_>,
    put: Put,
    ttl_s: i64,
) -> Result<(Written<PutDone>, KeyLease)> {
    let (id, ttl_s) = ttl::grant(writer, "lease", &put.key, ttl_s).await?;
    let written = writer.session().put(Put { lease: id, ..put }, writer.condition, writer.options).await;
    if written.as_ref().is_err_and(|error| ttl::has_changed_nothing(writer, error)) {
        ttl::revoke(writer, "revocation", id).await;
    }
    Ok((written?, KeyLease { id: Some(LeaseId(id)), ttl_s: Some(ttl_s) }))
}

pub(crate) async fn delete(request: &Request<'_>) -> ApiResult {
    let key = request.key()?;
    let written = request.write(DeleteKey(Bytes::copy_from_slice(key.as_bytes()))).await?;
    Ok(written.with_write_headers(delete_reply(&key, &written.result, written.ack)?))
}

struct DeleteKey(Bytes);

impl Write for DeleteKey {
    type Result = Written<Deleted>;

    const TAKES_CONDITION: bool = true;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<Self::Result>> {
        let delete = Delete { range: KeyRange::One(self.0), prev_kv: false };
        let written = writer.session().delete(delete, writer.condition, writer.options).await?;
        Ok(WriteOutcome::acknowledged(written, |done| done.revision))
    }
}

/// A value as a PUT sent it. Borrows the request's body.
enum PutValue<'a> {
    Json(&'a RawValue),
    Raw { bytes: usize },
}

impl<'a> PutValue<'a> {
    fn parse(raw: bool, body: &'a Bytes) -> Result<Self, ApiError> {
        let sent = if raw { Self::Raw { bytes: body.len() } } else { Self::Json(value::parse_json(body)?) };
        if sent.len() > MAX_VALUE_BYTES { Err(ApiError::too_large()) } else { Ok(sent) }
    }

    fn len(&self) -> usize {
        match self {
            Self::Json(value) => value.get().len(),
            Self::Raw { bytes } => *bytes,
        }
    }

    /// The bytes to store. They share the body's memory.
    fn bytes(&self, body: &Bytes) -> Bytes {
        match self {
            Self::Json(value) => body.slice_ref(value.get().as_bytes()),
            Self::Raw { .. } => body.clone(),
        }
    }
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WriteReply<'a> {
    /// Always `true`.
    success: bool,
    /// The key.
    key: &'a str,
    /// The value, if you sent JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<ShownValue<'_>>")]
    value: Option<&'a RawValue>,
    /// The length of the value, if you sent raw bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<usize>,
    /// The name of the leader.
    leader_id: &'a str,
    /// The acknowledgement level: `leader`, `quorum` or `all`.
    ack: &'static str,
    /// The nodes that were known to have the write on disk.
    #[schemars(with = "Vec<String>")]
    acked: &'a [MemberName],
    /// The revision of this write. Missing if the response's `ack` is `leader`, like `createRevision` and `version`.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<Revision>,
    /// The revision at which the key was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    create_revision: Option<Revision>,
    /// The number of writes since the key was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    /// The id of the lease that `lease` named or `ttl` created.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
    /// The key's time to live in seconds, if the request set one.
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<i64>,
    /// Says that a parameter probably does not mean what the client intended.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'a str>,
}

impl<'a> WriteReply<'a> {
    fn new<T>(key: &'a str, written: &'a Written<T>, ack: Ack) -> Self {
        Self {
            success: true,
            key,
            value: None,
            bytes: None,
            leader_id: written.leader.as_str(),
            ack: ack.as_str(),
            acked: &written.acked,
            revision: None,
            create_revision: None,
            version: None,
            lease: None,
            ttl: None,
            warning: None,
        }
    }
}

fn put_reply(
    headers: HeaderMap,
    key: &str,
    sent: &PutValue<'_>,
    lease: &KeyLease,
    written: &Written<PutDone>,
    ack: Ack,
    warning: Option<&str>,
) -> Response<Body> {
    let mut body = WriteReply { warning, ..WriteReply::new(key, written, ack) };
    match sent {
        PutValue::Json(value) => body.value = Some(value),
        PutValue::Raw { bytes } => body.bytes = Some(*bytes),
    }
    (body.lease, body.ttl) = (lease.id, lease.ttl_s);
    // With `ack=leader`, the write is not applied yet, so its revision is unknown.
    if let Some(done) = &written.reply {
        body.revision = Some(done.revision);
        body.create_revision = Some(done.create_revision);
        body.version = Some(done.version);
    }
    let size = key.len() + sent.len() + REPLY_OVERHEAD_BYTES;
    let mut response = reply::json_in(headers, StatusCode::OK, &body, size);
    if let Some(revision) = body.revision {
        response.headers_mut().insert(header::ETAG, reply::etag(revision));
    }
    response
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeleteKeyReply<'a> {
    /// Always `true`.
    success: bool,
    /// The key.
    key: &'a str,
    /// The name of the leader.
    leader_id: &'a str,
    /// The acknowledgement level: `leader`, `quorum` or `all`.
    ack: &'static str,
    /// The nodes that were known to have the write on disk.
    #[schemars(with = "Vec<String>")]
    acked: &'a [MemberName],
    /// The revision of the deletion.
    revision: Revision,
}

fn delete_reply(key: &str, written: &Written<Deleted>, ack: Ack) -> ApiResult {
    match &written.reply {
        Some(Deleted { deleted: 0, .. }) => Err(ApiError::key_not_found(key)),
        Some(Deleted { revision, .. }) => {
            let body = DeleteKeyReply {
                success: true,
                key,
                leader_id: written.leader.as_str(),
                ack: ack.as_str(),
                acked: &written.acked,
                revision: *revision,
            };
            Ok(reply::json(StatusCode::OK, &body))
        }
        None => Err(ApiError::unexpected("a deletion was answered before it was applied")),
    }
}

#[cfg(test)]
#[path = "one_tests.rs"]
mod tests;
