//! Waits for a lock or an election. Both are queues of etcd's form: `node/session/line.rs` explains them.
//!
//! A client may leave while it waits, its lease may end, and it may send its request again. So the wait is a
//! task of its own, which cleans up when the client has gone. A repeated request with the same lease takes
//! over the place of the earlier request, by writing its key again. The earlier request then no longer deletes
//! the place when it ends.
//!
//! Example: a client waits for lock `jobs` with lease 7fa, and its connection breaks. It sends the request
//! again, to another node. The key `locks/jobs/7fa` was created at revision 5 and is now written at revision 9.
//! The first node notices that the client has gone, and deletes the key only if it was last written at
//! revision 5. So the client keeps its place.

use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::error::ApiError;
use super::leases::{self, LeaseId};
use super::query::{self, Params};
use super::{idempotency, reply};
use crate::routes::Route;
use bellwether_base::error::{Error, Refusal, Result};
use bellwether_base::types::Revision;
use bellwether_node::session::ops::{Condition, Delete, Granted, KeyRange, KeyValue};
use bellwether_node::session::{Place, Session, WriteOptions};

/// The longest name of a lock or an election in bytes, as for a file.
pub const MAX_NAME_BYTES: usize = 255;
/// A lease is renewed this many times while it lives once, so it survives two missed renewals.
const RENEWALS: u32 = 3;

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

/// A client's request for a place in a queue.
pub struct Contender {
    session: Session,
    /// Grants the lease if the request has an idempotency key. Then a repetition gets the same lease, and so
    /// the same place.
    keyed: Option<Session>,
    queue: Vec<u8>,
    value: Bytes,
    wait: Duration,
    timeout: Duration,
    lease: Option<LeaseId>,
    ttl_s: i64,
    /// The lease was granted for this request, and no other request knows it.
    has_own_lease: bool,
    /// The key of the place, and the revision of its last write by this request.
    written: Option<(Bytes, Revision)>,
}

/// A place at the head of its queue.
pub struct Served {
    pub lease: LeaseId,
    pub ttl_s: i64,
    pub fencing_token: Revision,
    pub revision: Revision,
}

impl Contender {
    pub fn new(
        session: &Session,
        parts: &Parts,
        params: &Params<'_>,
        queue: Vec<u8>,
        value: Bytes,
    ) -> Result<Self, ApiError> {
        Ok(Self {
            session: session.clone(),
            keyed: idempotency::keyed(session, &parts.headers)?,
            queue,
            value,
            wait: params.wait.unwrap_or_default(),
            timeout: reply::timeout(session, params),
            lease: params.lease,
            ttl_s: leases::ttl_s(params),
            has_own_lease: false,
            written: None,
        })
    }

    /// Returns when the client is at the head of the queue, or when it has left the queue.
    pub async fn contend(mut self) -> Result<Served, ApiError> {
        let (mut client, answer) = oneshot::channel();
        tokio::spawn(async move {
            let served = self.serve(&mut client).await;
            let gives_up = served.is_err();
            if gives_up {
                // No place may remain when the client hears that it does not have the lock.
                self.leave().await;
            }
            let heard = client.send(served).is_ok();
            if !heard && !gives_up {
                self.leave().await;
            }
        });
        answer.await.unwrap_or_else(|_| Err(Error::Stopping.into()))
    }

    async fn serve(
        &mut self,
        client: &mut oneshot::Sender<Result<Served, ApiError>>,
    ) -> Result<Served, ApiError> {
        let deadline = Instant::now() + self.wait;
        if self.wait.is_zero() && self.keyed.is_none() {
            self.require_free().await?;
        }
        let lease = self.begin_lease().await?;
        loop {
            // This write is never given up half-way, because it could still put the client into the queue.
            let Some((place, is_first)) = self.line_up(lease).await? else { continue };
            if !is_first {
                tokio::select! { biased;
                    turn = self.session.await_turn(&self.queue, &place, self.timeout) => turn?,
                    ended = keep_alive(&self.session, lease, self.ttl_s, self.timeout) => return Err(ended.into()),
                    () = client.closed() => return Err(Error::Stopping.into()),
                    () = tokio::time::sleep_until(deadline) => return Err(ApiError::held(&self.queue)),
                }
                if !self.session.holds(&place, self.timeout).await? {
                    // An earlier request of this client has given up the place, or the lease has ended.
                    continue;
                }
                self.ttl_s = self.session.renew_lease(lease.0, self.timeout).await?;
            }
            let (ttl_s, fencing_token) = (self.ttl_s, place.created);
            return Ok(Served {
                lease,
                ttl_s,
                fencing_token,
                revision: self.session.revision().max(fencing_token),
            });
        }
    }

