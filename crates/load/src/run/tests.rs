use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use tokio::time::{Instant, sleep, sleep_until};

use super::*;
use crate::load::{Extent, Pace, Workload};
use crate::target::{Freshness, Group, Swap};

/// A target that responds after a fixed time.
#[derive(Clone)]
struct FakeTarget {
    takes: Duration,
    /// The interval of failures: with 3, every third request of a client fails. 0 means no failures.
    fails_every: u64,
    /// No request is answered between these two times after the start.
    stall: Option<(Duration, Duration)>,
    began: Instant,
    /// The revision at which each key was last written, and the total number of writes.
    rows: Rc<RefCell<(BTreeMap<String, u64>, u64)>>,
}

impl FakeTarget {
    fn new(takes: Duration) -> Self {
        Self { takes, fails_every: 0, stall: None, began: Instant::now(), rows: Rc::default() }
    }
}

struct FakeSession {
    fake: FakeTarget,
    requests: u64,
}

impl Target for FakeTarget {
    type Session = FakeSession;

    fn nodes(&self) -> usize {
        1
    }

    async fn leader(&self) -> Result<usize> {
        Ok(0)
    }

    async fn session(&self, _: Route) -> Result<FakeSession> {
        Ok(FakeSession { fake: self.clone(), requests: 0 })
    }

    async fn sessions(&self, _: Route, clients: usize) -> Result<Vec<Group<FakeSession>>> {
        let session = |_| FakeSession { fake: self.clone(), requests: 0 };
        let sessions = (0..clients).map(session).collect();
        Ok(vec![Group { tasks: LocalSet::new(), sessions }])
    }
}

impl FakeSession {
    async fn respond(&mut self) -> Result<()> {
        if let Some((from, to)) = self.fake.stall {
            let since = self.fake.began.elapsed();
            if (from..to).contains(&since) {
                sleep_until(self.fake.began + to).await;
            }
        }
        sleep(self.fake.takes).await;
        self.requests += 1;
        if self.fake.fails_every != 0 && self.requests.is_multiple_of(self.fake.fails_every) {
            bail!("as told");
        }
        Ok(())
    }

    fn write(&self, key: &str) -> u64 {
        let (rows, revision) = &mut *self.fake.rows.borrow_mut();
        *revision += 1;
        rows.insert(key.to_owned(), *revision);
        *revision
    }

    fn revision(&self, key: &str) -> u64 {
        self.fake.rows.borrow().0.get(key).copied().unwrap_or(0)
    }
}

impl Session for FakeSession {
    async fn put(&mut self, key: &str, value: &Bytes) -> Result<()> {
        assert_eq!(value.len(), 256);
        self.write(key);
        self.respond().await
    }

    async fn get(&mut self, key: &str, _: Freshness) -> Result<bool> {
        self.respond().await?;
        Ok(self.revision(key) > 0)
    }

    async fn modified(&mut self, key: &str) -> Result<u64> {
        self.respond().await?;
        Ok(self.revision(key))
    }

    async fn swap(&mut self, key: &str, _: &Bytes, seen: u64) -> Result<Swap> {
        self.respond().await?;
        match self.revision(key) {
            revision if revision == seen => Ok(Swap::Done(self.write(key))),
            other => Ok(Swap::Lost(other)),
        }
    }

    async fn range(&mut self, start: &str, end: &str, limit: u32, _: Freshness) -> Result<usize> {
        self.respond().await?;
        let asked = start.to_owned()..end.to_owned();
        Ok(self.fake.rows.borrow().0.range(asked).take(limit as usize).count())
    }

    async fn keep_alive(&mut self) -> Result<()> {
        self.respond().await
    }

    fn give_up(&mut self) {}

    async fn recover(&mut self) {}
}

const SHORT: Duration = Duration::from_millis(10);

fn load(workload: Workload, clients: usize) -> Load {
    Load { workload, clients, keys: 1000, seed: 7, ..Load::default() }
}

#[tokio::test(start_paused = true)]
async fn a_closed_loop_does_clients_times_window_over_latency() {
    let fake = FakeTarget::new(SHORT);
    for clients in [1, 7] {
        let outcome = run(&fake, &load(Workload::Put, clients), &[], "").await.expect("runs");
        let expected = clients as u64 * 1000;
        assert!(outcome.operations.abs_diff(expected) <= 2 * clients as u64, "{outcome:?}");
        assert!((10_000..11_500).contains(&outcome.p50_us), "{outcome:?}");
        assert_eq!((outcome.errors, outcome.missing), (0, 0));
        assert_eq!(outcome.server_cpu_per_1000, None);
    }
}

/// A target that stalls for a second and a half in the middle of the window.
fn stalling() -> FakeTarget {
    let ms = Duration::from_millis;
    FakeTarget { stall: Some((ms(4000), ms(5500))), ..FakeTarget::new(SHORT) }
}

