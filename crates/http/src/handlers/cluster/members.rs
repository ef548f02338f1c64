//! `/v1/members`: lists the members of the cluster and changes them.

use schemars::JsonSchema;
use serde::Serialize;

use crate::reply::error::{ApiError, ApiResult};
use crate::request::Request;
use crate::request::params::{LEARNER, REPLACES, URL, VOTER};
use crate::request::write::{Write, WriteOutcome, Writer};
use bellwether_base::env::panics;
use bellwether_base::error::Result;
use bellwether_base::types::{LogIndex, MemberId};
use bellwether_node::MemberStatus;
use bellwether_node::config::parse_node_url;
use bellwether_node::session::Session;
use bellwether_node::session::ops::{MemberAddress, MemberChange, NewMember};

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberReply<'a> {
    /// The member's name.
    node_id: &'a str,
    /// The member's id, in hexadecimal.
    member_id: String,
    /// The URL for clients.
    url: &'a str,
    /// The URL for other members.
    peer_url: &'a str,
    /// True for a voter, and false for a learner.
    voter: bool,
    /// False if an operator has added the member and the member has not started yet.
    started: bool,
    /// On the leader: the last entry that is known to be on this member's disk.
    match_index: Option<LogIndex>,
    /// The member's version of Bellwether, if it is known.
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
    /// The bytes transferred so far.
    bytes: u64,
    /// An estimate. `null` at the beginning.
    expected_bytes: Option<u64>,
    /// The speed of the transfer.
    bytes_per_second: u64,
    /// An estimate of the remaining time.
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
pub(crate) struct List<'a> {
    /// The voters and the learners.
    members: Vec<MemberReply<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberChangeReply<'a> {
    /// Always `true`.
    success: bool,
    /// The id of the member that was added, changed or removed.
    member_id: String,
    /// All members after the change.
    members: Vec<MemberReply<'a>>,
}

pub(crate) fn get(request: &Request<'_>) -> ApiResult {
    let members = request.session.status().members;
    Ok(request.reply(&List { members: members.iter().map(MemberReply::from).collect() }))
}

pub(crate) async fn add(request: &Request<'_>) -> ApiResult {
    let replaced = request.query.text(REPLACES).map(|member| find(request.session, member)).transpose()?;
    let (stays_learner, replaces) = (request.query.flag(LEARNER), replaced.map_or(0, |member| member.0));
    change(request, MemberChange::Add(NewMember { url: url(request)?, stays_learner, replaces })).await
}

pub(crate) async fn update(request: &Request<'_>) -> ApiResult {
    let MemberId(member) = find(request.session, &request.name()?)?;
    let wanted = match request.query.flag(VOTER) {
        true if request.query.text(URL).is_none() => MemberChange::Promote(member),
        true => return Err(ApiError::invalid("url and voter cannot be changed together; send two requests")),
        false => MemberChange::Move(MemberAddress { member, url: url(request)? }),
    };
    change(request, wanted).await
}

pub(crate) async fn remove(request: &Request<'_>) -> ApiResult {
    let MemberId(member) = find(request.session, &request.name()?)?;
    change(request, MemberChange::Remove(member)).await
}

impl Write for MemberChange {
    /// The member that the change was about, and all members after it.
    type Result = (MemberId, Vec<MemberStatus>);

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<Self::Result>> {
        let changed = writer.session().change_members(self, writer.options.timeout).await?;
        Ok(WriteOutcome::at(0, (changed.member, changed.members)))
    }
}

async fn change(request: &Request<'_>, change: MemberChange) -> ApiResult {
    let written = request.write(change).await?;
    let (member, members) = &written.result;
    let members = members.iter().map(MemberReply::from).collect();
    Ok(written.reply(&MemberChangeReply { success: true, member_id: member.to_string(), members }))
}

fn url(request: &Request<'_>) -> Result<String, ApiError> {
    let missing = || ApiError::invalid("the parameter url is missing; add ?url=http://node-4:4000");
    let url = request.query.text(URL).ok_or_else(missing)?;
    panics::catch_in_parser(|| parse_node_url(url))?.map_err(ApiError::invalid)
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
