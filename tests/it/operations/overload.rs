//! More clients than a cluster can serve. They are refused early and in limited memory, and they cause no
//! election. Two tests take minutes on an idle machine: `just overload` and `just soak`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bellwether_load::report::{self, Format};
use bellwether_load::target::Address;
use bellwether_load::target::http::{Body, HttpTarget, Link};
use bellwether_load::{Extent, Load};
use futures::future::join_all;
use http::Method;
use http::header::RETRY_AFTER;
use serde_json::{Value, json};

use crate::support::{
    Baseline, Cluster, Etcd, LONGER_ELECTION_TIMEOUT, Peak, Raw, Request, WAIT_TIMEOUT, env_number,
    eventually, exclusive, open_files, raise_open_files_limit, resident_bytes,
};

/// The defaults, which the other tests change.
const DEFAULT_TIMEOUT: (&str, &str) = ("ELECTION_TIMEOUT_MS", "350");
const DEFAULT_SEGMENTS: (&str, &str) = ("LOG_SEGMENT_BYTES", "64MiB");
/// The limit of concurrent requests in the overloaded cluster. Ten times as many writers use it.
const SERVED_AT_ONCE: usize = 32;
const TIMES: usize = 10;
/// The test ends after this many acknowledged writes and as many refusals.
const ENOUGH: usize = 2_000;
/// The pause of a writer after a refusal, which is shorter than the server asked for.
const SHORT_PAUSE: Duration = Duration::from_millis(5);
const PAUSE: Duration = Duration::from_millis(100);
/// Limit of a node's additional memory under overload.
const MAX_OVERLOAD_BYTES: u64 = 128 << 20;
/// The values for `just overload`.
const LONG_SERVED_AT_ONCE: usize = 256;
const MAX_LONG_OVERLOAD_BYTES: u64 = 256 << 20;
/// The time before the overload in which only as many writers write as are served at once.
const CALM: Duration = Duration::from_secs(10);
/// The time before each measurement.
const WARMUP: Duration = Duration::from_secs(2);
const COMPACT_INTERVAL: Duration = Duration::from_secs(1);
/// Limit of the 99th percentile of acknowledged writes, as a multiple of the time before. The refusals share the
/// leader's thread, and on a small machine the writers share its processors.
const MAX_LATENCY_RATIO: u32 = 10;
/// Limit of the 99th percentile of refusals, in turns over all writers.
const MAX_REFUSED_TURNS: u32 = 2;
const VALUE_BYTES: usize = 256;
const IDLE_CONNECTIONS: usize = 5_000;
/// Open files of this process besides these connections, because other tests run in the same process.
const OTHER_FILES: u64 = 2_000;
/// Limit of the memory for one idle connection, with its buffers and its task. The measured value was half of
/// that.
const MAX_IDLE_BYTES: u64 = 48 * 1024;
/// The number of new connections in each tick, and the number of ticks: a thousand connections per second for
/// three seconds.
const NEW_CLIENTS_PER_TICK: usize = 100;
const TICK: Duration = Duration::from_millis(100);
const TICKS: usize = 30;
/// The number of clients with values of a megabyte, and of values for each client. Together they are three
/// times the data that may wait for the disk.
const LARGE_WRITERS: usize = 24;
const LARGE_VALUES: usize = 8;
/// Allows for peers that reconnect, and for files that are open at the moment.
const OPEN_FILES_SLACK: usize = 16;

/// The responses to some writers that write at the same time.
struct Overload {
    /// The pause of each writer after a refusal.
    pause: Duration,
    over: AtomicBool,
    /// The latency of each acknowledged write.
    acknowledged: Mutex<Vec<Duration>>,
    /// The latency of each refusal.
    refused: Mutex<Vec<Duration>>,
}

impl Overload {
    fn new(pause: Duration) -> Self {
        Self {
            pause,
            over: AtomicBool::new(false),
            acknowledged: Mutex::default(),
            refused: Mutex::default(),
        }
    }

    fn counts(&self) -> (usize, usize) {
        let count = |latencies: &Mutex<Vec<_>>| latencies.lock().expect("no writer panics").len();
        (count(&self.acknowledged), count(&self.refused))
    }
}

