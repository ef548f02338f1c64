//! Clients that read, write, delete and compare through the HTTP API, and record the responses. Linearizable reads
//! and all writes go to the checker, and other reads go to [`Facts`].
//!
//! Keys, values and requests are those of [`bellwether_testkit::workload`].

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bellwether_check::{Action, Call, Condition, DEFAULT_STEPS, Outcome, ReadValue, Recorder, check};
use bellwether_testkit::coordination::Coordination;
use bellwether_testkit::workload::{self, KEYS_AT_ONCE, Turns, key_name, outcome};
use bellwether_testkit::{Failure, Reply, Request};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::cluster::host;
use crate::facts::{Facts, Found};
use crate::http::send;
use crate::plan::Plan;
use crate::trace;

/// The number of operations before the clients move to the next keys.
const OPS_A_WINDOW: u64 = KEYS_AT_ONCE * 100;
/// The longest pause between two operations of one client.
const MAX_PAUSE_MS: u64 = 60;
/// The client's own timeout. It leaves the server enough time to report the outcome of a call.
const TIMEOUT: Duration = Duration::from_millis(2500);
/// The timeout for `ack=all`, which waits for absent nodes.
const ALL_DEADLINE: &str = "300ms";
/// Separates the random numbers of the clients from all others with the same seed.
const CLIENT_SALT: u64 = 0xc11e_4700;
/// The client id of the final reads in the recorded history.
const LAST_READER: u32 = 1000;

/// One action of a client.
#[derive(Clone, Copy, Debug)]
enum Operation {
    /// A linearizable read or a write.
    Call(Action, Ack),
    WeakRead(WeakRead),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ack {
    Quorum,
    /// The write may be lost although it was acknowledged, so the history records its outcome as unknown.
    Leader,
    All,
}

/// A read that guarantees less than linearizability.
#[derive(Clone, Copy, Debug)]
enum WeakRead {
    Local,
    /// Reads at least the newest revision that any reply has contained.
    MinRevision,
    /// Reads the key at an old revision.
    Old(u64),
    /// Lists all keys in use.
    List,
}

/// The state that all clients of a history share.
pub struct Workload {
    pub recorder: Recorder,
    pub facts: Facts,
    pub coordination: Coordination,
    nodes: usize,
    /// The longest time that servers may wait, in the form of a query parameter.
    deadline: String,
    stopped: Cell<bool>,
    turns: Turns,
    /// The simulated times at which a majority had acknowledged a write.
    acknowledged: RefCell<Vec<Duration>>,
}

impl Workload {
    pub fn new(plan: &Plan) -> Self {
        let nodes = plan.nodes();
        Self {
            recorder: Recorder::default(),
            facts: Facts::new(nodes),
            coordination: Coordination::default(),
            nodes,
            deadline: format!("{}ms", plan.deadline.as_millis()),
            stopped: Cell::default(),
            turns: Turns::new(OPS_A_WINDOW),
            acknowledged: RefCell::default(),
        }
    }

    pub fn stop(&self) {
        self.stopped.set(true);
    }

    pub fn is_stopped(&self) -> bool {
        self.stopped.get()
    }

    pub fn issued(&self) -> u64 {
        self.turns.issued()
    }

    /// The number of writes that a majority has acknowledged.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.borrow().len() as u64
    }

    pub fn acknowledged_within(&self, span: Range<Duration>) -> bool {
        self.acknowledged.borrow().iter().any(|at| span.contains(at))
    }

    /// The guarantees that the responses have broken.
    pub fn verdict(&self) -> Vec<String> {
        let linearizable = check(&self.recorder.history(), DEFAULT_STEPS);
        let mut broken = Vec::from_iter((!linearizable.is_ok()).then(|| linearizable.to_string()));
        broken.extend(self.facts.verdict());
        broken.extend(self.coordination.verdict().err().map(|why| why.to_string()));
        broken
    }

    /// Runs one client until [`Workload::stop`].
    pub async fn client(self: Rc<Self>, seed: u64, id: u32) {
        let mut rng = SmallRng::seed_from_u64(seed ^ CLIENT_SALT ^ u64::from(id) << 32);
        let mut last_seen = 0;
        while !self.is_stopped() {
            let turn = self.turns.take();
            let key = self.turns.keys_at(turn).start + rng.random_range(0..KEYS_AT_ONCE);
            let node = rng.random_range(0..self.nodes);
            match random_operation(&mut rng, turn, last_seen, self.facts.newest()) {
                Operation::WeakRead(weak_read) => self.weak_read(node, key, weak_read).await,
                Operation::Call(action, ack) => {
                    let outcome = self.call(id, node, key, action, ack).await;
                    if let Outcome::Read(Some(ReadValue { revision: Some(at), .. })) = outcome {
                        last_seen = at;
                    }
                }
            }
            tokio::time::sleep(Duration::from_millis(rng.random_range(0..MAX_PAUSE_MS))).await;
        }
    }

