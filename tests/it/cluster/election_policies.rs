//! The takeover of `highest-id` on real processes, whose pauses the manual gives. `tests/sim/tests/scenarios` has the
//! policies under faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::task::JoinHandle;

use crate::support::{Cluster, Request, WAIT_TIMEOUT, env_number, eventually, wait_count};

const HIGHEST: usize = 2;
const DEFAULT_ROUNDS: u64 = 3;

async fn wait_leading(cluster: &Cluster, node: usize) {
    eventually(WAIT_TIMEOUT, || async {
        let leader = cluster.wait_leader().await;
        if leader == node { Ok(()) } else { Err(format!("{} leads", cluster.name(leader))) }
    })
    .await;
}

/// Clients that write as fast as they get responses, to the node that they believe to be the leader.
struct Writers {
    accepted: Arc<std::sync::Mutex<Vec<Instant>>>,
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<()>>,
}

const WRITERS: usize = 4;
/// The time after which a write is given up. The client continues with the next node.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a refusal, which is also the resolution of measured gaps.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);

impl Writers {
    fn start(cluster: &Arc<Cluster>) -> Self {
        let (accepted, stop) = (Arc::default(), Arc::<AtomicBool>::default());
        let leader = Arc::<AtomicUsize>::default();
        let client = |id| {
            let (cluster, accepted, stop) = (cluster.clone(), Arc::clone(&accepted), stop.clone());
            tokio::spawn(write(id, cluster, leader.clone(), accepted, stop))
        };
        let clients = (0..WRITERS).map(client).collect();
        Self { accepted, stop, clients }
    }

    fn count(&self) -> usize {
        self.accepted.lock().expect("no writer panics").len()
    }

    /// Waits until writes are accepted again.
    async fn wait_progress(&self) {
        wait_count(WAIT_TIMEOUT, self.count() + 20, || self.count()).await;
    }

    /// The longest time without an accepted write after `since`.
    fn longest_gap(&self, since: Instant) -> Duration {
        let accepted = self.accepted.lock().expect("no writer panics");
        let mut last = since;
        let gaps =
            accepted.iter().filter(|at| **at > since).map(|at| *at - std::mem::replace(&mut last, *at));
        gaps.max().expect("writes were accepted")
    }

    async fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.expect("a writer panicked");
        }
    }
}

async fn write(
    id: usize,
    cluster: Arc<Cluster>,
    leader: Arc<AtomicUsize>,
    accepted: Arc<std::sync::Mutex<Vec<Instant>>>,
    stop: Arc<AtomicBool>,
) {
    while !stop.load(Ordering::Relaxed) {
        let at = leader.load(Ordering::Relaxed);
        let request = Request::put(format!("/key/{id}?timeout=1s"), "1").timeout(WRITE_TIMEOUT);
        match cluster.send(at, request).await {
            Ok(reply) if reply.status == 200 => {
                accepted.lock().expect("no writer panics").push(Instant::now());
            }
            // Another node may lead. The first client that notices it moves all clients to the next node.
            _ => {
                let _ = leader.compare_exchange(at, (at + 1) % 3, Ordering::Relaxed, Ordering::Relaxed);
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// The effects of one return of the highest node.
struct TakeOver {
    gap: Duration,
    failover: Duration,
    terms: u64,
    /// The new log lines of all nodes: those that miss a leader, and those that report a new leader.
    timeouts: Vec<String>,
    leaders: Vec<String>,
}

/// All log lines of all nodes that contain this text.
fn log_lines_with(cluster: &Cluster, what: &str) -> Vec<String> {
    let logs = cluster.logs();
    let lines = logs.iter().flat_map(|log| log.lines());
    lines.filter(|line| line.contains(what)).map(str::to_owned).collect()
}

/// The log lines with this text that are new.
fn new_log_lines_with(cluster: &Cluster, what: &str, before: &[String]) -> Vec<String> {
    let mut news = log_lines_with(cluster, what);
    for old in before {
        let known = news.iter().position(|line| line == old);
        known.map(|at| news.remove(at));
    }
    news
}

const LOST: &str = "Election timeout";
const LEADS: &str = "Became LEADER";

/// The highest node is killed, replaced as the leader, and returns.
async fn take_over(cluster: &Arc<Cluster>, writers: &Writers) -> TakeOver {
    wait_leading(cluster, HIGHEST).await;
    writers.wait_progress().await;
    let killed = Instant::now();
    cluster.kill9(HIGHEST);
    wait_leading(cluster, HIGHEST - 1).await;
    writers.wait_progress().await;
    let failover = writers.longest_gap(killed);
    let before = cluster.current_term(HIGHEST - 1).await;
    let (lost, leads) = (log_lines_with(cluster, LOST), log_lines_with(cluster, LEADS));
    let back = Instant::now();
    cluster.start(HIGHEST).await;
    wait_leading(cluster, HIGHEST).await;
    writers.wait_progress().await;
    let after = cluster.current_term(HIGHEST).await;
    TakeOver {
        gap: writers.longest_gap(back),
        failover,
        terms: after - before,
        timeouts: new_log_lines_with(cluster, LOST, &lost),
        leaders: new_log_lines_with(cluster, LEADS, &leads),
    }
}

fn median(mut all: Vec<Duration>) -> Duration {
    all.sort();
    all[all.len() / 2]
}

/// With `highest-id`, the highest node takes over through a transfer, so no node has to miss a leader.
/// `TEST_TAKEOVERS` rounds in release mode give the published figures.
#[tokio::test(flavor = "multi_thread")]
async fn the_highest_takes_over_without_an_election_timeout() {
    let rounds = env_number("TEST_TAKEOVERS", DEFAULT_ROUNDS);
    let cluster = Arc::new(Cluster::started(3, &[("ELECTION", "highest-id")]).await);
    let writers = Writers::start(&cluster);
    let (mut gaps, mut failovers, mut disturbed) = (Vec::new(), Vec::new(), 0);
    while (gaps.len() as u64) < rounds {
        let seen = take_over(&cluster, &writers).await;
        println!("gap {:?}, after the kill {:?}, {} terms", seen.gap, seen.failover, seen.terms);
        if !seen.timeouts.is_empty() {
            // A machine that stalls for longer than the lease causes elections of its own.
            disturbed += 1;
            assert!(disturbed < 3 + rounds / 10, "not by transfer: {:?}", seen.timeouts);
            continue;
        }
        // Only the chosen node asked for votes, and only once.
        assert_eq!((seen.terms, seen.leaders.len()), (1, 1), "{:?}", seen.leaders);
        assert!(seen.leaders[0].starts_with("[node-3]"), "{:?}", seen.leaders);
        gaps.push(seen.gap);
        failovers.push(seen.failover);
    }
    writers.finish().await;
    println!(
        "longest gap in accepted writes, median of {rounds}: {:?} at the return, {:?} after the kill",
        median(gaps),
        median(failovers)
    );
    cluster.put(HIGHEST, "/key/after?forward=true", &json!(1).to_string()).await.expect(200);
    cluster.wait_equal_hashes().await;
}
