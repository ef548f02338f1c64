//! Slow clients: some send byte by byte, some are silent or half closed, and some never read. The tests also
//! open very many connections, which must not take what members and normal clients need.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use tokio::task::JoinHandle;

use crate::support::{
    Baseline, Cluster, LONGER_ELECTION_TIMEOUT, Peak, Raw, Request, Settings, WAIT_TIMEOUT, Workload,
    eventually, exclusive, open_files, raise_open_files_limit, skip,
};

/// The number of slow clients of each kind, at the leader.
const SLOW_CLIENTS: usize = 50;
/// A value near the largest size. Together, the replies to its readers far exceed the budget for replies.
const LARGE_VALUE_BYTES: usize = 1_000_000;
const STALLED_READERS: usize = 600;
const LONG_PAGES: usize = 100;
/// Limit of additional memory: the 256 MiB for replies, and memory for running reads and the allocator.
const MAX_GROWTH_BYTES: u64 = (256 + 128) << 20;
/// Limit of additional memory for long pages that clients read. They are copied once more.
const MAX_PAGES_BYTES: u64 = (256 + 256) << 20;
/// The number of bodies that never end, which is far more than their budget allows.
const ENDLESS_BODIES: usize = 300;
/// The limit of open files for the process in one test, and the number of connections to its node.
const FEW_FILES: u64 = 512;
const MANY_CONNECTIONS: usize = 700;

async fn connect(port: u16) -> Raw {
    Raw::connect(port).await.expect("the node listens")
}

/// The first bytes of each kind of slow client. No more bytes follow.
fn partial_requests() -> Vec<(&'static str, Vec<u8>)> {
    let put = "PUT /key/never HTTP/1.1\r\nHost: a\r\n";
    vec![
        ("silent", Vec::new()),
        ("half a head", b"GET /key/a HTTP/1.1\r\nHo".to_vec()),
        ("half a preface", b"PRI * HT".to_vec()),
        ("a preface alone", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec()),
        ("half a body", format!("{put}Content-Length: 100\r\n\r\n\"half").into_bytes()),
        ("half a chunk", format!("{put}Transfer-Encoding: chunked\r\n\r\n64\r\n\"half").into_bytes()),
    ]
}

/// Clients that stall within a request are cut off after the timeout of that step, and others may stay as long as
/// an idle connection.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn slow_clients_are_cut_off_while_others_are_served() {
    let _exclusive = exclusive().await;
    let cluster = Arc::new(Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await);
    let baseline = Baseline::of(&cluster).await;
    let port = cluster.port(baseline.leader());
    let (mut slow, mut drips) = (Vec::new(), Vec::new());
    for (description, beginning) in partial_requests() {
        for n in 0..SLOW_CLIENTS {
            let mut client = connect(port).await;
            client.send(&beginning).await;
            if n % 5 == 0 {
                client.half_close().await;
            }
            slow.push((description, client));
        }
    }
    for _ in 0..SLOW_CLIENTS {
        drips.push(tokio::spawn(drip(port)));
    }
    let workload = Workload::start(&cluster, Settings { seed: 1, clients: 4 });
    workload.wait_progress(300).await;
    for drip in drips {
        assert!(drip.await.expect("no panic"), "a dripped head was never cut off");
    }
    for (description, client) in slow {
        // An HTTP/2 connection without a request is idle, which may last longer.
        if !description.contains("preface") {
            let mut client = client;
            assert!(client.read_until_closed().await.closed, "{description}: never cut off");
        }
    }
    workload.finish().await;
    baseline.expect_undisturbed(&cluster, "slow clients").await;
    cluster.wait_equal_hashes().await;
    cluster.get(baseline.leader(), "/key/never").await.expect(404);
}

/// Sends a request head byte by byte. Returns true when the server closes the connection.
async fn drip(port: u16) -> bool {
    let mut client = connect(port).await;
    client.send(b"GET /key/a HTTP/1.1\r\nX: ").await;
    eventually(WAIT_TIMEOUT, || {
        let client = &mut client;
        let sent = futures::executor::block_on(async { client.send(b"x").await });
        std::future::ready(if sent { Err("still open".to_owned()) } else { Ok(true) })
    })
    .await
}

