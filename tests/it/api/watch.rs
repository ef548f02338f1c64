//! `/v1/watch` and the long poll of `/v1/changes`: a client gets each change once, in order, on any node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::support::{Cluster, Events, Raw, Request, Rng, WAIT_TIMEOUT, env_number, seed};

/// Rounds in which the leader is killed. `TEST_WATCH_ROUNDS=10` runs longer.
const DEFAULT_ROUNDS: u64 = 3;
/// Revisions that a watcher must have seen between two kills.
const REVISIONS_PER_ROUND: usize = 30;

async fn post(cluster: &Cluster, i: usize, target: &str, body: &Value) -> u64 {
    let reply = cluster.ask(i, Request::post(target, body.to_string())).await.expect(200);
    reply.json()["revision"].as_u64().expect("a revision")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_is_one_event_and_other_keys_only_move_the_cursor() {
    let node = Cluster::started(1, &[]).await;
    let put = async |key: &str| node.put(0, &format!("/key/{key}"), "1").await.expect(200).etag();
    put("a/1").await;
    let at = put("b").await.expect("a revision");
    let port = node.port(0);
    let mut watch = Events::open(port, "/v1/watch?prefix=a/&initial=true", None).await.expect("a stream");
    let key = watch.next().await.expect("the present key");
    assert_eq!((&key.name[..], &key.data["key"], &key.data["value"]), ("key", &json!("a/1"), &json!(1)));
    let current = watch.next().await.expect("the end of the present keys");
    assert_eq!((&current.name[..], &current.data), ("current", &json!({"revision": at})));
    assert_eq!(watch.cursor, Some(at));

    // Changes of other keys are no events, but the cursor moves on in a silent stream.
    let other = put("b").await.expect("a revision");
    watch.wait_cursor(other).await;

    let txn =
        json!({"then": [{"put": "a/1", "value": {"n": 2}}, {"put": "a/2", "value": 3}, {"delete": "b"}]});
    let changed = post(&node, 0, "/v1/txn", &txn).await;
    let deleted = node.delete(0, "/key/a%2F2").await.expect(200).json()["revision"].clone();
    let event = watch.next().await.expect("an event");
    assert_eq!((&event.name[..], watch.cursor), ("change", Some(changed)));
    assert_eq!(
        event.data,
        json!({"revision": changed, "changes": [
            {"type": "put", "key": "a/1", "value": {"n": 2}, "revision": changed, "createRevision": at - 1, "version": 2},
            {"type": "put", "key": "a/2", "value": 3, "revision": changed, "createRevision": changed, "version": 1},
        ]})
    );
    let event = watch.next().await.expect("an event");
    assert_eq!(event.data["changes"], json!([{"type": "delete", "key": "a/2", "revision": deleted}]));

    // The header says more than the URL, because browsers send it when they come back.
    let target = "/v1/watch?key=a%2F1&since=1&initial=true";
    let mut resumed = Events::open(port, target, Some(at)).await.expect("a stream");
    assert_eq!(resumed.next().await.expect("an event").data["revision"], changed);
}

#[tokio::test(flavor = "multi_thread")]
async fn history_that_is_gone_is_410() {
    let node = Cluster::started(1, &[]).await;
    let mut at = 0;
    for value in ["1", "2", "3"] {
        at = node.put(0, "/key/a", value).await.expect(200).etag().expect("a revision");
    }
    node.ask(0, Request::post(format!("/v1/compact?revision={at}"), "")).await.expect(200);
    for request in [
        Request::get("/v1/watch?key=a&since=1"),
        Request::get("/v1/watch?key=a").header("last-event-id", "1"),
        Request::get("/v1/changes?since=1&wait=1s"),
    ] {
        let expected = json!({"code": "compacted", "oldestRevision": at, "status": 410});
        node.ask(0, request).await.expect_json(410, expected);
    }
    for bad in ["key=a&prefix=b", "prefix=a&end=b", "since=x", "start=b&end=a", "revision=1"] {
        node.get(0, &format!("/v1/watch?{bad}")).await.expect(400);
    }
    let request = Request::get("/v1/watch").header("last-event-id", "first");
    node.ask(0, request).await.expect(400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_poll_ends_with_the_first_change_or_when_its_time_is_over() {
    let cluster = Arc::new(Cluster::started(3, &[]).await);
    let leader = cluster.wait_leader().await;
    let follower = (leader + 1) % 3;
    let put = async |key: &str| {
        cluster.put(leader, &format!("/key/{key}"), "1").await.expect(200).etag().expect("a revision")
    };
    let since = put("other").await;
    let poll = {
        let cluster = cluster.clone();
        let target = format!("/v1/changes?since={since}&prefix=jobs/&wait=60s");
        tokio::spawn(async move {
            cluster.ask(follower, Request::get(target).timeout(WAIT_TIMEOUT)).await.expect(200).json()
        })
    };
    // Changes of other keys do not end the wait.
    put("other").await;
    assert!(!poll.is_finished());
    let at = put("jobs%2F1").await;
    let reply = poll.await.expect("answered");
    assert_eq!((&reply["changes"][0]["key"], &reply["next"]), (&json!("jobs/1"), &json!(at)));

    let began = Instant::now();
    let silent = cluster.get(leader, &format!("/v1/changes?since={at}&key=jobs%2F1&wait=300ms")).await;
    silent.expect_json(200, json!({"changes": [], "more": false, "next": at}));
    assert!(began.elapsed() >= Duration::from_millis(300));
    cluster.get(leader, "/v1/changes?wait=601s").await.expect(400);
}

/// Writes keys through any node until the task is aborted. Some writes change several keys at one revision.
async fn write(cluster: Arc<Cluster>, mut rng: Rng) {
    for number in 0_u64.. {
        let node = rng.below(cluster.len());
        let key = format!("w/{}", rng.below(5));
        let request = match number % 4 {
            0 => {
                let then = json!([{"put": key, "value": number}, {"put": "w/both", "value": number}]);
                Request::post("/v1/txn?forward=true&timeout=2s", json!({ "then": then }).to_string())
            }
            1 => Request::delete(format!("/key/{key}?forward=true&timeout=2s")),
            _ => Request::put(format!("/key/{key}?forward=true&timeout=2s"), number.to_string()),
        };
        let _ = cluster.send(node, request.timeout(Duration::from_secs(3))).await;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A client that goes on at any node when its stream ends.
struct Watcher {
    cluster: Arc<Cluster>,
    rng: Rng,
    cursor: u64,
    stream: Option<Events>,
    seen: Vec<Value>,
}

impl Watcher {
    async fn see(&mut self, revisions: usize) {
        let goal = self.seen.len() + revisions;
        while self.seen.len() < goal {
            if self.stream.is_none() {
                let port = self.cluster.port(self.rng.below(self.cluster.len()));
                self.stream = Events::open(port, "/v1/watch?prefix=w/", Some(self.cursor)).await.ok();
            }
            let Some(stream) = &mut self.stream else { continue };
            match stream.next().await {
                Ok(event) if event.name == "change" => {
                    self.cursor = stream.cursor.expect("each change has an id");
                    self.seen.push(event.data);
                }
                Ok(_) | Err(_) => self.stream = None,
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_resumes_at_another_node_and_misses_nothing() {
    let _exclusive = crate::support::exclusive().await;
    let (rounds, seed) = (env_number("TEST_WATCH_ROUNDS", DEFAULT_ROUNDS), seed());
    println!(
        "reproduce: TEST_SEED={seed} TEST_WATCH_ROUNDS={rounds} cargo test --workspace --test it a_watch_goes_on"
    );
    let cluster = Arc::new(Cluster::started(3, &[]).await);
    let mut rng = Rng::new(seed);
    let begun = cluster.status(0).await.expect("answers")["revision"].as_u64().expect("a revision");
    let writer = tokio::spawn(write(cluster.clone(), Rng::new(rng.next())));
    let mut watcher =
        Watcher { cluster: cluster.clone(), rng, cursor: begun, stream: None, seen: Vec::new() };
    for _ in 0..rounds {
        watcher.see(REVISIONS_PER_ROUND).await;
        let leader = cluster.wait_leader().await;
        // The watcher must notice the kill, so it listens to this node.
        watcher.stream =
            Events::open(cluster.port(leader), "/v1/watch?prefix=w/", Some(watcher.cursor)).await.ok();
        cluster.kill9(leader);
        watcher.see(REVISIONS_PER_ROUND).await;
        cluster.start(leader).await;
    }
    writer.abort();

    // The history of the cluster says what the watcher must have seen.
    let target = format!("/v1/changes?since={begun}&prefix=w/&limit=10000&consistency=linearizable");
    let history = cluster.ask_until(0, Request::get(&target), 200).await.json();
    assert_eq!(history["more"], false, "the test writes less than a page");
    let upto = watcher.seen.last().expect("changes")["revision"].as_u64();
    let changes = history["changes"].as_array().expect("changes").iter();
    let expected: Vec<&Value> = changes.filter(|change| change["revision"].as_u64() <= upto).collect();
    let seen: Vec<&Value> =
        watcher.seen.iter().flat_map(|event| event["changes"].as_array().expect("changes")).collect();
    assert_eq!(seen, expected);
}

/// The next node may already have compacted the changes of other keys.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_moves_the_cursors_of_its_quiet_watches() {
    let node = Cluster::started(1, &[]).await;
    let before = node.put(0, "/key/other", "1").await.expect(200).etag().expect("a revision");
    let mut stream = Raw::request(node.port(0), b"GET /v1/watch?prefix=a/ HTTP/1.1\r\nHost: a\r\n\r\n").await;
    let poll = format!("GET /v1/changes?prefix=a/&since={before}&wait=60s HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut poll = Raw::request(node.port(0), poll.as_bytes()).await;
    node.wait_text(0, "/metrics", "bellwether_watchers 2").await;

    // A third watch shows when the change has reached all of them.
    let mut witness = Events::open(node.port(0), "/v1/watch?key=other", None).await.expect("a stream");
    let after = node.put(0, "/key/other", "2").await.expect(200).etag().expect("a revision");
    witness.next().await.expect("the change");
    node.stop(0).await;

    let (stream, poll) = (stream.read_until_closed().await.text(), poll.read_until_closed().await.text());
    assert!(stream.contains(&format!("id: {after}\n")), "{stream}");
    assert!(poll.contains(&format!("\"next\":{after}")), "{poll}");
}
