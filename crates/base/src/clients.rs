//! Each client's use of a node's limits, so that no client can use them up.
//!
//! A client is an IP address, because nothing else is known when it connects. A fixed quota for each would waste the
//! node if all requests come through one proxy. So a client may instead hold [`SHARE`] times as much as is still free.
//! For example, with a limit of 800 connections, a client that leaks them is refused at 700. A second one gets 88 of
//! the remaining 100, and a third still finds room.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::RwLock;

use crate::metrics::Traffic;

/// A single client gets seven eighths of a limit.
const SHARE: usize = 7;
/// The traffic covers this many calls of [`Clients::tick`], which are a second apart.
const TRAFFIC_TICKS: usize = 10;
/// Without ticks, clients that have left are forgotten when the list has doubled, and is at least this long.
const MIN_PRUNED: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Connections,
    Requests,
    /// Streams, and calls that only wait.
    LongCalls,
    WatchStreams,
    /// The bytes of the keys that watches name.
    WatchedBytes,
    Watches,
}

/// One count for each [`Resource`].
#[derive(Debug, Default)]
struct Counts([AtomicUsize; Resource::Watches as usize + 1]);

impl Counts {
    fn of(&self, resource: Resource) -> &AtomicUsize {
        &self.0[resource as usize]
    }
}

/// The reason for a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exhausted {
    Node,
    /// Other clients still find room.
    Client,
}

fn check(held: usize, used: usize, limit: usize) -> Result<(), Exhausted> {
    match limit.saturating_sub(used) {
        0 => Err(Exhausted::Node),
        free if held >= free.saturating_mul(SHARE) => Err(Exhausted::Client),
        _ => Ok(()),
    }
}

/// The account of one client.
#[derive(Debug)]
pub struct Usage {
    held: Counts,
    /// The sums of all accounts.
    used: Arc<Counts>,
    pub traffic: Traffic,
}

/// Holds some units of a resource, and releases them when it is dropped.
#[derive(Debug)]
pub struct UsageGuard(Arc<Usage>, Resource, usize);

impl Usage {
    fn new(used: &Arc<Counts>) -> Arc<Self> {
        Arc::new(Self { held: Counts::default(), used: used.clone(), traffic: Traffic::default() })
    }

    /// Takes one unit of a resource. `limit` applies to all clients together.
    pub fn take(self: Arc<Self>, resource: Resource, limit: usize) -> Result<UsageGuard, Exhausted> {
        self.take_many(resource, 1, limit)
    }

    pub fn take_many(
        self: Arc<Self>,
        resource: Resource,
        units: usize,
        limit: usize,
    ) -> Result<UsageGuard, Exhausted> {
        // Counting first keeps two threads from taking the last unit. The guard undoes it after a refusal.
        let (guard, held, used) = self.count(resource, units);
        check(held, used, limit).map(|()| guard)
    }

    /// Also returns the client's count and the total, as they were before.
    fn count(self: Arc<Self>, resource: Resource, units: usize) -> (UsageGuard, usize, usize) {
        let held = self.held.of(resource).fetch_add(units, Ordering::Relaxed);
        let used = self.used.of(resource).fetch_add(units, Ordering::Relaxed);
        (UsageGuard(self, resource, units), held, used)
    }

    /// The result that [`Usage::take`] would return, without taking anything.
    pub fn has_room(&self, resource: Resource, limit: usize) -> Result<(), Exhausted> {
        check(self.held(resource), self.used.of(resource).load(Ordering::Relaxed), limit)
    }

    pub fn held(&self, resource: Resource) -> usize {
        self.held.of(resource).load(Ordering::Relaxed)
    }
}

impl Drop for UsageGuard {
    fn drop(&mut self) {
        let Self(usage, resource, units) = self;
        let held = usage.held.of(*resource).fetch_sub(*units, Ordering::Relaxed);
        assert!(held >= *units, "each unit was counted when it was taken");
        usage.used.of(*resource).fetch_sub(*units, Ordering::Relaxed);
    }
}

/// A client's share at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct Snapshot {
    pub address: IpAddr,
    pub connections: usize,
    pub watches: usize,
    pub received_per_second: f64,
    pub sent_per_second: f64,
}

struct Account {
    usage: Arc<Usage>,
    /// The bytes received and sent up to each of the last ticks. The oldest comes first, and there is at least one.
    samples: VecDeque<[u64; 2]>,
}

