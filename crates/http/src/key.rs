//! `GET`, `PUT` and `DELETE` of `/key/{key}`.
//!
//! The life of a PUT begins and ends in this module, which parses the request and builds the reply. JSON
//! values are never taken apart: their text goes from the request's buffer to the node and into the reply.

use std::borrow::Cow;

use axum::body::{Body, Bytes};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;

use super::error::{ApiError, ApiResult};
use super::leases::{self, KeyLease, LeaseId};
use super::query;
use super::reply::{self, OCTETS};
use super::value::{self, ShownValue};
use super::{App, KEY_PREFIX, MAX_KEY_BYTES, MAX_VALUE_BYTES, body, conditions, idempotency, percent};
use crate::routes::Route;
use bellwether_api::RequestBody;
use bellwether_api::long_reads::LongReadQueue;
use bellwether_base::types::{Ack, MemberName, Revision};
use bellwether_node::Leadership;
use bellwether_node::session::ops::{Delete, Deleted, KeyRange, KeyValue, Put, PutDone};
use bellwether_node::session::{Session, Written};

/// Bytes of a reply beyond its key and value.
const REPLY_OVERHEAD_BYTES: usize = 256;

pub async fn get(session: &Session, parts: &mut Parts, long_reads: &LongReadQueue) -> ApiResult {
    let key = in_path(parts.uri.path(), KEY_PREFIX)?;
    // Only what the read needs, because each request that waits holds it.
    let (revision, redirect, options) = {
        let params = query::parse(parts.uri.query(), Route::GetKey.query())?;
        (params.revision, params.redirect, reply::read_options(session, &params))
    };
    let found = session.get(key.as_bytes(), revision, options).await;
    let found = found.map_err(|error| ApiError::from(error).or_redirect(redirect, &parts.uri))?;
    let Some(found) = found else { return Err(ApiError::key_not_found(&key)) };
    let permit = long_reads.acquire_for(found.value.len()).await?;
    let here = session.leadership();
    let headers = std::mem::take(&mut parts.headers);
    let mut response = get_reply(headers, &key, &found, &here)?;
    if let Some(permit) = permit {
        permit.end(found.value.len()).await;
    }
    reply::mark(response.headers_mut(), &here, session.revision());
    Ok(response)
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GetReply<'a> {
    key: &'a str,
    value: ShownValue<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
    node_role: &'static str,
    revision: Revision,
    create_revision: Revision,
    version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
}

