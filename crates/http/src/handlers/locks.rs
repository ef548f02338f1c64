//! `/v1/locks/{name}`: locks, which are also those of etcd's clients. Elections share the second half of
//! this file.

use std::time::Duration;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

use super::lock_holder::{Holder, description_in};
use crate::reply::error::{ApiError, ApiResult};
use crate::reply::lease::LeaseId;
use crate::request::Request;
use crate::request::params::WAIT;
use crate::request::write::{Write, WriteOutcome, Writer};
use bellwether_api::RequestBody;
use bellwether_base::error::{Error, Refusal, Result};
use bellwether_base::types::Revision;
use bellwether_node::session::ops::Deleted;
use bellwether_node::session::{Acquisition, Contender, key_in_queue};

/// The longest name of a lock or an election in bytes, as for a file.
pub(crate) const MAX_NAME_BYTES: usize = 255;
const KIND: &str = "locks";

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LockReply {
    /// True if a client holds the lock.
    held: bool,
    /// The holder's fencing token.
    #[serde(skip_serializing_if = "Option::is_none")]
    fencing_token: Option<Revision>,
    /// The id of the holder's lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
    #[serde(flatten)]
    holder: Holder,
    /// The number of clients that wait for the lock.
    waiting: usize,
    /// The store's revision.
    revision: Revision,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct ReleaseReply<'a> {
    /// Always `true`.
    success: bool,
    /// The name of the lock or the election.
    name: &'a str,
    /// The revision of the release.
    revision: Revision,
}

pub(crate) async fn acquire(request: &Request<'_>, body: impl RequestBody) -> ApiResult {
    let _permit = request.shared.long_calls.enter()?;
    let name = Name::of(request, KIND)?;
    contend(request, &name, description_in(request, body).await.unwrap_or_default()).await
}

/// With a body, the holder also describes itself anew.
pub(crate) async fn renew(request: &Request<'_>, body: impl RequestBody) -> ApiResult {
    let name = Name::of(request, KIND)?;
    renew_held(request, &name, description_in(request, body).await).await
}

pub(crate) async fn release(request: &Request<'_>) -> ApiResult {
    release_held(request, &Name::of(request, KIND)?).await
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let found = request.session.leader_of(&Name::of(request, KIND)?.queue, request.timeout()).await?;
    let holder = found.kvs.first();
    let body = LockReply {
        held: holder.is_some(),
        fencing_token: holder.map(|holder| holder.create_revision),
        lease: holder.and_then(LeaseId::of_key),
        holder: holder.map(|place| Holder::of(request.session, place)).unwrap_or_default(),
        waiting: found.count.saturating_sub(1),
        revision: found.revision,
    };
    Ok(request.reply(&body))
}

/// The reply to a client that holds a lock, or that leads an election.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HeldReply<'a> {
    /// The name of the lock or the election.
    name: &'a str,
    /// The id of your lease. Pass it as `lease` to renew or release.
    lease: LeaseId,
    /// The revision at which the holder's key was created. It grows from holder to holder.
    fencing_token: Revision,
    /// Seconds that the lease lives after a renewal.
    ttl: i64,
    /// The store's revision.
    revision: Revision,
    /// The holder's key. To guard a transaction, require that its `createRevision` is the fencing token.
    key: String,
}

impl<'a> HeldReply<'a> {
    fn of(name: &'a Name, &Acquisition { lease, ttl_s, fencing_token, revision }: &Acquisition) -> Self {
        let key = String::from_utf8_lossy(&key_in_queue(&name.queue, lease)).into_owned();
        Self { name: &name.name, lease: LeaseId(lease), fencing_token, ttl: ttl_s, revision, key }
    }
}

/// The name of a lock or an election, and of its queue.
pub(crate) struct Name {
    name: String,
    pub queue: Vec<u8>,
}