/// Replies that no client reads take no more memory than their budget, and small reads still work.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn replies_that_nobody_reads_are_bounded() {
    let _exclusive = exclusive().await;
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let leader = cluster.wait_leader().await;
    let large = json!("v".repeat(LARGE_VALUE_BYTES)).to_string();
    for n in 0..8 {
        cluster.put(leader, &format!("/key/large/{n}"), &large).await.expect(200);
    }
    cluster.put(leader, "/key/small", "1").await.expect(200);
    let baseline = Baseline::of(&cluster).await;
    let memory = Peak::watch(cluster.pid(leader));
    let mut deaf = Vec::new();
    for n in 0..STALLED_READERS {
        let mut reader = connect(cluster.port(leader)).await;
        let target = if n % 2 == 0 { "/key/large/1" } else { "/v1/keys?prefix=large/" };
        reader.send(format!("GET {target} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).await;
        deaf.push(reader);
    }
    let refusal = eventually(WAIT_TIMEOUT, || async {
        let reply = cluster.get(leader, "/v1/keys?prefix=large/").await;
        if reply.status == 429 { Ok(reply) } else { Err(format!("{}", reply.status)) }
    })
    .await;
    assert!(refusal.header("retry-after").is_some(), "{refusal:?}");
    cluster.get(leader, "/key/small?consistency=linearizable").await.expect(200);
    cluster.put(leader, "/key/small", "2").await.expect(200);
    let grown = memory.growth();
    assert!(grown < MAX_GROWTH_BYTES, "{} MiB for replies that nobody reads", grown >> 20);
    println!("{STALLED_READERS} deaf readers: {} MiB", grown >> 20);
    drop(deaf);
    // The memory is free again.
    cluster.ask_until(leader, Request::get("/v1/keys?prefix=large/"), 200).await;
    baseline.expect_undisturbed(&cluster, "deaf readers").await;
}

/// Pages grow a few at a time. A client gets 429 only while others are slow to read theirs.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn many_long_pages_at_once_are_bounded() {
    let _exclusive = exclusive().await;
    let cluster = Cluster::started(1, &[]).await;
    let large = json!("v".repeat(LARGE_VALUE_BYTES)).to_string();
    for n in 0..8 {
        cluster.put(0, &format!("/key/large/{n}"), &large).await.expect(200);
    }
    let memory = Peak::watch(cluster.pid(0));
    let pages = (0..LONG_PAGES).map(|_| {
        eventually(WAIT_TIMEOUT, || async {
            // The last page waits for all others, which are 800 MB.
            let request = Request::get("/v1/keys?prefix=large/").timeout(WAIT_TIMEOUT);
            let reply = cluster.ask(0, request).await;
            if reply.status == 429 {
                return Err(reply.text());
            }
            assert!(reply.expect(200).text().len() > 8 * LARGE_VALUE_BYTES);
            Ok(())
        })
    });
    join_all(pages).await;
    let grown = memory.growth();
    assert!(grown < MAX_PAGES_BYTES, "{} MiB for pages", grown >> 20);
    println!("{LONG_PAGES} long pages: {} MiB", grown >> 20);
}