/// `headers` are those of the request. The reply's headers reuse their memory.
fn get_reply(headers: HeaderMap, key: &str, found: &KeyValue, here: &Leadership) -> ApiResult {
    let mut response = if conditions::is_unmodified(&headers, found.mod_revision)? {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        response
    } else if reply::accepts(&headers, OCTETS) {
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
    // JSON and raw bytes have the same tag, so a cache must keep them apart.
    headers.insert(header::VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}

pub async fn put(app: &App, session: &Session, parts: &mut Parts, body: impl RequestBody) -> ApiResult {
    let key = in_path(parts.uri.path(), KEY_PREFIX)?;
    let condition = conditions::precondition(&parts.headers)?;
    let (ttl, lease, redirect, options) = {
        let params = query::parse(parts.uri.query(), Route::PutKey.query())?;
        let options = reply::write_options(session, &params, condition.is_some());
        (params.ttl, params.lease, params.redirect, options)
    };
    if ttl.is_some() && lease.is_some() {
        return Err(ApiError::invalid("a key has one lease: name it with lease, or let ttl make one"));
    }
    if parts.headers.contains_key(header::CONTENT_RANGE) {
        // The body is only a part of the value (RFC 9110, section 14.5).
        return Err(ApiError::invalid(
            "a PUT replaces the whole value: send all of it, without Content-Range",
        ));
    }
    let (body, _share) = body::read(&parts.headers, body, &app.bodies).await?;
    let permit = app.long_reads.acquire_for(body.len()).await?;
    let is_raw = reply::has_type(&parts.headers, OCTETS);
    let body = if is_raw { body } else { value::without_mark(body) };
    let sent = Sent::parse(is_raw, &body)?;
    if let Some(permit) = permit {
        permit.end(body.len()).await;
    }
    let writer = idempotency::writer(session, &parts.headers)?;
    let (name, value) = (Bytes::copy_from_slice(key.as_bytes()), sent.bytes(&body));
    let put = Put { key: name, value, lease: lease.map_or(0, |lease| lease.0), ..Put::default() };
    let written = match ttl {
        None => {
            let written = writer.put(put, condition, options).await;
            written.map(|written| (written, KeyLease { id: lease, ttl_s: None }))
        }
        Some(ttl) => Box::pin(leases::put(&writer, put, ttl, condition, options)).await,
    };
    let refused = |error| {
        let error = ApiError::from(error).or_advise_forwarding(options.forward);
        error.or_redirect(redirect, &parts.uri).of_key(&key)
    };
    let (written, lease) = written.map_err(refused)?;
    let headers = std::mem::take(&mut parts.headers);
    let mut response = put_reply(headers, &key, &sent, &lease, &written, options.ack);
    let revision = written.reply.as_ref().map(|done| done.revision);
    place_write(&mut response, session, &written, revision);
    Ok(response)
}

pub async fn delete(session: &Session, parts: &Parts) -> ApiResult {
    let key = in_path(parts.uri.path(), KEY_PREFIX)?;
    let params = query::parse(parts.uri.query(), Route::DeleteKey.query())?;
    let condition = conditions::precondition(&parts.headers)?;
    let range = KeyRange::One(Bytes::copy_from_slice(key.as_bytes()));
    // Whether the key existed is only known when the delete has been applied.
    let options = reply::write_options(session, &params, true);
    let writer = idempotency::writer(session, &parts.headers)?;
    let written = writer.delete(Delete { range, prev_kv: false }, condition, options).await;
    let written = written.map_err(|error| reply::refused(error, &params, parts).of_key(&key))?;
    let mut response = delete_reply(&key, &written, options.ack)?;
    let revision = written.reply.as_ref().map(|done| done.revision);
    place_write(&mut response, session, &written, revision);
    Ok(response)
}

/// Adds the headers that say which node answered, and at which revision. This node may apply a forwarded
/// write slightly later than it replies, so the reply shows at least the write's own `revision`.
fn place_write<T>(
    response: &mut Response<Body>,
    session: &Session,
    written: &Written<T>,
    revision: Option<Revision>,
) {
    let revision = session.revision().max(revision.unwrap_or_default());
    reply::place(response.headers_mut(), revision, written.at.term, Some(&written.leader));
    idempotency::mark(response, written.replayed);
}

/// A value as a PUT sent it. Borrows the request's body.
enum Sent<'a> {
    Json(&'a RawValue),
    Raw { bytes: usize },
}

impl<'a> Sent<'a> {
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
pub struct WriteReply<'a> {
    success: bool,
    key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<ShownValue<'_>>")]
    value: Option<&'a RawValue>,
    /// The length of a raw value, because the reply does not repeat raw values.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<usize>,
    leader_id: &'a str,
    ack: &'static str,
    #[schemars(with = "Vec<String>")]
    acked: &'a [MemberName],
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<Revision>,
    #[serde(skip_serializing_if = "Option::is_none")]
    create_revision: Option<Revision>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<i64>,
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
        }
    }
}

fn put_reply(
    headers: HeaderMap,
    key: &str,
    sent: &Sent<'_>,
    lease: &KeyLease,
    written: &Written<PutDone>,
    ack: Ack,
) -> Response<Body> {
    let mut body = WriteReply::new(key, written, ack);
    match sent {
        Sent::Json(value) => body.value = Some(value),
        Sent::Raw { bytes } => body.bytes = Some(*bytes),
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

fn delete_reply(key: &str, written: &Written<Deleted>, ack: Ack) -> ApiResult {
    match &written.reply {
        Some(Deleted { deleted: 0, .. }) => Err(ApiError::key_not_found(key)),
        Some(Deleted { revision, .. }) => {
            let body = WriteReply { revision: Some(*revision), ..WriteReply::new(key, written, ack) };
            Ok(reply::json(StatusCode::OK, &body))
        }
        None => Err(ApiError::unexpected("a deletion was answered before it was applied")),
    }
}

/// The key in a path that starts with `prefix`: the whole rest of the path, decoded once.
pub fn in_path<'a>(path: &'a str, prefix: &str) -> Result<Cow<'a, str>, ApiError> {
    let raw = path.strip_prefix(prefix).unwrap_or_default();
    let key = percent::decode(raw, false).map_err(|why| ApiError::invalid(format!("the key: {why}")))?;
    match key.len() {
        0 => Err(ApiError::invalid("the key is empty")),
        1..=MAX_KEY_BYTES => Ok(key),
        _ => Err(ApiError::key_too_long()),
    }
}

#[cfg(test)]
#[path = "key_tests.rs"]
mod tests;
