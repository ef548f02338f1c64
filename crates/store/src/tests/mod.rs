//! Tests of the whole store: against a model, across crashes, and through snapshots.

mod authorization;
mod authors;
mod backups;
pub(crate) mod check;
mod checkpoints;
mod compaction;
mod comparisons;
mod compression;
mod corruption;
mod crash;
mod flushes;
mod fuzz;
mod idempotency;
mod key_history;
mod marks;
mod memory;
mod model;
mod parts;
mod properties;
mod queues;
mod range_history;
mod rebuild;
mod snapshots;
mod space;
mod transactions;

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::time::Instant;

use super::*;
use crate::upkeep::worker::FLUSH_EARLY_BYTES;
use bellwether_base::env::fake_disk::FakeDisk;
use bellwether_base::error::Refusal;
use bellwether_base::history::ChangeId;
use bellwether_base::proto::BATCH_FORMAT;
use bellwether_base::proto::log::command::Op;
use bellwether_base::proto::log::compare::With;
use bellwether_base::proto::log::precondition::Is;
use bellwether_base::proto::log::{
    self as pb, Command, CommandBatch, Compact, Compare, Delete, Idempotency, Increment, LeaseExpire,
    LeaseGrant, LeaseRenew, LeaseRevoke, LeaseTick, Precondition, Put, StateCheck, Txn, TxnOp, txn_op,
};
use bellwether_base::types::{LogId, LogIndex, Revision};

/// A store on a disk in memory, with a stand-in for the log. The stand-in knows the next index, and
/// can tell the store that everything is durable.
struct Fixture {
    disk: FakeDisk,
    store: Store,
    next: LogIndex,
}

impl Fixture {
    fn new() -> Self {
        Self::on(FakeDisk::new())
    }

    fn on(disk: FakeDisk) -> Self {
        let store = open(&disk).expect("opens");
        let next = store.applied().last.map_or(0, |last| last.index + 1);
        Self { disk, store, next }
    }

    fn apply(&mut self, commands: Vec<Command>) -> Vec<Reply> {
        let at = self.next_id();
        self.store.apply(at, &batch(at.index, commands), true).expect("applies")
    }

    /// Like [`Fixture::apply`], in a cluster that can still go back to a version without compression.
    fn apply_uncompressed(&mut self, commands: Vec<Command>) {
        let at = self.next_id();
        self.store
            .apply(at, &CommandBatch { format: 5, ..batch(at.index, commands) }, true)
            .expect("applies");
    }

    fn apply_one(&mut self, command: Command) -> Reply {
        self.apply(vec![command]).remove(0)
    }

    fn next_id(&mut self) -> LogId {
        self.next += 1;
        LogId { term: 1, index: self.next - 1 }
    }

    async fn flush_all(&self) {
        self.store.log_is_durable_upto(self.next);
        self.store.flush().await.expect("flushes");
    }

    /// Cuts the power, and restarts with the data that the disk kept.
    fn crash(self) -> Self {
        self.crash_with(1)
    }

    /// Like [`Fixture::crash`]. The seed decides which unsynced data the disk keeps.
    fn crash_with(self, seed: u64) -> Self {
        self.disk.crash(&mut SmallRng::seed_from_u64(seed));
        Self::on(self.disk)
    }

    /// Stops the process as `kill -9` does, and restarts.
    fn kill(self) -> Self {
        self.disk.kill();
        Self::on(self.disk)
    }
}

/// The size of the cache for recently read rows: large enough for all rows of a test.
const RECENT_BYTES: u64 = 1 << 20;

fn open(disk: &FakeDisk) -> io::Result<Store> {
    // After a crash, the old handles of the disk fail. So the store gets a new one.
    let workers = Workers::Tasks { delay: || Duration::ZERO };
    Store::open(Arc::new(disk.boot()), &workers, RECENT_BYTES, Arc::new(Metrics::default()))
}

/// Waits for an effect of the timer.
async fn eventually(done: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !done() {
        assert!(Instant::now() < deadline, "it did not happen in 30 seconds");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn batch(index: LogIndex, commands: Vec<Command>) -> CommandBatch {
    let (time_ms, lease_clock_ms) = (time_ms(index), lease_clock_ms(index));
    CommandBatch { format: BATCH_FORMAT, time_ms, commands, lease_clock_ms }
}

/// The leader's time that the entry at this index carries.
fn time_ms(index: LogIndex) -> u64 {
    1_700_000_000_000 + index * 700
}

/// The time on the lease clock that the entry at this index carries.
fn lease_clock_ms(index: LogIndex) -> u64 {
    index * 500
}

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Command {
    let put = Put { key: key.into(), value: value.into(), prev_kv: true, ..Put::default() };
    Command::from(Op::Put(put))
}

fn delete(key: impl Into<Bytes>, range_end: impl Into<Bytes>) -> Command {
    let delete = Delete { key: key.into(), range_end: range_end.into(), prev_kv: true };
    Command::from(Op::Delete(delete))
}

fn increment(key: impl Into<Bytes>, by: i64) -> Command {
    Command::from(Op::Increment(Increment { key: key.into(), by }))
}

/// The command with an idempotency key. `what` stands for the hash of the command, which a retry shares.
fn keyed(key: u8, what: u8, command: Command) -> Command {
    let idempotency = Idempotency { key: vec![key; 16].into(), command: vec![what; 16].into() };
    Command { idempotency: Some(Box::new(idempotency)), ..command }
}

fn grant(id: i64, ttl_s: i64) -> Command {
    Command::from(Op::LeaseGrant(LeaseGrant { id, ttl_s }))
}

fn put_with(key: &'static str, lease: i64) -> Command {
    Command::from(Op::Put(Put { key: key.into(), value: "held".into(), lease, ..Put::default() }))
}

/// A put, a deletion or a transaction, as a part of a transaction.
fn operation(command: Command) -> TxnOp {
    let op = match command.op {
        Some(Op::Put(put)) => txn_op::Op::Put(put),
        Some(Op::Delete(delete)) => txn_op::Op::Delete(delete),
        Some(Op::Txn(txn)) => txn_op::Op::Txn(txn),
        other => unreachable!("no transaction can have {other:?}"),
    };
    TxnOp { op: Some(op) }
}

fn reading(range: pb::Range) -> TxnOp {
    TxnOp { op: Some(txn_op::Op::Range(range)) }
}

/// A transaction without comparisons.
fn txn(success: impl IntoIterator<Item = TxnOp>) -> Command {
    Command::from(Op::Txn(Txn { success: success.into_iter().collect(), ..Txn::default() }))
}

fn compact(revision: Revision) -> Command {
    Command::from(Op::Compact(Compact { revision }))
}

fn mark(leader: u64) -> Command {
    Command::from(Op::StateCheck(StateCheck { leader }))
}

fn when(is: Is, command: Command) -> Command {
    Command { precondition: Some(Precondition { is: Some(is) }), ..command }
}

fn everything(at: Option<Revision>) -> RangeQuery {
    RangeQuery { at, ..RangeQuery::default() }
}