    /// A client that does not want to wait needs no place in the queue to learn that it would have to.
    async fn require_free(&self) -> Result<(), ApiError> {
        let head = self.session.leader_of(&self.queue, self.timeout).await?.kvs.pop();
        let is_ours = |head: &KeyValue| self.lease.is_some_and(|lease| lease.0 == head.lease);
        if head.as_ref().is_none_or(is_ours) { Ok(()) } else { Err(ApiError::held(&self.queue)) }
    }

    /// Renews the client's lease, or grants one.
    async fn begin_lease(&mut self) -> Result<LeaseId> {
        if let Some(lease) = self.lease {
            self.ttl_s = self.session.renew_lease(lease.0, self.timeout).await?;
            return Ok(lease);
        }
        let options = WriteOptions::committed(self.timeout);
        let granting = self.keyed.as_ref().unwrap_or(&self.session);
        let (id, granted) = granting.grant_lease(None, self.ttl_s, options).await?;
        let (Granted { ttl_s, .. }, _) = granted.applied()?;
        (self.lease, self.ttl_s, self.has_own_lease) = (Some(LeaseId(id)), ttl_s, self.keyed.is_none());
        Ok(LeaseId(id))
    }

    /// Takes a place in the queue, or takes it over from an earlier request with the same lease. Returns also
    /// whether the place is the first one. `None`: the earlier request has just given it up.
    async fn line_up(&mut self, lease: LeaseId) -> Result<Option<(Place, bool)>> {
        let value = self.value.clone();
        let lined_up = self.session.line_up(&self.queue, lease.0, value.clone(), self.timeout).await?;
        let place = lined_up.place;
        let mut written = place.created;
        if lined_up.found.is_some() {
            let (key, created) = (place.key.clone(), place.created.cast_signed());
            let (done, _) = self.session.proclaim(key, created, lease.0, value, self.timeout).await?;
            if !done.succeeded {
                return Ok(None);
            }
            written = done.revision;
        }
        self.written = Some((place.key.clone(), written));
        Ok(Some((place, lined_up.first)))
    }

    /// Gives up the place, unless a later request has taken it over. If this fails, the place ends with its
    /// lease.
    async fn leave(&mut self) {
        let options = WriteOptions::committed(self.timeout);
        if let Some(LeaseId(id)) = self.lease.filter(|_| self.has_own_lease) {
            let _ = self.session.revoke_lease(id, options).await;
        } else if let Some((key, written)) = self.written.take() {
            let delete = Delete { range: KeyRange::One(key), prev_kv: false };
            let _ = self.session.delete(delete, Some(Condition::ModRevision(written)), options).await;
        }
    }
}

/// Renews a lease while its client waits. Returns when the lease has ended.
async fn keep_alive(session: &Session, lease: LeaseId, ttl_s: i64, timeout: Duration) -> Error {
    let pause = Duration::from_secs(ttl_s.unsigned_abs()) / RENEWALS;
    loop {
        tokio::time::sleep(pause).await;
        let renewed = session.renew_lease(lease.0, timeout).await;
        if let Err(ended @ Error::Refused(Refusal::LeaseNotFound)) = renewed {
            return ended;
        }
    }
}

/// Finds the place of a lease at the head of the queue, and renews the lease. An error: the lease has ended, or
/// another client is there.
pub async fn renew(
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

/// Deletes the place of a lease. Returns the revision, or an error if the lease has no place.
pub async fn give_up(
    session: &Session,
    parts: &Parts,
    queue: &[u8],
    lease: LeaseId,
    timeout: Duration,
) -> Result<Revision, ApiError> {
    let (writer, options) = (idempotency::writer(session, &parts.headers)?, WriteOptions::committed(timeout));
    let deleted = writer.leave_queue(queue, lease.0, options).await?.applied()?.0;
    match deleted.deleted {
        0 => Err(ApiError::not_found().with_hint("this lease does not hold it")),
        _ => Ok(deleted.revision),
    }
}
