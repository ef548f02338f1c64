//! Tests the server over real sockets, with a small application.

mod fuzz;
mod probes;
mod stopping;

use axum::Router;
use axum::body::Body;
use axum::routing::get;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinHandle;

use super::*;
use bellwether_base::env::net::{MEMBER_PREFACE, Net, RealNet};
use bellwether_base::env::tls::{self, Tls, issue};
use bellwether_node::config::{Certificates, TlsConfig};

struct Running {
    authority: String,
    metrics: Arc<Metrics>,
    /// `/slow` answers after a permit has been added here.
    gate: Arc<Semaphore>,
    /// Gets a permit for each `/slow` request that has begun.
    begun: Arc<Semaphore>,
    stop: oneshot::Sender<()>,
    ended: JoinHandle<io::Result<()>>,
}

/// A router with some calls that may last.
struct App(Router);

impl Application for App {
    fn handle<B: RequestBody>(
        &self,
        request: Request<B>,
        remote: &Arc<Remote>,
    ) -> impl Future<Output = Response<ReplyBody>> + Send + 'static + use<B> {
        self.0.handle(request, remote)
    }

    fn deadline_class(&self, path: &str) -> DeadlineClass {
        match path {
            SNAPSHOT | DEFRAGMENT => DeadlineClass::Transfer,
            WATCH | KEEP_ALIVE | "/v3lockpb.Lock/Lock" | "/bellwether.peer.v1.Peer/Append" => {
                DeadlineClass::Client
            }
            _ => DeadlineClass::Bounded,
        }
    }

    fn handle_member<B: RequestBody>(
        &self,
        request: Request<B>,
        remote: &Arc<Remote>,
    ) -> impl Future<Output = Response<ReplyBody>> + Send + 'static + use<B> {
        self.0.handle_member(request, remote)
    }
}

async fn start(limits: Limits) -> Running {
    start_with(limits, Security::default()).await
}

async fn start_with(limits: Limits, security: Security) -> Running {
    let listener = RealNet.bind("127.0.0.1", 0).await.expect("a free port");
    let authority = listener.local_addr().expect("bound").to_string();
    let metrics = Arc::new(Metrics::default());
    let (gate, begun) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
    let slow = {
        let (gate, begun) = (gate.clone(), begun.clone());
        move || async move {
            begun.add_permits(1);
            gate.acquire().await.expect("never closed").forget();
            "slow"
        }
    };
    let endless = || async { Body::from_stream(futures::stream::pending::<io::Result<Bytes>>()) };
    let flood = || async {
        let piece = || Ok::<_, io::Error>(Bytes::from_static(&[0; 16 << 10]));
        Body::from_stream(futures::stream::repeat_with(piece))
    };
    let app = Router::new()
        .route("/", get(|| async { "hello" }))
        .route("/slow", get(slow.clone()))
        .route("/bellwether.peer.v1.Peer/Append", get(endless))
        .route(KEEP_ALIVE, get(endless))
        .route(WATCH, get(flood))
        .route(SNAPSHOT, get(flood))
        .route(DEFRAGMENT, get(slow.clone()))
        .route("/v3lockpb.Lock/Lock", get(slow));
    let (stop, stopped) = oneshot::channel();
    let shutdown = async move { drop(stopped.await) };
    let ended = tokio::spawn(serve(
        vec![listener.into()],
        App(app),
        limits,
        metrics.clone(),
        Threads::default(),
        security,
        shutdown,
    ));
    Running { authority, metrics, gate, begun, stop, ended }
}

impl Running {
    async fn connect(&self) -> BoxStream {
        RealNet.connect(&self.authority).await.expect("the server listens")
    }

    /// Returns a connection that has served one request and stays open.
    async fn kept_alive(&self) -> BoxStream {
        let mut client = self.connect().await;
        client.write_all(HELLO).await.expect("sent");
        read_hello(&mut client).await;
        client
    }

    /// Whether a new client is served.
    async fn is_served(&self) -> bool {
        let mut client = self.connect().await;
        // A connection that is cut off before it can send was not served.
        let asked = client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await;
        asked.is_ok() && read_all(&mut client).await.ends_with("hello")
    }

    fn refused(&self, reason: &'static str) -> u64 {
        let label = bellwether_base::metrics::RefusalLabels { reason };
        self.metrics.refused.get_or_create(&label).get()
    }