impl Account {
    fn bytes(&self) -> [u64; 2] {
        [self.usage.traffic.received.get(), self.usage.traffic.sent.get()]
    }

    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.usage) > 1
    }
}

#[derive(Default)]
struct Accounts {
    by_address: BTreeMap<IpAddr, Account>,
    prune_at: usize,
    ticks: usize,
}

/// The accounts of all clients of a node.
#[derive(Default)]
pub struct Clients {
    accounts: RwLock<Accounts>,
    used: Arc<Counts>,
}

impl Clients {
    pub fn usage_of(&self, address: IpAddr) -> Arc<Usage> {
        let address = address.to_canonical();
        if let Some(account) = self.accounts.read().by_address.get(&address) {
            return account.usage.clone();
        }

        let mut accounts = self.accounts.write();
        if accounts.by_address.len() >= accounts.prune_at.max(MIN_PRUNED) {
            accounts.by_address.retain(|_, account| account.is_in_use());
            accounts.prune_at = 2 * accounts.by_address.len();
        }
        let new = || Account { usage: Usage::new(&self.used), samples: [[0, 0]].into() };
        accounts.by_address.entry(address).or_insert_with(new).usage.clone()
    }

    /// Takes a unit that belongs to no client, whatever the limit.
    pub fn take_for_member(&self, resource: Resource) -> UsageGuard {
        Usage::new(&self.used).count(resource, 1).0
    }

    /// The sum of all clients and members.
    pub fn used(&self, resource: Resource) -> usize {
        self.used.of(resource).load(Ordering::Relaxed)
    }

    /// Advances the traffic window by one second, and forgets the clients that were absent for the whole window.
    pub fn tick(&self) {
        let mut accounts = self.accounts.write();
        accounts.ticks = (accounts.ticks + 1).min(TRAFFIC_TICKS);
        accounts.by_address.retain(|_, account| {
            let bytes = account.bytes();
            if account.samples.len() > TRAFFIC_TICKS {
                account.samples.pop_front();
            }
            account.samples.push_back(bytes);
            account.is_in_use() || account.samples[0] != bytes
        });
    }

    pub fn snapshots(&self) -> Vec<Snapshot> {
        let accounts = self.accounts.read();
        let seconds = accounts.ticks.max(1) as f64;
        let snapshots = accounts.by_address.iter().map(|(address, account)| {
            let ([received, sent], [received_before, sent_before]) = (account.bytes(), account.samples[0]);
            Snapshot {
                address: *address,
                connections: account.usage.held(Resource::Connections),
                watches: account.usage.held(Resource::Watches),
                received_per_second: (received - received_before) as f64 / seconds,
                sent_per_second: (sent - sent_before) as f64 / seconds,
            }
        });
        snapshots.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn usage(clients: &Clients, number: u32) -> Arc<Usage> {
        clients.usage_of(Ipv4Addr::from(number).into())
    }

    #[test]
    fn each_client_that_leaks_leaves_room_for_the_next() {
        let clients = Clients::default();
        let take = |client| usage(&clients, client).take(Resource::Connections, 800);
        let mut leaked: Vec<Vec<UsageGuard>> =
            (1..=4).map(|client| std::iter::from_fn(|| take(client).ok()).collect()).collect();
        assert_eq!(leaked.iter().map(Vec::len).collect::<Vec<_>>(), [700, 88, 11, 1]);
        assert_eq!(take(5).err(), Some(Exhausted::Node));

        leaked.truncate(1);
        assert_eq!(take(1).err(), Some(Exhausted::Client));
        assert!(take(5).is_ok());
        assert_eq!(clients.used(Resource::Connections), 700);
    }

    #[test]
    fn clients_that_have_left_are_forgotten() {
        let clients = Clients::default();
        let _open = usage(&clients, 0).take(Resource::Connections, 1);
        for client in 1..10_000 {
            usage(&clients, client).traffic.sent.inc_by(100);
        }
        assert!(clients.snapshots().len() <= MIN_PRUNED);

        (0..TRAFFIC_TICKS).for_each(|_| clients.tick());
        assert_eq!(clients.snapshots().last().map(|it| it.sent_per_second), Some(10.0));
        clients.tick();
        assert_eq!(clients.snapshots().iter().map(|it| it.connections).collect::<Vec<_>>(), [1]);
    }
}
