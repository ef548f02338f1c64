//! Problems that only clients encounter: a client that takes all connections, a node that fails its requests, an
//! endpoint that does not work, and another program at a member's advertised address.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::time::Duration;

use bellwether_etcd_api::etcdserverpb::WatchCreateRequest;
use serde_json::{Value, json};

use crate::support::{
    Cluster, Etcd, LONGER_ELECTION_TIMEOUT, Raw, Request, WAIT_TIMEOUT, as_user, bellwether, eventually,
    free_ports, others, output_text, run_ok, skip,
};

/// Waits until `doctor` has a finding of this cause.
pub async fn finding(endpoints: &str, cause: &str) -> Value {
    eventually(WAIT_TIMEOUT, || async {
        let output = bellwether(&["doctor", "--output=json", "--endpoint", endpoints]);
        let report: Value = serde_json::from_slice(&output.stdout).map_err(|_| output_text(&output))?;
        let findings = report["findings"].as_array().expect("a list");
        findings.iter().find(|it| it["cause"] == cause).cloned().ok_or(format!("{report:#}"))
    })
    .await
}

/// A port that accepts connections and never answers, and its URL.
fn silent_listener() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("a listener");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    (listener, url)
}

/// Sends a request from 127.0.0.`host`, and returns its status and the open connection.
async fn send_from(host: u8, port: u16, request: &str) -> std::io::Result<(Option<u16>, Raw)> {
    let mut raw = Raw::connect_from([127, 0, 0, host].into(), port).await?;
    raw.send(format!("{request} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).await;
    Ok((raw.read_head().await.status(), raw))
}

/// Opens watches from this address until one is refused.
pub async fn leak(host: u8, port: u16) -> std::io::Result<Vec<Raw>> {
    let mut leaked = Vec::new();
    while let (Some(200), watch) = send_from(host, port, "GET /v1/watch").await? {
        leaked.push(watch);
    }
    Ok(leaked)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_leaks_watches_is_named_and_leaves_room_for_others() {
    let cluster = Cluster::started(1, &[LONGER_ELECTION_TIMEOUT, ("MAX_CONNECTIONS", "128")]).await;
    cluster.wait_leader().await;
    let port = cluster.port(0);
    let Ok(leaked) = leak(2, port).await else { return skip("this system has no address 127.0.0.2") };
    assert!((105..=112).contains(&leaked.len()), "{}", leaked.len());

    // Refused connections that stay open take nothing from the others either.
    let mut silent = Vec::new();
    for _ in 0..50 {
        silent.push(Raw::connect_from([127, 0, 0, 2].into(), port).await.expect("accepted"));
    }
    cluster.post(0, "/v1/leases?ttl=1m", "").await.expect(200);
    cluster.get(0, "/readyz").await.expect(200);
    assert_eq!(send_from(2, port, "GET /readyz").await.expect("accepted").0, Some(503));

    // A connection of this test that has ended meanwhile frees a place, so the leak goes on, as a real one does.
    let more = parking_lot::Mutex::new(leaked);
    eventually(WAIT_TIMEOUT, || async {
        let leaked = leak(2, port).await.expect("accepted");
        more.lock().extend(leaked);
        let report = output_text(&bellwether(&["doctor", "--endpoint", &cluster.url(0)]));
        report.contains("serious: node-1 refuses new connections from 127.0.0.2.").then_some(()).ok_or(report)
    })
    .await;
    assert_eq!(cluster.log(0).matches("Refusing new connections from 127.0.0.2").count(), 1);

    let top: Value =
        serde_json::from_str(&run_ok(&["top", "--json", "--endpoint", &cluster.url(0)])).expect("JSON");
    let (worst, own) = (&top["usage"][0], &top["usage"][1]);
    assert_eq!((&worst["address"], &worst["watches"]), (&json!("127.0.0.2"), &json!(more.lock().len())));
    assert!(worst["sentBytesPerSecond"].as_u64() > Some(0), "{top}");
    assert_eq!((&own["address"], &own["leases"]), (&json!("127.0.0.1"), &json!(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_free_connections_says_so_and_stays_alive() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT, ("MAX_CONNECTIONS", "32")]).await;
    let leader = cluster.wait_leader().await;
    let full = others(leader)[0];
    if Raw::connect_from([127, 0, 0, 2].into(), cluster.port(full)).await.is_err() {
        return skip("this system has no address 127.0.0.2");
    }

    let leaked = parking_lot::Mutex::new(Vec::new());
    eventually(WAIT_TIMEOUT, || async {
        for host in 2..6 {
            let watches = leak(host, cluster.port(full)).await.expect("accepted");
            leaked.lock().extend(watches);
        }
        let output = bellwether(&["doctor", "--endpoint", &cluster.url(leader)]);
        let expected = format!("serious: {} refuses new clients.", cluster.name(full));
        let ready = cluster.get(full, "/readyz").await.text();
        let is_full =
            output_text(&output).contains(&expected) && ready.contains("all 32 connections are in use");
        if is_full { Ok(()) } else { Err(output_text(&output) + &ready) }
    })
    .await;

    cluster.get(full, "/livez").await.expect(200);
    let top = run_ok(&["top", "--endpoint", &cluster.url(full)]);
    assert!(top.contains("127.0.0.2"), "the command that doctor suggests works, too: {top}");
    assert_eq!(finding(&cluster.url(full), "connections").await["nodes"], json!([cluster.name(full)]));
    assert_eq!(cluster.log(full).matches("Refusing new clients").count(), 1);

    drop(leaked);
    cluster.ask_until(full, Request::get("/readyz"), 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_with_slow_bodies_leaves_requests_for_others_and_its_refusals_are_a_finding() {
    let cluster = Cluster::started(1, &[LONGER_ELECTION_TIMEOUT, ("MAX_INFLIGHT_REQUESTS", "16")]).await;
    cluster.wait_leader().await;
    let port = cluster.port(0);
    if Raw::connect_from([127, 0, 0, 2].into(), port).await.is_err() {
        return skip("this system has no address 127.0.0.2");
    }

    let stalled = parking_lot::Mutex::new(Vec::new());
    let title = eventually(WAIT_TIMEOUT, || async {
        for _ in 0..20 {
            let mut raw = Raw::connect_from([127, 0, 0, 2].into(), port).await.expect("accepted");
            raw.send(b"PUT /key/a HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n").await;
            stalled.lock().push(raw);
        }
        cluster.put(0, "/key/b", "1").await.expect(200);
        tokio::time::sleep(Duration::from_millis(300)).await;
        let report = cluster.get(0, "/v1/diagnosis").await.json();
        let findings = report["findings"].as_array().expect("a list");
        let found =
            findings.iter().find(|it| it["evidence"].as_str().is_some_and(|it| it.contains("status 429")));
        found.map(|it| it["title"].clone()).ok_or(format!("{:#}", report["findings"]))
    })
    .await;
    assert_eq!(title, "node-1 refuses or times out most requests.");
    assert!(cluster.get(0, "/metrics").await.text().contains("bellwether_responses_total{status=\"429\"}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_that_clients_ask_for_are_no_failures() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let follower = others(cluster.wait_leader().await)[0];

    let seconds = eventually(WAIT_TIMEOUT, || async {
        cluster.put(follower, "/key/a", "1").await.expect(503);
        cluster.get(follower, "/key/a?min_revision=999&timeout=50ms").await.expect(504);
        cluster.get(follower, "/key/a").await.expect(404);
        let facts = cluster.get(follower, "/v1/facts").await.json();
        let seconds = facts["responses"].as_array().expect("a list").clone();
        let busy = seconds.iter().filter(|second| second["served"] != 0).count();
        if busy >= 2 { Ok(seconds) } else { Err(facts["responses"].to_string()) }
    })
    .await;
    assert!(seconds.iter().all(|second| second["failed"] == 0 && second["clientErrors"] == 0), "{seconds:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_write_counts_as_a_write_and_a_hint_has_the_flags_of_the_command() {
    let cluster = Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await;
    cluster.wait_leader().await;
    let url = cluster.url(0);
    let missing = output_text(&bellwether(&["history", "folder/", "--endpoint", &url]));
    let hint = format!("`bellwether history --prefix --endpoint {url} -- folder/`");
    assert!(missing.contains(&hint), "{missing}");

    for (path, body) in [
        ("user/add", json!({"name": "root", "password": "root"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("enable", json!({})),
    ] {
        cluster.post(0, &format!("/v3/auth/{path}"), &body.to_string()).await.expect(200);
    }
    let anonymous = async || {
        let top = cluster.ask(0, as_user(Request::get("/v1/top"), "root")).await.expect(200).json();
        let clients = top["clients"].as_array().expect("a list");
        clients.iter().find(|client| client["user"].is_null()).map(|client| client["reads"].clone())
    };
    let reads = anonymous().await;
    cluster.put(0, "/key/a", "1").await.expect(401);
    assert_eq!(anonymous().await, reads);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_does_not_work_is_a_finding_although_all_members_report() {
    let (_listener, broken) = silent_listener();
    let cluster = Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await;
    cluster.wait_leader().await;

    let found = finding(&format!("{},{broken}", cluster.url(0)), "endpoint").await;
    assert_eq!(found["title"], format!("The endpoint {broken} cannot be used."));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_goes_to_no_address_that_only_a_node_has_named() {
    // Behind a tunnel, each member's loopback address belongs to another program.
    let strangers = [silent_listener(), silent_listener(), silent_listener()];
    let (cluster, ports) = (Cluster::new(3, &[LONGER_ELECTION_TIMEOUT]), free_ports(3));
    let urls: Vec<String> = ports.iter().map(|port| format!("http://127.0.0.1:{port}")).collect();
    for (i, (_, advertised)) in strangers.iter().enumerate() {
        let mut env = cluster.env_of(i);
        env.push(("LISTEN_CLIENT_URLS".to_owned(), urls[i].clone()));
        env.push(("ADVERTISE_CLIENT_URLS".to_owned(), advertised.clone()));
        cluster.spawn_with(i, &env);
    }
    let leader = eventually(WAIT_TIMEOUT, || async {
        let mut named = Vec::new();
        for port in &ports {
            let status = Request::get("/status").send(*port).await.map_err(|error| error.to_string())?.json();
            named.push(strangers.iter().position(|(_, url)| status["leaderUrl"] == *url));
        }
        named[0].filter(|_| named.iter().all(|it| *it == named[0])).ok_or(format!("{named:?}"))
    })
    .await;
    for (path, body) in [
        ("user/add", json!({"name": "root", "password": "root"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("enable", json!({})),
    ] {
        let request = Request::post(format!("/v3/auth/{path}"), body.to_string());
        request.send(ports[leader]).await.expect("a reply").expect(200);
    }

    let [near, far] = others(leader);
    let password = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(password.path(), "root").expect("written");
    let file = password.path().display().to_string();
    let login = ["--endpoint", &urls[near], "--user", "root", "--password-file", &file];
    let as_root = |words: &[&'static str]| [words, &login[..]].concat();
    eventually(WAIT_TIMEOUT, || async {
        let reply = Request::get("/v1/top").send(ports[near]).await.map_err(|error| error.to_string())?;
        if reply.status == 401 { Ok(()) } else { Err(reply.text()) }
    })
    .await;

    // Writes and calls for the leader reach it through the endpoint.
    run_ok(&as_root(&["put", "a", "1"]));
    let moved = output_text(&bellwether(&as_root(&["leader", "move"])));
    assert!(
        others(leader).iter().any(|i| moved.contains(&format!("{} leads now", cluster.name(*i)))),
        "{moved}"
    );
    cluster.kill9(far);
    for command in ["doctor", "status", "top"] {
        let text = output_text(&bellwether(&as_root(&[command])));
        assert!(command != "status" || text.contains("silent"), "{text}");
    }

    for (listener, url) in &strangers {
        assert_eq!(listener.accept().err().map(|error| error.kind()), Some(ErrorKind::WouldBlock), "{url}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_with_huge_watch_keys_leaves_room_for_others_and_its_refusals_count() {
    let cluster = Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await;
    cluster.wait_leader().await;

    let mut stream =
        Etcd::connect(cluster.port(0)).await.expect("connected").watch().await.expect("a stream");
    for number in 0.. {
        let key = format!("{number}{}", "k".repeat(1_000_000));
        stream.create(WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() });
        if stream.next().await.canceled {
            break;
        }
    }

    // Only now, because a node closes a connection that sends nothing.
    let Ok(mut other) = Raw::connect_from([127, 0, 0, 2].into(), cluster.port(0)).await else {
        return skip("this system has no address 127.0.0.2");
    };
    other.send(b"GET /v1/watch?prefix=a HTTP/1.1\r\nHost: a\r\n\r\n").await;
    assert_eq!(other.read_head().await.status(), Some(200));
    assert!(cluster.get(0, "/metrics").await.text().contains("bellwether_responses_total{status=\"429\"} 1"));
    cluster.wait_logged(0, "Refusing a watch").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_that_never_arrive_are_failures_and_mistakes_of_clients_are_not() {
    let cluster = Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await;
    // The responses of the first seconds under a leader do not count.
    cluster.wait_text(0, "/v1/facts", r#""responses":[{"#).await;
    let failed = async || {
        let facts = cluster.get(0, "/v1/facts").await.json();
        let seconds = facts["responses"].as_array().expect("a list").clone();
        seconds.iter().filter_map(|second| second["failed"].as_u64()).sum::<u64>()
    };

    cluster.post(0, "/v3/election/leader", r#"{"name":"YQ=="}"#).await.expect(500);
    cluster.post(0, "/v3/kv/put", &json!({"key": "YQ==", "value": "A".repeat(3_000_000)}).to_string()).await;
    let head = b"PUT /key/a HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n";
    let mut stalled = Raw::request(cluster.port(0), head).await;
    assert_eq!(stalled.read_head().await.status(), Some(100));
    // The client's timeout is part of the test's input.
    tokio::time::sleep(Duration::from_millis(1200)).await;
    stalled.half_close().await;

    let counted = || async { Some(failed().await).filter(|failed| *failed > 0).ok_or("none".to_owned()) };
    assert_eq!(eventually(WAIT_TIMEOUT, counted).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_whose_requests_are_all_refused_is_a_finding() {
    let cluster = Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await;
    cluster.wait_leader().await;
    for value in ["1", "2", "3"] {
        cluster.put(0, "/key/a", value).await.expect(200);
    }
    cluster.post(0, "/v1/compact?revision=3", "").await.expect(200);
    for (path, body) in [
        ("user/add", json!({"name": "app", "password": "app"})),
        ("user/add", json!({"name": "root", "password": "root"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("enable", json!({})),
    ] {
        cluster.post(0, &format!("/v3/auth/{path}"), &body.to_string()).await.expect(200);
    }

    let refusals = [
        (as_user(Request::get("/key/a"), "app"), 403),
        (Request::get("/key/a"), 401),
        (as_user(Request::get("/key/a?revision=2"), "root"), 410),
        (as_user(Request::put("/key/a?lease=7", "1"), "root"), 404),
    ];
    // Each finding is asked for while only its own refusals go on.
    for (request, status) in refusals {
        eventually(WAIT_TIMEOUT, || async {
            for _ in 0..10 {
                cluster.ask(0, request.clone()).await.expect(status);
            }
            let report = cluster.ask(0, as_user(Request::get("/v1/diagnosis"), "root")).await.json();
            let evidence = report["findings"][0]["evidence"].as_str().unwrap_or_default();
            let is_named = evidence.ends_with(&format!("came from 127.0.0.1 and got status {status}."));
            (is_named && report["verdict"] == "degraded").then_some(()).ok_or(report["findings"].to_string())
        })
        .await;
    }
}