impl Name {
    /// Reads the name from the path. `kind` is `locks` or `elections`.
    pub(crate) fn of(request: &Request<'_>, kind: &str) -> Result<Self, ApiError> {
        let name = request.name()?.into_owned();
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
fn lease(request: &Request<'_>) -> Result<LeaseId, ApiError> {
    let missing = || ApiError::invalid("say which lease holds it: ?lease=ID, as in the reply to POST");
    request.query.lease().ok_or_else(missing)
}

/// Joins the queue of a lock or an election, and waits to reach its head.
struct Acquire<'a> {
    queue: &'a [u8],
    value: Bytes,
    wait: Duration,
    lease: Option<LeaseId>,
    ttl_s: i64,
}

impl Write for Acquire<'_> {
    /// `None`: another client still holds it.
    type Result = Option<Acquisition>;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<Option<Acquisition>>> {
        let Self { queue, value, wait, lease, ttl_s } = self;
        let contender = Contender {
            session: writer.unkeyed.clone(),
            keyed: writer.keyed.clone(),
            queue: queue.to_vec(),
            value,
            wait,
            timeout: writer.options.timeout,
            lease: lease.map(|lease| lease.0),
            ttl_s,
        };
        let served = contender.contend().await?;
        Ok(WriteOutcome::at(served.as_ref().map_or(0, |served| served.revision), served))
    }
}

/// Waits until the client holds the lock or leads the election.
pub(crate) async fn contend(request: &Request<'_>, name: &Name, value: Bytes) -> ApiResult {
    let query = &request.query;
    let (wait, lease, ttl_s) = (query.time(WAIT).unwrap_or_default(), query.lease(), query.ttl_s());
    let written = request.write(Acquire { queue: &name.queue, value, wait, lease, ttl_s }).await?;
    let served = written.result.as_ref().ok_or_else(|| ApiError::held(&name.queue))?;
    Ok(written.reply(&HeldReply::of(name, served)))
}

/// Renews the lease of the contender at the head of a queue, and perhaps changes its value.
struct Renewal<'a> {
    queue: &'a [u8],
    lease: i64,
    value: Option<Bytes>,
}

impl Write for Renewal<'_> {
    /// `None`: the lease has ended, or another client is at the head.
    type Result = Option<Acquisition>;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<Option<Acquisition>>> {
        let (Self { queue, lease, value }, timeout) = (self, writer.options.timeout);
        let head = writer.unkeyed.leader_of(queue, timeout).await?.kvs.pop();
        let Some(own) = head.filter(|head| head.lease == lease) else { return Ok(WriteOutcome::at(0, None)) };
        let ttl_s = match writer.unkeyed.renew_lease(lease, timeout).await {
            Err(Error::Refused(Refusal::LeaseNotFound)) => return Ok(WriteOutcome::at(0, None)),
            renewed => renewed?,
        };

        let (fencing_token, mut revision) = (own.create_revision, writer.unkeyed.revision());
        if let Some(value) = value {
            // With the idempotency key, a delayed retry cannot replace a newer value.
            let session = writer.session();
            let (done, _) =
                session.proclaim(own.key, fencing_token.cast_signed(), lease, value, timeout).await?;
            if !done.succeeded {
                return Ok(WriteOutcome::at(0, None));
            }
            revision = done.revision;
        }
        Ok(WriteOutcome::at(revision, Some(Acquisition { lease, ttl_s, fencing_token, revision })))
    }
}

/// Renews a lock or a leadership.
pub(crate) async fn renew_held(request: &Request<'_>, name: &Name, value: Option<Bytes>) -> ApiResult {
    let written = request.write(Renewal { queue: &name.queue, lease: lease(request)?.0, value }).await?;
    let served = written.result.as_ref().ok_or_else(|| ApiError::not_held(&name.queue))?;
    Ok(written.reply(&HeldReply::of(name, served)))
}

/// Removes a lease's entry from the queue.
struct Release<'a> {
    queue: &'a [u8],
    lease: i64,
}

impl Write for Release<'_> {
    type Result = Deleted;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<Deleted>> {
        let left = writer.session().leave_queue(self.queue, self.lease, writer.options).await?;
        WriteOutcome::applied(left, |it| it.revision)
    }
}

/// Releases a lock or resigns from an election. Fails if the lease is not in the queue.
pub(crate) async fn release_held(request: &Request<'_>, name: &Name) -> ApiResult {
    let written = request.write(Release { queue: &name.queue, lease: lease(request)?.0 }).await?;
    let Deleted { deleted, revision, .. } = written.result;
    if deleted == 0 {
        return Err(ApiError::not_found().with_hint("this lease does not hold it"));
    }
    Ok(written.reply(&ReleaseReply { success: true, name: &name.name, revision }))
}
