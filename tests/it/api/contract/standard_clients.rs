//! Standard behaviour that browsers, proxies and scrapers expect.

use serde_json::json;

use super::one;
use crate::support::{Cluster, Raw, Request};

/// The request of a browser's `EventSource`.
fn event_source(target: &str, id: Option<&str>) -> String {
    let id = id.map(|id| format!("Last-Event-ID: {id}\r\n")).unwrap_or_default();
    format!("GET {target} HTTP/1.1\r\nHost: a\r\nAccept: text/event-stream\r\n{id}\r\n")
}

/// Reads the reply up to a text, and checks that `EventSource` would not give up.
async fn stream_until(port: u16, request: &str, end: &str) -> String {
    let mut raw = Raw::connect(port).await.expect("a connection");
    raw.send(request.as_bytes()).await;
    let is_over = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        text.contains(end) || text.contains("json")
    };
    let heard = raw.read_until(is_over).await;
    let text = heard.text();
    assert_eq!(heard.status(), Some(200), "{text}");
    for part in ["content-type: text/event-stream", "access-control-allow-origin: *", end] {
        assert!(text.contains(part), "{part:?} is missing in {text}");
    }
    text
}

fn id_in(stream: &str) -> Option<&str> {
    stream.lines().find_map(|line| line.strip_prefix("id: "))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_source_comes_back_after_a_temporary_refusal() {
    // One node of three cannot bootstrap the cluster.
    let cluster = Cluster::new(3, &[("REQUEST_TIMEOUT_MS", "200")]);
    cluster.start(0).await;
    cluster.get(0, "/v1/watch").await.expect(503);
    let stream = stream_until(cluster.port(0), &event_source("/v1/watch", Some("7")), "}\n\n").await;
    assert!(
        stream.contains("retry: 1000\nid: 7\nevent: error\n") && stream.contains("\"status\":503"),
        "{stream}"
    );

    let node = Cluster::started(1, &[("MAX_CONNECTIONS", "16")]).await;
    let mut others = Vec::new();
    loop {
        let mut raw = Raw::connect(node.port(0)).await.expect("a connection");
        raw.send(event_source("/v1/watch", None).as_bytes()).await;
        let heard = raw.read_until(|bytes| bytes.windows(2).any(|pair| pair == b"\n\n")).await;
        assert_eq!(heard.status(), Some(200), "{}", heard.text());
        if heard.text().contains("Too many connections") {
            break;
        }
        assert!(id_in(&heard.text()).is_some(), "a stream begins with its cursor: {}", heard.text());
        others.push(raw);
        assert!(others.len() < 100, "the node has no limit");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_source_is_notified_of_a_gap_and_continues() {
    let node = one().await;
    let mut at = 0;
    for value in ["1", "2", "3"] {
        at = node.put(0, "/key/a", value).await.expect(200).etag().expect("a revision");
    }
    node.ask(0, Request::post(format!("/v1/compact?revision={at}"), "")).await.expect(200);
    node.put(0, "/key/a", "4").await.expect(200);

    for (target, next) in
        [("/v1/watch?since=1", "event: change"), ("/v1/watch?since=1&initial=true", "event: key")]
    {
        let refusal = stream_until(node.port(0), &event_source(target, None), "}\n\n").await;
        assert!(refusal.contains("event: error") && refusal.contains("\"code\":\"compacted\""), "{refusal}");
        let stream = stream_until(node.port(0), &event_source(target, id_in(&refusal)), "\"value\":4").await;
        assert!(stream.contains(next) && !stream.contains("event: error"), "{stream}");
    }

    // Coming back would not help.
    node.ask(0, Request::get("/v1/watch?since=x").header("accept", "text/event-stream")).await.expect(400);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cache_may_answer_a_read_by_itself() {
    let node = one().await;
    let tag = format!("\"{}\"", node.put(0, "/key/a", "1").await.expect(200).etag().expect("a revision"));
    let paths = node.get(0, "/openapi.json").await.json()["paths"].take();
    let reads = paths.as_object().expect("paths").iter().filter(|(_, methods)| methods.get("get").is_some());
    let reads =
        reads.map(|(path, _)| path.split_once('{').map_or(path.clone(), |(start, _)| format!("{start}a")));
    let reads = reads.filter(|path| !["/v1/watch", "/v1/events"].contains(&path.as_str()));
    let others = [Request::get("/key/missing"), Request::get("/key/a").header("if-none-match", tag)];
    for request in reads.map(Request::get).chain(others) {
        let reply = node.ask(0, request).await;
        assert!(
            matches!(reply.header("cache-control"), Some("no-cache" | "no-store")),
            "{:?}",
            reply.headers
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_spelling_of_a_header_means_the_same() {
    let node = one().await;
    for (first, second, count) in [("k-1", "\"k-1\"", 1), ("\"k\\\"2\"", "k\"2", 2)] {
        for key in [first, second] {
            let request = Request::post("/v1/increment/n", "").header("idempotency-key", key);
            node.ask(0, request).await.expect_json(200, json!({"value": count}));
        }
    }

    let tag = format!("\"{}\"", node.get(0, "/key/n").await.etag().expect("a revision"));
    for (method, name, values, status) in [
        ("GET", "If-None-Match", ["\"1\"", &tag], 304),
        ("GET", "If-None-Match", ["\"1\",", "W/\"0\""], 200),
        ("PUT", "If-None-Match", ["*", "*"], 412),
        ("PUT", "If-Match", ["\"1\"", &tag], 400),
        ("PUT", "If-Match", [&tag, &tag], 200),
    ] {
        let lines = values.map(|value| format!("{name}: {value}\r\n")).concat();
        let request = format!(
            "{method} /key/n HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 1\r\n{lines}\r\n1"
        );
        let heard = Raw::exchange(node.port(0), request.as_bytes()).await;
        assert_eq!(heard.status(), Some(status), "{request}: {}", heard.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_have_the_format_that_the_scraper_asks_for() {
    let node = one().await;
    for (accept, is_plain) in [
        ("text/plain", true),
        ("text/plain;version=0.0.4;q=0.9,application/openmetrics-text;q=0.5", true),
        ("application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.2", false),
        ("*/*", false),
    ] {
        let reply = node.ask(0, Request::get("/metrics").header("accept", accept)).await.expect(200);
        let (kind, text) = (reply.header("content-type").expect("a type"), reply.text());
        assert_eq!(kind.starts_with("text/plain; version=0.0.4"), is_plain, "{accept}: {kind}");
        assert_eq!(text.contains("# TYPE etcd_mvcc_put_total counter"), is_plain, "{accept}");
        assert_eq!(text.ends_with("# EOF\n"), !is_plain, "{accept}");
    }
}
