//! Leases: a lease ends after its time unless it is renewed, and its keys are deleted with it.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;
use std::time::Duration;

use http::Method;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::call_queue::CallQueue;
use crate::options::DEFAULT_TIMEOUT;
use crate::reply::{found, parse};
use crate::requests::{Read, Repeat, Write};
use crate::target::Target;
use crate::{Client, Error, Key};

/// The id of a lease. It is displayed in hexadecimal, as `etcdctl` prints it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(i64);

impl Display for LeaseId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        // Clients of etcd can choose their ids, also negative ones.
        let sign = if self.0 < 0 { "-" } else { "" };
        write!(f, "{sign}{:016x}", self.0.unsigned_abs())
    }
}

impl LeaseId {
    /// The lease with this number in etcd's API, where 0 stands for none.
    pub fn new(number: i64) -> Option<Self> {
        (number != 0).then_some(Self(number))
    }

    /// The id as etcd's API has it.
    pub fn number(self) -> i64 {
        self.0
    }

    /// The last part of the keys in the queue of a lock, as etcd writes it.
    pub(crate) fn key_suffix(self) -> String {
        let sign = if self.0 < 0 { "-" } else { "" };
        format!("{sign}{:x}", self.0.unsigned_abs())
    }
}

impl FromStr for LeaseId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let id = i64::from_str_radix(text, 16).ok().filter(|id| *id != 0 && !text.starts_with('+'));
        id.map(Self).ok_or_else(|| {
            Error::invalid(format!(
                "{text:?} is no lease; write its id as it was shown, such as 32695410dcc0ca06"
            ))
        })
    }
}

impl Serialize for LeaseId {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for LeaseId {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(de::Error::custom)
    }
}

/// A lease as it was granted or renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    pub id: LeaseId,
    /// The time after which it ends unless it is renewed again.
    pub ttl: Duration,
}

/// A lease with its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseStatus {
    pub id: LeaseId,
    /// The time that was granted.
    pub ttl: Duration,
    /// The time that is left.
    pub remaining: Duration,
    pub keys: Vec<Key>,
}

#[derive(Deserialize)]
struct LeaseBody {
    lease: LeaseId,
    /// Seconds.
    ttl: u64,
    #[serde(default)]
    remaining: u64,
    #[serde(default)]
    keys: Vec<String>,
}

#[derive(Deserialize)]
struct LeasesBody {
    leases: Vec<LeaseBody>,
}

impl From<LeaseBody> for LeaseStatus {
    fn from(body: LeaseBody) -> Self {
        Self {
            id: body.lease,
            ttl: Duration::from_secs(body.ttl),
            remaining: Duration::from_secs(body.remaining),
            keys: body.keys.into_iter().map(Key::from).collect(),
        }
    }
}

impl Client {
    /// Grants a lease.
    pub async fn grant_lease(&self, ttl: Duration) -> Result<Lease, Error> {
        let target = Target::new("/v1/leases").with_time("ttl", ttl);
        let write =
            Write { queue: Some(CallQueue::Grants), ..Write::new(Method::POST, target, DEFAULT_TIMEOUT) };
        let response = found(self.write(write).await?)?;
        let body: LeaseBody = parse(&response)?;
        Ok(Lease { id: body.lease, ttl: Duration::from_secs(body.ttl) })
    }

    /// Renews a lease. Returns `None` if it has ended.
    pub async fn renew_lease(&self, id: LeaseId) -> Result<Option<Lease>, Error> {
        self.renew_lease_within(id, DEFAULT_TIMEOUT).await
    }

    pub(crate) async fn renew_lease_within(
        &self,
        id: LeaseId,
        timeout: Duration,
    ) -> Result<Option<Lease>, Error> {
        let target = Target::of("/v1/leases", &id.to_string())?;
        let mut write = Write::new(Method::PUT, target, timeout);
        write.repeat = Repeat::Idempotent;
        let Some(response) = self.write(write).await? else { return Ok(None) };
        let body: LeaseBody = parse(&response)?;
        Ok(Some(Lease { id, ttl: Duration::from_secs(body.ttl) }))
    }

    /// Ends a lease and deletes its keys. Returns false if it had ended before.
    pub async fn revoke_lease(&self, id: LeaseId) -> Result<bool, Error> {
        let target = Target::of("/v1/leases", &id.to_string())?;
        Ok(self.write(Write::new(Method::DELETE, target, DEFAULT_TIMEOUT)).await?.is_some())
    }

    /// All leases, without their keys.
    pub async fn leases(&self) -> Result<Vec<LeaseStatus>, Error> {
        let response = found(self.read(Read::new(Target::new("/v1/leases"), DEFAULT_TIMEOUT)).await?)?;
        let body: LeasesBody = parse(&response)?;
        Ok(body.leases.into_iter().map(LeaseStatus::from).collect())
    }

    /// One lease. Returns `None` if it has ended.
    pub async fn lease(&self, id: LeaseId) -> Result<Option<LeaseStatus>, Error> {
        let target = Target::of("/v1/leases", &id.to_string())?;
        let Some(response) = self.read(Read::new(target, DEFAULT_TIMEOUT)).await? else { return Ok(None) };
        parse::<LeaseBody>(&response).map(|body| Some(body.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_hexadecimal() {
        let id: LeaseId = "32695410dcc0ca06".parse().expect("an id");
        assert_eq!(id.to_string(), "32695410dcc0ca06");
        assert_eq!("7".parse::<LeaseId>().expect("an id").to_string(), "0000000000000007");
        let id: LeaseId = "-7".parse().expect("an id");
        assert_eq!((id.to_string().as_str(), id.key_suffix().as_str()), ("-0000000000000007", "-7"));
        for bad in ["", "0", "x", "+7", "32695410dcc0ca061"] {
            assert!(bad.parse::<LeaseId>().is_err(), "{bad}");
        }
    }
}
