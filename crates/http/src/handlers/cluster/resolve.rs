//! `POST /v1/resolve`: tells one node of a conflict whose data to keep.

use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::reply;
use crate::reply::error::{ApiError, ApiResult};
use crate::request::Request;
use crate::request::params::{KEEP, RECOVER};

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResolveReply {
    /// Always `true`.
    success: bool,
    /// True if this node now moves its data into a subdirectory, and starts again.
    sets_aside: bool,
}

pub(crate) async fn post(request: &Request<'_>) -> ApiResult {
    let missing = || ApiError::invalid("the parameter keep is missing; add ?keep=node-1");
    let keep = request.query.text(KEEP).ok_or_else(missing)?;
    let sets_aside = request.session.resolve(keep, request.query.flag(RECOVER)).await?;
    Ok(reply::json(StatusCode::OK, &ResolveReply { success: true, sets_aside }))
}
