//! `/v1/elections/{name}`: elections, which are also those of etcd's clients. The leader of an election
//! proclaims a value, such as its address.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

use super::locks::{self, Name};
use crate::reply::OCTETS;
use crate::reply::error::{ApiError, ApiResult};
use crate::reply::lease::LeaseId;
use crate::reply::value::{self, ShownValue};
use crate::request::params::{AFTER, WAIT};
use crate::request::{Request, media};
use bellwether_api::RequestBody;
use bellwether_api::limits::MAX_VALUE_BYTES;
use bellwether_base::error::Result;
use bellwether_base::types::Revision;
use bellwether_node::session::Session;

const KIND: &str = "elections";

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ElectionReply<'a> {
    /// True if the election has a leader.
    led: bool,
    /// The value that the leader published.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<ShownValue<'a>>,
    /// `text` or `base64` if the value is not JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
    /// The leader's fencing token. Pass it as `after` to wait for the next leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    fencing_token: Option<Revision>,
    /// The id of the leader's lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
    /// The revision at which the leader proclaimed its value, or without a leader the store's revision.
    revision: Revision,
}

/// The value in the body, which is JSON or bytes as in a write of a key. `None`: the body is empty.
async fn value_in(request: &Request<'_>, body: impl RequestBody) -> Result<Option<Bytes>, ApiError> {
    let (body, _reservation) = request.body(body).await?;
    let value = if body.is_empty() || media::has_type(request.headers, OCTETS) {
        body
    } else {
        let body = value::strip_bom(body);
        body.slice_ref(value::parse_json(&body)?.get().as_bytes())
    };
    match value.len() {
        0 => Ok(None),
        1..=MAX_VALUE_BYTES => Ok(Some(value)),
        _ => Err(ApiError::too_large()),
    }
}

pub(crate) async fn campaign(request: &Request<'_>, body: impl RequestBody) -> ApiResult {
    let _permit = request.shared.long_calls.enter()?;
    let name = Name::of(request, KIND)?;
    locks::contend(request, &name, value_in(request, body).await?.unwrap_or_default()).await
}

/// Renews the leader's lease. With a body, the leader also proclaims a new value.
pub(crate) async fn proclaim(request: &Request<'_>, body: impl RequestBody) -> ApiResult {
    let name = Name::of(request, KIND)?;
    locks::renew_held(request, &name, value_in(request, body).await?).await
}

pub(crate) async fn resign(request: &Request<'_>) -> ApiResult {
    locks::release_held(request, &Name::of(request, KIND)?).await
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let _permit = request.shared.long_calls.enter()?;
    let (session, queue) = (request.session, Name::of(request, KIND)?.queue);
    if let Some(token) = request.query.number(AFTER) {
        let (wait, other) =
            (request.query.time(WAIT).unwrap_or_default(), another_leader(session, &queue, token));
        if let Ok(found) = tokio::time::timeout(wait, other).await {
            found?;
        }
    }

    let found = session.leader_of(&queue, request.timeout()).await?;
    let leader = found.kvs.first();
    let (value, encoding) = leader.map(|leader| value::show(&leader.value)).unzip();
    let body = ElectionReply {
        led: leader.is_some(),
        value,
        encoding: encoding.flatten(),
        fencing_token: leader.map(|leader| leader.create_revision),
        lease: leader.and_then(LeaseId::of_key),
        revision: leader.map_or(found.revision, |leader| leader.mod_revision),
    };
    Ok(request.reply(&body))
}

/// Waits for the next leader after the one with this fencing token. Tokens only grow.
async fn another_leader(session: &Session, queue: &[u8], token: Revision) -> Result<()> {
    loop {
        let mut seen = session.next_leader(queue).await?;
        if seen.leader.create_revision > token {
            return Ok(());
        }
        while session.next_value(&mut seen).await?.is_some() {}
    }
}
