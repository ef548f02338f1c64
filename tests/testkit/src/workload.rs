//! Concurrent clients that read, write, delete and compare, and record the results.
//!
//! Every client uses random nodes and lets them forward its requests. The clients use one set of keys after
//! another, so that the checker can decide the history of each key quickly.
//!
//! [`Workload`] drives real processes. The simulation's clients have more operations, and share [`Turns`],
//! [`request`] and [`outcome`] with it.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bellwether_check::{Action, Call, Condition, DEFAULT_STEPS, Op, Outcome, ReadValue, Recorder, check};
use tokio::task::JoinHandle;

use crate::{Cluster, Failure, Reply, Request, Rng, WAIT_TIMEOUT, eventually, wait_count};

/// The number of keys in use at one time. There are few, so that clients compete for them.
pub const KEYS_AT_ONCE: u64 = 4;
/// The number of operations before the clients move to the next keys.
const OPS_PER_WINDOW: u64 = KEYS_AT_ONCE * 200;
/// The pause between two operations of one client, which leaves the two cores time for the servers.
const PAUSE: Duration = Duration::from_millis(10);
/// The time limit for the server, which also limits how long the outcome of a call is open.
const DEADLINE: &str = "2s";
/// Ends calls to nodes that do not respond at all.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(3);
const PADDED_BYTES: usize = 1100;

/// Numbers the operations of all clients. The number of an operation, its turn, selects the keys that it may
/// use, and is also the value that it writes, so every value is written only once.
pub struct Turns {
    /// The number of operations before the clients move to the next keys.
    window: u64,
    issued: AtomicU64,
}

impl Turns {
    pub fn new(window: u64) -> Self {
        Self { window, issued: AtomicU64::new(0) }
    }

    pub fn take(&self) -> u64 {
        self.issued.fetch_add(1, Ordering::Relaxed)
    }

    pub fn issued(&self) -> u64 {
        self.issued.load(Ordering::Relaxed)
    }

    /// The numbers of the keys that are in use at this turn.
    pub fn keys_at(&self, turn: u64) -> Range<u64> {
        let first = turn / self.window * KEYS_AT_ONCE;
        first..first + KEYS_AT_ONCE
    }

    /// The numbers of all keys that clients may have written so far.
    pub fn keys(&self) -> Range<u64> {
        0..self.keys_at(self.issued()).end
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub seed: u64,
    /// At most ten, because the cost of the checker grows with the number of concurrent calls.
    pub clients: u32,
}

/// The running clients. [`Workload::finish`] stops them and checks the history.
pub struct Workload {
    recording: Arc<Recording>,
    clients: Vec<JoinHandle<()>>,
}

struct Recording {
    cluster: Arc<Cluster>,
    recorder: Recorder,
    stop: AtomicBool,
    turns: Turns,
    acknowledged: AtomicU64,
}

impl Workload {
    pub fn start(cluster: &Arc<Cluster>, settings: Settings) -> Self {
        let recording = Arc::new(Recording {
            cluster: cluster.clone(),
            recorder: Recorder::new(),
            stop: AtomicBool::new(false),
            turns: Turns::new(OPS_PER_WINDOW),
            acknowledged: AtomicU64::new(0),
        });
        let client = |id| {
            let rng = Rng::new(settings.seed.wrapping_mul(31).wrapping_add(u64::from(id)));
            tokio::spawn(recording.clone().client(id, rng))
        };
        let clients = (0..settings.clients).map(client).collect();
        Self { recording, clients }
    }

    /// The number of acknowledged writes.
    pub fn acknowledged(&self) -> u64 {
        self.recording.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits for this many further acknowledged writes, which shows that the cluster serves clients.
    pub async fn wait_progress(&self, writes: u64) {
        wait_count(WAIT_TIMEOUT, self.acknowledged() + writes, || self.acknowledged()).await;
    }

    /// Stops the clients, reads every key again, and checks the whole history.
    pub async fn finish(self) -> Vec<Op> {
        self.recording.stop.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.expect("a client of the workload panicked");
        }
        for key in self.recording.turns.keys() {
            eventually(WAIT_TIMEOUT, || self.recording.final_read(key)).await;
        }
        let history = self.recording.recorder.history();
        assert!(self.recording.acknowledged.load(Ordering::Relaxed) > 0, "no write ever succeeded");
        check(&history, DEFAULT_STEPS).expect_ok();
        history
    }
}

impl Recording {
    async fn client(self: Arc<Self>, id: u32, mut rng: Rng) {
        let mut last_seen = 0;
        while !self.stop.load(Ordering::Relaxed) {
            let turn = self.turns.take();
            let key = self.turns.keys_at(turn).start + rng.next() % KEYS_AT_ONCE;
            let action = match rng.below(10) {
                0..4 => Action::Get,
                4..7 => Action::put(turn),
                7 => Action::Put { value: turn, when: Some(Condition::Revision(last_seen)) },
                8 => Action::Put { value: turn, when: Some(Condition::Absent) },
                _ => Action::delete(),
            };
            let node = rng.below(self.cluster.len());
            if let Outcome::Read(Some(ReadValue { revision: Some(at), .. })) =
                self.call(id, node, &key_name(key), action).await.0
            {
                last_seen = at;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns the outcome, and a note with the response and the node.
    async fn call(&self, client: u32, node: usize, key: &str, action: Action) -> (Outcome, String) {
        let op = self.recorder.begin(client, key, action);
        let request = request(Call::new(key, action, DEADLINE)).timeout(CLIENT_TIMEOUT);
        let reply = self.cluster.send(node, request).await;
        let outcome = outcome(action, &reply);
        let note = match &reply {
            Ok(reply) if reply.status == 503 => format!("{}, {}", self.cluster.name(node), reply.text()),
            Ok(reply) => format!("{}, {}", self.cluster.name(node), reply.status.as_u16()),
            Err(e) => format!("{}, {e}", self.cluster.name(node)),
        };
        if action.is_write() && matches!(outcome, Outcome::Done { .. }) {
            self.acknowledged.fetch_add(1, Ordering::Relaxed);
        }
        self.recorder.end(op, outcome, note.clone());
        (outcome, note)
    }

    async fn final_read(&self, key: u64) -> Result<(), String> {
        let node = (0..self.cluster.len()).find(|i| self.cluster.runs(*i)).ok_or("no node runs")?;
        match self.call(u32::MAX, node, &key_name(key), Action::Get).await {
            (Outcome::Read(_), _) => Ok(()),
            (_, note) => Err(format!("the last read of key {key}: {note}")),
        }
    }
}

pub fn key_name(key: u64) -> String {
    format!("register-{key}")
}

/// Spaces make some values long enough for the database to compress them, and JSON ignores those.
pub fn request(call: Call) -> Request {
    let is_padded = call.body.ends_with('7');
    let body = if is_padded { format!("{:PADDED_BYTES$}", call.body) } else { call.body };
    let request = Request::new(call.method, call.target).body(body);
    match call.header {
        Some((name, value)) => request.header(name, value),
        None => request,
    }
}

/// The outcome of a call. Panics on a response that no client of this API should have to understand.
pub fn outcome(action: Action, reply: &Result<Reply, Failure>) -> Outcome {
    match reply {
        Ok(reply) => {
            bellwether_check::outcome(action, reply.status.as_u16(), reply.etag(), &reply.json_or_null())
                .unwrap_or_else(|why| panic!("{why}"))
        }
        Err(failure) => failure.outcome(),
    }
}