/// Bodies that never end take no more memory than their budget, and small writes still work.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn bodies_that_never_end_are_bounded() {
    let _exclusive = exclusive().await;
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let baseline = Baseline::of(&cluster).await;
    let (leader, memory) = (baseline.leader(), Peak::watch(cluster.pid(baseline.leader())));
    let head = "PUT /key/never HTTP/1.1\r\nHost: a\r\nContent-Length: 1500000\r\n\r\n";
    let body = [head.as_bytes(), &vec![b'1'; 1_400_000]].concat();
    let mut clients = Vec::new();
    for _ in 0..ENDLESS_BODIES {
        let mut client = connect(cluster.port(leader)).await;
        client.send(&body).await;
        clients.push(client);
    }
    let mut refused = 0;
    for client in &mut clients {
        let heard = client.read_head().await;
        match heard.status() {
            Some(429) => refused += 1,
            status => assert!(heard.closed || status == Some(408), "{heard:?}"),
        }
    }
    assert!(refused > 0, "no body was refused: the budget never ran out");
    let grown = memory.growth();
    assert!(grown < MAX_GROWTH_BYTES, "{} MiB for bodies", grown >> 20);
    println!("{refused} of {ENDLESS_BODIES} bodies refused, {} MiB", grown >> 20);
    cluster.put(leader, "/key/small", "1").await.expect(200);
    baseline.expect_undisturbed(&cluster, "endless bodies").await;
    cluster.get(leader, "/key/never").await.expect(404);
}

/// Unknown clients that open more connections than a node accepts, and send nothing. Each closed connection
/// is opened again.
struct IdleConnections {
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl IdleConnections {
    fn at(port: u16, strangers: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stranger = |_| {
            let stop = stop.clone();
            tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    // The connection may be refused for a moment, for example while the node restarts.
                    let Ok(mut silent) = Raw::connect(port).await else {
                        tokio::time::sleep(Duration::from_millis(50)).await;
                        continue;
                    };
                    silent.read_until_closed().await;
                }
            })
        };
        Self { tasks: (0..strangers).map(stranger).collect(), stop }
    }
}

impl Drop for IdleConnections {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Every node has more unknown connections than its limit. A node that restarts must still reach the other
/// members, and they must reach it.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_rejoins_despite_a_flood_of_idle_connections() {
    let _exclusive = exclusive().await;
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT, ("MAX_CONNECTIONS", "16")]).await;
    let leader = cluster.wait_leader().await;
    let follower = (leader + 1) % 3;
    let crowds: Vec<IdleConnections> = (0..3).map(|i| IdleConnections::at(cluster.port(i), 250)).collect();
    for i in [leader, follower] {
        eventually(WAIT_TIMEOUT, || async {
            let open = open_files(cluster.pid(i));
            if open > 144 { Ok(()) } else { Err(format!("{open} files open: no crowd yet")) }
        })
        .await;
    }
    cluster.kill9(follower);
    // Only this node uses the port, so the test does not wait until the node answers through the crowd.
    cluster.spawn(follower);
    eventually(WAIT_TIMEOUT, || async {
        let log = cluster.log(follower);
        let lives = log.matches("Store Node listening").count();
        let following = log.rsplit("Store Node listening").next().unwrap_or_default().contains("Following");
        if lives == 2 && following {
            Ok(())
        } else {
            Err(format!("{}'s log:\n{log}", cluster.name(follower)))
        }
    })
    .await;
    drop(crowds);
    cluster.wait_leader().await;
    cluster.put(leader, "/key/after", "1").await.expect(200);
    cluster.wait_equal_hashes().await;
}

/// Connections are open files. Clients get only the files that the process can spare, so that the log can
/// still create its next segments.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn connections_leave_the_log_the_files_it_needs() {
    let _exclusive = exclusive().await;
    if raise_open_files_limit() < 4 * MANY_CONNECTIONS as u64 {
        return skip(&format!("this process may open only {} files", raise_open_files_limit()));
    }
    let cluster = Cluster::new(1, &[("LOG_SEGMENT_BYTES", "65536")]).with_max_files(FEW_FILES);
    cluster.start_all().await;
    cluster.wait_leader().await;
    let log = cluster.log(0);
    assert!(log.contains("may open only 512 files"), "{log}");
    let mut crowd = Vec::new();
    for _ in 0..MANY_CONNECTIONS {
        crowd.push(connect(cluster.port(0)).await);
    }
    let value = json!("v".repeat(10_000)).to_string();
    for n in 0..100 {
        // The crowd is cut off after ten seconds of silence. Until then, clients get a 503.
        cluster.send_until(0, Request::put(format!("/key/{n}"), value.clone()), 200).await;
    }
    assert!(cluster.runs(0), "the node ended");
    drop(crowd);
}
