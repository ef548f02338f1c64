//! The connections, watches and leases that each client holds on this node.
//!
//! A lease has no owner in the log, so the node through which it was granted remembers the client's address.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;

use bellwether_base::clients::{Exhausted, Resource, UsageGuard};
use bellwether_base::error::Result;
use bellwether_store::{Access, Store};

use super::Session;

/// People do not read more rows than this.
const MAX_REPORTED_ROWS: usize = 20;
/// Limit of remembered leases, at which a report takes some ten milliseconds. Further ones are not counted.
const MAX_LEASES: usize = 100_000;
/// Leases that have ended are forgotten after at least this many grants.
const MIN_GRANTS_TO_PRUNE: usize = 1024;

#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientUsage {
    pub address: String,
    pub connections: usize,
    pub watches: usize,
    /// The live leases that were granted through this node since its start.
    pub leases: usize,
    /// The traffic of the last ten seconds, as the node sees it.
    pub received_bytes_per_second: u64,
    pub sent_bytes_per_second: u64,
}

#[derive(Default)]
pub(crate) struct LeaseOwners(Mutex<Owners>);

#[derive(Default)]
struct Owners {
    by_lease: BTreeMap<i64, IpAddr>,
    grants_since_pruning: usize,
}

impl Owners {
    fn prune(&mut self, store: &Store) {
        self.by_lease.retain(|id, _| store.lease(*id).is_some());
        self.grants_since_pruning = 0;
    }
}

impl Session {
    /// The clients that hold the most. Like [`Session::busiest`], only for `root`.
    pub fn client_usage(&self) -> Result<Vec<ClientUsage>> {
        self.authorize("top", Access::Root)?;
        let node = self.node();
        let mut clients = BTreeMap::<IpAddr, ClientUsage>::new();
        for client in node.metrics.clients.snapshots() {
            let usage = ClientUsage {
                connections: client.connections,
                watches: client.watches,
                received_bytes_per_second: client.received_per_second.round() as u64,
                sent_bytes_per_second: client.sent_per_second.round() as u64,
                ..ClientUsage::default()
            };
            clients.insert(client.address, usage);
        }

        let mut owners = node.lease_owners.0.lock();
        owners.prune(&node.store);
        owners.by_lease.values().for_each(|address| clients.entry(*address).or_default().leases += 1);
        drop(owners);

        let named =
            clients.into_iter().map(|(address, usage)| ClientUsage { address: address.to_string(), ..usage });
        // The address of a member is known, too, but holds nothing as a client.
        let mut clients: Vec<_> = named.filter(|usage| usage.weight() > (0, 0)).collect();
        clients.sort_by_key(|usage| Reverse(usage.weight()));
        clients.truncate(MAX_REPORTED_ROWS);
        Ok(clients)
    }

    pub(super) fn note_lease_owner(&self, id: i64) {
        let Some(address) = self.address() else { return };
        let mut owners = self.node().lease_owners.0.lock();
        owners.grants_since_pruning += 1;
        // So each grant pays for a constant part of the next pruning.
        if owners.grants_since_pruning >= MIN_GRANTS_TO_PRUNE.max(owners.by_lease.len() / 2) {
            owners.prune(self.store());
        }
        if owners.by_lease.len() < MAX_LEASES {
            owners.by_lease.insert(id, address.to_canonical());
        }
    }

    /// Takes a unit of the caller's share. `None` for a caller without an address, which has no share.
    pub(super) fn take_share(
        &self,
        resource: Resource,
        units: usize,
        limit: usize,
    ) -> Result<Option<UsageGuard>, Exhausted> {
        let usage = self.address().map(|address| self.node().metrics.clients.usage_of(address));
        usage.map(|usage| usage.take_many(resource, units, limit)).transpose()
    }
}

impl ClientUsage {
    fn weight(&self) -> (usize, u64) {
        (
            self.connections + self.watches + self.leases,
            self.received_bytes_per_second + self.sent_bytes_per_second,
        )
    }
}
