//! The number of instructions that the hot parts of a node take, counted by valgrind's callgrind. The counts are
//! the same on a busy machine. `bench/instructions` runs these benches and checks the ratios between them.

mod parts;

use std::hint::black_box;

use bellwether_base::proto::log::CommandBatch;
use bellwether_base::proto::peer;
use bellwether_etcd_api::etcdserverpb::{PutRequest, RangeResponse};
use bellwether_etcd_api::mvccpb::KeyValue;
use bellwether_http::{parse_json, show};
use bytes::Bytes;
use gungraun::prelude::*;
use prost::Message;

use parts::log::Appending;
use parts::store::Fed;
use parts::watch::Watched;
use parts::{MANY, VALUE_BYTES, key, puts, value};

/// A log that has been written to before, because the first appends also allocate buffers.
fn appending() -> Appending {
    let mut appending = Appending::new();
    appending.one_by_one();
    appending.together();
    appending
}

#[library_benchmark]
#[bench::of_64(appending())]
fn append_together(mut appending: Appending) -> Appending {
    appending.together();
    appending
}

#[library_benchmark]
#[bench::of_64(appending())]
fn append_one_by_one(mut appending: Appending) -> Appending {
    appending.one_by_one();
    appending
}

/// A store, and batches for it. All keys exist already, because the cost of a new key is not compared.
fn applying(batches: u64, commands: u64) -> (Fed, Vec<CommandBatch>) {
    let mut fed = Fed::empty();
    for _ in 0..4 {
        fed.apply(&puts(0, MANY));
    }
    fed.flush();
    fed.apply(&puts(0, MANY));
    (fed, (0..batches).map(|batch| puts(batch * commands, commands)).collect())
}

#[library_benchmark]
#[bench::one_of_64(applying(1, MANY))]
#[bench::of_one_64_times(applying(MANY, 1))]
fn apply((mut fed, batches): (Fed, Vec<CommandBatch>)) -> (Fed, Vec<CommandBatch>) {
    for batch in &batches {
        black_box(fed.apply(batch));
    }
    (fed, batches)
}

const SMALL: u64 = 10_000;
const LARGE: u64 = 100_000;

/// A store with this many keys. The rows that the benches read are in its cache.
fn filled(keys: u64) -> Fed {
    let fed = Fed::filled(keys, keys);
    black_box((fed.get(None), fed.range(100)));
    fed
}

/// A store that has only been read elsewhere, so the benches must read the table.
fn uncached() -> Fed {
    let fed = Fed::filled(SMALL, SMALL);
    black_box(fed.store.get(&key(0), None)).expect("readable");
    fed
}

/// A store in which the newest version of the key to read is not in the table yet.
fn not_flushed() -> Fed {
    let mut fed = filled(SMALL);
    fed.apply(&puts(SMALL / 2, 1));
    fed
}

#[library_benchmark]
#[bench::of_10_thousand(filled(SMALL))]
#[bench::of_100_thousand(filled(LARGE))]
#[bench::not_in_the_table(not_flushed())]
#[bench::uncached(uncached())]
fn get(fed: Fed) -> Fed {
    black_box(fed.get(None));
    fed
}

// Every key has two versions, and the first one is read.
#[library_benchmark]
#[bench::of_10_thousand(Fed::filled(SMALL, 2 * SMALL))]
fn get_old_version(fed: Fed) -> Fed {
    black_box(fed.get(Some(SMALL)));
    fed
}

#[library_benchmark]
#[bench::of_100(filled(SMALL))]
#[bench::uncached(uncached())]
fn range(fed: Fed) -> Fed {
    black_box(fed.range(100));
    fed
}

fn watched(watchers: usize) -> Watched {
    let mut watched = Watched::by(watchers);
    watched.change();
    watched
}

#[library_benchmark]
#[bench::to_1(watched(1))]
#[bench::to_100(watched(100))]
fn hand_out(mut watched: Watched) -> Watched {
    black_box(watched.hand_out());
    watched
}

fn encoded(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

#[library_benchmark]
#[bench::of_1(puts(0, 1))]
#[bench::of_64(puts(0, MANY))]
fn encode_batch(batch: CommandBatch) -> (Vec<u8>, CommandBatch) {
    (batch.encode_to_vec(), batch)
}

#[library_benchmark]
#[bench::of_1(encoded(&puts(0, 1)))]
#[bench::of_64(encoded(&puts(0, MANY)))]
fn decode_batch(encoded: Bytes) -> CommandBatch {
    CommandBatch::decode(encoded).expect("a batch")
}

// Encodes a log entry as the leader does, and decodes it as a follower does.
#[library_benchmark]
#[bench::batch_of_64(encoded(&puts(0, MANY)))]
fn to_a_follower(batch: Bytes) -> peer::Entry {
    let id = Some(peer::LogId { term: 1, index: 1 });
    let entry = peer::Entry { id, payload: Some(peer::entry::Payload::Batch(batch)) };
    peer::Entry::decode(encoded(&entry)).expect("an entry")
}

// Checks the body of a PUT.
#[library_benchmark]
#[bench::of_256_bytes(value(VALUE_BYTES))]
fn check_json(value: Bytes) -> (usize, Bytes) {
    let length = parse_json(&value).map_or(0, |raw| raw.get().len());
    (length, value)
}

// Writes the reply to a GET.
#[library_benchmark]
#[bench::of_256_bytes(value(VALUE_BYTES))]
fn show_json(value: Bytes) -> (Vec<u8>, Bytes) {
    let shown = serde_json::to_vec(&show(&value).0).expect("JSON");
    (shown, value)
}

fn etcd_put() -> Bytes {
    encoded(&PutRequest { key: key(1), value: value(VALUE_BYTES), ..PutRequest::default() })
}

#[library_benchmark]
#[bench::of_256_bytes(etcd_put())]
fn decode_etcd_put(put: Bytes) -> PutRequest {
    PutRequest::decode(put).expect("a request")
}

fn etcd_range(keys: u64) -> RangeResponse {
    let kv = |number| KeyValue { key: key(number), value: value(VALUE_BYTES), ..KeyValue::default() };
    RangeResponse { kvs: (0..keys).map(kv).collect(), ..RangeResponse::default() }
}

#[library_benchmark]
#[bench::of_1(etcd_range(1))]
#[bench::of_100(etcd_range(100))]
fn encode_etcd_range(reply: RangeResponse) -> (Vec<u8>, RangeResponse) {
    (reply.encode_to_vec(), reply)
}

library_benchmark_group!(name = log, benchmarks = [append_together, append_one_by_one]);
library_benchmark_group!(name = store, benchmarks = [apply, get, get_old_version, range]);
library_benchmark_group!(name = watches, benchmarks = [hand_out]);
library_benchmark_group!(
    name = encodings,
    benchmarks = [
        encode_batch,
        decode_batch,
        to_a_follower,
        check_json,
        show_json,
        decode_etcd_put,
        encode_etcd_range,
    ]
);
main!(library_benchmark_groups = [log, store, watches, encodings]);
