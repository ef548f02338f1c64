//! The engine and its storage for tests, on a disk in memory.
#![cfg(test)]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::network::addresses::Addresses;
use super::network::faults::Faults;
use super::timing::Timing;
use super::types::Member;
use super::{Consensus, Options, seed};
use bellwether_base::env::clock::SystemClock;
use bellwether_base::env::fake_disk::FakeDisk;
use bellwether_base::env::net::RealNet;
use bellwether_base::env::{Disk, Security, Threads, Workers, World};
use bellwether_base::proto::log::command::Op;
use bellwether_base::proto::log::{CommandBatch, Put};
use bellwether_base::proto::{BATCH_FORMAT, peer as pb};
use bellwether_base::types::{ClusterId, ElectionPolicy, MemberId};
use bellwether_store::Store;
use bellwether_wal::{Log, LogOptions};

/// The member whose engine is started.
pub(crate) const ME: u64 = 1;
/// Longer than any test, so that no lease runs out.
pub(crate) const LONG: Duration = Duration::from_secs(3600);

/// The workers of a disk that takes no time.
pub(crate) const PROMPT: Workers = Workers::Tasks { delay: || Duration::ZERO };

/// Opens the log and the store of a node on this disk.
pub(crate) fn storage_on(disk: &FakeDisk, workers: &Workers) -> (Log, Store) {
    let disk: Arc<dyn Disk> = Arc::new(disk.boot());
    let options = LogOptions { segment_bytes: 64 * 1024, cache_bytes: 1024, reserve_bytes: 0 };
    let log = Log::open(disk.clone(), workers, options, Arc::default()).expect("a log");
    let store = Store::open(disk.clone(), workers, 0, Arc::default()).expect("a store");
    (log, store)
}

/// The settings of [`ME`].
pub(crate) fn options() -> Options {
    Options {
        url: String::new(),
        client_urls: Vec::new(),
        fixed_urls: [].into(),
        cluster: ClusterId(1),
        me: MemberId(ME),
        run: pb::Run { starts: 1, nonce: 1 },
        ancestors: Vec::new(),
        first_term: 0,
        log_end: 0,
        name: Member::default().name,
        timing: Timing {
            heartbeat: LONG / 10,
            election_timeout: LONG,
            is_fixed: true,
            round_trip: Duration::ZERO,
        },
        policy: ElectionPolicy::Raft,
        priority: 1,
        moves_by_rtt: true,
        early_election: true,
        snapshot_every: 1000,
        log_keep: 1000,
        newest_format: BATCH_FORMAT,
    }
}

/// Starts the engine of [`ME`] in a cluster with these initial members, which all have the same URL.
pub(crate) async fn start(
    initial_members: &[u64],
    url: &str,
    early_election: bool,
    workers: Workers,
) -> Consensus {
    start_on(&FakeDisk::new(), initial_members, url, early_election, workers).await
}

pub(crate) async fn start_on(
    disk: &FakeDisk,
    initial_members: &[u64],
    url: &str,
    early_election: bool,
    workers: Workers,
) -> Consensus {
    let (log, store) = storage_on(disk, &workers);
    let member = |id: &u64| (MemberId(*id), Member { url: url.to_owned(), ..Member::default() });
    seed(&log, &initial_members.iter().map(member).collect()).await.expect("a log");
    let options = Options { early_election, ..options() };
    let world = World {
        net: Arc::new(RealNet),
        disk: Arc::new(disk.boot()),
        etcd: None,
        clock: Arc::new(SystemClock),
        usable_memory: || None,
        workers,
        threads: Threads::default(),
        security: Security::default(),
    };
    let (faults, addresses) = (Faults::default(), Addresses::default());
    let started = Consensus::start(options, &world, log, store, faults, addresses, Arc::default()).await;
    started.expect("an engine").0
}

/// The payload of an entry with one command.
pub(crate) fn batch_of(op: Op) -> Bytes {
    CommandBatch { format: BATCH_FORMAT, commands: vec![op.into()], ..Default::default() }
        .encode_to_vec()
        .into()
}

pub(crate) fn put(value_bytes: usize) -> Bytes {
    batch_of(Op::Put(Put { key: "k".into(), value: vec![7; value_bytes].into(), ..Default::default() }))
}

/// A cluster of one member, which has applied a put.
pub(crate) async fn leader_with_a_key() -> Consensus {
    let leader = start(&[ME], "", true, PROMPT).await;
    leader.campaign().await;
    leader.watch_applied().wait_for(|last| last.is_some_and(|last| last.term == 1)).await.expect("it leads");
    leader.propose(put(1), None).await.expect("a put");
    leader
}
