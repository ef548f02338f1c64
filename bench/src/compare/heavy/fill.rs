//! Writes the keys for the heavy requests.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bellwether_etcd_api::etcdserverpb::request_op::Request as Operation;
use bellwether_etcd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, PutRequest, RequestOp, TxnRequest,
};
use bellwether_load::Values;
use bellwether_load::target::etcd::grpc::Channel;
use bellwether_load::target::etcd::{GRANT, TXN};
use bellwether_load::target::{Address, Driver};
use bytes::Bytes;
use tokio::task::LocalSet;
use tokio::time::timeout;

/// The prefix of all keys, and the first key after them.
pub const PREFIX: &str = "heavy/";
pub const END: &str = "heavy0";

/// The time after which a write is given up.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of writers that both systems need to write quickly.
const WRITERS: usize = 64;
/// Keys in one transaction. Writing a million keys one by one would take minutes, and etcd allows at most
/// 128.
pub const KEYS_PER_TXN: u64 = 100;
/// Longer than any run.
const LEASE_SECONDS: i64 = 3600;

/// The data to which a case's requests may refer.
#[derive(Clone)]
pub struct Filled {
    /// The lease of all keys, or 0 if they have none.
    pub lease: i64,
    pub values: Arc<Values>,
}

/// Writes this many keys. With `leased`, all of them belong to one lease.
pub async fn run(leader: &Address, keys: u64, value_bytes: usize, leased: bool) -> Result<Filled> {
    let mut channel = Channel::open(leader, Driver::Runtime).await?;
    let lease = if leased { grant(&mut channel).await? } else { 0 };
    let filled = Filled { lease, values: Arc::new(Values::new(value_bytes, keys)) };
    let filler = Rc::new(Filler { keys, filled: filled.clone(), next: Cell::new(0) });
    let tasks = LocalSet::new();
    let write = |_| tasks.spawn_local(filler.clone().write(channel.clone()));
    let writers: Vec<_> = (0..WRITERS).map(write).collect();
    tasks.await;
    for writer in writers {
        writer.await.context("a writer panicked")?.context("filling the store")?;
    }
    Ok(filled)
}

pub fn key(number: u64) -> Bytes {
    format!("{PREFIX}{number:09}").into()
}

async fn grant(channel: &mut Channel) -> Result<i64> {
    let request = LeaseGrantRequest { ttl: LEASE_SECONDS, id: 0 };
    let granted: LeaseGrantResponse = channel.call(GRANT, &request).await?;
    ensure!(granted.error.is_empty(), "a lease was refused: {}", granted.error);
    Ok(granted.id)
}

/// The state that the writers share.
struct Filler {
    keys: u64,
    filled: Filled,
    /// The first key that no writer has taken yet.
    next: Cell<u64>,
}

impl Filler {
    async fn write(self: Rc<Self>, mut channel: Channel) -> Result<()> {
        while self.next.get() < self.keys {
            let first = self.next.get();
            let end = self.keys.min(first + KEYS_PER_TXN);
            self.next.set(end);
            let success = (first..end).map(|number| self.put(number)).collect();
            let request = TxnRequest { success, ..TxnRequest::default() };
            let written = timeout(TIMEOUT, channel.call(TXN, &request)).await;
            let () = written.with_context(|| format!("no answer within {TIMEOUT:?}"))??;
        }
        Ok(())
    }

    fn put(&self, number: u64) -> RequestOp {
        let Filled { lease, values } = &self.filled;
        let value = values.get(number).clone();
        let request = PutRequest { key: key(number), value, lease: *lease, ..PutRequest::default() };
        RequestOp { request: Some(Operation::RequestPut(request)) }
    }
}
