//! `/v1/elections/{name}`: elections, which are also those of etcd's clients. The leader of an election
//! proclaims a value, such as its address.

use bytes::Bytes;
use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::error::{ApiError, ApiResult};
use super::leases::LeaseId;
use super::locks::{self, HeldReply, Name};
use super::reply::{self, OCTETS};
use super::value::{self, ShownValue};
use super::{App, MAX_VALUE_BYTES, body, query};
use crate::routes::Route;
use bellwether_api::RequestBody;
use bellwether_base::error::Result;
use bellwether_base::types::Revision;
use bellwether_node::session::Session;

const KIND: &str = "elections";

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ElectionReply<'a> {
    led: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<ShownValue<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fencing_token: Option<Revision>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
    /// The revision at which the leader proclaimed its value, or without a leader the store's revision.
    revision: Revision,
}

/// The value in the body, which is JSON or bytes as in a write of a key. `None`: the body is empty.
async fn value_in(app: &App, parts: &Parts, body: impl RequestBody) -> Result<Option<Bytes>, ApiError> {
    let (body, _share) = body::read(&parts.headers, body, &app.bodies).await?;
    let value = if body.is_empty() || reply::has_type(&parts.headers, OCTETS) {
        body
    } else {
        let body = value::without_mark(body);
        body.slice_ref(value::parse_json(&body)?.get().as_bytes())
    };
    match value.len() {
        0 => Ok(None),
        1..=MAX_VALUE_BYTES => Ok(Some(value)),
        _ => Err(ApiError::too_large()),
    }
}

pub async fn campaign(app: &App, session: &Session, parts: &Parts, body: impl RequestBody) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::Campaign.query())?;
    let _place = app.long_calls.enter()?;
    let name = Name::of(parts, Route::Campaign, KIND)?;
    let value = value_in(app, parts, body).await?.unwrap_or_default();
    locks::contend(session, parts, &params, name, value).await
}

/// Renews the leader's lease. With a body, the leader also proclaims a new value.
pub async fn proclaim(app: &App, session: &Session, parts: &Parts, body: impl RequestBody) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::Proclaim.query())?;
    let Name { name, queue } = Name::of(parts, Route::Proclaim, KIND)?;
    let (lease, timeout) = (locks::lease(&params)?, reply::timeout(session, &params));
    let value = value_in(app, parts, body).await?;
    let (led, ttl) = locks::renew_head(session, &queue, lease, timeout).await?;
    let (fencing_token, mut revision) = (led.create_revision, session.revision());
    if let Some(value) = value {
        let proclaimed = session.proclaim(led.key, fencing_token.cast_signed(), lease.0, value, timeout);
        let (done, _) = proclaimed.await?;
        if !done.succeeded {
            return Err(ApiError::not_held(&queue));
        }
        revision = done.revision;
    }
    Ok(reply::written(session, revision, &HeldReply { name: &name, lease, fencing_token, ttl, revision }))
}

pub async fn resign(session: &Session, parts: &Parts) -> ApiResult {
    locks::give_up(session, parts, Route::Resign, KIND).await
}

pub async fn get(app: &App, session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::Election.query())?;
    let _place = app.long_calls.enter()?;
    let Name { queue, .. } = Name::of(parts, Route::Election, KIND)?;
    if let Some(token) = params.after {
        let other = another_leader(session, &queue, token);
        if let Ok(found) = tokio::time::timeout(params.wait.unwrap_or_default(), other).await {
            found?;
        }
    }
    let found = session.leader_of(&queue, reply::timeout(session, &params)).await?;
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
    Ok(reply::ok(session, &body))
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
