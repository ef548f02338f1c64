//! What only clients meet: a node without free connections, an endpoint that does not work, and a stranger at a
//! member's advertised address.

use std::io::ErrorKind;
use std::net::TcpListener;

use serde_json::{Value, json};

use crate::support::{
    Cluster, PATIENCE, PATIENT, Raw, Request, bellwether, done, eventually, free_ports, others, told,
};

/// Waits until `doctor` has a finding of this cause.
async fn finding(endpoints: &str, cause: &str) -> Value {
    eventually(PATIENCE, || async {
        let output = bellwether(&["doctor", "--output=json", "--endpoint", endpoints]);
        let report: Value = serde_json::from_slice(&output.stdout).map_err(|_| told(&output))?;
        let findings = report["findings"].as_array().expect("a list");
        findings.iter().find(|it| it["cause"] == cause).cloned().ok_or(format!("{report:#}"))
    })
    .await
}

/// A port that accepts connections and never answers, and its URL.
fn stranger() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("a listener");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    (listener, url)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_free_connections_says_so_and_stays_alive() {
    let cluster = Cluster::started(3, &[PATIENT, ("MAX_CONNECTIONS", "32")]).await;
    let leader = cluster.wait_leader().await;
    let full = others(leader)[0];

    // A connection that ends meanwhile frees a place, so the leak goes on, as a real one does.
    let leaked = parking_lot::Mutex::new(Vec::new());
    eventually(PATIENCE, || async {
        for _ in 0..8 {
            let mut watch =
                Raw::request(cluster.port(full), b"GET /v1/watch HTTP/1.1\r\nHost: a\r\n\r\n").await;
            if watch.hear_head().await.status() == Some(200) {
                leaked.lock().push(watch);
            }
        }
        let output = bellwether(&["doctor", "--endpoint", &cluster.url(leader)]);
        let expected = format!("serious: {} refuses new clients.", cluster.name(full));
        if told(&output).contains(&expected) { Ok(()) } else { Err(told(&output)) }
    })
    .await;

    cluster.get(full, "/livez").await.expect(200);
    let ready = cluster.get(full, "/readyz").await.expect(503).text();
    assert!(ready.contains("all 32 connections are in use"), "{ready}");
    assert_eq!(finding(&cluster.url(full), "connections").await["nodes"], json!([cluster.name(full)]));
    assert_eq!(cluster.log(full).matches("Refusing new clients").count(), 1);

    drop(leaked);
    cluster.ask_until(full, Request::get("/readyz"), 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_does_not_work_is_a_finding_although_all_members_report() {
    let (_listener, broken) = stranger();
    let cluster = Cluster::started(1, &[PATIENT]).await;
    cluster.wait_leader().await;

    let found = finding(&format!("{},{broken}", cluster.url(0)), "endpoint").await;
    assert_eq!(found["title"], format!("The endpoint {broken} cannot be used."));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_goes_to_no_address_that_only_a_node_has_named() {
    // Behind a tunnel, each member's loopback address belongs to another program.
    let strangers = [stranger(), stranger(), stranger()];
    let (cluster, ports) = (Cluster::new(3, &[PATIENT]), free_ports(3));
    let urls: Vec<String> = ports.iter().map(|port| format!("http://127.0.0.1:{port}")).collect();
    for (i, (_, advertised)) in strangers.iter().enumerate() {
        let mut env = cluster.env_of(i);
        env.push(("LISTEN_CLIENT_URLS".to_owned(), urls[i].clone()));
        env.push(("ADVERTISE_CLIENT_URLS".to_owned(), advertised.clone()));
        cluster.spawn_with(i, &env);
    }
    let leader = eventually(PATIENCE, || async {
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
    eventually(PATIENCE, || async {
        let reply = Request::get("/v1/top").send(ports[near]).await.map_err(|error| error.to_string())?;
        if reply.status == 401 { Ok(()) } else { Err(reply.text()) }
    })
    .await;

    // Writes and calls for the leader reach it through the endpoint.
    done(&as_root(&["put", "a", "1"]));
    let moved = told(&bellwether(&as_root(&["leader", "move"])));
    assert!(
        others(leader).iter().any(|i| moved.contains(&format!("{} leads now", cluster.name(*i)))),
        "{moved}"
    );
    cluster.kill9(far);
    for command in ["doctor", "status", "top"] {
        let text = told(&bellwether(&as_root(&[command])));
        assert!(command != "status" || text.contains("silent"), "{text}");
    }

    for (listener, url) in &strangers {
        assert_eq!(listener.accept().err().map(|error| error.kind()), Some(ErrorKind::WouldBlock), "{url}");
    }
}
