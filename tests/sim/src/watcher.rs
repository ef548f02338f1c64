//! Clients that follow every change through etcd's Watch. Each client watches one node after another, and continues
//! where the last watch ended. [`check_watches`] checks the events that they receive.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bellwether_base::env::Net;
use bellwether_check::{Event, WatchHistory, WatchMessage, check_watches};
use bellwether_etcd_api::etcdserverpb::kv_client::KvClient;
use bellwether_etcd_api::etcdserverpb::request_op::Request as Operation;
use bellwether_etcd_api::etcdserverpb::watch_client::WatchClient;
use bellwether_etcd_api::etcdserverpb::watch_create_request::FilterType;
use bellwether_etcd_api::etcdserverpb::watch_request::RequestUnion;
use bellwether_etcd_api::etcdserverpb::{
    CompactionRequest, PutRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchProgressRequest,
    WatchRequest, WatchResponse,
};
use bellwether_etcd_api::mvccpb;
use bytes::Bytes;
use hyper_util::rt::TokioIo;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};

use crate::cluster::{authority, host};
use crate::facts::Facts;
use crate::http::Login;
use crate::plan::{Plan, ms};
use crate::tally::Tally;
use crate::trace;
use crate::workload::Workload;
use crate::world::SimNet;

/// Separates the random numbers of these clients from all others with the same seed.
const WATCHER_SALT: u64 = 0x0077_a7c4;
/// The time for which one node is watched, in milliseconds.
const STAY_MS: std::ops::Range<u64> = 100..5000;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// The timeout for the writes of these clients.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);
/// The time between two requests for a bookmark, in milliseconds.
const ASK_MS: std::ops::Range<u64> = 20..1000;
/// The largest distance between the newest revision and a compaction.
const MOST_KEPT: u64 = 60;
/// The default of [`Endpoint`], which uses a clock that the simulation does not control.
const RESET_STREAM_DURATION: Duration = Duration::from_secs(24 * 60 * 60);

/// The events that all watchers of a history have received.
pub struct Watches {
    seed: u64,
    nodes: usize,
    convergence_timeout: Duration,
    told: RefCell<Vec<WatchHistory>>,
    /// The highest revision at which a client requested a compaction.
    compacted: Cell<u64>,
    late: RefCell<Vec<String>>,
    tally: Tally,
}

impl Watches {
    pub fn new(plan: &Plan, tally: Tally) -> Self {
        let (told, compacted, late) = Default::default();
        Self {
            seed: plan.seed,
            nodes: plan.nodes(),
            convergence_timeout: plan.convergence_timeout,
            told,
            compacted,
            late,
            tally,
        }
    }

    /// A description of each violation.
    pub fn verdict(&self, facts: &Facts) -> Vec<String> {
        let compacted = self.compacted.get().max(trace::compacted_by_leaders());
        let checked = check_watches(&self.told.borrow(), compacted);
        let broken = checked.err().map(|broken| broken.to_string());
        broken.into_iter().chain(self.find_omission(facts)).chain(self.late.take()).collect()
    }

    /// Finds a change that a client knows and a watch has left out. [`check_watches`] compares watches only
    /// with each other.
    fn find_omission(&self, facts: &Facts) -> Option<String> {
        let changes = facts.changes();
        let told = self.told.borrow();
        told.iter().filter(|watched| is_whole(watched)).find_map(|watched| {
            let events = watched.messages.iter().flat_map(|told| match told {
                WatchMessage::Events(events) => &events[..],
                _ => &[],
            });
            let events: BTreeMap<_, _> = events
                .map(|event| ((event.revision, &event.key), event.value.as_deref().map(str::trim_end)))
                .collect();
            let complete = complete(watched);
            let mut known = changes.range(watched.start..).take_while(|(revision, _)| **revision <= complete);
            let left_out = known.find(|(revision, change)| {
                let value = change.value.map(|value| value.to_string());
                events.get(&(**revision, &change.key)) != Some(&value.as_deref())
            });
            left_out.map(|(revision, change)| {
                format!("{} was not told {change:?} at revision {revision}", watched.name)
            })
        })
    }

