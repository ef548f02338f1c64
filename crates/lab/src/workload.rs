//! Clients that write and read all the time, and a checker that verifies after each round whether the history is
//! linearizable: every acknowledged write is present, and every read returns the newest value.
//!
//! Each round has its own keys, so a history starts with an empty store and stays short. The `checked` requests of
//! lessons form one more history.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bellwether_check::{
    Action, Condition as When, DEFAULT_STEPS, Op, Outcome, ReadValue, Recorder, Verdict, check, outcome,
};
use bellwether_client::{Ack, Client, Condition, Error, ReadOptions, Value, WriteOptions};
use parking_lot::Mutex;
use rand::RngExt;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::explain::Exchange;

const CLIENTS: u32 = 4;
/// The client number of a lesson. The one before it is that of the last reads of each round.
const LESSON_CLIENT: u32 = CLIENTS + 1;
const KEYS: u64 = 3;
/// The length of a round: as long as users wait for news, and longer than an election.
const ROUND: Duration = Duration::from_secs(3);
/// The pause between two operations of one client. The workload exists to be checked, not to be fast.
const PAUSE: Duration = Duration::from_millis(40);
const TIMEOUT: Duration = Duration::from_secs(2);

/// The findings of the checker so far.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Findings {
    /// The number of rounds that the checker has verified.
    pub rounds: u64,
    pub operations: u64,
    pub acknowledged_writes: u64,
    /// `None` while every history was linearizable.
    pub violation: Option<Violation>,
}

/// The shortest part of a history that is impossible in a linearizable store.
#[derive(Clone, Debug, Serialize)]
pub struct Violation {
    pub key: String,
    pub why: String,
    pub operations: Vec<Operation>,
}

impl Violation {
    fn find(history: &[Op]) -> Option<Self> {
        let Verdict::Illegal(illegal) = check(history, DEFAULT_STEPS) else { return None };
        // The history ends with the first reply that contradicts the earlier ones.
        let last = illegal.history.iter().filter_map(|op| op.completed_at).max();
        let operation = |op: &Op| Operation::of(op, op.completed_at.is_some() && op.completed_at == last);
        let operations = illegal.history.iter().map(operation).collect();
        Some(Self { key: illegal.key, why: illegal.why, operations })
    }
}

/// One operation, drawn as a bar from its call to its reply.
#[derive(Clone, Debug, Serialize)]
pub struct Operation {
    client: u32,
    text: String,
    /// `get`, `put` or `delete`.
    action: &'static str,
    /// The value that was written, or that the read returned.
    value: Option<u64>,
    /// `done`, `not_found`, `precondition_failed`, `not_applied` or `unknown`.
    outcome: &'static str,
    from: u64,
    to: Option<u64>,
    /// True if the reply contradicts the other operations.
    impossible: bool,
}

impl Operation {
    fn of(op: &Op, impossible: bool) -> Self {
        let text = op.to_string();
        // The page shows the times and the client separately.
        let text = text.split_once("client ").map_or(text.as_str(), |(_, rest)| rest);
        let text = text.split_once(' ').map_or(text, |(_, rest)| rest).trim().to_owned();

        let (action, value) = match (op.action, op.outcome) {
            (Action::Get, Outcome::Read(seen)) => ("get", seen.map(|seen| seen.value)),
            (Action::Get, _) => ("get", None),
            (Action::Put { value, .. }, _) => ("put", Some(value)),
            (Action::Delete { .. }, _) => ("delete", None),
        };
        // A call without a reply may still take effect.
        let outcome = match op.completed_at.map(|_| op.outcome) {
            Some(Outcome::Done { .. } | Outcome::Read(Some(_))) => "done",
            Some(Outcome::NotFound | Outcome::Read(None)) => "not_found",
            Some(Outcome::PreconditionFailed) => "precondition_failed",
            Some(Outcome::NotApplied) => "not_applied",
            Some(Outcome::Unknown) | None => "unknown",
        };
        let (from, to) = (op.invoked_at, op.completed_at);
        Self { client: op.client, text, action, value, outcome, from, to, impossible }
    }
}

/// The workload of a lab. All clones share its state.
#[derive(Clone)]
pub struct Workload(Arc<WorkloadState>);

struct WorkloadState {
    client: Client,
    ack: Mutex<Option<Ack>>,
    /// The number of times that `ack` was set.
    settings: AtomicU64,
    is_paused: AtomicBool,
    /// Locked during a round.
    round: tokio::sync::Mutex<()>,
    findings: Mutex<Findings>,
    /// The `checked` requests of lessons since the last contradiction among them.
    lesson_history: Mutex<Recorder>,
}

impl Workload {
    /// Starts the workload, which runs until the returned tasks are dropped.
    pub fn start(client: Client) -> (Self, JoinSet<()>) {
        let workload = Self(Arc::new(WorkloadState {
            client,
            ack: Mutex::default(),
            settings: AtomicU64::default(),
            is_paused: AtomicBool::new(false),
            round: tokio::sync::Mutex::default(),
            findings: Mutex::default(),
            lesson_history: Mutex::default(),
        }));
        let mut tasks = JoinSet::new();
        tasks.spawn({
            let workload = workload.clone();
            async move {
                for round in 0.. {
                    workload.0.round(round).await;
                }
            }
        });
        (workload, tasks)
    }

    pub fn findings(&self) -> Findings {
        self.0.findings.lock().clone()
    }

