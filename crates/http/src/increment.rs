//! `POST /v1/increment/{key}`: adds to an integer. The node computes the sum, so many clients can count at the
//! same time.

use bytes::Bytes;
use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::error::ApiResult;
use super::{conditions, idempotency, key, query, reply};
use crate::routes::Route;
use bellwether_base::types::Revision;
use bellwether_node::session::ops::{Increment, Incremented};
use bellwether_node::session::{Session, Written};

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct IncrementReply<'a> {
    success: bool,
    key: &'a str,
    /// The sum.
    value: i64,
    revision: Revision,
    create_revision: Revision,
    version: u64,
}

pub async fn post(session: &Session, parts: &Parts) -> ApiResult {
    let key = key::in_path(parts.uri.path(), Route::Increment.surface().prefix())?;
    let params = query::parse(parts.uri.query(), Route::Increment.query())?;
    let condition = conditions::precondition(&parts.headers)?;
    let writer = idempotency::writer(session, &parts.headers)?;
    let increment = Increment { key: Bytes::copy_from_slice(key.as_bytes()), by: params.by.unwrap_or(1) };
    let options = reply::write_options(session, &params, true);
    let written = writer.increment(increment, condition, options).await;
    let written = written.map_err(|error| reply::refused(error, &params, parts).of_key(&key))?;
    let is_replay = written.replayed;
    let (Incremented { revision, create_revision, version, value }, _) = Written::applied(written)?;
    let body = IncrementReply { success: true, key: &key, value, revision, create_revision, version };
    let mut response = reply::written(session, revision, &body);
    response.headers_mut().insert(http::header::ETAG, reply::etag(revision));
    idempotency::mark(&mut response, is_replay);
    Ok(response)
}