    /// Runs one client. It ends when all others have ended and it has received all changes that they know.
    pub async fn follow(self: Rc<Self>, workload: Rc<Workload>, id: u32) {
        let mut rng = SmallRng::seed_from_u64(self.seed ^ WATCHER_SALT ^ u64::from(id) << 32);
        let (mut next, mut deadline) = (2, None);
        loop {
            let newest = workload.facts.newest();
            if workload.is_stopped() {
                let deadline = *deadline.get_or_insert_with(|| Instant::now() + self.convergence_timeout);
                if next > newest {
                    return;
                }
                if Instant::now() > deadline {
                    let why = format!("watcher {id} was never told revision {next} of {newest}");
                    return self.late.borrow_mut().push(why);
                }
            }
            let node = rng.random_range(0..self.nodes);
            let mut watches = [everything(id, node, next), something(&mut rng, id, node, next)];
            let stay = ms(rng.random_range(STAY_MS));
            let watching = self.watch(node, &mut watches, newest, &mut rng);
            let ended = tokio::time::timeout(stay, watching).await;
            next = complete(&watches[0]).max(next - 1) + 1;
            trace::event(|| format!("watcher {id} left {} at {next}: {ended:?}", host(node)));
            self.told.borrow_mut().extend(watches.into_iter().filter(|watched| !watched.messages.is_empty()));
            tokio::time::sleep(ms(rng.random_range(0..100))).await;
        }
    }

    async fn watch(
        &self,
        node: usize,
        watches: &mut [WatchHistory],
        newest: u64,
        rng: &mut SmallRng,
    ) -> Result<(), String> {
        let channel = connect(node).await.map_err(|error| error.to_string())?;
        let (requests, queue) = mpsc::unbounded_channel();
        for (place, watched) in watches.iter().enumerate() {
            ask(&requests, RequestUnion::CreateRequest(request(place, watched)));
        }
        let mut client = WatchClient::with_interceptor(channel.clone(), as_root);
        let responses = client.watch(UnboundedReceiverStream::new(queue)).await;
        let mut responses = responses.map_err(|status| status.to_string())?.into_inner();
        self.change(&channel, newest, rng).await;
        while !matches!(watches[0].messages.last(), Some(WatchMessage::Compacted(_))) {
            tokio::select! { biased;
                response = responses.message() => match response {
                    Ok(Some(response)) => record_response(watches, response),
                    ended => return Err(format!("{ended:?}")),
                },
                () = tokio::time::sleep(ms(rng.random_range(ASK_MS))) => {
                    ask(&requests, RequestUnion::ProgressRequest(WatchProgressRequest {}));
                }
            }
        }
        Ok(())
    }

    /// Makes a change that only this API offers: two keys at one revision. Sometimes also compacts the
    /// history.
    async fn change(&self, channel: &Channel, newest: u64, rng: &mut SmallRng) {
        let mut client = KvClient::with_interceptor(channel.clone(), as_root);
        let value = Bytes::from(rng.random::<u64>().to_string());
        let put =
            |key: &'static str| PutRequest { key: key.into(), value: value.clone(), ..PutRequest::default() };
        let success =
            ["pair/a", "pair/b"].map(|key| RequestOp { request: Some(Operation::RequestPut(put(key))) });
        let txn = TxnRequest { success: success.into(), ..TxnRequest::default() };
        let _ = tokio::time::timeout(WRITE_TIMEOUT, client.txn(txn)).await;
        if rng.random() && newest > MOST_KEPT {
            let revision = newest - rng.random_range(0..MOST_KEPT);
            self.compacted.set(self.compacted.get().max(revision));
            let request = CompactionRequest { revision: revision.cast_signed(), physical: false };
            let done = tokio::time::timeout(WRITE_TIMEOUT, client.compact(request)).await;
            let is_done = matches!(done, Ok(Ok(_)));
            trace::event(|| format!("compact at {revision}: {is_done}"));
            if is_done {
                self.tally.add("compaction");
            }
        }
    }
}

