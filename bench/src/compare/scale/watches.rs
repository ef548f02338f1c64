//! The memory of very many watches, each of its own key or prefix.

use anyhow::{Context, Result, ensure};
use bellwether_etcd_api::etcdserverpb::watch_request::RequestUnion;
use bellwether_etcd_api::etcdserverpb::{PutRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use bellwether_load::probe::process::resident_bytes;
use bellwether_load::target::etcd::grpc::Channel;
use bellwether_load::target::etcd::{PUT, WATCH};
use bellwether_load::target::{Address, Driver};
use serde::Serialize;
use tokio::time::Instant;

use super::fill;
use super::node::Nodes;

pub const STREAMS: u64 = 100;

#[derive(Debug, Serialize)]
pub struct Measured {
    pub watches: u64,
    pub prefixes: bool,
    pub create_seconds: f64,
    pub bytes_each: f64,
    /// From a write to its event, on average.
    pub event_ms: f64,
}

pub async fn measure(nodes: &Nodes<'_>, watches: u64, prefixes: bool) -> Result<Measured> {
    nodes.start_first().await?;
    let cluster = &nodes.cluster;
    let mut channel = Channel::open(&Address::parse(&cluster.url(0))?, Driver::Runtime).await?;
    let create = |number| {
        let range_end = if prefixes { fill::key(number + 1) } else { Default::default() };
        let create =
            WatchCreateRequest { key: fill::key(number), range_end, ..WatchCreateRequest::default() };
        WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    };

    let (before, began) = (resident_bytes(cluster.pid(0))?, Instant::now());
    let on_stream = watches / STREAMS;
    let mut streams = Vec::new();
    for first in (0..STREAMS).map(|stream| stream * on_stream) {
        let (mut requests, mut replies) = channel.stream(WATCH, &create(first)).await?;
        (first + 1..first + on_stream).try_for_each(|number| requests.send(&create(number)))?;
        for _ in 0..on_stream {
            let reply: WatchResponse = replies.next().await?.context("the stream ended")?;
            ensure!(reply.created && !reply.canceled, "a watch was refused: {}", reply.cancel_reason);
        }
        streams.push((first, requests, replies));
    }
    let create_seconds = began.elapsed().as_secs_f64();
    let bytes_each = resident_bytes(cluster.pid(0))?.saturating_sub(before) as f64 / watches as f64;

    let began = Instant::now();
    for (first, _, replies) in &mut streams {
        let put = PutRequest { key: fill::key(*first), ..PutRequest::default() };
        let () = channel.call(PUT, &put).await?;
        let reply: WatchResponse = replies.next().await?.context("the stream ended")?;
        let keys: Vec<_> = reply.events.into_iter().filter_map(|event| Some(event.kv?.key)).collect();
        ensure!(keys == [put.key], "the events were for {keys:?}");
    }
    let event_ms = began.elapsed().as_secs_f64() * 1000.0 / STREAMS as f64;
    Ok(Measured { watches, prefixes, create_seconds, bytes_each, event_ms })
}
