//! `Idempotency-Key`: a client that got no response sends its request again, to any node, and the request takes effect
//! once. `/v1/increment` shows each request that does not.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use http::Method;
use serde_json::json;

use crate::support::{Cluster, Reply, Request, Rng, WAIT_TIMEOUT, env_number, seed, wait_count};

/// `TEST_KILLS=50` runs longer.
const DEFAULT_KILLS: u64 = 10;
const CLIENTS: u64 = 8;
/// Requests that are sent again before the test ends.
const RETRIES: u64 = 1000;
/// The longest time for which a client waits when it wants to miss the response.
const MAX_ABANDON_MS: usize = 30;

#[derive(Default)]
struct Tally {
    stop: AtomicBool,
    /// Increments that were answered.
    done: AtomicU64,
    retries: AtomicU64,
}

fn increment(key: &str) -> Request {
    Request::post("/v1/increment/counter?forward=true&timeout=2s", "").header("idempotency-key", key)
}

/// Adds 1 to the counter. The first requests are given up before their response can come, and the last one is repeated
/// until there is a response.
async fn add_one(cluster: &Cluster, rng: &mut Rng, key: &str, tally: &Tally) -> Reply {
    for _ in 0..=rng.below(2) {
        let impatience = Duration::from_millis(rng.below(MAX_ABANDON_MS) as u64);
        let _ = cluster.send(rng.below(3), increment(key).timeout(impatience)).await;
        tally.retries.fetch_add(1, Ordering::Relaxed);
    }
    loop {
        match cluster.send(rng.below(3), increment(key).timeout(Duration::from_secs(3))).await {
            Ok(reply) if reply.status == 200 => return reply,
            Ok(reply) if reply.status.is_client_error() && reply.status != 429 => {
                panic!("{}: {}", reply.status, reply.text())
            }
            Ok(_) | Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
        tally.retries.fetch_add(1, Ordering::Relaxed);
    }
}

/// Counts until the test stops it. Returns the values that its requests were answered with.
async fn count(cluster: Arc<Cluster>, mut rng: Rng, client: u64, tally: Arc<Tally>) -> Vec<u64> {
    let mut values = Vec::new();
    while !tally.stop.load(Ordering::Relaxed) {
        let key = format!("client-{client}/{}", values.len());
        let first = add_one(&cluster, &mut rng, &key, &tally).await;
        // A request after the response gets the same response.
        let again = add_one(&cluster, &mut rng, &key, &tally).await;
        assert_eq!(again.json(), first.json());
        assert_eq!(again.header("idempotent-replay"), Some("true"));
        values.push(first.json()["value"].as_u64().expect("a number"));
        tally.done.fetch_add(1, Ordering::Relaxed);
    }
    values
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn blind_retries_take_effect_once_while_leaders_are_killed() {
    let _exclusive = crate::support::exclusive().await;
    let (kills, seed) = (env_number("TEST_KILLS", DEFAULT_KILLS), seed());
    println!(
        "reproduce: TEST_SEED={seed} TEST_KILLS={kills} cargo test --workspace --test it blind_retries -- --ignored"
    );
    let cluster = Arc::new(Cluster::started(3, &[]).await);
    let (mut rng, tally) = (Rng::new(seed), Arc::new(Tally::default()));
    let clients: Vec<_> = (0..CLIENTS)
        .map(|client| tokio::spawn(count(cluster.clone(), Rng::new(rng.next()), client, tally.clone())))
        .collect();
    let progress = async |count: &AtomicU64, goal: u64| {
        wait_count(WAIT_TIMEOUT * 4, goal, || count.load(Ordering::Relaxed)).await;
    };
    for _ in 0..kills {
        progress(&tally.done, tally.done.load(Ordering::Relaxed) + CLIENTS).await;
        let leader = cluster.wait_leader().await;
        cluster.kill9(leader);
        progress(&tally.done, tally.done.load(Ordering::Relaxed) + CLIENTS).await;
        cluster.start(leader).await;
    }
    progress(&tally.retries, RETRIES).await;
    tally.stop.store(true, Ordering::Relaxed);
    let mut values = BTreeSet::new();
    for client in clients {
        for value in client.await.expect("no answer was wrong") {
            assert!(values.insert(value), "two requests were answered with {value}");
        }
    }
    let (done, retries) = (values.len() as u64, tally.retries.load(Ordering::Relaxed));
    println!("{done} increments, {retries} retries");
    assert_eq!(values.last(), Some(&done), "each increment took effect once");
    let read = cluster.get(cluster.wait_leader().await, "/key/counter?consistency=linearizable").await;
    read.expect_json(200, json!({ "value": done }));
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_write_can_have_a_key() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    cluster.get(leader, "/status").await.expect_json(200, json!({"idempotencyKeys": true}));
    let requests = [
        Request::put("/key/a?forward=true", "1").header("if-none-match", "*"),
        Request::put("/key/session?forward=true&ttl=100s", "1"),
        Request::post("/v1/increment/n?forward=true&by=5", ""),
        Request::post("/v1/txn?forward=true", json!({"then": [{"put": "b", "value": 1}]}).to_string()),
        Request::delete("/key/a?forward=true"),
        Request::delete("/v1/keys?forward=true&prefix=b"),
        Request::post("/v1/leases?ttl=100s", ""),
        Request::post("/v1/locks/jobs?ttl=100s", ""),
    ];
    for (number, request) in requests.into_iter().enumerate() {
        let request = request.header("idempotency-key", format!("key-{number}"));
        let first = cluster.ask(leader, request.clone()).await.expect(200);
        assert_eq!(first.header("idempotent-replay"), None, "{request:?}");
        let again = cluster.ask((leader + 1) % 3, request.clone()).await.expect(200);
        let facts = |reply: &Reply| {
            let mut reply = reply.json();
            let fields = reply.as_object_mut().expect("an object");
            // The members that had the write on disk when the node answered.
            fields.remove("acked");
            if fields.contains_key("fencingToken") {
                // The revision of the store, in which a repetition takes over the place in the queue.
                fields.remove("revision");
            }
            reply
        };
        assert_eq!(facts(&again), facts(&first), "{request:?}");
        let is_lock = first.json()["fencingToken"].is_number();
        assert_eq!(again.header("idempotent-replay"), (!is_lock).then_some("true"), "{request:?}");
    }
    cluster.get(leader, "/key/n").await.expect_json(200, json!({"value": 5}));

    let other = Request::post("/v1/increment/n?by=6", "").header("idempotency-key", "key-2");
    cluster.ask(leader, other).await.expect_json(422, json!({"outcome": "not_applied"}));
    for bad in ["", "two words", &"k".repeat(256)] {
        let request = Request::post("/v1/increment/n", "").header("idempotency-key", bad);
        cluster.ask(leader, request).await.expect_json(400, json!({"outcome": "not_applied"}));
    }
    let unsupported = Request::new(Method::POST, "/v1/compact?revision=2").header("idempotency-key", "k");
    cluster.ask(leader, unsupported).await.expect(400);
    cluster.get(leader, "/key/n").await.expect_json(200, json!({"value": 5}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_is_right_with_a_hundred_writers() {
    let cluster = Arc::new(Cluster::started(3, &[]).await);
    let writers: Vec<_> = (0..100)
        .map(|i| {
            let cluster = cluster.clone();
            tokio::spawn(async move {
                for _ in 0..5 {
                    let request = Request::post("/v1/increment/n?forward=true", "").timeout(WAIT_TIMEOUT);
                    cluster.ask(i % 3, request).await.expect(200);
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.expect("answered");
    }
    let leader = cluster.wait_leader().await;
    cluster.get(leader, "/key/n").await.expect_json(200, json!({"value": 500, "version": 500}));
    let by =
        async |query: &str| cluster.ask(leader, Request::post(format!("/v1/increment/n{query}"), "")).await;
    by("?by=-501").await.expect_json(200, json!({"success": true, "key": "n", "value": -1}));
    by("?by=9223372036854775807").await.expect_json(200, json!({"value": i64::MAX - 1}));
    by("?by=2").await.expect_json(409, json!({"outcome": "not_applied"}));
    by("?by=1.5").await.expect(400);
    cluster.put(leader, "/key/n", "\"text\"").await.expect(200);
    by("").await.expect_json(409, json!({"outcome": "not_applied"}));
    cluster.get(leader, "/key/n").await.expect_json(200, json!({"value": "text"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn history_shows_each_version_with_its_time() {
    let node = Cluster::started(1, &[]).await;
    let mut revisions = Vec::new();
    for value in ["1", "2"] {
        revisions.push(node.put(0, "/key/a", value).await.expect(200).etag().expect("a revision"));
    }
    node.put(0, "/key/other", "1").await.expect(200);
    let deleted = node.delete(0, "/key/a").await.expect(200).json()["revision"].clone();
    let again = node.put(0, "/key/a", "3").await.expect(200).etag().expect("a revision");
    let history =
        node.get(0, "/v1/history/a").await.expect_json(200, json!({"key": "a", "more": false})).json();
    let versions = history["versions"].as_array().expect("versions");
    let facts: Vec<_> = versions.iter().map(|it| (&it["revision"], &it["value"], &it["deleted"])).collect();
    let null = json!(null);
    let expected = [
        (&json!(again), &json!(3), &null),
        (&deleted, &null, &json!(true)),
        (&json!(revisions[1]), &json!(2), &null),
        (&json!(revisions[0]), &json!(1), &null),
    ];
    assert_eq!(facts, expected);
    for version in versions {
        let time = version["time"].as_str().expect("a time");
        assert!(time.len() == 20 && time.ends_with('Z'), "{time}");
    }
    let page = node.get(0, &format!("/v1/history/a?limit=1&before={deleted}")).await.expect(200).json();
    assert_eq!((&page["versions"][0]["value"], &page["more"]), (&json!(2), &json!(true)));
    node.get(0, "/v1/history/absent").await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_repetition_replaces_no_newer_value_of_an_election() {
    let node = Cluster::started(1, &[]).await;
    let send = async |request: Request, key: &str| node.ask(0, request.header("idempotency-key", key)).await;
    let first = Request::post("/v1/elections/e?ttl=600s", "1");
    let lease =
        send(first.clone(), "a").await.expect(200).json()["lease"].as_str().expect("a lease").to_owned();
    let own = format!("/v1/elections/e?lease={lease}");
    let requests = [(first, "a"), (Request::post(&own, "2"), "b"), (Request::put(&own, "3"), "c")];

    for (value, (request, key)) in (1..).zip(&requests) {
        send(request.clone(), key).await.expect(200);
        node.get(0, "/v1/elections/e").await.expect_json(200, json!({"value": value}));
    }
    node.put(0, &own, "4").await.expect(200);
    for (request, key) in requests {
        send(request, key).await.expect(200);
        node.get(0, "/v1/elections/e").await.expect_json(200, json!({"value": 4}));
    }

    send(Request::post("/v1/elections/other?ttl=600s", "1"), "a").await.expect(422);
    send(Request::post(&own, "5"), "b").await.expect(422);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reused_key_leaves_the_lease_of_the_first_put() {
    let node = Cluster::started(1, &[]).await;
    let put = |value: &'static str| Request::put("/key/a?ttl=600s", value).header("idempotency-key", "k");
    node.ask(0, put("1")).await.expect(200);
    node.ask(0, put("2")).await.expect(422);
    node.get(0, "/key/a").await.expect_json(200, json!({"value": 1}));
}