    /// Reads every key through `node`, linearizably. An error names the key that could not be read.
    pub async fn read_everything(&self, node: usize) -> Result<(), String> {
        for key in self.turns.keys() {
            let outcome = self.call(LAST_READER, node, key, Action::Get, Ack::Quorum).await;
            if !matches!(outcome, Outcome::Read(_)) {
                return Err(format!("the last read of key {key} through {}: {outcome:?}", host(node)));
            }
        }
        Ok(())
    }

    /// Writes through `node`. The write must be acknowledged.
    pub async fn write_once(&self, node: usize) -> Result<(), String> {
        let turn = self.turns.take();
        let key = self.turns.keys_at(turn).start;
        match self.call(LAST_READER, node, key, Action::put(turn), Ack::Quorum).await {
            Outcome::Done { .. } => Ok(()),
            other => Err(format!("the last write through {}: {other:?}", host(node))),
        }
    }

    async fn call(&self, client: u32, node: usize, key: u64, action: Action, ack: Ack) -> Outcome {
        let key = key_name(key);
        let op = self.recorder.begin(client, &key, action);
        let reply = send(node, self.request(&key, action, ack), TIMEOUT).await;
        let result = outcome(action, &reply);
        let note = note(node, &reply);
        trace::event(|| format!("{key} {action:?} {ack:?} -> {result:?} ({note})"));
        if action.is_write() && ack != Ack::Leader && matches!(result, Outcome::Done { .. }) {
            self.acknowledged.borrow_mut().push(turmoil::sim_elapsed().unwrap_or_default());
        }
        self.learn(node, &key, action, result, &reply);
        let result = if ack == Ack::Leader && matches!(result, Outcome::Done { .. }) {
            Outcome::Unknown
        } else {
            result
        };
        self.recorder.end(op, result, note);
        result
    }

    fn request(&self, key: &str, action: Action, ack: Ack) -> Request {
        let deadline = if ack == Ack::All { ALL_DEADLINE } else { &self.deadline };
        let mut call = Call::new(key, action, deadline);
        match ack {
            Ack::Quorum => {}
            Ack::Leader => call.target.push_str("&ack=leader"),
            Ack::All => call.target.push_str("&ack=all"),
        }
        workload::request(call)
    }

    /// Records the facts about changes that a reply contains, in addition to the history for the checker.
    fn learn(&self, node: usize, key: &str, action: Action, result: Outcome, reply: &Result<Reply, Failure>) {
        match (action, result) {
            (Action::Put { value, .. }, Outcome::Done { revision: Some(at) }) => {
                self.facts.note_change(at, key, Some(value));
            }
            (Action::Delete { .. }, Outcome::Done { revision: Some(at) }) => {
                self.facts.note_change(at, key, None)
            }
            (Action::Delete { .. }, Outcome::Unknown) => self.facts.note_perhaps_deleted(key),
            (Action::Get, Outcome::Read(seen)) => {
                if let Some(ReadValue { value, revision: Some(at) }) = seen {
                    self.facts.note_change(at, key, Some(value));
                }
                if let Some(at) = reply.as_ref().ok().and_then(Reply::store_revision) {
                    self.facts.note_shown(node, at);
                }
            }
            _ => {}
        }
    }

