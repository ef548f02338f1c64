//! Flushes while the load goes on.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_returns_although_the_tail_never_runs_empty() {
    const MAX_ENTRIES: u64 = 400;
    let disk = FakeDisk::new();
    let store = Store::open(Arc::new(disk.boot()), &Workers::Threads, 0, Arc::default()).expect("opens");
    let mut fixture = Fixture { disk, store: store.clone(), next: 0 };
    let put = Put { key: "large".into(), value: vec![7; 1 << 20].into(), ..Put::default() };
    let mut top_up = || {
        while fixture.store.tail_bytes() < 3 * FLUSH_EARLY_BYTES && fixture.next < MAX_ENTRIES {
            fixture.apply_one(Op::Put(put.clone()).into());
            fixture.store.log_is_durable_upto(fixture.next - 1);
        }
        fixture.next
    };

    let applied = top_up();
    let mut flush = std::pin::pin!(store.flush());
    while tokio::time::timeout(Duration::from_millis(1), &mut flush).await.is_err() {
        assert!(top_up() < MAX_ENTRIES, "the flush waits for the end of the load");
    }
    assert!(store.durable().last.is_some_and(|last| last.index >= applied - 1));
}

#[tokio::test]
async fn deletions_do_not_count_as_a_slow_disk() {
    let mut fixture = Fixture::new();
    let put = |number: u32| Op::Put(Put { key: format!("key-{number}").into(), ..Put::default() }).into();
    fixture.apply((0..1000).map(put).collect());
    let with_values = fixture.store.tail_bytes();
    fixture.flush_all().await;

    fixture.apply_one(
        Op::Delete(Delete { key: "key-".into(), range_end: "key.".into(), prev_kv: false }).into(),
    );
    assert_eq!(fixture.store.stats().tail_rows, 1000);
    assert!(fixture.store.tail_bytes() < with_values / 100);
}

/// The time from this entry until the timer has flushed it, or `None` if that takes more than a minute.
async fn time_until_flushed(command: Command) -> Option<Duration> {
    let mut fixture = Fixture::new();
    fixture.store.log_is_durable_upto(LogIndex::MAX - 1);
    fixture.apply(vec![put("first", ""), grant(7, 10)]);
    fixture.store.flush().await.expect("flushes");
    tokio::time::sleep(Duration::from_secs(60)).await;

    let (began, writes) = (Instant::now(), fixture.disk.stats().writes);
    fixture.apply_one(command);
    while fixture.disk.stats().writes == writes {
        if began.elapsed() > Duration::from_secs(60) {
            return None;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Some(began.elapsed())
}

#[tokio::test(start_paused = true)]
async fn the_flush_delay_depends_on_the_entry() {
    let seconds = |time: Option<Duration>| time.map(|time| time.as_secs());
    for urgent in [put("large", vec![0; 1 << 20]), mark(1), compact(2)] {
        assert_eq!(seconds(time_until_flushed(urgent).await), Some(0));
    }
    assert_eq!(seconds(time_until_flushed(put("small", "1")).await), Some(5));
    assert_eq!(time_until_flushed(Op::LeaseTick(LeaseTick {}).into()).await, None);
    assert_eq!(time_until_flushed(Op::LeaseRenew(LeaseRenew { id: 7 }).into()).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_tick_takes_no_quota_and_is_flushed_if_it_finishes_an_upgrade() {
    let mut fixture = Fixture::new();
    fixture.apply_uncompressed(vec![put("old", "")]);
    fixture.flush_all().await;
    tokio::time::sleep(Duration::from_secs(60)).await;

    let row_bytes = fixture.store.stats().row_bytes;
    fixture.apply_one(Op::LeaseTick(LeaseTick {}).into());
    assert_eq!(fixture.store.stats().row_bytes, row_bytes);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(fixture.store.durable().format, BATCH_FORMAT);
}

#[tokio::test(start_paused = true)]
async fn a_flush_that_leaves_only_renewals_behind_causes_no_further_one() {
    let renewal = Op::LeaseRenew(LeaseRenew { id: 7 }).into();
    for (left_behind, is_flushed) in [(put("small", "1"), true), (renewal, false)] {
        let mut fixture = Fixture::new();
        fixture.apply_one(grant(7, 10));
        fixture.flush_all().await;
        tokio::time::sleep(Duration::from_secs(60)).await;

        // The log does not have this entry yet, so the flush cannot take it.
        let flushed = fixture.store.durable().last.expect("an entry");
        fixture.store.log_is_durable_upto(flushed.index + 1);
        fixture.apply_one(put("durable", ""));
        fixture.apply_one(left_behind);
        tokio::time::sleep(Duration::from_secs(7)).await;
        fixture.store.log_is_durable_upto(LogIndex::MAX - 1);
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(fixture.store.durable().last.expect("an entry").index > flushed.index + 1, is_flushed);
    }
}
