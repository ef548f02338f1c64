//! The HTTP API from the point of view of clients. Most tests use one node, and three if another node must
//! lead.

mod standard_clients;

use std::time::{Duration, Instant};

use http::Method;
use serde_json::json;

use crate::support::{Cluster, LONGER_ELECTION_TIMEOUT, Raw, Request, WAIT_TIMEOUT, eventually};

async fn one() -> Cluster {
    Cluster::started(1, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_condition_that_would_be_ignored_is_refused() {
    let node = one().await;
    node.put(0, "/key/a", "1").await.expect(200);
    node.ask(0, Request::delete("/v1/keys?prefix=a").header("if-match", "\"999\"")).await.expect(400);
    node.get(0, "/key/a").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_span_beyond_the_longest_one_is_refused() {
    one().await.get(0, "/v1/revision?at=18446744073709551615s1000ms").await.expect(400);
}

#[tokio::test(flavor = "multi_thread")]
async fn json_comes_back_as_sent() {
    let node = one().await;
    for sent in [
        "123456789012345678901234567890.10",
        "1e400",
        "-0",
        "{\"b\":1,\"a\":[true,null,\"\\u00e9\"]}",
        "\"\"",
        "null",
        "[]",
    ] {
        node.put(0, "/key/v", sent).await.expect(200);
        let text = node.get(0, "/key/v").await.expect(200).text();
        assert!(text.contains(&format!("\"value\":{sent}")), "{sent} came back in {text}");
    }
    for bad in ["", "{", "nul", "1 2", "'a'", "{\"a\":}", "1\u{feff}"] {
        let refused = node.put(0, "/key/v", bad).await;
        refused.expect_json(400, json!({"error": "Invalid JSON", "outcome": "not_applied"}));
    }
    let deep = "[".repeat(100_000);
    node.put(0, "/key/v", &deep).await.expect(400);
    node.get(0, "/key/v").await.expect_json(200, json!({"value": []}));
}

/// Programs on Windows save JSON in these forms.
#[tokio::test(flavor = "multi_thread")]
async fn json_with_a_byte_order_mark_is_stored_without_it() {
    let node = one().await;
    for body in [&b"\xef\xbb\xbf\"\xc3\xa9\"\r\n"[..], b"\xff\xfe\"\0\xe9\0\"\0\r\0\n\0"] {
        node.ask(0, Request::put("/key/v", body)).await.expect_json(200, json!({"value": "é"}));
        let raw = Request::get("/key/v").header("accept", "application/octet-stream");
        assert_eq!(node.ask(0, raw).await.expect(200).text(), "\"é\"");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_may_be_any_string() {
    let node = one().await;
    for (path, key) in [
        ("a/b/c", "a/b/c"),
        ("a%2Fb%2Fd", "a/b/d"),
        ("caf%C3%A9", "café"),
        ("%2541", "%41"),
        ("a+b%20c", "a+b c"),
        ("..%2F..%2Fetc", "../../etc"),
        ("%00", "\0"),
    ] {
        node.put(0, &format!("/key/{path}"), "1").await.expect_json(200, json!({"key": key}));
        node.get(0, &format!("/key/{path}")).await.expect_json(200, json!({"key": key, "value": 1}));
    }
    node.get(0, "/key/a%2Fb/c").await.expect(200);
    for bad in ["%", "%4", "%zz", "%ff", ""] {
        node.put(0, &format!("/key/{bad}"), "1").await.expect_json(400, json!({"outcome": "not_applied"}));
    }
    let longest = "k".repeat(4096);
    node.put(0, &format!("/key/{longest}"), "1").await.expect(200);
    let refused = node.put(0, &format!("/key/{longest}x"), "1").await;
    assert!(refused.status.is_client_error(), "{}", refused.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn conditional_writes() {
    let node = one().await;
    let put = |value: &str| Request::put("/key/c", value.to_owned());
    let first = node.ask(0, put("1").header("if-none-match", "*")).await.expect(200);
    let first = first.etag().expect("a write has an entity tag");
    node.ask(0, put("2").header("if-none-match", "*")).await.expect(412);
    let second = node.ask(0, put("2").header("if-match", format!("\"{first}\""))).await.expect(200);
    assert!(second.etag() > Some(first));
    let stale = node.ask(0, put("3").header("if-match", format!("\"{first}\""))).await;
    assert_eq!(stale.expect(412).json()["outcome"], "not_applied");
    let read = node.get(0, "/key/c").await.expect_json(200, json!({"value": 2}));
    assert_eq!(read.etag(), second.etag(), "a read's tag is the write's");
    for malformed in ["1", "\"x\"", "\"-1\"", "W/\"2\"", "\"99999999999999999999\""] {
        node.ask(0, put("4").header("if-match", malformed)).await.expect(400);
    }
    let delete = || Request::delete("/key/c");
    node.ask(0, delete().header("if-match", format!("\"{first}\""))).await.expect(412);
    let current = second.header("etag").expect("checked above").to_owned();
    node.ask(0, delete().header("if-match", current)).await.expect(200);
    node.ask(0, put("5").header("if-match", "*")).await.expect(412);
}

#[tokio::test(flavor = "multi_thread")]
async fn raw_bytes_in_and_out() {
    let node = one().await;
    let bytes: Vec<u8> = (0..=255).collect();
    let raw = "application/octet-stream";
    node.ask(0, Request::put("/key/raw", bytes.clone()).header("content-type", raw)).await.expect(200);
    let reply = node.ask(0, Request::get("/key/raw").header("accept", raw)).await.expect(200);
    assert_eq!(&reply.body[..], &bytes[..]);
    assert_eq!(reply.header("content-type"), Some(raw));
    node.get(0, "/key/raw").await.expect_json(200, json!({"encoding": "base64"}));
    node.ask(0, Request::put("/key/text", "héllo").header("content-type", raw)).await.expect(200);
    let shown = json!({"encoding": "text", "value": "héllo"});
    node.get(0, "/key/text").await.expect_json(200, shown);
}

/// `curl -C 5 -T file` sends the rest of a file, and `curl -H 'Content-Encoding: gzip'` a compressed one.
#[tokio::test(flavor = "multi_thread")]
async fn a_part_of_a_value_or_a_compressed_one_is_not_stored() {
    let node = one().await;
    let raw = |value: &'static str| Request::put("/key/v", value).header("content-type", "text/plain");
    node.ask(0, raw("\"whole\"")).await.expect(200);
    for (name, value, status) in [("content-range", "bytes 5-6/7", 400), ("content-encoding", "gzip", 415)] {
        let refused = node.ask(0, raw("12").header(name, value)).await;
        refused.expect_json(status, json!({"outcome": "not_applied"}));
    }
    node.get(0, "/key/v").await.expect_json(200, json!({"value": "whole"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_reply_is_json_and_open_to_browsers() {
    let node = one().await;
    for (method, path, status, error) in [
        (Method::GET, "/nothing", 404, "Not found"),
        (Method::GET, "/nothing/here", 404, "Not found"),
        (Method::GET, "/key/absent", 404, "Key not found"),
        (Method::DELETE, "/key/absent", 404, "Key not found"),
    ] {
        let reply = node.ask(0, Request::new(method, path)).await;
        assert_eq!(reply.header("access-control-allow-origin"), Some("*"), "{path}");
        reply.expect_json(status, json!({"error": error}));
    }
    let preflight = Request::new(Method::OPTIONS, "/key/a").header("origin", "http://localhost:3000");
    let reply = node.ask(0, preflight).await;
    assert!(reply.status.is_success(), "{}", reply.status);
    let allowed = reply.header("access-control-allow-methods").unwrap_or_default();
    assert!(["GET", "PUT", "DELETE"].iter().all(|m| allowed.contains(m)), "{allowed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn proxies_pass_on_streams_at_once() {
    let node = one().await;
    let body = r#"{"create_request":{"key":"YQ=="}}"#;
    let watch = format!("POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    for stream in ["GET /v1/events HTTP/1.1\r\nHost: a\r\n\r\n", &watch] {
        let mut client = Raw::request(node.port(0), stream.as_bytes()).await;
        let head = client.read_head().await.text();
        assert!(head.starts_with("HTTP/1.1 200") && head.contains("x-accel-buffering: no"), "{head}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_queries_are_refused() {
    let node = one().await;
    for query in [
        "consistency=strong",
        "min_revision=-1",
        "min_revision=x",
        "timeout=0",
        "timeout=never",
        "ack=most",
        "forward=maybe",
        "forwrad=true",
        "timeout=1s&timeout=2s",
        "timeout=%zz",
    ] {
        let request = Request::put(format!("/key/q?{query}"), "1");
        node.ask(0, request).await.expect_json(400, json!({"outcome": "not_applied"}));
    }
    node.get(0, "/key/q").await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_for_a_revision_is_bounded() {
    let node = one().await;
    let at = node.put(0, "/key/r", "1").await.expect(200).etag().expect("a tag");
    node.get(0, &format!("/key/r?min_revision={at}")).await.expect(200);
    let began = Instant::now();
    let late = node.get(0, &format!("/key/r?min_revision={}&timeout=200ms", at + 1)).await;
    assert!(late.status.is_server_error(), "{}", late.text());
    assert!(began.elapsed() < Duration::from_secs(3), "waited {:?}", began.elapsed());
    let waits = node.get(0, "/key/r?min_revision=1000000&timeout=1ms");
    assert!(waits.await.status.is_server_error());
}

/// A client may have this revision from another node that is ahead.
#[tokio::test(flavor = "multi_thread")]
async fn there_are_no_changes_after_a_revision_that_the_node_does_not_have() {
    let node = one().await;
    let at = node.put(0, "/key/a", "1").await.expect(200).etag().expect("a tag");
    let empty = |since: u64| json!({"revision": at, "next": since, "more": false, "changes": []});
    for since in [at, at + 1, u64::MAX] {
        node.get(0, &format!("/v1/changes?since={since}")).await.expect_json(200, empty(since));
    }
    let waits = format!("/v1/changes?since={0}&min_revision={0}&timeout=1ms", at + 1);
    node.get(0, &waits).await.expect(504);
}

/// The change is in the leader's log, and may still be committed.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_members_that_timed_out_is_unknown() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let leader = cluster.wait_leader().await;
    (0..3).filter(|i| *i != leader).for_each(|i| cluster.pause(i));
    let (name, url) = (cluster.name(leader), cluster.url(leader));
    let change = Request::put(format!("/v1/members/{name}?url={url}&timeout=300ms"), "");
    cluster.ask(leader, change).await.expect_json(504, json!({"outcome": "unknown"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_requests_are_refused() {
    let node = one().await;
    let fits = format!("\"{}\"", "v".repeat((1 << 20) - 2));
    node.put(0, "/key/large", &fits).await.expect(200);
    let oversize = format!("\"{}\"", "v".repeat(1 << 20));
    node.put(0, "/key/large", &oversize).await.expect_json(413, json!({"outcome": "not_applied"}));
    node.get(0, "/livez").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_s_routes() {
    let node = one().await;
    node.get(0, "/livez").await.expect(200);
    node.get(0, "/readyz").await.expect(200);
    node.put(0, "/key/a", "1").await.expect(200);
    let metrics = node.get(0, "/metrics").await.expect(200).text();
    assert!(metrics.contains("bellwether_"), "{metrics}");
    let hash = node.get(0, "/v1/state-hash").await.expect(200).json();
    assert!(hash["applied"].is_string() && hash["hash"].is_string(), "{hash}");
    let status = node.get(0, "/status").await.expect(200).json();
    for field in ["clusterId", "memberId", "revision", "members"] {
        assert!(!status[field].is_null(), "{field} of {status}");
    }
    assert_eq!(status["members"][0]["voter"], true, "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_forwards_or_redirects_when_asked() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    let follower = (leader + 1) % 3;

    cluster.put(follower, "/key/f", "1").await.expect_json(503, json!({"error": "Not the leader"}));
    // On a busy machine the new leader may still wait for its quorum. Then the write is refused, not lost.
    let forwarded = eventually(WAIT_TIMEOUT, || async {
        let reply = cluster.put(follower, "/key/f?forward=true", "1").await;
        if reply.status == 503 { Err(reply.text()) } else { Ok(reply) }
    })
    .await;
    let at = forwarded.expect_json(200, json!({"leaderId": cluster.name(leader)})).etag().expect("a tag");
    // A client reads its own writes from any node, with the revision of the write.
    let read = cluster.get(follower, &format!("/key/f?min_revision={at}")).await;
    read.expect_json(200, json!({"value": 1, "nodeRole": "follower"}));
    let read = cluster.get(follower, "/key/f?consistency=linearizable").await;
    read.expect_json(200, json!({"value": 1}));

    let redirect = cluster.put(follower, "/key/f?redirect=true", "2").await.expect(307);
    let location = redirect.header("location").expect("where to").to_owned();
    let prefix = cluster.url(leader);
    assert!(location.starts_with(&format!("{prefix}/key/f")), "{location}");
    let target = location.strip_prefix(&prefix).expect("checked above").to_owned();
    cluster.put(leader, &target, "2").await.expect(200);

    for ack in ["leader", "quorum", "all"] {
        let path = format!("/key/ack?ack={ack}");
        let reply = cluster.put(leader, &path, "1").await.expect(200);
        // A revision exists only after the write was applied, and `ack=leader` does not wait for that.
        assert!(reply.etag().is_some() || ack == "leader", "{ack}: {}", reply.text());
    }
    cluster.ask_until(follower, Request::get("/key/ack"), 200).await;
}
