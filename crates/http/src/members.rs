//! `/v1/members`: lists the members of the cluster and changes them.

use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::error::{ApiError, ApiResult};
use super::percent;
use super::query::{self, Params};
use super::reply;
use crate::routes::Route;
use bellwether_base::types::{LogIndex, MemberId};
use bellwether_node::MemberStatus;
use bellwether_node::config::parse_node_url;
use bellwether_node::session::Session;
use bellwether_node::session::ops::{MemberAddress, MemberChange, NewMember};

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberReply<'a> {
    node_id: &'a str,
    member_id: String,
    /// The URL for clients.
    url: &'a str,
    /// The URL for other members.
    peer_url: &'a str,
    voter: bool,
    /// False if an operator has added the member and the member has not started yet.
    started: bool,
    /// On the leader: the last entry that is known to be on this member's disk.
    match_index: Option<LogIndex>,
    version: Option<&'a str>,
    /// The measured round trip from this node. `null` for this node, and for a member that does not answer.
    round_trip_ms: Option<f64>,
    /// Present while the member receives a snapshot, on the member itself and on the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot: Option<SnapshotReply>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct SnapshotReply {
    bytes: u64,
    /// An estimate. `null` at the beginning.
    expected_bytes: Option<u64>,
    bytes_per_second: u64,
    seconds_left: Option<u64>,
}

impl<'a> From<&'a MemberStatus> for MemberReply<'a> {
    fn from(member: &'a MemberStatus) -> Self {
        Self {
            node_id: member.name.as_str(),
            member_id: member.id.to_string(),
            url: member.client_url(),
            peer_url: &member.url,
            voter: member.voter,
            started: member.has_started,
            match_index: member.matched,
            version: member.version.as_deref(),
            round_trip_ms: member.round_trip.map(|time| time.as_micros() as f64 / 1000.0),
            snapshot: member.snapshot.map(|progress| SnapshotReply {
                bytes: progress.bytes,
                expected_bytes: progress.expected_bytes,
                bytes_per_second: progress.bytes_per_second,
                seconds_left: progress.seconds_left(),
            }),
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub struct List<'a> {
    members: Vec<MemberReply<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Changed<'a> {
    success: bool,
    member_id: String,
    members: Vec<MemberReply<'a>>,
}

pub fn get(session: &Session, parts: &Parts) -> ApiResult {
    query::parse(parts.uri.query(), Route::Members.query())?;
    let members = session.status().members;
    let list = List { members: members.iter().map(MemberReply::from).collect() };
    Ok(reply::ok(session, &list))
}

pub async fn add(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::AddMember.query())?;
    let replaces = match &params.replaces {
        Some(member) => find(session, member)?.0,
        None => 0,
    };
    let new = NewMember { url: url(&params)?, stays_learner: params.learner, replaces };
    change(session, parts, &params, MemberChange::Add(new)).await
}

pub async fn update(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::UpdateMember.query())?;
    let MemberId(member) = named(session, parts, Route::UpdateMember)?;
    let wanted = match params.voter {
        true if params.url.is_none() => MemberChange::Promote(member),
        true => return Err(ApiError::invalid("url and voter cannot be changed together; send two requests")),
        false => MemberChange::Move(MemberAddress { member, url: url(&params)? }),
    };
    change(session, parts, &params, wanted).await
}

pub async fn remove(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::RemoveMember.query())?;
    let MemberId(member) = named(session, parts, Route::RemoveMember)?;
    change(session, parts, &params, MemberChange::Remove(member)).await
}

async fn change(session: &Session, parts: &Parts, params: &Params<'_>, change: MemberChange) -> ApiResult {
    let changed = session.change_members(change, reply::timeout(session, params)).await;
    let changed = changed.map_err(|error| reply::refused(error, params, parts))?;
    let body = Changed {
        success: true,
        member_id: changed.member.to_string(),
        members: changed.members.iter().map(MemberReply::from).collect(),
    };
    Ok(reply::ok(session, &body))
}

fn url(params: &Params) -> Result<String, ApiError> {
    let url = params
        .url
        .as_ref()
        .ok_or_else(|| ApiError::invalid("the parameter url is missing; add ?url=http://node-4:4000"))?;
    parse_node_url(url).map_err(ApiError::invalid)
}

/// Finds the member that the path names.
fn named(session: &Session, parts: &Parts, route: Route) -> Result<MemberId, ApiError> {
    let name = parts.uri.path().strip_prefix(route.surface().prefix()).unwrap_or_default();
    find(session, &percent::decode(name, false).map_err(ApiError::invalid)?)
}

/// Finds a member by its name or its id.
fn find(session: &Session, member: &str) -> Result<MemberId, ApiError> {
    let members = session.status().members;
    let named = members.iter().find(|known| known.name.as_str() == member).map(|known| known.id);
    let by_id = || u64::from_str_radix(member, 16).ok().map(MemberId);
    named.or_else(by_id).ok_or_else(|| {
        let names: Vec<&str> = members.iter().map(|known| known.name.as_str()).collect();
        ApiError::not_found()
            .with_hint(format!("unknown member {member:?}; the members are {}", names.join(", ")))
    })
}
