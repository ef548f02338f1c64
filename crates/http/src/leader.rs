//! `POST /v1/leader`: hands the leadership to another node.

use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::error::{ApiError, ApiResult};
use super::{query, reply};
use crate::routes::Route;
use bellwether_node::session::Session;

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Moved {
    success: bool,
    leader_id: String,
}

pub async fn post(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::MoveLeader.query())?;
    let members = session.status().members;
    let to = match &params.to {
        None => None,
        Some(name) => {
            let named = members.iter().find(|member| member.voter && member.name.as_str() == name);
            Some(named.ok_or_else(|| ApiError::invalid(format!("unknown voter {name:?}")))?.id)
        }
    };
    let leader = session.move_leader(to, reply::timeout(session, &params)).await;
    let leader = leader.map_err(|error| reply::refused(error, &params, parts))?;
    let body = Moved { success: true, leader_id: leader.to_string() };
    Ok(reply::ok(session, &body))
}
