//! The promises of the state machine beyond openraft's contract, which `conformance` checks.

use std::time::Duration;

use futures::stream;
use tokio::time::Instant;

use super::*;
use crate::testing::{ME, PROMPT, batch_of, leader_with_a_key, put, start, storage_on};
use crate::types::{RaftEntry, to_log_entry};
use bellwether_base::env::fake_disk::FakeDisk;
use bellwether_base::free_space::SWEEP_BYTES;
use bellwether_base::proto::BATCH_FORMAT;
use bellwether_base::proto::log::{ChangeUsers, Compact, Delete, LeaseTick, Put, change_users::Change};

fn machine_on(disk: &FakeDisk, workers: Workers) -> StateMachine {
    let (log, store) = storage_on(disk, &workers);
    StateMachine::new(store, log, workers, BATCH_FORMAT)
}

fn id(index: u64) -> LogId {
    LogId { term: 0, index }
}

fn entry(index: u64, batch: Bytes) -> RaftEntry {
    RaftEntry { log_id: to_raft_id(id(index)), payload: EntryPayload::Normal(batch.into()) }
}

impl StateMachine {
    fn append(&self, entry: &RaftEntry) {
        self.log.append(vec![to_log_entry(entry)], Box::new(drop)).expect("an append");
    }

    /// Does what the engine of a follower does: the entry is on disk before it is committed.
    async fn commit(&self, entry: &RaftEntry) {
        self.append(entry);
        self.log.flush().await.expect("a healthy disk");
        self.log.save_committed(Some(from_raft_id(entry.log_id))).expect("a mark");
    }

    async fn apply_one(&mut self, entry: RaftEntry) {
        self.apply(stream::iter([Ok((entry, None))])).await.expect("applied");
    }
}

/// The other nodes are a majority, so an entry can be committed before this node's own disk has it.
#[tokio::test(start_paused = true)]
async fn an_entry_is_applied_only_when_this_node_has_it_on_disk() {
    let mut machine = machine_on(&FakeDisk::new(), Workers::Tasks { delay: || Duration::from_secs(1) });
    let blank = RaftEntry { log_id: to_raft_id(id(0)), payload: EntryPayload::Blank };
    machine.append(&blank);
    assert_eq!(machine.log.durable_id(), None, "the disk takes a second");
    machine.apply_one(blank).await;
    assert_eq!((machine.store.applied().last, machine.log.durable_id()), (Some(id(0)), Some(id(0))));
}

#[tokio::test(start_paused = true)]
async fn a_proposer_gets_the_id_and_the_replies_of_its_entry() {
    let (leader, (slot, mut persisted)) = (leader_with_a_key().await, PersistedSlot::new());
    let (at, replies) = leader.propose(put(1), Some(slot)).await.expect("a put");
    assert_eq!((Some(at), replies.len()), (leader.inner.log.last_id(), 1));
    assert_eq!(persisted.try_recv(), Ok(at));

    let follower = start(&[ME, 2], "", false, PROMPT).await;
    assert_eq!(follower.propose(put(1), None).await.err(), Some(ProposeError::NotLeader));
}

#[tokio::test(start_paused = true)]
async fn a_restart_replays_changed_users_at_once_and_keys_soon_but_ticks_cost_no_write() {
    let add_role = batch_of(Op::ChangeUsers(ChangeUsers { change: Some(Change::AddRole("r".to_owned())) }));
    let (tick, soon) = (batch_of(Op::LeaseTick(LeaseTick::default())), Duration::from_secs(1));
    for (batch, wait, mark) in
        [(add_role, Duration::ZERO, Some(id(0))), (put(1), soon, Some(id(0))), (tick, soon, None)]
    {
        let (disk, entry) = (FakeDisk::new(), entry(0, batch));
        let mut machine = machine_on(&disk, PROMPT);
        machine.commit(&entry).await;
        machine.apply_one(entry).await;
        tokio::time::sleep(wait).await;

        disk.kill();
        assert_eq!(storage_on(&disk, &PROMPT).0.committed(), mark, "after {wait:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_keeps_its_budget_with_the_entries_that_wait_for_it() {
    const BUDGET: usize = 10_000;
    let mut machine = machine_on(&FakeDisk::new(), PROMPT);
    machine.store.set_budget(BUDGET as u64);
    let entries = [entry(0, put(BUDGET * 6 / 10)), entry(1, put(1)), entry(2, put(BUDGET)), entry(3, put(1))];

    // Whether it is over its budget before and after each entry, and what the database has then.
    let mut seen = Vec::new();
    for entry in entries {
        machine.commit(&entry).await;
        let before = machine.is_over_budget();
        machine.apply_one(entry).await;
        seen.push((before, machine.is_over_budget(), machine.store.durable().last));
    }
    assert_eq!(
        seen,
        [(false, false, None), (false, false, None), (true, true, None), (true, false, Some(id(2)))]
    );
}

#[tokio::test(start_paused = true)]
async fn a_follower_finishes_its_sweep_before_the_next_entry_only_if_its_disk_is_nearly_full() {
    for (capacity, is_sweeping) in [(SWEEP_BYTES * 10, true), (SWEEP_BYTES, false)] {
        let disk = FakeDisk::new();
        disk.set_capacity(Some(capacity));
        let mut machine = machine_on(&disk, PROMPT);
        let compact = batch_of(Op::Compact(Compact { revision: 3 }));
        for (index, batch) in (0..).zip([put(1), put(1), compact, put(1)]) {
            let entry = entry(index, batch);
            machine.commit(&entry).await;
            machine.apply_one(entry).await;
        }
        assert_eq!(machine.store.is_sweeping(), is_sweeping, "with {capacity} bytes");
    }
}

/// These workers take a second for each job, and get a short entry by the toss of a coin.
#[tokio::test(start_paused = true)]
async fn a_long_entry_is_always_left_to_a_worker() {
    let machine = machine_on(&FakeDisk::new(), Workers::Tasks { delay: || Duration::from_secs(1) });
    let put_key = |number: u32| Op::Put(Put { key: format!("k{number}").into(), ..Put::default() }).into();
    let puts = CommandBatch {
        format: BATCH_FORMAT,
        commands: (0..1000).map(put_key).collect(),
        ..Default::default()
    };
    let delete = Delete { key: "k".into(), range_end: "l".into(), prev_kv: false };
    let batches = [Bytes::from(puts.encode_to_vec()), batch_of(Op::Delete(delete))];

    for index in 0..40 {
        let (payload, began) = (entry(index, batches[index as usize % 2].clone()).payload, Instant::now());
        machine.apply_payload(id(index), payload, true).await.expect("applied");
        assert!(
            index % 2 == 0 || began.elapsed() >= Duration::from_secs(1),
            "entry {index} blocked the engine"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_has_all_applied_entries_and_never_takes_the_store_back() {
    let mut machine = machine_on(&FakeDisk::new(), PROMPT);
    assert!(machine.get_current_snapshot().await.expect("a store").is_none());
    let mut snapshots = Vec::new();
    for entry in [entry(0, put(1)), entry(1, put(1))] {
        let at = entry.log_id;
        machine.commit(&entry).await;
        machine.apply_one(entry).await;
        let built = machine.build_snapshot().await.expect("a snapshot");
        assert_eq!(built.meta.last_log_id, Some(at));
        snapshots.push(built);
    }

    let older = snapshots.remove(0);
    machine.install_snapshot(&older.meta, older.snapshot).await.expect("nothing to do");
    assert_eq!(machine.store.applied().last, Some(id(1)));
}