    async fn weak_read(&self, node: usize, key: u64, weak_read: WeakRead) {
        let key = key_name(key);
        let shown_before = self.facts.shown_by(node);
        let newest = self.facts.newest();
        let deadline = &self.deadline;
        let path = match weak_read {
            WeakRead::Local => format!("/key/{key}?consistency=local&timeout={deadline}"),
            WeakRead::MinRevision => {
                format!("/key/{key}?consistency=local&min_revision={newest}&timeout={deadline}")
            }
            WeakRead::Old(revision) => {
                format!("/key/{key}?consistency=local&revision={revision}&timeout={deadline}")
            }
            WeakRead::List => {
                format!("/v1/keys?consistency=local&prefix=register-&limit=1000&timeout={deadline}")
            }
        };
        let reply = send(node, Request::get(path), TIMEOUT).await;
        let source = format!("{weak_read:?} ({})", note(node, &reply));
        trace::event(|| format!("{key} {source}"));
        let Ok(reply) = reply else { return };
        assert!(
            is_allowed_status(weak_read, reply.status.as_u16()),
            "an unexpected answer to {source}: {}",
            reply.text()
        );
        if let Some(at) = reply.store_revision().filter(|_| reply.status == 200) {
            self.facts.note_local_read(node, shown_before, at, &source);
        }
        match weak_read {
            WeakRead::List if reply.status == 200 => self.learn_list(&reply, shown_before, &source),
            WeakRead::List => {}
            WeakRead::Local => self.learn_read(&reply, &key, |facts, found| {
                facts.saw_at_least(shown_before, &key, found, source);
            }),
            WeakRead::MinRevision => self.learn_read(&reply, &key, |facts, found| {
                facts.saw_at_least(shown_before.max(newest), &key, found, source);
            }),
            WeakRead::Old(revision) => self.learn_read(&reply, &key, |facts, found| {
                facts.saw_at(revision, &key, found, source);
            }),
        }
    }

    fn learn_read(&self, reply: &Reply, key: &str, learn: impl FnOnce(&Facts, Found)) {
        let body = reply.json_or_null();
        match (reply.status.as_u16(), body["value"].as_u64(), reply.etag()) {
            (200, Some(value), Some(revision)) => learn(&self.facts, Some((value, revision))),
            (404, ..) => learn(&self.facts, None),
            (200, ..) => panic!("a read of {key} found no value with a revision: {body}"),
            _ => {}
        }
    }

    fn learn_list(&self, reply: &Reply, shown_before: u64, source: &str) {
        let body = reply.json_or_null();
        let revision = body["revision"].as_u64().expect("a listing says its revision");
        let rows = body["keys"].as_array().expect("a listing has rows");
        let find = |key: &str| rows.iter().find(|row| row["key"] == *key);
        // Earlier keys no longer change, so further listings need not check them again.
        for key in self.turns.keys_at(self.issued()) {
            let key = key_name(key);
            let found = find(&key).and_then(|row| Some((row["value"].as_u64()?, row["revision"].as_u64()?)));
            self.facts.saw_at(revision, &key, found, source.to_owned());
            self.facts.saw_at_least(shown_before, &key, found, source.to_owned());
        }
    }
}

/// Whether a node may answer this read with this status.
fn is_allowed_status(weak_read: WeakRead, status: u16) -> bool {
    match status {
        // Authentication was just turned on, the node is busy, its disk has just lost its power, there is no
        // leader, or the wait was too long.
        200 | 401 | 429 | 500 | 503 | 504 => true,
        404 => !matches!(weak_read, WeakRead::List),
        // The revision is not reached yet.
        400 => matches!(weak_read, WeakRead::Old(_)),
        // The revision was compacted, for a listing between two of its steps.
        410 => matches!(weak_read, WeakRead::Old(_) | WeakRead::List),
        _ => false,
    }
}

fn note(node: usize, reply: &Result<Reply, Failure>) -> String {
    match reply {
        Ok(reply) => format!("{}, {}", host(node), reply.status.as_u16()),
        Err(failure) => format!("{}, {failure}", host(node)),
    }
}

/// `turn` is unique, so every value is written only once.
fn random_operation(rng: &mut SmallRng, turn: u64, last_seen: u64, newest: u64) -> Operation {
    let put = |when| Action::Put { value: turn, when };
    let quorum = |action| Operation::Call(action, Ack::Quorum);
    match rng.random_range(0..100) {
        0..32 => quorum(Action::Get),
        32..42 => Operation::WeakRead(WeakRead::Local),
        42..45 => Operation::WeakRead(WeakRead::MinRevision),
        45..48 if newest > 0 => Operation::WeakRead(WeakRead::Old(rng.random_range(1..=newest))),
        45..52 => Operation::WeakRead(WeakRead::List),
        52..72 => quorum(put(None)),
        72..75 => Operation::Call(put(None), Ack::Leader),
        75..78 => Operation::Call(put(None), Ack::All),
        78..85 => quorum(put(Some(Condition::Revision(last_seen)))),
        85..92 => quorum(put(Some(Condition::Absent))),
        _ => quorum(Action::delete()),
    }
}
