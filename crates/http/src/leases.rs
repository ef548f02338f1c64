//! `/v1/leases`: grants, renews, lists and revokes leases. When a lease ends, its keys are deleted.
//!
//! `PUT /key/{key}?ttl=30s` grants a lease for that key alone.
//!
//! Any node takes these requests and forwards them, because a client must not lose its lease when the leader
//! changes.

use std::borrow::Cow;
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use http::request::Parts;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::error::{ApiError, ApiResult};
use super::query::{self, Params, TimeToLive};
use super::{App, idempotency, reply, value};
use crate::routes::Route;
use bellwether_base::error::{Error, Refusal, Result};
use bellwether_base::types::{Ack, Revision};
use bellwether_node::session::ops::{Condition, Granted, KeyValue, Put, PutDone};
use bellwether_node::session::{LeaseState, ReadOptions, Session, WriteOptions, Written};

/// Seconds that a lease lives if the client does not say how long, as in etcd's services for locks and
/// elections.
pub const DEFAULT_TTL_S: i64 = 60;

/// The id of a lease. People read and write it in hexadecimal, as with `etcdctl`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseId(pub i64);

impl LeaseId {
    /// `None`: the key has no lease.
    pub fn of_key(kv: &KeyValue) -> Option<Self> {
        (kv.lease != 0).then_some(Self(kv.lease))
    }
}

impl Display for LeaseId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            id if id < 0 => write!(f, "-{:015x}", id.unsigned_abs()),
            id => write!(f, "{id:016x}"),
        }
    }
}

impl FromStr for LeaseId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let id = i64::from_str_radix(text, 16).ok().filter(|id| *id != 0 && !text.starts_with('+'));
        let invalid = || format!("{text:?} is no lease: its id is hexadecimal, such as 32695410dcc0ca06");
        id.map(Self).ok_or_else(invalid)
    }
}

impl Serialize for LeaseId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for LeaseId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Cow::<'_, str>::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl JsonSchema for LeaseId {
    fn schema_name() -> Cow<'static, str> {
        "Lease".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "pattern": "^-?[0-9a-f]{15,16}$"})
    }
}

/// The lease that was granted for one key.
#[derive(Debug, Default)]
pub struct KeyLease {
    pub id: Option<LeaseId>,
    pub ttl_s: Option<i64>,
}

/// Writes a key with a time to live.
pub async fn put(
    session: &Session,
    put: Put,
    ttl: TimeToLive,
    condition: Option<Condition>,
    options: WriteOptions,
) -> Result<(Written<PutDone>, KeyLease)> {
    let TimeToLive::Seconds(ttl_s) = ttl else {
        let written = session.put(Put { ignore_lease: true, ..put }, condition, options).await?;
        return Ok((written, KeyLease::default()));
    };
    let granting = WriteOptions { ack: Ack::Quorum, ..options };
    let (id, granted) = session.for_part("lease").grant_lease(None, ttl_s, granting).await?;
    let (Granted { ttl_s, .. }, _) = granted.applied()?;
    let written = session.put(Put { lease: id, ..put }, condition, options).await;
    if let Err(Error::ConditionFailed { .. } | Error::Refused(_)) = written {
        // After other errors the key may have the lease, which then ends by itself.
        let _ = session.for_part("revocation").revoke_lease(id, options).await;
    }
    Ok((written?, KeyLease { id: Some(LeaseId(id)), ttl_s: Some(ttl_s) }))
}

#[derive(Serialize, JsonSchema)]
pub struct LeaseReply {
    lease: LeaseId,
    /// Seconds that the lease lives after a renewal.
    ttl: i64,
    revision: Revision,
}

#[derive(Serialize, JsonSchema)]
pub struct StateReply<'a> {
    lease: LeaseId,
    ttl: i64,
    /// Seconds until the lease ends if nobody renews it.
    remaining: i64,
    keys: Vec<Cow<'a, str>>,
    revision: Revision,
}

#[derive(Serialize, JsonSchema)]
pub struct ListedLease {
    lease: LeaseId,
    ttl: i64,
    /// Seconds until the lease ends if nobody renews it.
    remaining: i64,
}

