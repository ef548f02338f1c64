//! Broken HTTP/2 and floods, frame by frame.

use crate::support::{
    Baseline, Cluster, LONGER_ELECTION_TIMEOUT, Peak, Raw, Request, Rng, env_number, exclusive,
};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
/// The headers of `GET /`, with scheme http and authority a, by their numbers in HPACK's static table.
const GET: &[u8] = b"\x82\x84\x86\x41\x01a";
/// The status 200, by its number in that table.
const STATUS_200: u8 = 0x88;
/// The number of frames in a flood. A fast client sends them within a moment.
const FLOOD: usize = 20_000;
/// Limit of the memory that a node may use for a flood of any length. The buffers of a connection take less
/// than 1 MiB, and the rest is memory that the allocator keeps.
const MAX_GROWTH_BYTES: u64 = 64 * 1024 * 1024;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a short payload").to_be_bytes();
    let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
    [&head, payload].concat()
}

fn settings(id: u16, value: u32) -> Vec<u8> {
    frame(SETTINGS, 0, 0, &[&id.to_be_bytes()[..], &value.to_be_bytes()].concat())
}

fn hello() -> Vec<u8> {
    [PREFACE, &frame(SETTINGS, 0, 0, &[])].concat()
}

fn get(stream: u32) -> Vec<u8> {
    frame(HEADERS, END_STREAM | END_HEADERS, stream, GET)
}

/// The number of a client's stream, which is always odd.
fn stream(number: usize) -> u32 {
    u32::try_from(2 * number + 1).expect("few streams")
}

/// The place at which the reply to the request with this number begins: a frame that starts with the status 200.
fn reply_at(bytes: &[u8], number: usize) -> Option<usize> {
    let head = [&[HEADERS, END_HEADERS], &stream(number).to_be_bytes()[..], &[STATUS_200]].concat();
    bytes.windows(head.len()).position(|found| found == head)
}

/// Frames that violate the protocol after the greeting. Each of them must end the connection.
fn broken() -> Vec<(&'static str, Vec<u8>)> {
    let header_block = |block: &[u8]| frame(HEADERS, END_STREAM | END_HEADERS, 1, block);
    vec![
        ("a frame of 16 MiB", b"\xff\xff\xff\x00\x00\x00\x00\x00\x01".to_vec()),
        ("data on stream 0", frame(DATA, 0, 0, b"x")),
        ("data on a stream that was never opened", frame(DATA, 0, 7, b"x")),
        ("a stream with an even number", get(2)),
        ("a stream number that goes down", [get(5), get(3)].concat()),
        ("headers on stream 0", get(0)),
        ("HPACK garbage", header_block(b"\xff\xff\xff\xff\xff\xff\xff\xff\xff")),
        ("an HPACK index that is not there", header_block(b"\xfe")),
        ("a continuation of nothing", frame(CONTINUATION, END_HEADERS, 1, GET)),
        ("another frame amid headers", [frame(HEADERS, 0, 1, GET), frame(PING, 0, 0, &[0; 8])].concat()),
        ("settings of seven bytes", frame(SETTINGS, 0, 0, &[0; 7])),
        ("a window beyond the largest", settings(4, u32::MAX)),
        ("a frame size below the smallest", settings(5, 1)),
        ("a ping of three bytes", frame(PING, 0, 0, &[0; 3])),
        ("a window that grows by nothing", frame(WINDOW_UPDATE, 0, 0, &[0; 4])),
        ("a window that overflows", frame(WINDOW_UPDATE, 0, 0, &0x7fff_ffff_u32.to_be_bytes()).repeat(2)),
        ("a reset of a stream that was never opened", frame(RST_STREAM, 0, 9, &[0; 4])),
    ]
}

