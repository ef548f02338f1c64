//! `/v1/locks/{name}`: locks, which are also those of etcd's clients.

use bytes::Bytes;
use http::StatusCode;
use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::error::ApiResult;
use super::leases::LeaseId;
use super::queue::{self, Contender, HeldReply, Name, Served};
use super::{App, query, reply};
use crate::routes::Route;
use bellwether_base::types::Revision;
use bellwether_node::session::Session;

const KIND: &str = "locks";

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LockReply {
    held: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    fencing_token: Option<Revision>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
    /// The number of clients that wait for the lock.
    waiting: usize,
    revision: Revision,
}

#[derive(Serialize, JsonSchema)]
pub struct GivenUpReply<'a> {
    pub success: bool,
    pub name: &'a str,
    pub revision: Revision,
}

pub async fn acquire(app: &App, session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::AcquireLock.query())?;
    let _place = app.long_calls.enter()?;
    let Name { name, queue } = Name::of(parts, Route::AcquireLock, KIND)?;
    let served = Contender::new(session, parts, &params, queue, Bytes::new())?.contend().await?;
    let Served { lease, ttl_s: ttl, fencing_token, revision } = served;
    Ok(reply::written(session, revision, &HeldReply { name: &name, lease, fencing_token, ttl, revision }))
}

pub async fn renew(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::RenewLock.query())?;
    let Name { name, queue } = Name::of(parts, Route::RenewLock, KIND)?;
    let lease = queue::lease(&params)?;
    let (held, ttl) = queue::renew(session, &queue, lease, reply::timeout(session, &params)).await?;
    let (fencing_token, revision) = (held.create_revision, session.revision());
    Ok(reply::written(session, revision, &HeldReply { name: &name, lease, fencing_token, ttl, revision }))
}

pub async fn release(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::ReleaseLock.query())?;
    let Name { name, queue } = Name::of(parts, Route::ReleaseLock, KIND)?;
    let lease = queue::lease(&params)?;
    let revision = queue::give_up(session, parts, &queue, lease, reply::timeout(session, &params)).await?;
    Ok(reply::written(session, revision, &GivenUpReply { success: true, name: &name, revision }))
}

pub async fn get(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::Lock.query())?;
    let Name { queue, .. } = Name::of(parts, Route::Lock, KIND)?;
    let found = session.leader_of(&queue, reply::timeout(session, &params)).await?;
    let holder = found.kvs.first();
    let body = LockReply {
        held: holder.is_some(),
        fencing_token: holder.map(|holder| holder.create_revision),
        lease: holder.and_then(LeaseId::of_key),
        waiting: found.count.saturating_sub(1),
        revision: found.revision,
    };
    Ok(reply::from_here(session, reply::json(StatusCode::OK, &body)))
}
