//! Many watchers of one key under load. Each must receive every event, and their cost must be limited.

use bellwether_etcd_api::etcdserverpb::watch_request::RequestUnion;
use bellwether_etcd_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use bellwether_load::target::etcd::WATCH;
use bellwether_load::target::etcd::grpc::Channel;
use bellwether_load::target::{Address, Driver};
use futures::future::join_all;

use crate::support::{
    Cluster, Etcd, LONGER_ELECTION_TIMEOUT, Peak, Watch, env_number, exclusive, resident_bytes,
};

/// The number of watches. `TEST_WATCHERS` sets another one.
const WATCHERS: u64 = 2_000;
const CONNECTIONS: usize = 4;
const WATCHES_PER_STREAM: usize = 20;
/// The number of changes of the key.
const PUTS: i64 = 100;
/// Limit of the memory for an idle watch, including its share of a stream and of a connection.
const MAX_IDLE_BYTES: u64 = 4 << 10;
/// Limit of the additional memory under load: one window of events for all watchers together, and the buffers
/// of the streams.
const MAX_LOAD_BYTES: u64 = 64 << 20;

async fn open(etcd: Etcd, watches: usize) -> Watch {
    let mut stream = etcd.watch().await.expect("served");
    for _ in 0..watches {
        stream.created(WatchCreateRequest { key: "hot".into(), ..WatchCreateRequest::default() }).await;
    }
    stream
}

/// Reads until each watch of the stream has received every revision, in order.
async fn expect_all_revisions(mut stream: Watch, watches: usize, first: i64) {
    let mut next = vec![first; watches];
    while next.iter().any(|next| *next < first + PUTS) {
        let response = stream.next().await;
        let next = &mut next[usize::try_from(response.watch_id).expect("a watch")];
        for event in response.events {
            assert_eq!(event.kv.expect("a key").mod_revision, *next);
            *next += 1;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn many_watchers_of_one_key_each_receive_every_event() {
    let _exclusive = exclusive().await;
    let watchers = env_number("TEST_WATCHERS", WATCHERS);
    let cluster = Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await;
    let pid = cluster.pid(0);
    let writer = Etcd::connect(cluster.port(0)).await.expect("it listens");
    let first = writer.write("hot", "0").await.expect("written") + 1;
    let before = resident_bytes(pid);
    let streams = usize::try_from(watchers).expect("a number").div_ceil(WATCHES_PER_STREAM);
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS.max(streams.div_ceil(200)) {
        connections.push(Etcd::connect(cluster.port(0)).await.expect("it listens"));
    }
    let opening = (0..streams).map(|n| open(connections[n % connections.len()].clone(), WATCHES_PER_STREAM));
    let open = join_all(opening).await;
    let watches = open.len() * WATCHES_PER_STREAM;
    let each = resident_bytes(pid).saturating_sub(before) / watches as u64;
    let peak = Peak::watch(pid);
    let began = std::time::Instant::now();
    let hearing = join_all(
        open.into_iter().map(|stream| tokio::spawn(expect_all_revisions(stream, WATCHES_PER_STREAM, first))),
    );
    let writing = async {
        for n in 0..PUTS {
            writer.write("hot", format!("{n} {}", "x".repeat(200))).await.expect("written");
        }
    };
    let (heard, ()) = tokio::join!(hearing, writing);
    heard.into_iter().for_each(|heard| heard.expect("all of it"));
    let growth = peak.growth();
    let events = watches as f64 * PUTS as f64;
    println!(
        "{watches} watches: {each} bytes each when idle, {} KiB more under load, {:.0} events/s",
        growth >> 10,
        events / began.elapsed().as_secs_f64()
    );
    assert!(each <= MAX_IDLE_BYTES, "a watch costs {each} bytes");
    assert!(growth <= MAX_LOAD_BYTES, "the load cost {growth} bytes");
}

/// Some clients send every message in its own HTTP/2 frame, and wait for no response in between.
#[tokio::test]
async fn a_burst_of_requests_on_one_stream_creates_all_its_watches() {
    const BURST: usize = 30_000;
    let cluster = Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await;
    let address = Address::parse(&cluster.url(0)).expect("an address");
    let mut channel = Channel::open(&address, Driver::Runtime).await.expect("it listens");
    let create = |number: usize| {
        let create = WatchCreateRequest { key: number.to_string().into(), ..WatchCreateRequest::default() };
        WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    };

    let (mut requests, mut responses) = channel.stream(WATCH, &create(0)).await.expect("a stream");
    (1..BURST).try_for_each(|number| requests.send(&create(number))).expect("sent");
    for _ in 0..BURST {
        let response: WatchResponse = responses.next().await.expect("still connected").expect("a response");
        assert!(response.created && !response.canceled, "{response:?}");
    }
}
