//! etcd's services over JSON, like etcd's own gateway, and the requests of etcd's HTTP/2 clients.

use serde_json::{Value, json};

use crate::support::{Cluster, Raw, Request};

/// A key and a value, as base64.
const PUT: &str = r#"{"key":"YQ==","value":"MQ=="}"#;
const KEY: &str = r#"{"key":"YQ=="}"#;

#[tokio::test(flavor = "multi_thread")]
async fn json_is_read_as_etcd_reads_it() {
    let cluster = Cluster::started(1, &[]).await;
    // Encoders for mail insert line breaks into base64.
    cluster.post(0, "/v3/kv/put", "{\"key\":\"YQ==\\r\\n\",\"value\":\"MQ==\\n\"}").await.expect(200);
    for (body, status) in [
        (KEY, 200),
        (r#"{"key":"YQ==","limit":1e0}"#, 200),
        (r#"{"key":"YQ=="} and more"#, 200),
        (r#"{"key":"YQ==","key":"Yg=="}"#, 400),
        (r#"{"key":"YQ==","sort_order":7}"#, 400),
        (r#"{"key":"?"}"#, 400),
    ] {
        let reply = cluster.post(0, "/v3/kv/range", body).await;
        assert_eq!(reply.status, status, "{body}: {}", reply.text());
        if status == 200 {
            assert_eq!(reply.json()["kvs"][0]["value"], json!("MQ=="), "{body}");
        }
    }
}

/// A sorted range is built whole, so it shows what the parts must add up to.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_range_comes_in_parts_that_form_the_same_json() {
    let cluster = Cluster::started(1, &[]).await;
    for number in 0..40 {
        let value = json!("]}".repeat(if number % 2 == 0 { 60_000 } else { 1 })).to_string();
        cluster.put(0, &format!("/key/k{number:02}"), &value).await.expect(200);
    }

    for limit in [0, 31] {
        let mut range = json!({"key": "aw==", "range_end": "bA==", "limit": limit});
        let in_parts = cluster.post(0, "/v3/kv/range", &range.to_string()).await.expect(200);
        (range["sort_order"], range["sort_target"]) = ("ASCEND".into(), "MOD".into());
        let whole = cluster.post(0, "/v3/kv/range", &range.to_string()).await.expect(200);

        assert!(in_parts.header("content-length").is_none() && whole.header("content-length").is_some());
        assert_eq!(in_parts.json()["count"], "40");
        assert!(in_parts.text() == whole.text(), "the replies differ with the limit {limit}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn paths_and_methods_answer_as_etcds_do() {
    let cluster = Cluster::started(1, &[]).await;
    cluster.post(0, "/v3beta/kv/put", PUT).await.expect(200);
    for (request, status, code) in [
        (Request::get("/v3/kv/put"), 501, 12),
        (Request::post("/v3/kv/nothing", "{}"), 404, 5),
        (Request::post("/v3/cluster/member/add", "{}"), 400, 3),
        (Request::post("/v3/auth/authenticate", r#"{"name":"a","password":"b"}"#), 400, 9),
    ] {
        let reply = cluster.ask(0, request).await;
        assert_eq!(
            (reply.status.as_u16(), &reply.json()["code"]),
            (status, &json!(code)),
            "{}",
            reply.text()
        );
    }
    let moved = cluster.post(0, "//v3/kv/range", KEY).await;
    assert_eq!((moved.status.as_u16(), moved.header("location")), (307, Some("/v3/kv/range")));
}

/// A web page has the same rights on the gateway as on the other routes.
#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_accepts_requests_from_browsers() {
    let cluster = Cluster::started(1, &[]).await;
    let preflight =
        Request::new(http::Method::OPTIONS, "/v3/kv/range").header("origin", "http://localhost:3000");
    for request in [preflight, Request::post("/v3/kv/range", KEY), Request::post("/v3/kv/nothing", "{}")] {
        let reply = cluster.ask(0, request).await;
        assert_eq!(reply.header("access-control-allow-origin"), Some("*"), "{}", reply.text());
    }
}

/// All lines of a watch over JSON.
async fn watched(cluster: &Cluster, headers: &str, then: impl Fn()) -> Vec<Value> {
    let body = r#"{"create_request":{"key":"YQ=="}}"#;
    let head = format!("POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n{headers}", body.len());
    let mut client = Raw::request(cluster.port(0), format!("{head}\r\n{body}").as_bytes()).await;
    let begun = client.read_until(|bytes| String::from_utf8_lossy(bytes).contains("created")).await;
    assert!(!begun.closed, "{}", begun.text());
    then();
    let has_error = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        text.split_once("error").is_some_and(|(_, rest)| rest.contains("}}\n"))
    };
    let rest = client.read_until(has_error).await.text();
    rest.lines().filter_map(|line| serde_json::from_str(line).ok()).filter(Value::is_object).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_in_a_stream_has_etcds_shape() {
    let cluster = Cluster::started(1, &[]).await;
    let lines = watched(&cluster, "", || cluster.term(0)).await;
    let error = &lines.last().expect("a line with the error")["error"];
    assert_eq!((&error["grpc_code"], &error["http_code"]), (&json!(14), &json!(503)), "{lines:?}");
    assert_eq!((&error["code"], &error["message"]), (&json!(14), &json!("etcdserver: server stopped")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_that_wants_a_leader_ends_without_one() {
    let cluster = Cluster::started(3, &[]).await;
    let lines = watched(&cluster, "Grpc-Metadata-hasleader: true\r\n", || {
        cluster.kill9(1);
        cluster.kill9(2);
    });
    let lines = lines.await;
    let error = &lines.last().expect("a line with the error")["error"];
    assert_eq!(error["message"], json!("etcdserver: no leader"), "{lines:?}");
}

/// etcd's health checks, all at once and one by one.
#[tokio::test(flavor = "multi_thread")]
async fn health_checks_have_names() {
    let cluster = Cluster::started(1, &[]).await;
    let all = cluster.ask_until(0, Request::get("/readyz?verbose"), 200).await.text();
    for name in ["data_corruption", "serializable_read", "linearizable_read", "non_learner"] {
        assert!(all.contains(&format!("[+]{name} ok")), "{all}");
        cluster.get(0, &format!("/readyz/{name}")).await.expect(200);
        let without = cluster.get(0, &format!("/readyz?verbose&exclude={name}")).await.text();
        assert!(!without.contains(name), "{without}");
    }
    for path in ["/livez", "/livez/serializable_read", "/readyz", "/readyz/non_learner"] {
        assert_eq!(cluster.get(0, path).await.expect(200).text(), "ok\n", "{path}");
    }
    cluster.get(0, "/readyz/nothing").await.expect(404);
}
