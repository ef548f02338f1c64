//! Users on real nodes: what each user may read and do, through any node.

use std::fs;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bellwether_etcd_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, WatchCreateRequest};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::support::{
    Cluster, Etcd, Raw, Reply, Request, WAIT_TIMEOUT, Watch, as_user, basic_login, eventually,
};

const INVALID_TOKEN: &str = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";

pub async fn call(cluster: &Cluster, i: usize, name: &str, path: &str, body: Value) -> Reply {
    let request = Request::post(format!("/v3/{path}"), body.to_string());
    let request = if name.is_empty() { request } else { as_user(request, name) };
    cluster.ask(i, request).await
}

pub fn base64(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

/// Creates root and these users with their permissions for the keys from `key` up to `end`, without `end`,
/// and turns authentication on.
pub async fn enable_auth(cluster: &Cluster, users: &[(&str, &str, &str, &str)]) {
    let change = async |path: &str, body: Value| call(cluster, 0, "", path, body).await.expect(200);
    change("auth/user/add", json!({"name": "root", "password": "root"})).await;
    change("auth/user/grant", json!({"user": "root", "role": "root"})).await;
    for (name, kind, key, end) in users {
        change("auth/role/add", json!({"name": name})).await;
        let permission = json!({"permType": kind, "key": base64(key), "range_end": base64(end)});
        change("auth/role/grant", json!({"name": name, "perm": permission})).await;
        change("auth/user/add", json!({"name": name, "password": name})).await;
        change("auth/user/grant", json!({"user": name, "role": name})).await;
    }
    change("auth/enable", json!({})).await;
}

/// Returns a new token of a user.
pub async fn log_in(cluster: &Cluster, name: &str) -> String {
    let login = json!({"name": name, "password": name});
    let login = call(cluster, 0, "", "auth/authenticate", login).await.expect(200).json();
    login["token"].as_str().expect("a token").to_owned()
}

/// Sets the node's wall clock ahead. The node needs `LAB`.
async fn set_clock(cluster: &Cluster, ahead_s: u64) {
    let ahead = json!({"aheadMs": ahead_s * 1000}).to_string();
    cluster.ask(0, as_user(Request::put("/v1/lab/clock", ahead), "root")).await.expect(200);
}

/// Creates a watch of the key `a`. Returns the reason if it is refused.
async fn refusal(watch: &mut Watch) -> Option<String> {
    watch.create(WatchCreateRequest { key: "a".into(), ..WatchCreateRequest::default() });
    let created = watch.next().await;
    assert!(created.created, "{created:?}");
    assert_eq!(created.canceled, created.watch_id == -1, "{created:?}");
    created.canceled.then_some(created.cancel_reason)
}

/// A stream on which a user renews the lease 7.
struct Renewals {
    requests: mpsc::UnboundedSender<LeaseKeepAliveRequest>,
    replies: Streaming<LeaseKeepAliveResponse>,
}

impl Renewals {
    async fn open(cluster: &Cluster, etcd: &Etcd, token: &str) -> Self {
        call(cluster, 0, "root", "lease/grant", json!({"ID": "7", "TTL": "1000"})).await.expect(200);
        let (requests, queue) = mpsc::unbounded_channel();
        let mut request = tonic::Request::new(UnboundedReceiverStream::new(queue));
        request.metadata_mut().insert("token", token.parse().expect("metadata"));
        let replies = etcd.lease().lease_keep_alive(request).await.expect("a stream").into_inner();
        Self { requests, replies }
    }

    /// Returns the seconds that the lease has left.
    async fn renew(&mut self) -> Result<i64, Status> {
        // If the stream has ended, the next read reports it.
        let _ = self.requests.send(LeaseKeepAliveRequest { id: 7 });
        let reply = tokio::time::timeout(WAIT_TIMEOUT, self.replies.message()).await.expect("in time");
        Ok(reply?.expect("a reply to each renewal").ttl)
    }
}

/// Watches these keys, which are both in base64.
async fn watch(cluster: &Cluster, name: &str, key: &str, range_end: &str) -> Raw {
    let body = json!({"create_request": {"key": key, "range_end": range_end}}).to_string();
    let (login, length) = (basic_login(name, name), body.len());
    let head = format!(
        "POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\nAuthorization: {login}\r\n"
    );
    Raw::request(cluster.port(0), format!("{head}\r\n{body}").as_bytes()).await
}

fn has(text: &'static str) -> impl Fn(&[u8]) -> bool {
    move |bytes| String::from_utf8_lossy(bytes).contains(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_without_a_login_learns_that_from_a_follower() {
    let cluster = Cluster::started(3, &[]).await;
    let follower = (cluster.wait_leader().await + 1) % 3;
    enable_auth(&cluster, &[]).await;
    cluster.ask_until(follower, Request::get("/v1/facts"), 401).await;

    let output = crate::support::bellwether(&["put", "a", "1", "--endpoint", &cluster.url(follower)]);
    assert_eq!(output.status.code(), Some(7), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_ends_with_its_permission() {
    let cluster = Cluster::started(1, &[]).await;
    enable_auth(&cluster, &[("alice", "READWRITE", "a", "b")]).await;
    let mut watching = watch(&cluster, "alice", &base64("a"), &base64("b")).await;
    watching.read_until(has("created")).await;
    cluster.ask(0, as_user(Request::put("/key/a", "1"), "alice")).await.expect(200);
    let received = watching.read_until(has("events")).await;
    assert!(!received.text().contains("canceled"), "{}", received.text());
    let revoked = json!({"role": "alice", "key": base64("a"), "range_end": base64("b")});
    call(&cluster, 0, "root", "auth/role/revoke", revoked).await.expect(200);
    cluster.ask(0, as_user(Request::put("/key/a", "\"hidden\""), "root")).await.expect(200);
    let received = watching.read_until(has("canceled")).await.text();
    assert!(received.contains("permission denied") && !received.contains("events"), "{received}");
}

/// etcd's clients log in again after this response. If the whole stream is refused, jetcd gives up.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_without_a_login_is_refused_on_a_stream_that_goes_on() {
    let cluster = Cluster::started(1, &[]).await;
    enable_auth(&cluster, &[]).await;
    let etcd = Etcd::connect(cluster.port(0)).await.expect("it listens");
    let nobody = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    for (stream, why) in [(etcd.watch_as("x").await, INVALID_TOKEN), (etcd.watch().await, nobody)] {
        let mut stream = stream.expect("a stream");
        for _ in 0..2 {
            assert_eq!(refusal(&mut stream).await.as_deref(), Some(why));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_ends_every_login_and_no_watch() {
    let cluster = Cluster::started(1, &[]).await;
    enable_auth(&cluster, &[("alice", "READWRITE", "a", "b")]).await;
    let etcd = Etcd::connect(cluster.port(0)).await.expect("it listens");
    let token = log_in(&cluster, "alice").await;
    let mut watch = etcd.watch_as(&token).await.expect("a stream");
    let mut renewals = Renewals::open(&cluster, &etcd, &token).await;
    assert_eq!(refusal(&mut watch).await, None);
    assert_eq!(renewals.renew().await.expect("renewed"), 1000);

    let changed = json!({"name": "alice", "password": "jabberwocky"});
    call(&cluster, 0, "root", "auth/user/changepw", changed).await.expect(200);
    let refused = renewals.renew().await.expect_err("logged out");
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::Unauthenticated, "etcdserver: invalid auth token")
    );
    cluster.ask(0, as_user(Request::put("/key/a", "1"), "root")).await.expect(200);
    assert_eq!(watch.next().await.events.len(), 1);
    assert_eq!(refusal(&mut watch).await.as_deref(), Some(INVALID_TOKEN));
}

/// The secret is as short as earlier versions allowed, so a node must still start with it.
#[tokio::test(flavor = "multi_thread")]
async fn an_expired_json_web_token_does_nothing_more_on_open_streams() {
    let secret = tempfile::NamedTempFile::new().expect("a file");
    fs::write(secret.path(), "short").expect("written");
    let setting = format!("jwt,sign-method=HS256,priv-key={},ttl=5m", secret.path().display());
    let cluster = Cluster::started(1, &[("AUTH_TOKEN", &setting), ("LAB", "true")]).await;
    assert!(cluster.has_logged(0, "the secret in priv-key has 5 bytes"));
    enable_auth(&cluster, &[("alice", "READWRITE", "a", "b")]).await;
    let etcd = Etcd::connect(cluster.port(0)).await.expect("it listens");
    let token = log_in(&cluster, "alice").await;
    let mut watch = etcd.watch_as(&token).await.expect("a stream");
    let mut renewals = Renewals::open(&cluster, &etcd, &token).await;
    assert_eq!(refusal(&mut watch).await, None);
    renewals.renew().await.expect("renewed");

    set_clock(&cluster, 301).await;
    assert_eq!(refusal(&mut watch).await.as_deref(), Some(INVALID_TOKEN));
    assert_eq!(renewals.renew().await.expect_err("expired").code(), Code::Unauthenticated);
    cluster.ask(0, as_user(Request::put("/key/a", "1"), "root")).await.expect(200);
    assert_eq!(watch.next().await.events.len(), 1, "the open watch goes on");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simple_token_is_valid_for_as_long_as_the_setting_says() {
    let cluster = Cluster::started(1, &[("AUTH_TOKEN_TTL", "1000"), ("LAB", "true")]).await;
    enable_auth(&cluster, &[("alice", "READ", "a", "b")]).await;
    let token = log_in(&cluster, "alice").await;
    let usage = || Request::get("/v1/keys?start=a&end=b").header("authorization", format!("Bearer {token}"));
    // Longer than the default, and then longer than the setting.
    set_clock(&cluster, 900).await;
    cluster.ask(0, usage()).await.expect(200);
    set_clock(&cluster, 2000).await;
    cluster.ask(0, usage()).await.expect(401);
}

/// etcd's Go client ends its watches if a login fails with one of etcd's own messages.
#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_a_known_password_works_and_another_fails_in_other_words_than_etcds() {
    let cluster = Cluster::started(2, &[]).await;
    cluster.put(0, "/key/a?forward=true", "1").await.expect(200);
    enable_auth(&cluster, &[]).await;
    cluster.kill9(1);
    let log_in = async |password: &str| {
        call(&cluster, 0, "", "auth/authenticate", json!({"name": "root", "password": password})).await
    };
    let token = log_in("root").await.expect(200).json()["token"].as_str().expect("a token").to_owned();
    cluster.ask(0, Request::get("/v1/facts").header("authorization", token)).await.expect(200);

    let refused = log_in("newer").await.expect(503).json();
    assert_eq!(refused["code"], Code::Unavailable as i32);
    assert!(refused["message"].as_str().is_some_and(|text| text.starts_with("no login now: ")), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_valid_on_every_node_until_its_user_changes() {
    let cluster = Cluster::started(3, &[]).await;
    cluster.put(0, "/key/a?forward=true", "1").await.expect(200);
    enable_auth(&cluster, &[("alice", "READ", "a", "b")]).await;
    let login =
        call(&cluster, 1, "", "auth/authenticate", json!({"name": "alice", "password": "alice"})).await;
    let token = login.expect(200).json()["token"].as_str().expect("a token").to_owned();
    let get = |i: usize| {
        let bearer = Request::get("/key/a?consistency=linearizable")
            .header("authorization", format!("Bearer {token}"));
        cluster.ask(i, bearer)
    };
    for i in 0..3 {
        assert_eq!(get(i).await.expect(200).json()["value"], 1);
        let refused = cluster.get(i, "/key/a").await;
        assert_eq!(refused.status.as_u16(), 401, "{}", refused.text());
        assert_eq!(refused.header("www-authenticate"), Some("Basic realm=\"bellwether\""));
        let refused = cluster.ask(i, as_user(Request::put("/key/a?forward=true", "2"), "alice")).await;
        assert_eq!(refused.status.as_u16(), 403, "{}", refused.text());
    }
    call(&cluster, 2, "root", "auth/user/changepw", json!({"name": "alice", "password": "jabberwocky"}))
        .await
        .expect(200);
    for i in 0..3 {
        let refused = eventually(WAIT_TIMEOUT, || async {
            let reply = get(i).await;
            if reply.status.as_u16() == 200 { Err(reply.text()) } else { Ok(reply) }
        });
        assert_eq!(refused.await.status.as_u16(), 401);
    }
    // The logs must not contain anything that helps to impersonate a user.
    for (i, secret) in (0..3)
        .flat_map(|i| [&token, "$argon2", &base64("alice:alice"), "jabberwocky"].map(|it| (i, it.to_owned())))
    {
        assert!(!cluster.has_logged(i, &secret), "{} has {secret} in its log", cluster.name(i));
    }
}

/// A node remembers the passwords that it has checked, and must check them again after each change.
#[tokio::test(flavor = "multi_thread")]
async fn a_password_works_as_soon_as_it_is_set_even_if_it_is_an_earlier_one() {
    let cluster = Cluster::started(1, &[]).await;
    enable_auth(&cluster, &[("alice", "READ", "a", "b")]).await;
    let get = |password: &str| {
        cluster.ask(0, Request::get("/key/a").header("authorization", basic_login("alice", password)))
    };
    get("alice").await.expect(404);
    for password in ["alice", "jabberwocky", "alice"] {
        let changed = json!({"name": "alice", "password": password});
        call(&cluster, 0, "root", "auth/user/changepw", changed).await.expect(200);
        get(password).await.expect(404);
    }
    get("jabberwocky").await.expect(401);
}

/// Other systems with the same key can also make tokens. After a change of the key, the tokens of the old key
/// are invalid.
#[tokio::test(flavor = "multi_thread")]
async fn json_web_tokens_are_valid_until_their_key_changes() {
    let keys = tempfile::tempdir().expect("a directory");
    let file = keys.path().join("tokens.key");
    let new_key = || {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key").serialize_pem();
        // The file is renamed, so that no node reads half of it.
        fs::write(keys.path().join("new"), &key).expect("written");
        fs::rename(keys.path().join("new"), &file).expect("renamed");
        EncodingKey::from_ec_pem(key.as_bytes()).expect("the same key")
    };
    let key = new_key();
    let setting = format!("jwt,sign-method=ES256,priv-key={}", file.display());
    let cluster = Cluster::started(3, &[("AUTH_TOKEN", &setting), ("METRICS_NEED_LOGIN", "true")]).await;
    enable_auth(&cluster, &[("alice", "READWRITE", "a", "b")]).await;
    let login = json!({"name": "alice", "password": "alice"});
    let login = call(&cluster, 1, "", "auth/authenticate", login).await.expect(200).json();
    let ours = login["token"].as_str().expect("a token").to_owned();
    let claims = json!({"username": "alice", "revision": 1000, "exp": 4_000_000_000_u64});
    let theirs = encode(&Header::new(Algorithm::ES256), &claims, &key).expect("signed");
    let ask = |i: usize, token: &str, path: &str| {
        cluster.ask(i, Request::get(path).header("authorization", format!("Bearer {token}")))
    };
    for i in 0..3 {
        for token in [&ours, &theirs] {
            ask(i, token, "/v1/keys?start=a&end=b").await.expect(200);
            ask(i, token, "/metrics").await.expect(200);
        }
        assert_eq!(cluster.get(i, "/metrics").await.status.as_u16(), 401);
    }
    new_key();
    for (i, token) in (0..3).flat_map(|i| [(i, &ours), (i, &theirs)]) {
        eventually(WAIT_TIMEOUT, || async {
            let reply = ask(i, token, "/v1/keys?start=a&end=b").await;
            if reply.status.as_u16() == 401 { Ok(()) } else { Err(reply.text()) }
        })
        .await;
    }
}

/// An attacker who guesses passwords fills a separate queue, and does not block the user whose password is
/// guessed.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has the address 127.0.0.2")]
async fn password_guessing_locks_nobody_out() {
    let cluster = Cluster::started(1, &[]).await;
    enable_auth(&cluster, &[("alice", "READ", "a", "b")]).await;
    let guess = |guess: usize| {
        let login = basic_login("alice", &guess.to_string());
        cluster.ask(0, Request::get("/key/a").header("authorization", login))
    };
    guess(0).await.expect(401);
    let mut guesses: FuturesUnordered<_> = (1..200).map(guess).collect();
    while let Some(reply) = guesses.next().await {
        if reply.text().contains("too many logins are waiting") {
            break;
        }
        assert_eq!(reply.status.as_u16(), 401, "{}", reply.text());
    }
    assert!(!guesses.is_empty(), "nobody had to wait");
    let elsewhere = TcpSocket::new_v4().expect("a socket");
    elsewhere.bind("127.0.0.2:0".parse().expect("an address")).expect("this machine has it");
    let mut alice = elsewhere.connect(([127, 0, 0, 1], cluster.port(0)).into()).await.expect("it listens");
    let login = basic_login("alice", "alice");
    let request =
        format!("GET /key/a HTTP/1.1\r\nHost: a\r\nConnection: close\r\nAuthorization: {login}\r\n\r\n");
    alice.write_all(request.as_bytes()).await.expect("sent");
    let mut answer = String::new();
    tokio::time::timeout(WAIT_TIMEOUT, alice.read_to_string(&mut answer))
        .await
        .expect("in time")
        .expect("read");
    assert!(answer.starts_with("HTTP/1.1 404"), "{answer}");
}

/// With the bug etcd #14571, a member that was behind when authentication was turned on gave different
/// verdicts.
#[tokio::test(flavor = "multi_thread")]
async fn users_outlive_every_node_and_a_lost_disk() {
    let cluster = Cluster::started(3, &[]).await;
    // The first node receives the requests, so it must not be the one that is behind.
    let behind = if cluster.wait_leader().await == 2 { 1 } else { 2 };
    cluster.kill9(behind);
    enable_auth(&cluster, &[("alice", "READWRITE", "a", "b")]).await;
    cluster.start(behind).await;
    let leader = cluster.wait_leader().await;
    cluster.kill9(leader);
    cluster.wipe(leader);
    cluster.start(leader).await;
    cluster.wait_leader().await;
    for i in 0..3 {
        cluster.kill9(i);
    }
    cluster.start_all().await;
    cluster.wait_leader().await;
    for i in 0..3 {
        cluster.ask(i, as_user(Request::put("/key/a?forward=true", "2"), "alice")).await.expect(200);
        assert_eq!(cluster.put(i, "/key/a?forward=true", "3").await.status.as_u16(), 401);
    }
    call(&cluster, 0, "root", "auth/disable", json!({})).await.expect(200);
    cluster.wait_equal_hashes().await;
}

/// Each line is a way in which a user might learn about keys without permission to read them, or change keys
/// without permission to write them. They include the ways in etcd's advisories.
#[tokio::test(flavor = "multi_thread")]
async fn a_limited_user_learns_nothing_indirectly() {
    let cluster = Cluster::started(1, &[]).await;
    cluster.put(0, "/key/secret", "\"hidden\"").await.expect(200);
    call(&cluster, 0, "", "lease/grant", json!({"ID": "7", "TTL": "1000"})).await.expect(200);
    let put = json!({"key": base64("secret/leased"), "value": base64("x"), "lease": "7"});
    call(&cluster, 0, "", "kv/put", put).await.expect(200);
    enable_auth(&cluster, &[("mallory", "READWRITE", "m", "n"), ("writer", "WRITE", "secret", "")]).await;
    let (own, secret) = (base64("m"), base64("secret"));
    let read_secret = json!({"request_range": {"key": secret}});
    let nested = json!({"request_txn": {"success": [read_secret]}});
    let attempts = [
        ("a range that begins in what is allowed", "kv/range", json!({"key": own, "range_end": base64("z")})),
        ("a count", "kv/range", json!({"key": secret, "count_only": true})),
        ("CVE-2026-33343: a nested transaction", "kv/txn", json!({"success": [nested]})),
        ("the branch that is not taken", "kv/txn", json!({"failure": [read_secret]})),
        (
            "a comparison",
            "kv/txn",
            json!({"compare": [{"key": secret, "target": "VALUE", "value": base64("\"hidden\"")}]}),
        ),
        (
            "CVE-2026-44283: a lease in a transaction's put",
            "kv/txn",
            json!({"success": [{"request_put": {"key": own, "lease": "7"}}]}),
        ),
        ("a lease that others' keys hang on", "kv/put", json!({"key": own, "lease": "7"})),
        ("CVE-2023-32082: the keys of a lease", "lease/timetolive", json!({"ID": "7", "keys": true})),
        ("the end of others' keys", "lease/revoke", json!({"ID": "7"})),
        ("the leases", "lease/leases", json!({})),
        ("who leads an election", "election/leader", json!({"name": secret})),
        ("CVE-2026-33413: compaction", "kv/compaction", json!({"revision": "1"})),
        ("CVE-2026-33413: alarms", "maintenance/alarm", json!({"action": "ACTIVATE", "alarm": "NOSPACE"})),
        ("a hash over all keys", "maintenance/hashkv", json!({})),
        ("the users", "auth/user/list", json!({})),
    ];
    for (what, path, body) in &attempts {
        let reply = call(&cluster, 0, "mallory", path, body.clone()).await;
        assert_eq!(reply.json()["code"], 7, "{what}: {}", reply.text());
    }
    // GHSA-xg4h-6gfc-h4m8: a range without an end that begins with an allowed key.
    let received =
        watch(&cluster, "mallory", &own, "AA==").await.read_until(|bytes| bytes.contains(&b'}')).await;
    assert!(received.text().contains("permission denied"), "{}", received.text());
    // A user who may write but not read must not see the previous value.
    let replace = json!({"key": secret, "value": base64("1"), "prev_kv": true});
    assert_eq!(call(&cluster, 0, "writer", "kv/put", replace).await.json()["code"], 7);
    for path in ["/v1/changes?since=1", "/v1/keys", "/v1/state-hash"] {
        let reply = cluster.ask(0, as_user(Request::get(path), "mallory")).await;
        assert_eq!(reply.status.as_u16(), 403, "{path}: {}", reply.text());
    }
    let status = cluster.get(0, "/status").await.expect(200).json();
    assert_eq!(
        (&status["keys"], &status["members"], &status["memberId"]),
        (&json!([]), &json!([]), &Value::Null)
    );
    // The same requests must work for root, so no other reason causes the refusals.
    for (what, path, body) in attempts {
        let reply = call(&cluster, 0, "root", path, body).await;
        assert_ne!(reply.json()["code"], 7, "{what}, by root: {}", reply.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_key_ends_all_tokens_and_authentication_is_never_off() {
    let cluster = Cluster::started(3, &[]).await;
    let rotate = Request::post("/v1/token/rotate-key", "");
    cluster.ask(0, rotate.clone()).await.expect(400);
    enable_auth(&cluster, &[("alice", "READ", "a", "b")]).await;
    let read = Request::get("/key/a?consistency=linearizable");
    let with_old_token = read.clone().header("authorization", log_in(&cluster, "alice").await);
    cluster.ask(0, as_user(rotate.clone(), "alice")).await.expect(403);
    for i in 0..3 {
        cluster.ask_until(i, with_old_token.clone(), 404).await;
    }

    let rotations = (0..60).map(|i| cluster.ask(i % 3, as_user(rotate.clone(), "root")));
    let intruding = async {
        loop {
            cluster.get(0, "/key/a").await.expect(401);
        }
    };
    let replies = tokio::select! {
        replies = futures::future::join_all(rotations) => replies,
        never = intruding => never,
    };
    assert!(replies.iter().all(|reply| reply.status == 200), "{replies:?}");

    let with_new_token = read.header("authorization", log_in(&cluster, "alice").await);
    for i in 0..3 {
        cluster.ask_until(i, with_new_token.clone(), 404).await;
        cluster.ask(i, with_old_token.clone()).await.expect(401);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_passwords_get_no_correct_login_from_their_address_refused() {
    let cluster = Cluster::started(1, &[]).await;
    enable_auth(&cluster, &[("alice", "READ", "a", "b"), ("bob", "READ", "a", "b")]).await;

    // One outdated password does not even hurt its own user, and guesses hurt no other one.
    for (wrong, user) in [(["old"; 4], "alice"), (["one", "two", "three", "four"], "bob")] {
        for password in wrong {
            let login = json!({"name": "alice", "password": password});
            call(&cluster, 0, "", "auth/authenticate", login).await.expect(400);
        }
        futures::future::join_all((0..200).map(|_| log_in(&cluster, user))).await;
    }

    call(&cluster, 0, "root", "auth/user/changepw", json!({"name": "alice", "password": "old"}))
        .await
        .expect(200);
    call(&cluster, 0, "", "auth/authenticate", json!({"name": "alice", "password": "old"})).await.expect(200);
}
