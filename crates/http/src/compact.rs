//! `POST /v1/compact`: forgets history up to a revision.

use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::error::{ApiError, ApiResult};
use super::{query, reply};
use crate::routes::Route;
use bellwether_base::types::{Ack, Revision};
use bellwether_node::session::{Session, WriteOptions};

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CompactReply {
    success: bool,
    compacted_revision: Revision,
}

pub async fn post(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::Compact.query())?;
    let Some(compacted_revision) = params.revision else {
        return Err(ApiError::invalid("the parameter revision is missing; add ?revision=N"));
    };
    let timeout = reply::timeout(session, &params);
    let options = WriteOptions { ack: Ack::Quorum, timeout, forward: params.forward, awaits_leader: false };
    let done = session.compact(compacted_revision, options).await;
    done.map_err(|error| reply::refused(error, &params, parts))?;
    let body = CompactReply { success: true, compacted_revision };
    Ok(reply::ok(session, &body))
}