    async fn until_connections(&self, count: i64) {
        while self.metrics.connections.get() != count {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Limits without deadlines, so that a machine that pauses for a minute does not end a test's connections.
fn no_deadlines() -> Limits {
    const NEVER: Duration = Duration::from_secs(24 * 60 * 60);
    Limits {
        first_byte_timeout: NEVER,
        header_read_timeout: NEVER,
        idle_timeout: NEVER,
        idle_timeout_when_full: NEVER,
        max_request_duration: NEVER,
        unread_timeout: NEVER,
        ping_interval: NEVER,
        ping_timeout: NEVER,
        ..Limits::default()
    }
}

/// A limit that a test waits for. Nothing else in such a test depends on time.
const SHORT: Duration = Duration::from_millis(40);
const HELLO: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const SLOW: &[u8] = b"GET /slow HTTP/1.1\r\nHost: a\r\n\r\n";

/// Reads everything until the server closes the connection.
async fn read_all(stream: &mut BoxStream) -> String {
    let mut bytes = Vec::new();
    // A reset also ends the connection.
    let _ = stream.read_to_end(&mut bytes).await;
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Reads one whole reply of the small application.
async fn read_hello(stream: &mut BoxStream) {
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"hello") {
        assert_ne!(stream.read_buf(&mut bytes).await.expect("open"), 0, "closed early");
    }
}

type Http2 = hyper::client::conn::http2::SendRequest<http_body_util::Empty<Bytes>>;

async fn http2(running: &Running) -> Http2 {
    http2_over(running.connect().await).await
}

/// Connects as another member.
async fn member(running: &Running) -> Http2 {
    let mut stream = running.connect().await;
    stream.write_all(MEMBER_PREFACE).await.expect("sent");
    http2_over(stream).await
}

async fn http2_over(stream: BoxStream) -> Http2 {
    let io = TokioIo::new(stream);
    let executor = hyper_util::rt::TokioExecutor::new();
    let (sender, connection) = hyper::client::conn::http2::handshake(executor, io).await.expect("HTTP/2");
    tokio::spawn(connection);
    sender
}

fn request(path: &str, content_type: &str) -> http::Request<http_body_util::Empty<Bytes>> {
    let uri = format!("http://bellwether{path}");
    let request = http::Request::get(uri).header("content-type", content_type);
    request.body(http_body_util::Empty::new()).expect("valid request")
}

#[tokio::test]
async fn both_http_versions_on_one_port() {
    let running = start(no_deadlines()).await;
    let mut one = running.connect().await;
    for _ in 0..2 {
        one.write_all(HELLO).await.expect("sent");
        read_hello(&mut one).await;
    }
    let reply = http2(&running).await.send_request(request("/", "text/plain")).await.expect("answered");
    assert_eq!((reply.version(), reply.headers().contains_key("date")), (http::Version::HTTP_2, true));
    assert_eq!(reply.into_body().collect().await.expect("a body").to_bytes(), "hello");
}

/// The first bytes of HTTP/2, followed by the required settings frame without any settings.
const HTTP2_HELLO: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

#[tokio::test]
async fn a_preface_in_pieces_is_one() {
    let running = start(no_deadlines()).await;
    let mut client = running.connect().await;
    for piece in HTTP2_HELLO.chunks(5) {
        client.write_all(piece).await.expect("sent");
        client.flush().await.expect("sent");
        tokio::task::yield_now().await;
    }
    let mut answer = [0; 9];
    client.read_exact(&mut answer).await.expect("an answer");
    assert_eq!(answer[3], 4, "no settings frame: {answer:?}");
}

#[tokio::test]
async fn a_partial_http2_preface_is_http1() {
    let running = start(no_deadlines()).await;
    let mut client = running.connect().await;
    client.write_all(b"PRI / HTTP/1.1\r\nConnection: close\r\n\r\n").await.expect("sent");
    let reply = read_all(&mut client).await;
    assert!(reply.starts_with("HTTP/1.1 4"), "{reply}");
}

#[tokio::test]
async fn a_stalled_client_keeps_its_connection() {
    let running = start(Limits { ping_interval: SHORT, ping_timeout: SHORT, ..no_deadlines() }).await;
    let mut stalled = running.connect().await;
    stalled.write_all(HTTP2_HELLO).await.expect("sent");
    assert!(tokio::time::timeout(10 * SHORT, read_all(&mut stalled)).await.is_err());
}

/// Over HTTP/2, pings tell a client that is stalled from a client that only waits.
#[tokio::test]
async fn at_the_limit_only_a_client_that_ignores_pings_is_cut_off() {
    let running =
        start(Limits { ping_interval: SHORT, ping_timeout: SHORT, max_connections: 2, ..no_deadlines() })
            .await;
    let mut waiting = http2(&running).await;
    let call = waiting.send_request(request(KEEP_ALIVE, "application/grpc")).await.expect("served");
    for _ in 0..2 {
        let mut gone = running.connect().await;
        gone.write_all(HTTP2_HELLO).await.expect("sent");
        read_all(&mut gone).await;
    }
    // The waiting client got just as many pings.
    let mut body = call.into_body();
    assert!(futures::poll!(std::pin::pin!(body.frame())).is_pending());
    assert!(!waiting.is_closed());
}

#[tokio::test]
async fn a_silent_client_is_cut_off() {
    let running = start(Limits { first_byte_timeout: SHORT, ..no_deadlines() }).await;
    let mut silent = running.connect().await;
    assert_eq!(read_all(&mut silent).await, "");
    assert_eq!(running.refused("silent_connection"), 1);
}

#[tokio::test]
async fn a_client_that_does_not_finish_its_head_is_cut_off() {
    let running = start(Limits { header_read_timeout: SHORT, ..no_deadlines() }).await;
    let mut slow = running.connect().await;
    slow.write_all(b"GET / HTTP/1.1\r\nHo").await.expect("sent");
    assert_eq!(read_all(&mut slow).await, "");
    assert_eq!(running.refused("slow_head"), 1);
}

/// CVE-2026-73500: a TLS handshake had no deadline.
#[tokio::test]
async fn a_client_that_does_not_finish_its_handshake_is_cut_off() {
    let directory = tempfile::tempdir().expect("a directory");
    let (cert, key) = (directory.path().join("crt"), directory.path().join("key"));
    issue::self_signed("node", &[]).expect("a certificate").store(&cert, &key).expect("written");
    let own = Certificates { cert, key, trusted_ca: None, crl: None };
    let config = TlsConfig { clients: Some(own.clone()), members: Some(own), ..TlsConfig::default() };
    let security = Security { tls: Tls::load(&config).expect("good files"), ..Security::default() };
    let running = start_with(Limits { header_read_timeout: SHORT, ..no_deadlines() }, security).await;
    let mut slow = running.connect().await;
    slow.write_all(&[tls::FIRST_BYTE, 3, 1]).await.expect("sent");
    assert_eq!(read_all(&mut slow).await, "");
    assert_eq!(running.refused("slow_head"), 1);
}

#[tokio::test]
async fn a_request_that_never_ends_is_cut_off_and_a_call_is_not() {
    let running = start(Limits { max_request_duration: SHORT, ..no_deadlines() }).await;
    let mut peer = member(&running).await;
    let call = request("/bellwether.peer.v1.Peer/Append", "application/grpc");
    let mut call = peer.send_request(call).await.expect("served").into_body();
    let mut stuck = running.connect().await;
    stuck.write_all(SLOW).await.expect("sent");
    assert_eq!(read_all(&mut stuck).await, "");
    assert_eq!(running.refused("slow_request"), 1);
    // The call began earlier, so its time would have passed as well.
    assert!(futures::poll!(std::pin::pin!(call.frame())).is_pending());
    assert!(!peer.is_closed());
}

#[tokio::test]
async fn an_idle_connection_is_closed_and_a_used_one_served() {
    let limits = Limits { idle_timeout: SHORT, ..no_deadlines() };
    let running = start(limits).await;
    let mut stream = running.connect().await;
    stream.write_all(HELLO).await.expect("sent");
    assert!(read_all(&mut stream).await.ends_with("hello"));
    assert_eq!(running.refused("idle_connection"), 0);
}

#[tokio::test]
async fn past_the_limit_clients_get_503_and_members_are_served() {
    let limits = Limits { max_connections: 1, reserved_connections: 1, ..no_deadlines() };
    let running = start(limits).await;
    let _first = running.kept_alive().await;

    let mut second = running.connect().await;
    second.write_all(HELLO).await.expect("sent");
    let refusal = read_all(&mut second).await;
    assert!(refusal.starts_with("HTTP/1.1 503") && refusal.contains("retry-after: 1"), "{refusal}");
    running.until_connections(1).await;

    // A client on a connection of the reserve is served when other connections have closed.
    let mut client = http2(&running).await;
    // The reply must be dropped, too, because it keeps the connection open.
    assert_eq!(client.send_request(request("/", "text/plain")).await.expect("answered").status(), 503);
    drop(client);
    running.until_connections(1).await;

    let mut peer = member(&running).await;
    let stream = request("/bellwether.peer.v1.Peer/Append", "application/grpc");
    assert_eq!(peer.send_request(stream).await.expect("served").status(), 200);
    // Now the reserve is also full.
    let mut third = running.connect().await;
    let _ = third.write_all(HELLO).await;
    assert_eq!(read_all(&mut third).await, "");
}

#[tokio::test]
async fn in_the_reserve_a_client_is_served_once_others_have_gone() {
    let limits = Limits { max_connections: 1, reserved_connections: 1, ..no_deadlines() };
    let running = start(limits).await;
    let first = running.kept_alive().await;
    let mut client = http2(&running).await;
    let mut ask = async || client.send_request(request("/", "text/plain")).await.expect("answered").status();
    assert_eq!(ask().await, 503);
    drop(first);
    running.until_connections(1).await;
    assert_eq!(ask().await, 200);
}

/// Clients put all requests on one connection, and waiting calls must not block the responses to the others.
#[tokio::test]
async fn beyond_the_streams_of_a_connection_there_is_an_answer() {
    const STREAMS: usize = 5;
    let running = start(Limits { max_streams: STREAMS as u32, ..no_deadlines() }).await;
    let mut client = http2(&running).await;
    let mut waiting = Vec::new();
    for _ in 0..STREAMS {
        let call = client.send_request(request(KEEP_ALIVE, "application/grpc")).await.expect("served");
        assert_eq!(call.status(), 200);
        waiting.push(call);
    }
    let mut ask = async || client.send_request(request("/", "text/plain")).await.expect("answered").status();
    assert_eq!(ask().await, 429);
    assert_eq!(running.refused("streams"), 1);
    waiting.pop();
    while ask().await != 200 {}
}

/// Unknown connections that stay silent, however many they are, do not keep a member out.
#[tokio::test]
async fn in_the_reserve_a_new_connection_evicts_a_silent_one() {
    let limits = Limits { max_connections: 1, reserved_connections: 2, ..no_deadlines() };
    let running = start(limits).await;
    let _first = running.kept_alive().await;
    let mut peer = member(&running).await;
    let append = request("/bellwether.peer.v1.Peer/Append", "application/grpc");
    let _stream = peer.send_request(append).await.expect("served");
    let mut strangers = Vec::new();
    for _ in 0..8 {
        strangers.push(running.connect().await);
    }
    // All unknown connections but the last were closed. The member's stream continues.
    let last = strangers.pop().expect("some");
    for mut stranger in strangers {
        assert_eq!(read_all(&mut stranger).await, "");
    }
    let mut other = member(&running).await;
    let append = request("/bellwether.peer.v1.Peer/Append", "application/grpc");
    assert_eq!(other.send_request(append).await.expect("served").status(), 200);
    assert!(!peer.is_closed());
    drop(last);
}

#[tokio::test]
async fn at_the_limit_idle_connections_make_room() {
    let limits = Limits {
        max_connections: 1,
        first_byte_timeout: SHORT,
        idle_timeout_when_full: SHORT,
        ..no_deadlines()
    };
    let running = start(limits).await;
    let mut idle = running.kept_alive().await;
    let mut newcomer = running.connect().await;
    newcomer.write_all(HELLO).await.expect("sent");
    assert!(read_all(&mut newcomer).await.starts_with("HTTP/1.1 503"));
    // The server was full for a moment, so it must close the idle connection, which could otherwise stay.
    while !running.is_served().await {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(read_all(&mut idle).await, "");
}

/// Only members, and a few paths, have streams that may last. Any client can send a header.
#[tokio::test]
async fn a_client_does_not_stay_for_ever_by_calling_itself_grpc() {
    let running = start(Limits { max_request_duration: SHORT, ..no_deadlines() }).await;
    let mut client = running.connect().await;
    let slow = b"GET /slow HTTP/1.1\r\nHost: a\r\nContent-Type: application/grpc\r\n\r\n";
    client.write_all(slow).await.expect("sent");
    assert_eq!(read_all(&mut client).await, "");
    assert_eq!(running.refused("slow_request"), 1);
}

const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
const DEFRAGMENT: &str = "/etcdserverpb.Maintenance/Defragment";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

#[tokio::test]
async fn an_endless_call_has_no_deadline() {
    let running = start(Limits { max_request_duration: SHORT, ..no_deadlines() }).await;
    let mut client = http2(&running).await;
    let call = request(KEEP_ALIVE, "application/grpc");
    let mut call = client.send_request(call).await.expect("served").into_body();
    let waiting = tokio::spawn(client.send_request(request("/v3lockpb.Lock/Lock", "application/grpc")));
    running.begun.acquire().await.expect("never closed").forget();
    let mut stuck = running.connect().await;
    stuck.write_all(SLOW).await.expect("sent");
    assert_eq!(read_all(&mut stuck).await, "");
    // These calls began earlier, so their time would have passed as well.
    assert!(futures::poll!(std::pin::pin!(call.frame())).is_pending());
    running.gate.add_permits(2);
    assert_eq!(waiting.await.expect("no panic").expect("answered").status(), 200);
}

#[tokio::test]
async fn over_http1_an_endless_call_has_no_deadline_either() {
    let running = start(Limits { max_request_duration: SHORT, ..no_deadlines() }).await;
    let mut client = running.connect().await;
    client
        .write_all(b"GET /v3lockpb.Lock/Lock HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        .await
        .expect("sent");
    running.begun.acquire().await.expect("never closed").forget();
    // The second request begins later and ends earlier.
    let mut stuck = running.connect().await;
    stuck.write_all(SLOW).await.expect("sent");
    assert_eq!(read_all(&mut stuck).await, "");
    running.gate.add_permits(2);
    assert!(read_all(&mut client).await.ends_with("slow"));
}

#[tokio::test]
async fn only_an_unread_endless_reply_is_cut_off() {
    only_an_unread_reply_is_cut_off(WATCH).await;
}

#[tokio::test]
async fn only_an_unread_download_is_cut_off() {
    only_an_unread_reply_is_cut_off(SNAPSHOT).await;
}

async fn only_an_unread_reply_is_cut_off(path: &str) {
    // The reader shares the machine with other tests, and must not count as lazy when it waits for a CPU.
    let unread_timeout = Duration::from_secs(1);
    let running = start(Limits { unread_timeout, max_request_duration: SHORT, ..no_deadlines() }).await;
    let mut reader = http2(&running).await;
    let reading = reader.send_request(request(path, "application/grpc")).await.expect("served");
    let read = tokio::spawn(async move {
        let mut body = reading.into_body();
        while let Some(Ok(_)) = body.frame().await {
            // Gives other tasks on this thread their turn.
            tokio::task::yield_now().await;
        }
    });
    let mut lazy = http2(&running).await;
    let reply = lazy.send_request(request(path, "application/grpc")).await.expect("served");
    while running.refused("unread_stream") == 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let mut body = reply.into_body();
    while let Some(Ok(_)) = body.frame().await {
        // If the wrong reply was cut off, this one never ends.
        assert!(!read.is_finished(), "the reply that was being read was cut off");
    }
    assert!(!read.is_finished() && !reader.is_closed());
    assert_eq!(running.refused("unread_stream"), 1);
    read.abort();
}

/// Beyond the limit of connections, an endless call gets no more rights than any other request of a client.
#[tokio::test]
async fn an_endless_call_has_no_rights_of_a_member() {
    let limits = Limits { max_connections: 1, reserved_connections: 1, ..no_deadlines() };
    let running = start(limits).await;
    let _first = running.kept_alive().await;
    let mut client = http2(&running).await;
    let call = request(KEEP_ALIVE, "application/grpc");
    assert_eq!(client.send_request(call).await.expect("answered").status(), 503);
}

/// Such a reply does not need the body, so it may be ready before the body arrives.
#[tokio::test]
async fn a_connection_outlives_a_refused_request_or_its_end_is_announced() {
    let running = start(no_deadlines()).await;
    let head = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\n";
    let mut client = running.connect().await;
    for _ in 0..20 {
        client.write_all(head).await.expect("sent");
        tokio::task::yield_now().await;
        client.write_all(b"body").await.expect("sent");
        client.write_all(HELLO).await.expect("sent");
        read_hello(&mut client).await;
    }
    client.write_all(head).await.expect("sent");
    let told = read_all(&mut client).await;
    assert!(told.starts_with("HTTP/1.1 405") && told.contains("connection: close"), "{told}");
}

#[tokio::test]
async fn a_client_that_sends_a_large_body_before_it_reads_gets_the_refusal() {
    let running = start(no_deadlines()).await;
    let (mut client, body) = (running.connect().await, vec![b'x'; 40 << 20]);
    let head = format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", body.len());
    client.write_all(head.as_bytes()).await.expect("sent");
    client.write_all(&body).await.expect("the connection lasts");
    assert!(read_all(&mut client).await.starts_with("HTTP/1.1 405"));
}

#[tokio::test]
async fn a_huge_head_is_refused() {
    let running = start(no_deadlines()).await;
    let mut stream = running.connect().await;
    let head = format!(
        "GET / HTTP/1.1\r\nHost: a\r\nX: {}\r\n\r\n",
        "x".repeat(2 * bellwether_api::limits::MAX_HEADER_BYTES)
    );
    let _ = stream.write_all(head.as_bytes()).await;
    let reply = read_all(&mut stream).await;
    assert!(reply.is_empty() || reply.starts_with("HTTP/1.1 431"), "{reply}");
}
