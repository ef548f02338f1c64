//! Unknown clients on the routes for members.

use std::net::SocketAddr;

use bellwether_base::env::net::MEMBER_PREFACE;
use bellwether_base::proto::{log, peer as pb};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::security::users::enable_auth;
use crate::support::{
    Baseline, Cluster, LONGER_ELECTION_TIMEOUT, NO_SECRET, Peak, Request, Rng, WAIT_TIMEOUT, as_user,
    env_number, exclusive, id,
};

/// The methods that any client may call. The node says who it is, or that it lets nobody in.
const OPEN: [&str; 2] = ["Hello", "Join"];
const GRPC: &str = "application/grpc";
/// The number of random messages for each method.
const RANDOM_MESSAGES: usize = 40;
/// Limit of the memory for the largest message of an unknown client, because the message is decoded before it
/// is refused.
const MAX_GROWTH_BYTES: u64 = 128 * 1024 * 1024;

type Sender = hyper::client::conn::http2::SendRequest<Full<Bytes>>;

/// Opens a connection that begins like that of another member.
async fn dial(port: u16) -> TcpStream {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let mut stream = TcpStream::connect(address).await.expect("the node listens");
    stream.write_all(MEMBER_PREFACE).await.expect("sent");
    stream
}

async fn connect(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Sender {
    let io = TokioIo::new(stream);
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.expect("HTTP/2");
    tokio::spawn(connection);
    sender
}

/// The result of one call.
#[derive(Debug)]
struct Answer {
    http: u16,
    /// The value of `grpc-status`. `None` if the stream was reset first.
    grpc: Option<String>,
    message: String,
}

impl Answer {
    fn is_success(&self) -> bool {
        self.http == 200 && self.grpc.as_deref() == Some("0")
    }
}

/// Sends one call with this body. Returns `None` if the connection or stream was closed.
async fn call(port: u16, path: &str, content_type: &str, body: Vec<u8>) -> Option<Answer> {
    call_over(connect(dial(port).await).await, path, content_type, body).await
}

async fn call_over(mut sender: Sender, path: &str, content_type: &str, body: Vec<u8>) -> Option<Answer> {
    let request = http::Request::post(format!("http://bellwether{path}"))
        .header("content-type", content_type)
        .header("te", "trailers")
        .body(Full::new(Bytes::from(body)))
        .expect("a valid request");
    let answering = async {
        let reply = sender.send_request(request).await.ok()?;
        let http = reply.status().as_u16();
        let in_head = reply.headers().get("grpc-status").cloned();
        let message = reply.headers().get("grpc-message").and_then(|message| message.to_str().ok());
        let message = message.unwrap_or_default().replace("%20", " ");
        let body = reply.into_body().collect().await.ok()?;
        let status = in_head.or_else(|| body.trailers()?.get("grpc-status").cloned());
        let grpc = status.and_then(|status| status.to_str().ok().map(str::to_owned));
        Some(Answer { http, grpc, message })
    };
    let late = |_| panic!("{path} was not answered");
    tokio::time::timeout(WAIT_TIMEOUT, answering).await.unwrap_or_else(late)
}

/// All methods of the service for members.
fn methods() -> Vec<&'static str> {
    let lines = include_str!("../../../../proto/peer.proto").lines();
    let methods = lines.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
    let methods: Vec<_> = methods.collect();
    assert!(OPEN.iter().all(|open| methods.contains(open)), "not the methods of the service: {methods:?}");
    methods
}

fn peer_path(method: &str) -> String {
    format!("/bellwether.peer.v1.Peer/{method}")
}

/// A message in its gRPC frame.
fn framed(message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).expect("a short message").to_be_bytes();
    [&[0], &length[..], message].concat()
}