    /// The acknowledgement level, as spelled in a lesson's `workload-ack`.
    pub fn ack(&self) -> &'static str {
        if self.0.is_paused() { "none" } else { self.0.ack.lock().unwrap_or(Ack::Quorum).as_str() }
    }

    /// Sets when writes are acknowledged from now on, and forgets all earlier findings.
    pub(crate) fn set_ack(&self, ack: Ack) {
        *self.0.ack.lock() = Some(ack);
        let mut findings = self.0.findings.lock();
        self.0.settings.fetch_add(1, Ordering::Relaxed);
        *findings = Findings::default();
        self.0.is_paused.store(false, Ordering::Relaxed);
    }

    /// Evaluates a request of a lesson. A lesson sends one at a time, so the moment of this call can stand for both
    /// the request and its response.
    pub(crate) fn check_exchange(&self, exchange: &Exchange) {
        let Some((key, written)) = exchange.request.as_operation() else { return };
        let action = written.map_or(Action::Get, Action::put);
        let body = serde_json::from_str(&exchange.response).unwrap_or_default();
        let seen = outcome(action, exchange.status, None, &body).unwrap_or(Outcome::Unknown);

        let mut recorder = self.0.lesson_history.lock();
        let op = recorder.begin(LESSON_CLIENT, key, action);
        recorder.end(op, seen, "");
        if let Some(violation) = Violation::find(&recorder.history()) {
            // Otherwise the lesson would find it again when it is taken a second time, before its fault.
            *recorder = Recorder::new();
            self.0.findings.lock().violation.get_or_insert(violation);
        }
    }

    /// Stops all writes until the next [`Workload::set_ack`].
    pub async fn rest(&self) {
        self.0.is_paused.store(true, Ordering::Relaxed);
        let _over = self.0.round.lock().await;
    }
}

impl WorkloadState {
    async fn round(self: &Arc<Self>, round: u64) {
        while self.is_paused() {
            sleep(PAUSE).await;
        }
        let _round = self.round.lock().await;
        let setting = self.settings.load(Ordering::Relaxed);
        let (recorder, until) = (Arc::new(Recorder::new()), Instant::now() + ROUND);
        let clients: JoinSet<()> =
            (0..CLIENTS).map(|client| self.clone().work(round, client, recorder.clone(), until)).collect();
        clients.join_all().await;
        for key in 0..KEYS {
            let key = key_name(round, key);
            // The last read reveals a lost write, if no earlier read did.
            self.call(&recorder, CLIENTS, &key, Action::Get).await;
            // The keys of a finished round are no longer needed. The next round works even if this delete
            // fails.
            let _ =
                self.client.delete(&key, &WriteOptions { timeout: TIMEOUT, ..WriteOptions::default() }).await;
        }
        let history = recorder.history();
        let violation = Violation::find(&history);
        let is_acknowledged = |op: &&Op| {
            op.action.is_write() && op.completed_at.is_some() && matches!(op.outcome, Outcome::Done { .. })
        };
        let mut findings = self.findings.lock();
        if setting != self.settings.load(Ordering::Relaxed) {
            // Some writes of this round were acknowledged under the previous setting.
            return;
        }
        findings.rounds += 1;
        findings.operations += history.len() as u64;
        findings.acknowledged_writes += history.iter().filter(is_acknowledged).count() as u64;
        findings.violation = findings.violation.take().or(violation);
    }

    fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    async fn work(self: Arc<Self>, round: u64, client: u32, recorder: Arc<Recorder>, until: Instant) {
        let mut last_seen = 0;
        for turn in 0.. {
            if Instant::now() >= until || self.is_paused() {
                return;
            }
            // Each value is written only once.
            let value = turn * u64::from(CLIENTS) + u64::from(client);
            let (key, chance) = {
                let mut rng = rand::rng();
                (rng.random_range(0..KEYS), rng.random_range(0..10))
            };
            let action = match chance {
                0..5 => Action::Get,
                5..9 => Action::put(value),
                _ => Action::Put { value, when: Some(When::Revision(last_seen)) },
            };
            let outcome = self.call(&recorder, client, &key_name(round, key), action).await;
            if let Outcome::Read(Some(ReadValue { revision: Some(at), .. })) = outcome {
                last_seen = at;
            }
            sleep(PAUSE).await;
        }
    }

    async fn call(&self, recorder: &Recorder, client: u32, key: &str, action: Action) -> Outcome {
        let op = recorder.begin(client, key, action);
        let outcome = match action {
            Action::Get => {
                let options = ReadOptions { timeout: TIMEOUT, ..ReadOptions::default() };
                match self.client.get(key, &options).await {
                    Ok(None) => Outcome::Read(None),
                    Ok(Some(entry)) => match &entry.value {
                        Value::Json(text) => text.parse().map_or(Outcome::NotApplied, |value| {
                            Outcome::Read(Some(ReadValue { value, revision: entry.revision }))
                        }),
                        Value::Bytes(_) => Outcome::NotApplied,
                    },
                    Err(_) => Outcome::NotApplied,
                }
            }
            Action::Put { value, when } => {
                let condition = match when {
                    Some(When::Revision(at)) => Condition::IfMatch(at),
                    _ => Condition::Always,
                };
                let ack = *self.ack.lock();
                let options = WriteOptions { condition, ack, timeout: TIMEOUT, ..WriteOptions::default() };
                match self.client.put(key, Value::Json(value.to_string()), &options).await {
                    Ok(written) => Outcome::Done { revision: written.revision },
                    Err(Error::PreconditionFailed { .. }) => Outcome::PreconditionFailed,
                    Err(Error::Unknown { .. } | Error::Server { .. } | Error::Timeout { .. }) => {
                        Outcome::Unknown
                    }
                    Err(_) => Outcome::NotApplied,
                }
            }
            Action::Delete { .. } => Outcome::NotApplied,
        };
        recorder.end(op, outcome, "");
        outcome
    }
}

fn key_name(round: u64, key: u64) -> String {
    format!("lab/{round}/{key}")
}
