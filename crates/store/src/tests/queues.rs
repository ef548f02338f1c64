//! The fast path for lock queues returns the same results as a normal scan, without its cost.

use rand::RngExt;

use super::*;

const LEASES: i64 = 12;

fn waiter(key: String, lease: i64) -> Put {
    Put { key: key.into(), lease, ..Put::default() }
}

fn grant(id: i64) -> Command {
    Op::LeaseGrant(LeaseGrant { id, ttl_s: 9999 }).into()
}

fn by_age(descending: bool, limit: usize, bounds: RevisionBounds) -> RangeQuery {
    let sort = Some(Sort { by: SortBy::CreateRevision, descending, after_limit: false });
    RangeQuery {
        range: KeyRange::Between("q/".into(), "q0".into()),
        limit,
        bounds,
        sort,
        ..RangeQuery::default()
    }
}

fn random_command(rng: &mut SmallRng) -> Command {
    let (lease, other) = (rng.random_range(1..=LEASES), rng.random_range(1..=LEASES));
    let own = |lease: i64| waiter(format!("q/{lease:x}"), lease);
    match rng.random_range(0..40) {
        // Keys in the range that are not waiters: with another lease, and in a nested queue.
        0 => Op::Put(Put { lease: other - 1, ..own(lease) }).into(),
        1 => Op::Put(waiter(format!("q/part/{lease:x}"), lease)).into(),
        2..5 => delete("q/p", "q0"),
        5 => delete("q/1", "q/5"),
        6..12 => delete(format!("q/{lease:x}"), ""),
        12..15 => Op::LeaseRevoke(LeaseRevoke { id: lease }).into(),
        15..24 => grant(lease),
        24..30 => {
            let leases = std::collections::BTreeSet::from([lease, other, lease % LEASES + 1]);
            let success = leases.into_iter().map(|it| TxnOp { op: Some(txn_op::Op::Put(own(it))) }).collect();
            Op::Txn(pb::Txn { success, ..pb::Txn::default() }).into()
        }
        _ => Op::Put(own(lease)).into(),
    }
}

#[tokio::test(start_paused = true)]
async fn the_ends_of_a_queue_are_those_of_the_sorted_keys() {
    let mut shortcuts = 0;
    for seed in 0..8 {
        let (mut fixture, mut rng) = (Fixture::new(), SmallRng::seed_from_u64(seed));
        fixture.apply((1..=LEASES).map(grant).collect());
        for step in 1..=200 {
            fixture.apply_one(random_command(&mut rng));
            if step % 70 == 0 {
                fixture.flush_all().await;
                if step == 140 {
                    fixture.store.checkpoint().await.expect("written");
                }
                fixture = fixture.kill();
            }

            let mut revision = || rng.random_range(0..=fixture.store.revision()) * rng.random_range(0..2);
            let bounds =
                RevisionBounds { min_create: revision(), max_create: revision(), min_mod: 0, max_mod: 0 };
            let query = by_age(rng.random(), rng.random_range(1..4), bounds);
            // Every key has been written at some revision, so this bound only rules out the fast path.
            let usual = RangeQuery { bounds: RevisionBounds { min_mod: 1, ..bounds }, ..query.clone() };
            let found = fixture.store.range(&query).expect("read");
            assert_eq!(
                found,
                fixture.store.range(&usual).expect("read"),
                "seed {seed}, step {step}: {query:?}"
            );

            let state = fixture.store.inner.shared.state.read();
            shortcuts += usize::from(state.leases.queues.candidates(&query, found.count).is_some());
        }
    }
    assert!((400..1500).contains(&shortcuts), "{shortcuts} of 1600 queries took the shortcut");
}

#[tokio::test(start_paused = true)]
async fn the_head_of_a_long_queue_is_found_without_reading_the_queue() {
    let mut fixture = Fixture::new();
    fixture.apply(
        (1..=300).flat_map(|id| [grant(id), Op::Put(waiter(format!("q/{id:x}"), id)).into()]).collect(),
    );

    let head = by_age(false, 1, RevisionBounds::default());
    let (mut read, mut found) = (fixture.store.begin_range(head.clone()).expect("begun"), Vec::new());
    let steps =
        std::iter::repeat_with(|| read.step(|kv| found.push(kv.key))).take_while(|it| *it == Ok(true));
    assert!(steps.count() <= 1 && found == ["q/1"], "{found:?}");

    // A key that is not a waiter makes the read long, even if it comes in the same entry.
    let success = vec![TxnOp { op: Some(txn_op::Op::Range(head.into())) }];
    let read = Command::from(Op::Txn(pb::Txn { success, ..pb::Txn::default() }));
    for (key, is_long) in [("q/1", false), ("r/1", false), ("q/2", true), ("q/part/1", true), ("q/", true)] {
        let commands = vec![Op::Put(waiter(key.to_owned(), 1)).into(), read.clone()];
        assert_eq!(fixture.store.is_long(&batch(0, commands)), is_long, "{key}");
    }
}
