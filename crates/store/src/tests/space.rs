//! Work that must not take the last byte of the disk.

use rand::Rng as _;

use super::compaction::rows_in_database;
use super::snapshots::{dump, offer};
use super::*;

impl Fixture {
    fn leave_free(&self, bytes: u64) {
        const HUGE: u64 = 1 << 40;
        self.disk.set_capacity(Some(HUGE));
        let used = HUGE - self.disk.free_bytes().expect("a capacity");
        self.disk.set_capacity(Some(used + bytes));
    }
}

#[tokio::test]
async fn a_snapshot_that_runs_out_of_room_leaves_nothing_behind() {
    // Each of these values takes a whole page, which is twice its size.
    let (mut source, mut rng) = (Fixture::new(), SmallRng::seed_from_u64(1));
    for n in 0..3000 {
        let mut value = vec![0; 2100];
        rng.fill_bytes(&mut value);
        source.apply(vec![put(n.to_string(), value)]);
    }
    source.flush_all().await;
    let bytes = dump(&source.store);

    let fixture = Fixture::new();
    fixture.leave_free(12 << 20);
    let mut writer = fixture.store.receive().expect("receives");
    writer.write(&bytes).expect("the stream fits");
    assert_eq!(writer.finish().map(drop).expect_err("no room").kind(), io::ErrorKind::StorageFull);
    assert_eq!(fixture.disk.list("").expect("lists"), ["state.redb"]);

    // The engine drops a snapshot that comes too late.
    fixture.disk.set_capacity(None);
    drop(offer(&fixture.store, &bytes).expect("whole"));
    assert_eq!(fixture.disk.list("").expect("lists"), ["state.redb"]);
    assert!(fixture.store.failure().is_none());
}

#[tokio::test]
async fn each_way_to_delete_keys_is_measured() {
    let mut fixture = Fixture::new();
    fixture.apply_one(grant(7, 100));
    let leased = |n| Op::Put(Put { key: format!("k{n:031}").into(), lease: 7, ..Put::default() }).into();
    fixture.apply((0..10).map(leased).chain([put("other", "1")]).collect());

    let range = Delete { key: "k".into(), range_end: "l".into(), prev_kv: false };
    let txn = |op| Txn { failure: vec![TxnOp { op: Some(op) }], ..Txn::default() };
    for op in [
        Op::Delete(range.clone()),
        Op::Txn(txn(txn_op::Op::Txn(txn(txn_op::Op::Delete(range))))),
        Op::LeaseRevoke(LeaseRevoke { id: 7 }),
        Op::LeaseExpire(LeaseExpire { ids: vec![7], until_ms: 0 }),
    ] {
        let [deletion] = &Deletion::all_of(&[op.clone().into()])[..] else {
            panic!("not one deletion: {op:?}")
        };
        assert_eq!(fixture.store.tombstone_bytes(deletion, u64::MAX).await, 10 * 68, "{op:?}");
        assert_eq!(fixture.store.tombstone_bytes(deletion, 100).await, 3 * 68, "the count ends early");
    }
}

#[tokio::test(start_paused = true)]
async fn a_sweep_takes_small_steps_on_a_nearly_full_disk_and_still_ends() {
    for (free_kib, rows_per_step) in [(20, 1), (100, 3)] {
        let mut fixture = Fixture::new();
        fixture.apply(vec![put("kept", "1")]);
        // After these commits, the file has the free pages that another one needs.
        for n in 0..11 {
            fixture.apply(vec![put("replaced", n.to_string())]);
            fixture.flush_all().await;
        }
        fixture.apply(vec![compact(fixture.store.revision())]);

        for step in 1..=12 / rows_per_step {
            fixture.leave_free(free_kib << 10);
            fixture.flush_all().await;
            // The first row and the last one stay.
            let removed = (step * rows_per_step - 1).min(10);
            assert_eq!(rows_in_database(&fixture.store), 12 - removed, "step {step} with {free_kib} KiB");
        }
    }
}
