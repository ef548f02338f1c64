//! `GET /v1/series`: the last hour of this node, for charts.

use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::reply;
use crate::reply::error::ApiResult;
use crate::request::Request;
use bellwether_node::session::{ClusterEvent, POINT_SPAN, Point};

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SeriesReply {
    step_seconds: u64,
    /// The oldest comes first. A restart clears them.
    points: Vec<Point>,
    /// The last 100 events that this node has seen since it booted, the oldest first.
    events: Vec<ClusterEvent>,
}

pub(crate) fn get(request: &Request<'_>) -> ApiResult {
    let (points, events) = (request.session.series()?, request.session.cluster_events()?);
    Ok(reply::json(StatusCode::OK, &SeriesReply { step_seconds: POINT_SPAN.as_secs(), points, events }))
}