#[tokio::test(start_paused = true)]
async fn an_open_loop_measures_the_delay_of_requests_due_during_a_stall() {
    let load = Load { pace: Pace::Open(100.0), ..load(Workload::Put, 4) };
    let outcome = run(&stalling(), &load, &[], "").await.expect("runs");
    // 15 % of all requests arrive during the stall, and wait 0.75 s on average.
    assert!(outcome.operations.abs_diff(1000) <= 8, "{outcome:?}");
    assert!((10_000..15_000).contains(&outcome.p50_us), "{outcome:?}");
    assert!((300_000..1_000_000).contains(&outcome.p90_us), "{outcome:?}");
    assert!(outcome.p99_us > 1_000_000, "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn a_closed_loop_hardly_sees_the_same_stall() {
    let outcome = run(&stalling(), &load(Workload::Put, 4), &[], "").await.expect("runs");
    assert!(outcome.p99_us < 15_000 && outcome.max_us > 1_000_000, "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn the_longest_gap_equals_the_stall() {
    let stalled = run(&stalling(), &load(Workload::Put, 4), &[], "").await.expect("runs");
    assert!((1_500_000..1_520_000).contains(&stalled.longest_gap_us), "{stalled:?}");
    let calm = run(&FakeTarget::new(SHORT), &load(Workload::Put, 4), &[], "").await.expect("runs");
    assert!((9_000..13_000).contains(&calm.longest_gap_us), "{calm:?}");
}

/// Sends three requests to a node that hangs for five seconds from the start of the window.
async fn to_a_frozen_node(timeout: Duration) -> Outcome {
    let stall = (Duration::from_secs(1), Duration::from_secs(6));
    let fake = FakeTarget { stall: Some(stall), ..FakeTarget::new(SHORT) };
    let load = Load { extent: Extent::Requests(3), timeout, ..load(Workload::Put, 3) };
    run(&fake, &load, &[], "").await.expect("ends")
}

#[tokio::test(start_paused = true)]
async fn a_timed_out_request_is_an_error_and_counts_toward_the_request_limit() {
    let outcome = to_a_frozen_node(Duration::from_secs(2)).await;
    assert_eq!((outcome.operations, outcome.errors), (0, 3), "{outcome:?}");
    let why = outcome.first_error.as_deref().unwrap_or_default();
    assert!(why.contains("no answer within 2s") && why.contains("unknown"), "{why}");
    assert!((1.9..2.5).contains(&outcome.seconds), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn with_a_longer_timeout_the_same_requests_succeed() {
    let outcome = to_a_frozen_node(Duration::from_secs(10)).await;
    assert_eq!((outcome.operations, outcome.errors), (3, 0), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn an_open_loop_keeps_its_rate() {
    let load = Load { pace: Pace::Open(250.0), ..load(Workload::Get, 8) };
    let outcome = run(&FakeTarget::new(SHORT), &load, &[], "").await.expect("runs");
    assert!(outcome.operations.abs_diff(2500) <= 16, "{outcome:?}");
    assert_eq!(outcome.intended_per_second, Some(250.0));
}

#[tokio::test(start_paused = true)]
async fn a_count_ends_the_window() {
    let load = Load { extent: Extent::Requests(500), ..load(Workload::Put, 3) };
    let outcome = run(&FakeTarget::new(SHORT), &load, &[], "").await.expect("runs");
    assert_eq!((outcome.operations, outcome.unanswered), (500, 0));
    assert!((1.6..1.8).contains(&outcome.seconds), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn errors_and_missing_keys_are_counted_apart() {
    let fake = FakeTarget { fails_every: 5, ..FakeTarget::new(SHORT) };
    let outcome = run(&fake, &load(Workload::Get, 1), &[], "").await.expect("runs");
    assert_eq!(outcome.missing, outcome.operations);
    assert!(outcome.errors.abs_diff(outcome.operations / 4) <= 1, "{outcome:?}");
    assert_eq!(outcome.first_error.as_deref(), Some("as told"));
}

#[tokio::test(start_paused = true)]
async fn lost_races_are_counted_apart() {
    let alone = run(&FakeTarget::new(SHORT), &load(Workload::Txn, 1), &[], "").await.expect("runs");
    assert_eq!((alone.lost_races, alone.errors), (0, 0));
    let one_key = Load { keys: 1, ..load(Workload::Txn, 4) };
    let crowd = run(&FakeTarget::new(SHORT), &one_key, &[], "").await.expect("runs");
    // All clients write the same key at once, so one in four succeeds.
    assert!(crowd.lost_races >= 2 * crowd.operations && crowd.operations > 0, "{crowd:?}");
}

#[tokio::test(start_paused = true)]
async fn existing_keys_cause_no_lost_races() {
    let fake = FakeTarget::new(SHORT);
    fill(&fake, 1000, 256, 8).await.expect("fills");
    let outcome = run(&fake, &load(Workload::Txn, 1), &[], "").await.expect("runs");
    assert!(outcome.operations > 0 && outcome.lost_races == 0, "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn a_fill_writes_every_key() {
    let fake = FakeTarget::new(Duration::from_millis(1));
    fill(&fake, 500, 256, 8).await.expect("fills");
    let counts = |fake: &FakeTarget| (fake.rows.borrow().0.len(), fake.rows.borrow().1);
    assert_eq!(counts(&fake), (500, 500));
    let fails_every = |fails_every| FakeTarget { fails_every, ..FakeTarget::new(Duration::ZERO) };
    let flaky = fails_every(3);
    fill(&flaky, 500, 256, 8).await.expect("fills all the same");
    assert_eq!(flaky.rows.borrow().0.len(), 500);
    fill(&fails_every(1), 500, 256, 8).await.expect_err("nothing is ever written");
}
