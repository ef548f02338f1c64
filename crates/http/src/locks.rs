//! `/v1/locks/{name}`: locks, which are also those of etcd's clients. Elections share the second half of
//! this file.

use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::error::{ApiError, ApiResult};
use super::leases::{self, LeaseId};
use super::query::{self, Params};
use super::{App, idempotency, reply};
use crate::routes::Route;
use bellwether_base::error::{Error, Refusal};
use bellwether_base::types::Revision;
use bellwether_node::session::ops::{Deleted, KeyValue};
use bellwether_node::session::{Contender, Served, Session, WriteOptions};

/// The longest name of a lock or an election in bytes, as for a file.
pub const MAX_NAME_BYTES: usize = 255;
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
    success: bool,
    name: &'a str,
    revision: Revision,
}

pub async fn acquire(app: &App, session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::AcquireLock.query())?;
    let _place = app.long_calls.enter()?;
    contend(session, parts, &params, Name::of(parts, Route::AcquireLock, KIND)?, Bytes::new()).await
}

pub async fn renew(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::RenewLock.query())?;
    let Name { name, queue } = Name::of(parts, Route::RenewLock, KIND)?;
    let lease = lease(&params)?;
    let (held, ttl) = renew_head(session, &queue, lease, reply::timeout(session, &params)).await?;
    let (fencing_token, revision) = (held.create_revision, session.revision());
    Ok(reply::written(session, revision, &HeldReply { name: &name, lease, fencing_token, ttl, revision }))
}

pub async fn release(session: &Session, parts: &Parts) -> ApiResult {
    give_up(session, parts, Route::ReleaseLock, KIND).await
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
    Ok(reply::ok(session, &body))
}

/// The reply to a client that holds a lock, or that leads an election.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HeldReply<'a> {
    pub name: &'a str,
    pub lease: LeaseId,
    /// The revision at which the holder's place was created. It grows from holder to holder.
    pub fencing_token: Revision,
    pub ttl: i64,
    pub revision: Revision,
}

/// The name of a lock or an election, and of its queue.
pub struct Name {
    pub name: String,
    pub queue: Vec<u8>,
}

impl Name {
    /// Reads the name from the path. `kind` is `locks` or `elections`.
    pub fn of(parts: &Parts, route: Route, kind: &str) -> Result<Self, ApiError> {
        let name = query::in_path(parts, route)?.into_owned();
        if name.contains('/') {
            let hint = "write a-b instead of a/b: a client that waits for a would also wait for a/b";
            return Err(ApiError::invalid("a name has no slash").with_hint(hint));
        }
        match name.len() {
            1..=MAX_NAME_BYTES => Ok(Self { queue: format!("{kind}/{name}").into_bytes(), name }),
            bytes => Err(ApiError::invalid(format!(
                "a name has 1 to {MAX_NAME_BYTES} bytes, and this one {bytes}"
            ))),
        }
    }
}

/// The lease that a client must name to renew or give up what it holds.
pub fn lease(params: &Params<'_>) -> Result<LeaseId, ApiError> {
    params
        .lease
        .ok_or_else(|| ApiError::invalid("say which lease holds it: ?lease=ID, as in the reply to POST"))
}

/// Waits until the client holds the lock or leads the election, and builds the reply.
pub async fn contend(
    session: &Session,
    parts: &Parts,
    params: &Params<'_>,
    name: Name,
    value: Bytes,
) -> ApiResult {
    let Name { name, queue } = name;
    let contender = Contender {
        session: session.clone(),
        keyed: idempotency::keyed(session, &parts.headers)?,
        queue: queue.clone(),
        value,
        wait: params.wait.unwrap_or_default(),
        timeout: reply::timeout(session, params),
        lease: params.lease.map(|lease| lease.0),
        ttl_s: leases::ttl_s(params),
    };
    let served = contender.contend().await?.ok_or_else(|| ApiError::held(&queue))?;
    let Served { lease, ttl_s: ttl, fencing_token, revision } = served;
    Ok(reply::written(
        session,
        revision,
        &HeldReply { name: &name, lease: LeaseId(lease), fencing_token, ttl, revision },
    ))
}

/// Finds the place of a lease at the head of the queue, and renews the lease. An error: the lease has ended, or
/// another client is there.
pub async fn renew_head(
    session: &Session,
    queue: &[u8],
    lease: LeaseId,
    timeout: Duration,
) -> Result<(KeyValue, i64), ApiError> {
    let head = session.leader_of(queue, timeout).await?.kvs.pop();
    let own = head.filter(|head| head.lease == lease.0).ok_or_else(|| ApiError::not_held(queue))?;
    match session.renew_lease(lease.0, timeout).await {
        Err(Error::Refused(Refusal::LeaseNotFound)) => Err(ApiError::not_held(queue)),
        renewed => Ok((own, renewed?)),
    }
}

/// Releases a lock or resigns from an election: deletes the place of a lease, or fails if the lease has none.
pub async fn give_up(session: &Session, parts: &Parts, route: Route, kind: &str) -> ApiResult {
    let params = query::parse(parts.uri.query(), route.query())?;
    let Name { name, queue } = Name::of(parts, route, kind)?;
    let lease = lease(&params)?;
    let writer = idempotency::writer(session, &parts.headers)?;

    let options = WriteOptions::committed(reply::timeout(session, &params));
    let left = writer.leave_queue(&queue, lease.0, options).await?;
    let is_replay = left.replayed;
    let (Deleted { deleted, revision, .. }, _) = left.applied()?;
    if deleted == 0 {
        return Err(ApiError::not_found().with_hint("this lease does not hold it"));
    }
    let mut response =
        reply::written(session, revision, &GivenUpReply { success: true, name: &name, revision });
    idempotency::mark(&mut response, is_replay);
    Ok(response)
}