/// Writes its own key repeatedly. Returns the last acknowledged value.
async fn writer(overload: Arc<Overload>, leader: Address, key: String) -> u64 {
    let mut link = Link::open(&leader).await.expect("the leader listens");
    let (mut value, mut acknowledged) = (0, 0);
    while !overload.over.load(Ordering::Relaxed) {
        value += 1;
        let body = format!("\"{value:.>width$}\"", width = VALUE_BYTES - 2);
        let request = leader.request(Method::PUT, &format!("/key/{key}"), body.into()).expect("a request");
        let began = Instant::now();
        let reply = link.exchange(request).await.unwrap_or_else(|error| panic!("{key}: {error}"));
        match reply.status().as_u16() {
            200 => {
                acknowledged = value;
                overload.acknowledged.lock().expect("no writer panics").push(began.elapsed());
            }
            429 | 503 => {
                overload.refused.lock().expect("no writer panics").push(began.elapsed());
                assert!(reply.headers().contains_key(RETRY_AFTER), "{reply:?}");
                let body: Value = serde_json::from_slice(reply.body()).expect("JSON");
                assert_eq!(body["outcome"], "not_applied");
                tokio::time::sleep(overload.pause).await;
            }
            // The write timed out, so its outcome is unknown. The next write settles it.
            504 => {}
            status => panic!("{key}: {status}: {:?}", reply.body()),
        }
    }
    acknowledged
}

/// Lets this many writers write until `enough` returns. Then reads every acknowledged write.
async fn write(
    cluster: &Cluster,
    leader: usize,
    writers: usize,
    overload: Overload,
    enough: impl AsyncFn(&Overload),
) -> Arc<Overload> {
    let overload = Arc::new(overload);
    let address = Address::parse(&cluster.url(leader)).expect("a URL");
    let spawn = |n| tokio::spawn(writer(overload.clone(), address.clone(), format!("storm/{n}")));
    let writers: Vec<_> = (0..writers).map(spawn).collect();
    enough(&overload).await;
    // Requests for operators are served during the overload, too.
    cluster.get(leader, "/status").await.expect(200);
    overload.over.store(true, Ordering::Relaxed);
    for (n, acknowledged) in join_all(writers).await.into_iter().enumerate() {
        let acknowledged = acknowledged.expect("a writer panicked");
        if acknowledged == 0 {
            continue;
        }
        let target = format!("/key/storm/{n}?consistency=linearizable");
        let found = cluster.get(leader, &target).await.expect(200).json()["value"].clone();
        let value: Option<u64> = found.as_str().and_then(|text| text.trim_start_matches('.').parse().ok());
        assert!(value >= Some(acknowledged), "storm/{n}: {acknowledged} was acknowledged, {found} is there");
    }
    overload
}

/// Overloads a cluster with this limit of concurrent requests, until both counts are reached.
async fn overload(served_at_once: usize, enough_refused: usize) -> Arc<Overload> {
    let served_at_once = served_at_once.to_string();
    let cluster =
        Cluster::started(3, &[LONGER_ELECTION_TIMEOUT, ("MAX_INFLIGHT_REQUESTS", &served_at_once)]).await;
    let baseline = Baseline::of(&cluster).await;
    let memory: Vec<Peak> = (0..3).map(|i| Peak::watch(cluster.pid(i))).collect();
    let writers = SERVED_AT_ONCE * TIMES;
    let overload =
        write(&cluster, baseline.leader(), writers, Overload::new(SHORT_PAUSE), async |overload| {
            eventually(WAIT_TIMEOUT * 3, || async {
                let now = overload.counts();
                if now.0 >= ENOUGH && now.1 >= enough_refused { Ok(()) } else { Err(format!("only {now:?}")) }
            })
            .await;
        })
        .await;
    expect_little_growth(&memory, MAX_OVERLOAD_BYTES);
    baseline.expect_undisturbed(&cluster, "the storm").await;
    cluster.wait_equal_hashes().await;
    overload
}

fn expect_little_growth(memory: &[Peak], limit: u64) {
    let grown: Vec<u64> = memory.iter().map(|peak| peak.growth() >> 20).collect();
    println!("additional MiB of each node: {grown:?}");
    assert!(memory.iter().all(|peak| peak.growth() < limit), "{grown:?} MiB more");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn ten_times_more_writers_than_are_served_are_refused_early() {
    let _exclusive = exclusive().await;
    let overload = overload(SERVED_AT_ONCE, ENOUGH).await;
    println!("acknowledged and refused: {:?}", overload.counts());
}

/// The counter-test: without the limit, there are no refusals.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn without_the_limit_the_same_writers_are_all_served() {
    let _exclusive = exclusive().await;
    let overload = overload(1_000_000, 0).await;
    assert_eq!(overload.counts().1, 0);
}