/// Adds the credentials of root, for clusters with authentication.
fn as_root(mut request: tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status> {
    request.metadata_mut().insert("authorization", MetadataValue::from_static(Login::Root.basic()));
    Ok(request)
}

async fn connect(node: usize) -> Result<Channel, tonic::transport::Error> {
    let authority = authority(node);
    let endpoint = Endpoint::from_shared(format!("http://{authority}"))?
        .http2_reset_stream_duration(RESET_STREAM_DURATION);
    let connector = tower::service_fn(move |_: http::Uri| {
        let authority = authority.clone();
        async move {
            let connecting = tokio::time::timeout(CONNECT_TIMEOUT, SimNet.connect(&authority));
            let stream = connecting.await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
            Ok::<_, io::Error>(TokioIo::new(stream))
        }
    });
    endpoint.connect_with_connector(connector).await
}

fn everything(id: u32, node: usize, start: u64) -> WatchHistory {
    let (name, prefix) = (format!("watcher {id} at {}", host(node)), String::new());
    WatchHistory { name, prefix, puts: true, deletes: true, previous: true, start, messages: Vec::new() }
}

/// Whether the watch has reported all changes from its start to [`complete`].
fn is_whole(watched: &WatchHistory) -> bool {
    let WatchHistory { prefix, puts, deletes, messages, .. } = watched;
    prefix.is_empty() && *puts && *deletes && !matches!(messages.last(), Some(WatchMessage::Compacted(_)))
}

/// Watches only a part of the changes, on the same stream.
fn something(rng: &mut SmallRng, id: u32, node: usize, start: u64) -> WatchHistory {
    let (puts, previous) = (rng.random(), rng.random());
    let prefix = ["register-", "pair/b", ""][rng.random_range(0..3)].to_owned();
    // Sometimes the watch starts at a future revision.
    let start = start + if rng.random() { 0 } else { rng.random_range(0..20) };
    WatchHistory { prefix, puts, deletes: !puts || rng.random(), previous, ..everything(id, node, start) }
}

/// The id of the watch is `place` + 1, because with 0 the server chooses an id.
fn request(place: usize, watched: &WatchHistory) -> WatchCreateRequest {
    let (key, range_end) = match watched.prefix.as_bytes() {
        [] => (vec![0], vec![0]),
        [start @ .., last] => (watched.prefix.clone().into_bytes(), [start, &[last + 1]].concat()),
    };
    let filters = [(watched.puts, FilterType::Noput), (watched.deletes, FilterType::Nodelete)];
    WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision: watched.start.cast_signed(),
        filters: filters.into_iter().filter(|(wanted, _)| !wanted).map(|(_, filter)| filter.into()).collect(),
        prev_kv: watched.previous,
        watch_id: place as i64 + 1,
        ..WatchCreateRequest::default()
    }
}

fn ask(requests: &mpsc::UnboundedSender<WatchRequest>, request: RequestUnion) {
    // If the stream has ended, the next read reports it.
    let _ = requests.send(WatchRequest { request_union: Some(request) });
}

fn record_response(watches: &mut [WatchHistory], response: WatchResponse) {
    let revision = response.header.map_or(0, |header| header.revision.cast_unsigned());
    let told = match &response {
        WatchResponse { created: true, canceled: false, .. } => WatchMessage::Created,
        WatchResponse { canceled: true, compact_revision, .. } if *compact_revision > 0 => {
            WatchMessage::Compacted(compact_revision.cast_unsigned())
        }
        WatchResponse { created: false, canceled: false, events, .. } if events.is_empty() => {
            WatchMessage::Progress(revision)
        }
        WatchResponse { created: false, canceled: false, events, .. } => {
            WatchMessage::Events(events.iter().map(event).collect())
        }
        other => panic!("nobody asked for {other:?}"),
    };
    trace::event(|| format!("watch {} {told:?}", response.watch_id));
    match usize::try_from(response.watch_id - 1) {
        Ok(place) => watches[place].messages.push(told),
        // The response is for all watches that still run.
        Err(_) => {
            let goes_on = |watched: &&mut WatchHistory| {
                !matches!(watched.messages.last(), Some(WatchMessage::Compacted(_)))
            };
            watches.iter_mut().filter(goes_on).for_each(|watched| watched.messages.push(told.clone()));
        }
    }
    // The response to a request for progress contains the node's revision, even for a watch that starts later.
    for WatchHistory { start, messages, .. } in watches {
        messages.retain(|told| !matches!(told, WatchMessage::Progress(revision) if revision + 1 < *start));
    }
}

fn event(event: &mvccpb::Event) -> Event {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let kv = event.kv.as_ref().expect("an event has a key");
    Event {
        revision: kv.mod_revision.cast_unsigned(),
        key: text(&kv.key),
        value: (event.r#type() == mvccpb::event::EventType::Put).then(|| text(&kv.value)),
        previous: event.prev_kv.as_ref().map(|kv| text(&kv.value)),
    }
}

/// The revision up to which the watch has received everything, or can no longer receive it.
fn complete(watched: &WatchHistory) -> u64 {
    let complete = watched.messages.iter().map(|told| match told {
        WatchMessage::Created => 0,
        WatchMessage::Events(events) => events.last().map_or(0, |event| event.revision),
        WatchMessage::Progress(revision) => *revision,
        WatchMessage::Compacted(oldest) => oldest - 1,
    });
    complete.max().unwrap_or(0)
}
