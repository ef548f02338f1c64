//! `/v1/leases`: grants, renews, lists and revokes leases. When a lease ends, its keys are deleted.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::Serialize;

use crate::reply::error::{ApiError, ApiResult};
use crate::reply::lease::LeaseId;
use crate::reply::value;
use crate::request::Request;
use crate::request::write::{Write, WriteOutcome, Writer};
use bellwether_base::error::{Error, Refusal, Result};
use bellwether_base::types::Revision;
use bellwether_node::session::{LeaseState, ReadOptions, is_implicit_lease};

#[derive(Serialize, JsonSchema)]
pub(crate) struct LeaseReply {
    /// The id of the lease, in hexadecimal.
    lease: LeaseId,
    /// Seconds that the lease lives after a renewal.
    ttl: i64,
    /// The store's revision.
    revision: Revision,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct StateReply<'a> {
    /// The id of the lease, in hexadecimal.
    lease: LeaseId,
    /// Seconds that the lease lives after a renewal.
    ttl: i64,
    /// Seconds until the lease ends if nobody renews it.
    remaining: i64,
    /// The keys that are attached to the lease.
    keys: Vec<Cow<'a, str>>,
    /// True if a write with `ttl` has created the lease for these keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    implicit: Option<bool>,
    /// The store's revision.
    revision: Revision,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct ListedLease {
    /// The id of the lease, in hexadecimal.
    lease: LeaseId,
    /// Seconds that the lease lives after a renewal.
    ttl: i64,
    /// Seconds until the lease ends if nobody renews it.
    remaining: i64,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct ListReply {
    /// The store's revision.
    revision: Revision,
    /// The leases in the order in which they end.
    leases: Vec<ListedLease>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct RevokeReply {
    /// Always `true`.
    success: bool,
    /// The id of the revoked lease.
    lease: LeaseId,
    /// The store's revision after the lease's keys were deleted.
    revision: Revision,
}

struct Grant {
    ttl_s: i64,
}

impl Write for Grant {
    type Result = LeaseReply;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<LeaseReply>> {
        let (id, granted) = writer.session().grant_lease(None, self.ttl_s, writer.options).await?;
        let granted = WriteOutcome::applied(granted, |it| it.revision)?;
        Ok(granted.map(|it| LeaseReply { lease: LeaseId(id), ttl: it.ttl_s, revision: it.revision }))
    }
}

struct Renewal(LeaseId);

impl Write for Renewal {
    type Result = LeaseReply;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<LeaseReply>> {
        let (Renewal(lease), session) = (self, writer.session());
        let ttl = session.renew_lease(lease.0, writer.options.timeout).await?;
        let revision = session.revision();
        Ok(WriteOutcome::at(revision, LeaseReply { lease, ttl, revision }))
    }
}

struct Revocation(LeaseId);

impl Write for Revocation {
    type Result = RevokeReply;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<RevokeReply>> {
        let Revocation(lease) = self;
        let revoked = writer.session().revoke_lease(lease.0, writer.options).await?;
        let revoked = WriteOutcome::applied(revoked, |it| it.revision)?;
        Ok(revoked.map(|it| RevokeReply { success: true, lease, revision: it.revision }))
    }
}

fn in_path(request: &Request<'_>) -> Result<LeaseId, ApiError> {
    request.name()?.parse().map_err(ApiError::invalid)
}

pub(crate) async fn grant(request: &Request<'_>) -> ApiResult {
    let written = request.write(Grant { ttl_s: request.query.ttl_s() }).await?;
    Ok(written.reply(&written.result))
}

pub(crate) async fn renew(request: &Request<'_>) -> ApiResult {
    let written = request.write(Renewal(in_path(request)?)).await?;
    Ok(written.reply(&written.result))
}

pub(crate) async fn revoke(request: &Request<'_>) -> ApiResult {
    let written = request.write(Revocation(in_path(request)?)).await?;
    Ok(written.reply(&written.result))
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let lease = in_path(request)?;
    let pace = request.long_reads().collecting();
    let (revision, state) = request.session.lease(lease.0, true, &pace, request.timeout()).await?;
    let state = state.ok_or_else(|| ApiError::from(Error::Refused(Refusal::LeaseNotFound)).by_design())?;

    let LeaseState { left_s: remaining, ttl_s: ttl, keys } = &state;
    let implicit = keys.iter().any(|key| is_implicit_lease(key, lease.0)).then_some(true);
    let keys = keys.iter().map(|key| value::show_key(key).0).collect();
    Ok(request.reply(&StateReply { lease, ttl: *ttl, remaining: *remaining, keys, implicit, revision }))
}

pub(crate) async fn list(request: &Request<'_>) -> ApiResult {
    let (session, timeout) = (request.session, request.timeout());
    let (revision, ids) = session.leases(request.long_reads(), ReadOptions::newest(false, timeout)).await?;
    let states = session.lease_states(ids, timeout).await?;

    let listed = |(id, LeaseState { left_s: remaining, ttl_s: ttl, .. })| ListedLease {
        lease: LeaseId(id),
        ttl,
        remaining,
    };
    Ok(request.reply(&ListReply { revision, leases: states.into_iter().map(listed).collect() }))
}