/// A message that would do harm if the node accepted it: a vote in the highest term, a snapshot or entries
/// from the leader of that term, a write, or the removal of a member.
fn harmful(method: &str, header: Option<pb::Header>) -> Vec<u8> {
    let vote = Some(pb::Vote { term: u64::MAX, voted_for: 7, committed: true });
    let last = Some(pb::LogId { term: u64::MAX, index: u64::MAX });
    match method {
        "FetchSnapshot" => pb::FetchRequest { header, at_least: 0 }.encode_to_vec(),
        "Register" | "CheckStart" => {
            let version =
                Some(pb::Version { name: "this".to_owned(), format: bellwether_base::proto::BATCH_FORMAT });
            pb::RegisterRequest {
                header,
                last,
                term: u64::MAX,
                committed: last,
                version,
                ..Default::default()
            }
            .encode_to_vec()
        }
        "Append" => {
            let entry = pb::Entry { id: last, payload: Some(pb::entry::Payload::Blank(pb::Blank {})) };
            let entries = vec![entry];
            pb::AppendRequest { header, vote, prev: last, entries, commit: last, applied: 0 }.encode_to_vec()
        }
        "Ask" => {
            let put = log::Put { key: "stranger".into(), value: "1".into(), ..Default::default() };
            let command = log::Command::from(log::command::Op::Put(put));
            let writes = pb::ForwardRequest {
                commands: vec![command],
                ack: 1,
                timeout_ms: 1000,
                ..Default::default()
            };
            let question = Some(pb::question::Question::Forward(writes));
            pb::Question { header, id: 1, question }.encode_to_vec()
        }
        "Vote" | "PreVote" => {
            pb::VoteRequest { header, vote, last, leadership_transfer: true }.encode_to_vec()
        }
        "TransferLeader" => {
            pb::TransferRequest { by_operator: true, header, from_leader: vote, last, to: 7 }.encode_to_vec()
        }
        "InstallSnapshot" => {
            let snapshot = pb::SnapshotHeader { header, vote, last, ..Default::default() };
            let part = Some(pb::snapshot_part::Part::Header(snapshot));
            pb::SnapshotPart { part, expected_bytes: 0 }.encode_to_vec()
        }
        "StateHash" => pb::StateHashRequest { header, at: last, format: 0 }.encode_to_vec(),
        "ChangeMembers" => {
            let change = Some(pb::change_members_request::Change::Remove(7));
            pb::ChangeMembersRequest { header, change, caller: None }.encode_to_vec()
        }
        "Relay" => {
            let (method, target) = ("DELETE".to_owned(), "/v1/keys?all=true&forward=true".to_owned());
            pb::RelayRequest { header, method, target, ..Default::default() }.encode_to_vec()
        }
        _ if OPEN.contains(&method) => Vec::new(),
        _ => panic!("{method} needs a harmful message here"),
    }
}