/// Lets this many writers write for `window`. The history is compacted meanwhile, so that growing memory means
/// held memory and not data.
async fn write_for(window: Duration, cluster: &Cluster, leader: usize, writers: usize) -> Arc<Overload> {
    write(cluster, leader, writers, Overload::new(PAUSE), async |overload| {
        tokio::time::sleep(WARMUP).await;
        for latencies in [&overload.acknowledged, &overload.refused] {
            latencies.lock().expect("no writer panics").clear();
        }
        let end = Instant::now() + window;
        while Instant::now() < end {
            tokio::time::sleep(COMPACT_INTERVAL).await;
            let status = cluster.status(leader).await.expect("the leader answers");
            let revision = status["revision"].as_u64().expect("a revision") - 1;
            // The node may refuse this request, as any write. The next compaction then removes more.
            let _ = cluster.send(leader, Request::post(format!("/v1/compact?revision={revision}"), "")).await;
        }
    })
    .await
}

fn p99(latencies: &Mutex<Vec<Duration>>) -> Duration {
    let mut sorted = latencies.lock().expect("no writer panics").clone();
    sorted.sort_unstable();
    sorted.get(sorted.len() * 99 / 100).copied().expect("some answers")
}

/// The limits of the latencies are ratios, so they hold on any machine that does nothing else.
#[tokio::test]
#[ignore = "needs an idle machine: .ci/full overload"]
async fn a_minute_of_overload_keeps_its_limits() {
    let window = Duration::from_secs(env_number("TEST_OVERLOAD_SECONDS", 60));
    let served_at_once = LONG_SERVED_AT_ONCE.to_string();
    let cluster =
        Cluster::started(3, &[DEFAULT_TIMEOUT, DEFAULT_SEGMENTS, ("MAX_INFLIGHT_REQUESTS", &served_at_once)])
            .await;
    let baseline = Baseline::of(&cluster).await;
    let calm = write_for(CALM, &cluster, baseline.leader(), LONG_SERVED_AT_ONCE).await;
    let memory: Vec<Peak> = (0..3).map(|i| Peak::watch(cluster.pid(i))).collect();
    let writers = LONG_SERVED_AT_ONCE * TIMES;
    let overload = write_for(window, &cluster, baseline.leader(), writers).await;
    expect_little_growth(&memory, MAX_LONG_OVERLOAD_BYTES);
    let (acknowledged, refused) = overload.counts();
    println!("acknowledged and refused: {acknowledged} and {refused} in {window:?}");
    let (before, now) = (p99(&calm.acknowledged), p99(&overload.acknowledged));
    println!("p99 of acknowledged writes: {now:?}, and {before:?} with a tenth of the writers");
    assert!(now <= before * MAX_LATENCY_RATIO);
    // Clients that come back too early wait for each other's responses. One turn answers all of them once.
    let (refusals, turn) =
        (p99(&overload.refused), window * writers as u32 / (acknowledged + refused) as u32);
    println!("p99 of refusals: {refusals:?}, one turn: {turn:?}");
    assert!(refusals <= turn * MAX_REFUSED_TURNS);
    baseline.expect_same_leader(&cluster, "the overload").await;
}

/// The term shows every election, however short it was, because terms never go back.
#[tokio::test]
#[ignore = "takes ten minutes: .ci/full soak"]
async fn a_healthy_cluster_under_load_elects_nobody() {
    let window = Duration::from_secs(env_number("TEST_SOAK_SECONDS", 600));
    let cluster = Cluster::started(3, &[DEFAULT_TIMEOUT, DEFAULT_SEGMENTS]).await;
    let baseline = Baseline::of(&cluster).await;
    let (urls, pids): (Vec<String>, Vec<u32>) = (0..3).map(|i| (cluster.url(i), cluster.pid(i))).unzip();
    let target = HttpTarget::new(&urls, Body::Json, None).expect("URLs");
    let load = Load { extent: Extent::Time(window), ..Load::default() };
    let outcome = bellwether_load::run(&target, &load, &pids, "soak").await.expect("the cluster answers");
    print!("{}", report::show(&outcome, Format::Table).expect("a table"));
    assert!(outcome.operations > 0 && outcome.errors == 0, "{outcome:?}");
    baseline.expect_same_leader(&cluster, "the load").await;
}

