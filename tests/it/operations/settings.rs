//! The settings of a real process, and those that change the rights of clients.

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use serde_json::json;

use crate::support::repository::read;
use crate::support::{Certs, Cluster, Raw, Request, WAIT_TIMEOUT, bare_command, eventually, free_ports};

/// The exit code and the messages of `bellwether` for settings that it cannot use.
fn refused(arguments: &[&str], variables: &[(&str, &str)]) -> (Option<i32>, String) {
    let output = bare_command().args(arguments).envs(variables.iter().copied()).output();
    let output = output.expect("the binary under test starts");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn all_invalid_settings_are_reported_at_once() {
    let variables = [("PORT", "abc"), ("BELLWETHER_HARTBEAT_MS", "3"), ("ACK", "nobody reads this")];
    for command in [&["serve", "--election", "some"][..], &["up", "--", "--election", "some"]] {
        let (code, printed) = refused(command, &variables);
        assert_eq!(code, Some(2), "{printed}");
        for part in ["did you mean BELLWETHER_HEARTBEAT_MS?", "--election: \"some\" is not one of"] {
            assert!(printed.contains(part), "{part:?} is missing in:\n{printed}");
        }
        // `up` chooses the ports of its nodes itself.
        assert_eq!(printed.contains("PORT: \"abc\""), command[0] == "serve", "{printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_over_etcds_api_may_be_as_large_as_the_setting_says() {
    const LIMIT: usize = 8 << 20;
    let cluster = Cluster::started(3, &[("MAX_REQUEST_BYTES", &LIMIT.to_string())]).await;
    let put = |bytes: usize| {
        let body = json!({"key": "YQ==", "value": BASE64.encode(vec![b'x'; bytes])});
        Request::post("/v3/kv/put", body.to_string())
    };
    for i in 0..3 {
        cluster.ask(i, put(LIMIT - 100)).await.expect(200);
        let refused = cluster.ask(i, put(LIMIT + 1)).await;
        assert_eq!(refused.json()["message"], "etcdserver: request is too large");
    }
    let read = cluster.ask(1, Request::post("/v3/kv/range", r#"{"key":"YQ=="}"#)).await.json();
    assert_eq!(read["kvs"][0]["version"], "3");
    // A request that announces too many bytes is refused before its body is sent.
    let head = "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 99999999999\r\n\r\n";
    let mut client = Raw::request(cluster.port(0), head.as_bytes()).await;
    let heard = client.read_until(|bytes| String::from_utf8_lossy(bytes).contains("too large")).await;
    assert!(heard.text().starts_with("HTTP/1.1 400"), "{}", heard.text());
}

/// Probes and scrapers have no certificate.
#[tokio::test(flavor = "multi_thread")]
async fn health_and_metrics_have_a_port_that_needs_no_certificate() {
    let port = free_ports(1)[0];
    let url = format!("http://127.0.0.1:{port}");
    let certs = Certs::make().with("TRUSTED_CA_FILE", "ca.crt");
    let cluster = Cluster::new(1, &[("LISTEN_METRICS_URLS", &url)]).with_tls(certs, Some("root"));
    cluster.start_all().await;
    let probe = async |path: &str| Request::get(path).send(port).await.expect("it listens");
    eventually(WAIT_TIMEOUT, || async {
        let ready = probe("/readyz").await;
        if ready.status == 200 { Ok(()) } else { Err(ready.text()) }
    })
    .await;
    for path in ["/livez", "/readyz/linearizable_read", "/health"] {
        probe(path).await.expect(200);
    }
    assert!(probe("/metrics").await.expect(200).text().contains("bellwether_is_leader 1"));
    for path in ["/status", "/key/a", "/v1/keys", "/"] {
        probe(path).await.expect(404);
    }
    Request::put("/key/a", "1").send(port).await.expect("it listens").expect(404);
    // The node's own port refuses them without TLS.
    Request::get("/livez").send(cluster.port(0)).await.expect("it listens").expect(400);
}

/// The files in `packaging/` fit this version of the program.
#[test]
fn the_packaged_files_name_settings_and_ports_that_exist() {
    let settings = read("docs/reference/configuration.md");
    let (pods, unit) = (read("packaging/kubernetes/bellwether.yaml"), read("packaging/bellwether.service"));
    let names = |text: &str| -> Vec<String> {
        let after = text.split("BELLWETHER_").skip(1).map(|rest| rest.trim_start_matches("DEFAULT_"));
        let is_in_name = |c: &char| c.is_ascii_uppercase() || *c == '_';
        after.map(|rest| rest.chars().take_while(is_in_name).collect()).collect()
    };
    let is_for_commands = |name: &str| ["ENDPOINT", "USER", "PASSWORD_FILE"].contains(&name);
    for name in [names(&pods), names(&unit)].concat().into_iter().filter(|name| !is_for_commands(name)) {
        assert!(settings.contains(&format!("| `BELLWETHER_{name}` |")), "there is no setting {name}");
    }
    assert!(pods.contains(&format!("image: bellwether:{}\n", env!("CARGO_PKG_VERSION"))));
    // The probes use the port that needs no certificate, except for the first, which turns on authentication.
    assert!(pods.contains("{name: health, containerPort: 4001}") && pods.contains("http://[::]:4001"));
    assert_eq!(pods.matches("port: health}").count(), 2);
    assert!(pods.contains("bellwether auth enable"));
    for line in ["StartLimitIntervalSec=0", "ProcSubset=all", "enableServiceLinks: false"] {
        assert!(unit.contains(line) || pods.contains(line), "{line} is missing");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_page_reads_and_writes_only_where_it_is_allowed() {
    const PAGE: &str = "http://localhost:3000";
    let strict = Cluster::started(1, &[]).await;
    let open = Cluster::started(1, &[("CORS_ORIGINS", "http://other.example,http://localhost:3000/")]).await;
    let put = || Request::put("/key/a", "1").header("origin", PAGE);
    let range = |page| Request::post("/v3/kv/range", r#"{"key":"YQ=="}"#).header("origin", page);
    // A browser sends such a request without a preflight.
    let simple = || {
        let put = Request::post("/v3/kv/put", r#"{"key":"YQ==","value":"MQ=="}"#);
        put.header("origin", PAGE).header("content-type", "text/plain")
    };
    for (cluster, status) in [(&strict, 403), (&open, 200)] {
        for request in [put(), simple()] {
            let reply = cluster.ask(0, request).await;
            assert_eq!(reply.status.as_u16(), status, "{}", reply.text());
            assert_eq!(reply.header("access-control-allow-origin"), Some("*"));
            assert_eq!(reply.text().contains("--cors-origins=http://localhost:3000"), status == 403);
        }
        cluster.ask(0, range(PAGE)).await.expect(200);
        let foreign = cluster.ask(0, range("http://other.example")).await.expect(status);
        assert_eq!(foreign.header("access-control-allow-origin").is_some(), status == 200);
    }
    assert_eq!(strict.get(0, "/key/a").await.status.as_u16(), 404, "nothing was written");
}
