//! Members with a high RTT, or connected by a low-bandwidth or faulty link. `tests/conditions/network/run` measures the same on a
//! network of packets.

use std::time::Duration;

use rand::SeedableRng;
use rand::distr::{Alphanumeric, SampleString};
use rand::rngs::SmallRng;

use crate::support::{Certs, Cluster, ProxiedCluster, Request, Route, WAIT_TIMEOUT, eventually};

fn far(round_trip_ms: u64) -> Route {
    Route { round_trip: Duration::from_millis(round_trip_ms), ..Route::default() }
}

async fn eventually_writes(cluster: &Cluster, i: usize) {
    cluster.ask_until(i, Request::put("/key/a?forward=true", "1"), 200).await;
}

async fn elects_and_fails_over(policy: &str, first: usize) {
    let secrets = tempfile::tempdir().expect("a directory");
    let secret = secrets.path().join("secret");
    std::fs::write(&secret, "s".repeat(40)).expect("written");
    let env = [("ELECTION", policy), ("CLUSTER_SECRET_FILE", secret.to_str().expect("text"))];
    let cluster = Cluster::new(3, &env).with_tls(Certs::make(), None);
    let ProxiedCluster { cluster, .. } = &ProxiedCluster::start(cluster, far(300), None).await;
    assert_eq!(cluster.wait_leader().await, first, "{policy}: the first leader");
    eventually_writes(cluster, 1).await;

    // A follower measures the other follower, too.
    eventually(WAIT_TIMEOUT, || async {
        let status = cluster.status(1).await?;
        let round_trips = [0, 2].map(|i| status["members"][i]["roundTripMs"].as_f64());
        let measured = round_trips.iter().all(|ms| ms.is_some_and(|ms| (300.0..600.0).contains(&ms)));
        let lease_has_grown = status["electionTimeoutMs"].as_u64() >= Some(650);
        if measured && lease_has_grown { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    cluster.wait_text(1, "/metrics", "bellwether_round_trip_seconds{member=\"node-3\"} 0.").await;

    cluster.pause(first);
    cluster.wait_leader_other_than(first).await;
    eventually_writes(cluster, 1).await;
    cluster.get(1, "/key/a?consistency=linearizable").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a slow link: .ci/run slow"]
async fn default_settings_work_at_300_ms_with_tls_and_the_secret() {
    tokio::join!(
        elects_and_fails_over("raft", 0),
        elects_and_fails_over("lowest-id", 0),
        elects_and_fails_over("highest-id", 2),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_that_is_set_stays_and_the_node_says_if_it_is_too_short() {
    let ProxiedCluster { cluster, .. } =
        &ProxiedCluster::start(Cluster::new(3, &[]), far(320), Some(350)).await;
    let ready = cluster.wait_text(1, "/readyz", "set BELLWETHER_ELECTION_TIMEOUT_MS=").await;
    assert!(ready.contains("the round trip between members is"), "{ready}");
    assert_eq!(cluster.status(1).await.expect("it answers")["electionTimeoutMs"], 350);
    cluster.wait_logged(1, "set BELLWETHER_ELECTION_TIMEOUT_MS=").await;
}

/// The writes during the transfer would push the entries after the snapshot out of the log several times.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a slow link: .ci/run slow"]
async fn a_wiped_member_behind_a_low_bandwidth_link_needs_one_snapshot() {
    let env = [("LOG_KEEP_ENTRIES", "5"), ("SNAPSHOT_EVERY_ENTRIES", "10")];
    let net = ProxiedCluster::start(Cluster::new(3, &env), Route::default(), Some(3000)).await;
    let cluster = &net.cluster;
    let leader = cluster.wait_leader().await;
    let wiped = (leader + 1) % 3;
    let mut rng = SmallRng::seed_from_u64(1);
    for i in 0..40 {
        let value = format!("\"{}\"", Alphanumeric.sample_string(&mut rng, 100_000));
        cluster.put(leader, &format!("/key/large-{i}"), &value).await.expect(200);
    }

    cluster.kill9(wiped);
    cluster.wipe(wiped);
    net.proxies[wiped].set(Route { bytes_per_second: Some(500e3), ..Route::default() });
    let writing = async {
        loop {
            cluster.put(leader, "/key/small", "1").await.expect(200);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let catching_up = async {
        net.start_node(wiped).await;
        cluster.wait_text(wiped, "/readyz", " s left").await;
        cluster.wait_text(leader, "/status", "\"secondsLeft\"").await;
        cluster.wait_text(wiped, "/status", "\"ready\":true").await;
    };
    tokio::select! { _ = writing => {}, () = catching_up => {} }

    let log = |i| cluster.log(i);
    assert_eq!(log(leader).matches("sending a snapshot").count(), 1, "{}", log(leader));
    assert!(log(leader).contains("MB/s"), "no progress in the log: {}", log(leader));
    assert!(!log(wiped).contains("does not answer at"), "it looks for its former self: {}", log(wiped));
    cluster.wait_equal_hashes().await;
}

/// The two near members commit hundreds of entries in each round trip to the third.
#[tokio::test(flavor = "multi_thread")]
async fn a_distant_member_is_replaced_and_leads_again_under_load() {
    let cluster = Cluster::new(3, &[("ELECTION", "highest-id")]);
    let net = ProxiedCluster::start(cluster, Route::default(), Some(3000)).await;
    let cluster = &net.cluster;
    let wiped = cluster.wait_leader().await;
    cluster.kill9(wiped);
    cluster.wipe(wiped);
    net.proxies[wiped].set(far(300));
    let leader = cluster.wait_leader_other_than(wiped).await;

    let write = async |_| loop {
        cluster.put(leader, "/key/a?forward=true", "1").await;
    };
    let catching_up = async {
        net.start_node(wiped).await;
        cluster.wait_text(wiped, "/status", "\"role\":\"leader\"").await;
    };
    tokio::select! { _ = futures::future::join_all((0..4).map(write)) => {}, () = catching_up => {} }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_large_packets_are_lost_is_replaced() {
    // Under this policy, the node would take the leadership back if it did not decline it.
    let cluster = Cluster::new(3, &[("ELECTION", "highest-id")]);
    let ProxiedCluster { cluster, proxies, .. } =
        &ProxiedCluster::start(cluster, Route::default(), Some(1000)).await;
    let old = cluster.wait_leader().await;
    cluster.put(old, "/key/a?ack=all", "1").await.expect(200);

    let black_hole = Route { largest_packet_bytes: Some(4000), ..Route::default() };
    (0..3).filter(|i| *i != old).for_each(|i| proxies[i].set(black_hole));
    let large = format!("\"{}\"", "x".repeat(20_000));
    cluster.put(old, "/key/large?timeout=100ms", &large).await.expect(504);
    let new = cluster.wait_leader_other_than(old).await;
    eventually_writes(cluster, new).await;
    cluster.wait_text(old, "/readyz", "Check the MTU").await;

    proxies.iter().for_each(|proxy| proxy.set(Route::default()));
    cluster.wait_text(old, "/status", "\"role\":\"leader\"").await;
}