/// Wrong headers and a missing one, each with a description.
async fn wrong_headers(cluster: &Cluster, node: usize) -> Vec<(&'static str, Option<pb::Header>)> {
    let status = cluster.status(node).await.expect("answers");
    let (group, me) = (id(&status, "clusterId"), id(&status, "memberId"));
    let run = Some(pb::Run { starts: 1, nonce: 1 });
    vec![
        ("no header", None),
        ("an empty header", Some(pb::Header::default())),
        (
            "another cluster",
            Some(pb::Header { cluster: group ^ 1, from: 7, to: me, run, ..pb::Header::default() }),
        ),
        (
            "another addressee",
            Some(pb::Header { cluster: group, from: 7, to: me ^ 1, run, ..pb::Header::default() }),
        ),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn non_members_without_the_right_header_are_refused() {
    let cluster = Cluster::started(3, &[NO_SECRET]).await;
    let baseline = Baseline::of(&cluster).await;
    let mut wrong = Vec::new();
    for node in [baseline.leader(), (baseline.leader() + 1) % 3] {
        for (description, header) in wrong_headers(&cluster, node).await {
            for method in methods().into_iter().filter(|method| !OPEN.contains(method)) {
                let message = framed(&harmful(method, header.clone()));
                let answer = call(cluster.port(node), &peer_path(method), GRPC, message).await;
                if answer.as_ref().is_some_and(Answer::is_success) {
                    wrong.push(format!("{method} with {description}: {answer:?}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "let in: {wrong:#?}");
    baseline.expect_untouched(&cluster, "strangers with wrong headers").await;
}

/// The header with which the node itself would call. While authentication is off, any client can learn it.
async fn right_header(cluster: &Cluster) -> Option<pb::Header> {
    let status = cluster.status(0).await.expect("answers");
    let (group, me) = (id(&status, "clusterId"), id(&status, "memberId"));
    Some(pb::Header {
        cluster: group,
        from: me,
        to: me,
        run: Some(pb::Run { starts: 1, nonce: 1 }),
        ..pb::Header::default()
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn with_authentication_no_call_for_members_is_served_without_the_secret() {
    let cluster = Cluster::started(1, &[NO_SECRET]).await;
    let (port, header) = (cluster.port(0), right_header(&cluster).await);
    let earlier_connection = connect(dial(port).await).await;
    let hello = call_over(earlier_connection.clone(), &peer_path("Hello"), GRPC, framed(&[])).await;
    assert!(hello.as_ref().is_some_and(Answer::is_success), "{hello:?}");
    enable_auth(&cluster, &[]).await;

    for method in methods() {
        for connection in [earlier_connection.clone(), connect(dial(port).await).await] {
            let message = framed(&harmful(method, header.clone()));
            let answer = call_over(connection, &peer_path(method), GRPC, message).await.expect("answered");
            assert_eq!(answer.grpc.as_deref(), Some("7"), "{method}: {answer:?}");
            assert!(answer.message.contains("accepts no members"), "{method}: {answer:?}");
        }

        // The same call on a connection that does not begin like a member's.
        let client = connect(TcpStream::connect(("127.0.0.1", port)).await.expect("it listens")).await;
        let answer =
            call_over(client, &peer_path(method), GRPC, framed(&harmful(method, header.clone()))).await;
        assert!(!answer.as_ref().is_some_and(Answer::is_success), "{method}: {answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_from_before_authentication_delivers_no_message_after_it() {
    let cluster = Cluster::started(1, &[NO_SECRET]).await;
    let message = framed(&harmful("Ask", right_header(&cluster).await));
    let (mut sender, connection) = h2::client::handshake(dial(cluster.port(0)).await).await.expect("HTTP/2");
    tokio::spawn(connection);
    let request = |method| {
        let request = http::Request::post(format!("http://bellwether{}", peer_path(method)));
        request.header("content-type", GRPC).body(()).expect("a valid request")
    };
    let (answer, mut stream) = sender.send_request(request("Ask"), false).expect("an open connection");
    // The node has begun the stream when it answers a later call on this connection.
    sender.send_request(request("Hello"), true).expect("an open connection").0.await.expect("answered");
    enable_auth(&cluster, &[]).await;

    stream.send_data(message.into(), true).expect("sent");
    let answer = answer.await.expect("answered");
    assert_eq!(answer.headers()["grpc-status"], "7", "{answer:?}");
    cluster.ask(0, as_user(Request::get("/key/stranger"), "root")).await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_secret_no_call_for_members_is_served_to_a_stranger() {
    let cluster = Cluster::started(1, &[]).await;
    let header = right_header(&cluster).await;
    for method in methods() {
        let message = framed(&harmful(method, header.clone()));
        let answer = call(cluster.port(0), &peer_path(method), GRPC, message).await;
        assert!(answer.is_none(), "{method}: {answer:?}");
    }
}

/// A copy of a member's directory repeatedly sends messages with an older boot id. The alarm must appear in the log
/// only once.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_keeps_calling_does_not_flood_the_log() {
    let cluster = Cluster::started(3, &[NO_SECRET]).await;
    let baseline = Baseline::of(&cluster).await;
    let (leader, other) = (baseline.leader(), (baseline.leader() + 1) % 3);
    let status = cluster.status(other).await.expect("answers");
    let from = id(&cluster.status(leader).await.expect("answers"), "memberId");
    let run = Some(pb::Run { starts: 0, nonce: 1 });
    let header = pb::Header {
        cluster: id(&status, "clusterId"),
        from,
        to: id(&status, "memberId"),
        run,
        ..pb::Header::default()
    };
    for _ in 0..200 {
        let message = framed(&harmful("Vote", Some(header.clone())));
        let answer = call(cluster.port(other), &peer_path("Vote"), GRPC, message).await;
        assert!(!answer.expect("answered").is_success());
    }
    let log = cluster.log(other);
    assert!(log.contains("copy of another node's data directory"), "no alarm:\n{log}");
    baseline.expect_untouched(&cluster, "a copy's calls").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_calls_of_peers_change_nothing() {
    let cluster = Cluster::started(3, &[NO_SECRET]).await;
    let baseline = Baseline::of(&cluster).await;
    let port = cluster.port(baseline.leader());
    for method in methods() {
        for (description, body) in [
            ("no message", Vec::new()),
            ("half a prefix", vec![0, 0]),
            ("a message shorter than it says", [&[0, 0, 0, 10, 0][..], b"xyz"].concat()),
            ("a message of 4 GiB by its prefix", b"\x00\xff\xff\xff\xffxyz".to_vec()),
            ("a compressed message", b"\x01\x00\x00\x00\x03xyz".to_vec()),
            ("an unknown flag", b"\x09\x00\x00\x00\x03xyz".to_vec()),
            ("no protobuf", framed(&[0xff; 64])),
            ("groups 10,000 deep", framed(&[0x0b; 10_000])),
        ] {
            let answer = call(port, &peer_path(method), GRPC, body).await;
            let success = answer.as_ref().is_some_and(Answer::is_success);
            // A stream may end before it begins.
            let nothing = matches!(method, "Append" | "Ask") && description == "no message";
            assert!(!success || nothing, "{method} with {description}: {answer:?}");
        }
    }
    for path in
        ["/bellwether.peer.v1.Peer/Nonsense", "/bellwether.peer.v1.Peer/", "/bellwether.peer.v1.Other/Vote"]
    {
        let answer = call(port, path, GRPC, framed(&[])).await;
        assert!(!answer.as_ref().is_some_and(Answer::is_success), "{path}: {answer:?}");
    }
    let vote = framed(&harmful("Vote", None));
    let plain = call(port, &peer_path("Vote"), "application/json", vote).await;
    assert!(!plain.as_ref().is_some_and(Answer::is_success), "{plain:?}");
    baseline.expect_untouched(&cluster, "malformed calls").await;
}

/// Random bytes are never a valid header.
#[tokio::test(flavor = "multi_thread")]
async fn random_messages_of_non_members_change_nothing() {
    let seed = env_number("TEST_SEED", 1);
    println!("reproduce: TEST_SEED={seed} cargo test --workspace --test it random_messages_of_non_members");
    let cluster = Cluster::started(3, &[NO_SECRET]).await;
    let baseline = Baseline::of(&cluster).await;
    let mut rng = Rng::new(seed);
    for method in methods() {
        for round in 0..RANDOM_MESSAGES {
            let mut message = harmful(method, Some(pb::Header::default()));
            match round % 2 {
                0 => message = (0..rng.below(300)).map(|_| rng.next().to_le_bytes()[0]).collect(),
                _ if message.is_empty() => {}
                _ => (0..3).for_each(|_| {
                    let at = rng.below(message.len());
                    message[at] ^= 1 << rng.below(8);
                }),
            }
            // The response does not matter, but there must be one, and nothing may change.
            call(cluster.port(round % 3), &peer_path(method), GRPC, framed(&message)).await;
        }
    }
    baseline.expect_untouched(&cluster, "random messages").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_non_member_s_huge_message_is_refused_in_bounded_memory() {
    let _exclusive = exclusive().await;
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT, NO_SECRET]).await;
    let baseline = Baseline::of(&cluster).await;
    let memory = Peak::watch(cluster.pid(baseline.leader()));
    for method in ["Vote", "Ask", "Append", "InstallSnapshot"] {
        // One size above the largest message, and one just below it.
        for bytes in [17 << 20, 15 << 20] {
            let answer =
                call(cluster.port(baseline.leader()), &peer_path(method), GRPC, framed(&vec![0; bytes]))
                    .await;
            assert!(!answer.as_ref().is_some_and(Answer::is_success), "{method}, {bytes} bytes: {answer:?}");
        }
    }
    let grown = memory.growth();
    assert!(grown < MAX_GROWTH_BYTES, "{grown} bytes");
    println!("{} MiB", grown >> 20);
    baseline.expect_untouched(&cluster, "huge messages").await;
}

/// A stream without any message is ended, like a silent client.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for timeouts: .ci/run slow"]
async fn a_non_member_s_stream_without_a_message_is_ended() {
    let cluster = Cluster::started(3, &[NO_SECRET]).await;
    let baseline = Baseline::of(&cluster).await;
    let mut silent = Vec::new();
    for method in ["Append", "Ask", "InstallSnapshot"] {
        let stream = dial(cluster.port(baseline.leader())).await;
        let (mut sender, connection) = h2::client::handshake(stream).await.expect("HTTP/2");
        tokio::spawn(connection);
        let request = http::Request::post(format!("http://bellwether{}", peer_path(method)))
            .header("content-type", GRPC)
            .header("te", "trailers")
            .body(())
            .expect("a valid request");
        // The message is never sent.
        let (answer, message) = sender.send_request(request, false).expect("an open connection");
        silent.push((method, answer, message));
    }
    for (method, answer, _message) in silent {
        let answer = tokio::time::timeout(WAIT_TIMEOUT, answer).await.expect("an end");
        let too_late =
            |reply: &http::Response<_>| reply.headers().get("grpc-status").is_some_and(|it| it == "4");
        assert!(answer.as_ref().map_or(true, too_late), "{method}: {answer:?}");
    }
    baseline.expect_untouched(&cluster, "silent streams").await;
}

/// With a secret, the greeting of a member and the right ids are not enough.
#[tokio::test(flavor = "multi_thread")]
async fn a_peer_without_the_secret_is_rejected() {
    let dir = tempfile::tempdir().expect("a directory");
    let secret = dir.path().join("secret");
    let cluster = Cluster::started(3, &[("CLUSTER_SECRET_FILE", &secret.display().to_string())]).await;
    cluster.wait_leader().await;
    let mut stranger = dial(cluster.port(0)).await;
    // The client behaves as if there were no secret. The node takes the first bytes for a random number, and
    // the rest for a proof.
    stranger.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("sent");
    stranger.write_all(&[0; 64]).await.expect("sent");
    let mut heard = Vec::new();
    let ended = tokio::time::timeout(WAIT_TIMEOUT, stranger.read_to_end(&mut heard)).await;
    assert!(ended.is_ok() && heard.len() <= 64, "{heard:?}");
    cluster.wait_logged(0, "a client without the cluster secret tried to connect as a member").await;

    // A node with another secret cannot return, and says what to do.
    let other = dir.path().join("other");
    std::fs::write(&other, "not the cluster's secret").expect("written");
    cluster.kill9(2);
    let mut env = cluster.env_of(2);
    env.push(("CLUSTER_SECRET_FILE".to_owned(), other.display().to_string()));
    cluster.start_with(2, &env).await;
    cluster.wait_status(2, |status| status["notReady"].as_str().is_some_and(|why| !why.is_empty())).await;
    cluster.put(0, "/key/a?forward=true", "1").await.expect(200);
}

/// The stolen key of one member gives the rights of that member only, and not those of all members.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_s_certificate_authenticates_only_that_member() {
    let cluster = Cluster::started_with_tls(3, &[NO_SECRET]).await;
    let baseline = Baseline::of(&cluster).await;
    let run = |starts| Some(pb::Run { starts, nonce: 1 });
    let asked = cluster.status(0).await.expect("answers");
    let speaks = cluster.status(1).await.expect("answers");
    let (group, to, from) = (id(&asked, "clusterId"), id(&asked, "memberId"), id(&speaks, "memberId"));
    for (shows, is_refused_for_it) in [("node-3.peer", true), ("node-2.peer", false)] {
        let connector = cluster.certs().connector("peer-ca.crt", Some(shows), &["bellwether/1"]);
        let stream = TcpStream::connect(("127.0.0.1", cluster.port(0))).await.expect("it listens");
        let host = "localhost".try_into().expect("a name");
        let mut stream = connector.connect(host, stream).await.expect("a member's certificate");
        stream.write_all(MEMBER_PREFACE).await.expect("sent");
        // The header has an older boot id, so even the right certificate is refused, but for another reason.
        let header = pb::Header { cluster: group, from, to, run: run(0), ..pb::Header::default() };
        let message = framed(&harmful("PreVote", Some(header)));
        let answer = call_over(connect(stream).await, &peer_path("PreVote"), GRPC, message).await;
        let answer = answer.expect("answered");
        assert!(!answer.is_success(), "{answer:?}");
        let says = answer.message.contains("the certificate of node-2 must name it");
        assert_eq!(says, is_refused_for_it, "{shows}: {answer:?}");
    }
    baseline.expect_untouched(&cluster, "somebody with another member's certificate").await;
}