#[derive(Serialize, JsonSchema)]
pub struct ListReply {
    revision: Revision,
    /// The leases in the order in which they end.
    leases: Vec<ListedLease>,
}

#[derive(Serialize, JsonSchema)]
pub struct RevokeReply {
    success: bool,
    lease: LeaseId,
    revision: Revision,
}

/// The seconds of `ttl`.
pub fn ttl_s(params: &Params<'_>) -> i64 {
    match params.ttl {
        Some(TimeToLive::Seconds(ttl_s)) => ttl_s,
        Some(TimeToLive::Keep) | None => DEFAULT_TTL_S,
    }
}

fn in_path(parts: &Parts, route: Route) -> Result<LeaseId, ApiError> {
    query::in_path(parts, route)?.parse().map_err(ApiError::invalid)
}

pub async fn grant(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::GrantLease.query())?;
    let options = WriteOptions::committed(reply::timeout(session, &params));
    let writer = idempotency::writer(session, &parts.headers)?;
    let (id, granted) = writer.grant_lease(None, ttl_s(&params), options).await?;
    let is_replay = granted.replayed;
    let (Granted { revision, ttl_s: ttl }, _) = granted.applied()?;
    let mut response = reply::written(session, revision, &LeaseReply { lease: LeaseId(id), ttl, revision });
    idempotency::mark(&mut response, is_replay);
    Ok(response)
}

pub async fn renew(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::RenewLease.query())?;
    let lease = in_path(parts, Route::RenewLease)?;
    let ttl = session.renew_lease(lease.0, reply::timeout(session, &params)).await?;
    let revision = session.revision();
    Ok(reply::written(session, revision, &LeaseReply { lease, ttl, revision }))
}

pub async fn revoke(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::RevokeLease.query())?;
    let lease = in_path(parts, Route::RevokeLease)?;
    let options = WriteOptions::committed(reply::timeout(session, &params));
    let writer = idempotency::writer(session, &parts.headers)?;
    let revoked = writer.revoke_lease(lease.0, options).await?;
    let (is_replay, revision) = (revoked.replayed, revoked.applied()?.0.revision);
    let mut response = reply::written(session, revision, &RevokeReply { success: true, lease, revision });
    idempotency::mark(&mut response, is_replay);
    Ok(response)
}

pub async fn get(app: &App, session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::Lease.query())?;
    let lease = in_path(parts, Route::Lease)?;
    let timeout = reply::timeout(session, &params);
    let (revision, state) = session.lease(lease.0, true, &*app.long_reads, timeout).await?;
    let state = state.ok_or(Error::Refused(Refusal::LeaseNotFound))?;
    let LeaseState { left_s: remaining, ttl_s: ttl, keys } = &state;
    let keys = keys.iter().map(|key| value::show_key(key).0).collect();
    let body = StateReply { lease, ttl: *ttl, remaining: *remaining, keys, revision };
    Ok(reply::ok(session, &body))
}

pub async fn list(app: &App, session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::Leases.query())?;
    let timeout = reply::timeout(session, &params);
    let (revision, ids) = session.leases(&*app.long_reads, ReadOptions::newest(false, timeout)).await?;
    let listed = |(id, LeaseState { left_s: remaining, ttl_s: ttl, .. })| ListedLease {
        lease: LeaseId(id),
        ttl,
        remaining,
    };
    let leases = session.lease_states(ids, timeout).await?.into_iter().map(listed).collect();
    Ok(reply::ok(session, &ListReply { revision, leases }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_those_of_etcdctl() {
        for (text, id) in [
            ("32695410dcc0ca06", 0x3269_5410_dcc0_ca06),
            ("00000000000007fa", 0x7fa),
            ("-00000000000005f", -95),
            ("-8000000000000000", i64::MIN),
        ] {
            assert_eq!(text.parse(), Ok(LeaseId(id)));
            assert_eq!(LeaseId(id).to_string(), text);
        }
        assert_eq!("7fa".parse(), Ok(LeaseId(0x7fa)), "as in the key of a lock");
        for bad in ["", "0", "+1", "xyz", "80000000000000000"] {
            assert!(bad.parse::<LeaseId>().is_err(), "{bad}");
        }
    }
}
