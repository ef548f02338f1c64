//! Watches and lease renewals over WebSockets, as web pages make them on etcd's gateway.

use futures::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::support::{Cluster, Raw, Request, WAIT_TIMEOUT};

/// Asks to watch the key `a`.
const WATCH: &str = r#"{"create_request":{"key":"YQ=="}}"#;

struct Socket(WebSocketStream<TcpStream>);

impl Socket {
    /// Opens a WebSocket. `headers` are added to the request.
    async fn open(cluster: &Cluster, path: &str, headers: &str) -> Self {
        let head = format!(
            "GET {path} HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}\r\n"
        );
        let mut client = Raw::request(cluster.port(0), head.as_bytes()).await;
        let opened = client.read_head().await.text();
        assert!(
            opened.starts_with("HTTP/1.1 101") && opened.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="),
            "{opened}"
        );
        Self(WebSocketStream::from_raw_socket(client.into_stream(), Role::Client, None).await)
    }

    async fn send(&mut self, text: impl Into<String>) {
        self.0.send(Message::text(text.into())).await.expect("the socket is open");
    }

    /// The next JSON document, or `None` when the server has closed the socket.
    async fn next(&mut self) -> Option<Value> {
        loop {
            match timeout(WAIT_TIMEOUT, self.0.next()).await.expect("in time")?.expect("no error") {
                Message::Text(text) => return Some(serde_json::from_str(&text).expect("JSON")),
                Message::Close(_) => return None,
                _ => {}
            }
        }
    }

    async fn ask(&mut self, text: impl Into<String>) -> Value {
        self.send(text).await;
        self.next().await.expect("an answer")
    }
}

async fn post(cluster: &Cluster, path: &str, body: Value) -> Value {
    cluster.ask(0, Request::post(path, body.to_string())).await.expect(200).json()
}

#[tokio::test(flavor = "multi_thread")]
async fn web_pages_watch_and_renew_over_sockets() {
    let cluster = Cluster::started(1, &[]).await;
    let mut watches = Socket::open(&cluster, "/v3/watch", "").await;
    for _ in 0..2 {
        let created = watches.ask(WATCH).await;
        assert_eq!(created["result"]["created"], json!(true), "{created}");
    }
    cluster.put(0, "/key/a", "1").await.expect(200);
    for _ in 0..2 {
        let received = watches.next().await.expect("an event");
        assert_eq!(received["result"]["events"][0]["kv"]["value"], json!("MQ=="), "{received}");
    }

    let lease = post(&cluster, "/v3/lease/grant", json!({"TTL": "60"})).await["ID"].clone();
    let mut renewals = Socket::open(&cluster, "/v3/lease/keepalive", "").await;
    for _ in 0..2 {
        let renewed = renewals.ask(json!({"ID": lease}).to_string()).await;
        assert_eq!(renewed["result"]["TTL"], json!("60"), "{renewed}");
    }

    let refused = renewals.ask("{").await;
    assert_eq!(refused["error"]["grpc_code"], json!(3), "{refused}");
    assert_eq!(renewals.next().await, None, "the call has ended");
    // The connection of a client that leaves ends, too.
    watches.0.close(None).await.expect("closed");
    assert_eq!(watches.next().await, None);
    // Other requests have no socket.
    let asked = Request::get("/v3/kv/range").header("upgrade", "websocket").header("connection", "upgrade");
    cluster.ask(0, asked).await.expect(501);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_page_sends_its_token_as_a_protocol() {
    let cluster = Cluster::started(1, &[]).await;
    let root = json!({"name": "root", "password": "secret"});
    post(&cluster, "/v3/auth/user/add", root.clone()).await;
    post(&cluster, "/v3/auth/user/grant", json!({"user": "root", "role": "root"})).await;
    post(&cluster, "/v3/auth/enable", json!({})).await;
    let login = post(&cluster, "/v3/auth/authenticate", root).await;
    let token = login["token"].as_str().expect("a token");
    for (headers, canceled) in [
        (format!("Sec-WebSocket-Protocol: Bearer, {token}\r\n"), Value::Null),
        (format!("Authorization: {token}\r\n"), Value::Null),
        (String::new(), json!(true)),
    ] {
        let mut watches = Socket::open(&cluster, "/v3/watch", &headers).await;
        let created = watches.ask(WATCH).await;
        assert_eq!(created["result"]["canceled"], canceled, "{headers}: {created}");
    }
}
