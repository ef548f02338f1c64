//! Inspects a lock from outside, and lets an operator release it by force.

use std::time::{SystemTime, UNIX_EPOCH};

use http::Method;
use serde::{Deserialize, Serialize};

use crate::options::DEFAULT_TIMEOUT;
use crate::queue::Queue;
use crate::reply::{found, parse};
use crate::requests::Read;
use crate::{Client, Condition, Error, KeyRange, LeaseId, ReadOptions, Ttl, Value};

/// The state of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockStatus {
    /// The holder's token, or `None` if the lock is free.
    pub fencing_token: Option<u64>,
    pub lease: Option<LeaseId>,
    /// The number of clients that wait for the lock.
    pub waiting: u64,
}

/// The description that the holder of a lock has published. Clients of etcd publish none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Holder {
    pub host: Option<String>,
    pub pid: Option<u32>,
    pub label: Option<String>,
    /// The seconds for which it has held the lock.
    pub age: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LockBody {
    held: bool,
    fencing_token: Option<u64>,
    lease: Option<LeaseId>,
    #[serde(default)]
    waiting: u64,
    #[serde(flatten)]
    holder: Holder,
}

impl Client {
    /// The state of a lock.
    pub async fn lock_status(&self, name: &str) -> Result<LockStatus, Error> {
        self.lock_holder(name).await.map(|(status, _)| status)
    }

    /// The state of a lock, and the description of its holder.
    pub async fn lock_holder(&self, name: &str) -> Result<(LockStatus, Holder), Error> {
        let target = Queue::Locks.target(name)?;
        let response = found(self.read(Read::new(target, DEFAULT_TIMEOUT)).await?)?;
        let LockBody { held, fencing_token, lease, waiting, holder } = parse(&response)?;
        Ok((LockStatus { fencing_token: fencing_token.filter(|_| held), lease, waiting }, holder))
    }

    /// Takes a lock away from the holder with this fencing token. Returns false if that one no longer has it. The next
    /// waiter gets the lock at once, while the holder may still be working. This also works for a key that has lost
    /// its lease, for example in a copy, and that would hold the lock forever.
    pub async fn release_lock(&self, name: &str, fencing_token: u64) -> Result<bool, Error> {
        let range = KeyRange::prefix(Queue::Locks.prefix(name));
        let newest = ReadOptions::default();
        loop {
            let queue = self.pages(&range, &newest).keys_only().read_all().await?.entries;
            let Some(place) = queue.iter().find(|place| place.create_revision == fencing_token) else {
                return Ok(false);
            };
            let key = place
                .key
                .as_str()
                .ok_or_else(|| Error::invalid(format!("the holder's key {} is not text", place.key)))?;

            match self
                .write(self.queue_write(
                    Method::DELETE,
                    key,
                    Condition::IfMatch(place.revision),
                    Ttl::Forever,
                )?)
                .await
            {
                // The holder may only have described itself again.
                Err(Error::PreconditionFailed { .. }) => {}
                deleted => return Ok(deleted?.is_some()),
            }
        }
    }
}

/// Describes this process as a holder that acquires the lock now.
pub(crate) fn description(label: Option<&str>) -> Value {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let json = serde_json::json!({"host": host(), "pid": std::process::id(), "label": label, "since": since});
    Value::Json(json.to_string())
}

#[cfg(unix)]
fn host() -> Option<String> {
    Some(rustix::system::uname().nodename().to_string_lossy().into_owned())
}

#[cfg(not(unix))]
fn host() -> Option<String> {
    std::env::var("COMPUTERNAME").ok()
}