/// A connection that has served one request and stays open.
async fn idle(port: u16) -> Raw {
    let mut client = Raw::request(port, b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n").await;
    assert_eq!(client.read_head().await.status(), Some(200));
    client
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn thousands_of_idle_connections_are_cheap_and_block_no_client() {
    let _exclusive = exclusive().await;
    let room = usize::try_from(raise_open_files_limit().saturating_sub(OTHER_FILES)).unwrap_or(usize::MAX);
    let connections = IDLE_CONNECTIONS.min(room);
    println!("{connections} connections of {IDLE_CONNECTIONS}");
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let baseline = Baseline::of(&cluster).await;
    let (leader, pid) = (baseline.leader(), cluster.pid(baseline.leader()));
    let (files, memory) = (open_files(pid), resident_bytes(pid));
    let mut clients = Vec::new();
    while clients.len() < connections {
        let batch = (0..100.min(connections - clients.len())).map(|_| idle(cluster.port(leader)));
        clients.extend(join_all(batch).await);
    }
    let open = open_files(pid);
    assert!(open + OPEN_FILES_SLACK >= files + connections, "{open} files are open, {files} were before");
    let each = resident_bytes(pid).saturating_sub(memory) / connections as u64;
    println!("{each} bytes for one idle connection");
    assert!(each < MAX_IDLE_BYTES, "an idle connection costs {each} bytes");
    for i in 0..3 {
        cluster.put(leader, &format!("/key/{i}"), &json!(i).to_string()).await.expect(200);
        let target = format!("/key/{i}?consistency=linearizable");
        cluster.get(i, &target).await.expect_json(200, json!({"value": i}));
    }
    baseline.expect_undisturbed(&cluster, "idle connections").await;
    drop(clients);
    expect_files_given_back(pid, files).await;
}

async fn expect_files_given_back(pid: u32, before: usize) {
    eventually(WAIT_TIMEOUT, || async {
        let now = open_files(pid);
        if now <= before + OPEN_FILES_SLACK {
            Ok(())
        } else {
            Err(format!("{now} files open, {before} before"))
        }
    })
    .await;
}

/// A new client, which disconnects at once, disconnects in the middle of a request, or is served.
async fn new_client(port: u16, kind: usize) -> bool {
    let Ok(mut client) = Raw::connect(port).await else { return false };
    match kind {
        0 => false,
        1 => !client.send(b"GET /key/a HTT").await,
        _ => {
            client.send(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n").await;
            client.read_head().await.status() == Some(200)
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_new_connections_a_second_leave_nothing_behind() {
    let _exclusive = exclusive().await;
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let baseline = Baseline::of(&cluster).await;
    let (leader, pid) = (baseline.leader(), cluster.pid(baseline.leader()));
    let (files, memory) = (open_files(pid), Peak::watch(pid));
    let mut tick = tokio::time::interval(TICK);
    let mut served = 0;
    for n in 0..TICKS {
        tick.tick().await;
        let newcomers = (0..NEW_CLIENTS_PER_TICK).map(|kind| new_client(cluster.port(leader), kind % 4));
        served += join_all(newcomers).await.into_iter().filter(|served| *served).count();
        if n % 10 == 0 {
            cluster.put(leader, &format!("/key/{n}"), "1").await.expect(200);
        }
    }
    println!("{served} of {} served, {} MiB more", TICKS * NEW_CLIENTS_PER_TICK / 2, memory.growth() >> 20);
    assert!(served > 0, "nobody was served");
    expect_files_given_back(pid, files).await;
    assert!(memory.growth() < MAX_OVERLOAD_BYTES, "{} bytes", memory.growth());
    baseline.expect_undisturbed(&cluster, "new connections").await;
    cluster.wait_equal_hashes().await;
}

/// Some clients with large values can send more than a fast disk can write. They must wait for the disk.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn large_values_wait_for_the_disk() {
    let _exclusive = exclusive().await;
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let value = "x".repeat(1 << 20);
    let write = async |client: usize| {
        let etcd = Etcd::at(&cluster, client % 3);
        for number in 0..LARGE_VALUES {
            etcd.put(&format!("large/{client}/{number}"), &value, 0).await.expect("written");
        }
    };
    join_all((0..LARGE_WRITERS).map(write)).await;
    cluster.wait_equal_hashes().await;
}