/// The frames of each flood, and whether the server must end the connection.
fn floods() -> Vec<(&'static str, Vec<u8>, bool)> {
    let pings = frame(PING, 0, 0, &[7; 8]).repeat(FLOOD);
    let many_settings = settings(3, 100).repeat(FLOOD);
    let priorities: Vec<u8> =
        (0..FLOOD).flat_map(|n| frame(PRIORITY, 0, stream(n), &[0, 0, 0, 0, 1])).collect();
    // Rapid reset: every request is cancelled immediately, so the limit of concurrent requests has no effect.
    let resets: Vec<u8> = (0..FLOOD)
        .flat_map(|n| [get(stream(n)), frame(RST_STREAM, 0, stream(n), &[0, 0, 0, 8])].concat())
        .collect();
    // Headers that never end. Each part is a literal field of 16,000 bytes.
    let piece = [b"\x00\x01x\x7f\x81\x7c".as_slice(), &[b'v'; 16_000]].concat();
    let endless =
        [frame(HEADERS, END_STREAM, 1, GET), frame(CONTINUATION, 0, 1, &piece).repeat(2_000)].concat();
    // One large header that enters the dynamic table, and 10,000 references to it: 40 MB of headers.
    let bomb = [GET, b"\x40\x01x\x7f\xa1\x1e", &[b'v'; 4000], &vec![0xbe; 10_000]].concat();
    let bomb = frame(HEADERS, END_STREAM | END_HEADERS, 1, &bomb);
    let opened = frame(HEADERS, END_HEADERS, 1, GET);
    let empty_data = [opened, frame(DATA, 0, 1, &[]).repeat(FLOOD)].concat();
    vec![
        ("pings", pings, true),
        ("settings", many_settings, true),
        ("priorities", priorities, false),
        ("rapid resets", resets, true),
        ("headers without an end", endless, true),
        ("an HPACK bomb", bomb, false),
        ("empty data", empty_data, false),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn broken_http2_ends_its_connection_and_changes_nothing() {
    let cluster = Cluster::started(3, &[]).await;
    let baseline = Baseline::of(&cluster).await;
    let port = cluster.port(baseline.leader());
    let mut wrong = Vec::new();
    let mut cases = broken();
    cases.push(("a preface that goes wrong", b"PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n".to_vec()));
    for (description, frames) in cases {
        let bytes = if frames.starts_with(b"PRI") { frames } else { [hello(), frames].concat() };
        let mut client = Raw::connect(port).await.expect("the leader listens");
        client.send(&bytes).await;
        if !client.read_until_closed().await.closed {
            wrong.push(description);
        }
    }
    assert!(wrong.is_empty(), "the connection was kept after {wrong:#?}");
    baseline.expect_untouched(&cluster, "broken HTTP/2").await;
}

/// etcd's Go client 3.5.0 sends an invalid authority, and etcdctl 3.4 sends a whole URL.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_whose_authority_is_none_is_served() {
    let cluster = Cluster::started(1, &[]).await;
    for authority in ["#initially=[127.0.0.1:4001;127.0.0.1:4002]", "http://127.0.0.1:4001", ""] {
        let length = u8::try_from(authority.len()).expect("a short one");
        let block = [b"\x82\x04\x06/livez\x86\x41", [length].as_slice(), authority.as_bytes()].concat();
        let mut client = Raw::connect(cluster.port(0)).await.expect("it listens");
        let request = frame(HEADERS, END_STREAM | END_HEADERS, 1, &block);
        client.send(&[hello(), request].concat()).await;
        let heard = client.read_until(|bytes| reply_at(bytes, 0).is_some()).await;
        assert!(reply_at(&heard.bytes, 0).is_some(), "{authority:?}: {heard:?}");
    }
}

/// Scrapes need no login and have no limit, and thousands of them take longer than a liveness probe waits.
#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_scrapes_does_not_hold_up_later_requests() {
    const SCRAPES: usize = 2000;
    let cluster = Cluster::started(1, &[]).await;
    let request = |number, path: &[u8; 8]| {
        let block = [b"\x82\x86\x04\x08", &path[..], b"\x01\x01a"].concat();
        frame(HEADERS, END_STREAM | END_HEADERS, stream(number), &block)
    };

    let scrapes = (0..SCRAPES).flat_map(|number| request(number, b"/metrics")).collect();
    let mut client = Raw::connect(cluster.port(0)).await.expect("it listens");
    client.send(&[hello(), scrapes].concat()).await;
    let early = client.read_until(|bytes| reply_at(bytes, 0).is_some()).await;

    client.send(&request(SCRAPES, b"/version")).await;
    let late = client.read_until(|bytes| reply_at(bytes, SCRAPES).is_some()).await;
    let answered_at = reply_at(&late.bytes, SCRAPES).expect("the later request is answered");
    let before = [&early.bytes, &late.bytes[..answered_at]].concat();
    assert_eq!(reply_at(&before, SCRAPES - 1), None, "the request waited for the last scrape");
}

/// A flood must end its connection or do no harm. Other clients are served.
#[tokio::test(flavor = "multi_thread")]
async fn http2_floods_are_ended_or_absorbed_in_bounded_memory() {
    let _exclusive = exclusive().await;
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let baseline = Baseline::of(&cluster).await;
    let port = cluster.port(baseline.leader());
    for (description, frames, must_end) in floods() {
        let memory = Peak::watch(cluster.pid(baseline.leader()));
        let mut flooder = Raw::connect(port).await.expect("the leader listens");
        // The client reads nothing meanwhile, so the responses accumulate on the server.
        flooder.send(&[hello(), frames].concat()).await;
        cluster.get(baseline.leader(), "/key/a?consistency=linearizable").await.expect(404);
        if must_end {
            assert!(flooder.read_until_closed().await.closed, "{description} did not end the connection");
        }
        drop(flooder);
        let grown = memory.growth();
        assert!(grown < MAX_GROWTH_BYTES, "{description} cost {grown} bytes");
        println!("{description}: {} KiB", grown / 1024);
    }
    baseline.expect_untouched(&cluster, "floods over HTTP/2").await;
}

/// Random frames. Some are sent after the greeting of HTTP/2, and others from the first byte on.
#[tokio::test(flavor = "multi_thread")]
async fn random_bytes_change_nothing() {
    let seed = env_number("TEST_SEED", 1);
    println!("reproduce: TEST_SEED={seed} cargo test --workspace --test it random_bytes_change_nothing");
    let cluster = Cluster::started(3, &[]).await;
    let baseline = Baseline::of(&cluster).await;
    let mut rng = Rng::new(seed);
    for round in 0..300 {
        let mut bytes = if round % 3 == 0 { Vec::new() } else { hello() };
        for _ in 0..rng.below(20) {
            let payload: Vec<u8> = (0..rng.below(200)).map(|_| rng.next().to_le_bytes()[0]).collect();
            match round % 3 {
                2 => bytes.extend(frame(
                    rng.below(12) as u8,
                    rng.below(256) as u8,
                    rng.below(8) as u32,
                    &payload,
                )),
                _ => bytes.extend(payload),
            }
        }
        let mut client = Raw::connect(cluster.port(round % 3)).await.expect("the node listens");
        client.send(&bytes).await;
    }
    cluster.ask(baseline.leader(), Request::get("/livez")).await.expect(200);
    baseline.expect_untouched(&cluster, "random bytes").await;
}
