//! Clients that read and write while a stage causes faults, and the check of their history.

use std::cell::{Cell, RefCell};
use std::io;
use std::time::Duration;

use bellwether_check::{
    Action, DEFAULT_STEPS, Illegal, Op, Outcome, ReadValue, Recorder, Verdict, check_linearizable,
};
use futures::future::join_all;
use serde_json::Value;
use tokio::time::sleep;

use super::super::call::{Call, Request};
use super::super::name;
use super::reads::{EARLY_READ, STALE_READ};
use super::waits::returned;
use super::{Flaw, Graded, Trial};

/// The pause between two requests of a client.
pub(crate) const PAUSE: Duration = Duration::from_millis(50);

/// One client for each node, which reads and writes one key there as long as that node calls itself leader.
pub(crate) struct Clients<'a> {
    trial: &'a Trial<'a>,
    key: String,
    /// Each way to read has a history of its own, with all writes.
    histories: Vec<(Request, Recorder)>,
    /// The note of each operation is its index in this list.
    calls: RefCell<Vec<Call>>,
    /// Acknowledged writes of keys that nobody overwrites.
    receipts: RefCell<Vec<Call>>,
    last_value: Cell<u64>,
    is_over: Cell<bool>,
}

/// No client writes 0, so the checker refuses any value that is not one of theirs.
fn number(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}

impl<'a> Clients<'a> {
    /// Limit of the receipts, each of which an audit reads at every node.
    const MAX_RECEIPTS: usize = 60;

    pub(crate) async fn new(trial: &'a Trial<'a>) -> Graded<Self> {
        let key = trial.key("counter");
        Ok(Self {
            trial,
            histories: trial
                .newest(&key)
                .await?
                .into_iter()
                .map(|read| (read, Recorder::default()))
                .collect(),
            key,
            calls: RefCell::default(),
            receipts: RefCell::default(),
            last_value: Cell::new(0),
            is_over: Cell::new(false),
        })
    }

    pub(crate) fn take_receipts(&self) -> Vec<Call> {
        self.receipts.take()
    }

    pub(crate) async fn work_during(&self, faults: impl Future<Output = Graded>) -> Graded {
        let injecting = async {
            let injected = faults.await;
            self.is_over.set(true);
            injected
        };
        tokio::join!(injecting, join_all(self.trial.all().into_iter().map(|node| self.work(node)))).0
    }

    async fn work(&self, node: usize) {
        // With the chapter's timeouts, a fault lasts many seconds, and the history must stay short.
        let pause = PAUSE.max(self.trial.timeout() / 20);
        while !self.is_over.get() {
            let status = self.trial.ask(node, Request::Status).await;
            match (status.leads(), self.trial.draw(5)) {
                (false, _) => {}
                (true, 0) if self.receipts.borrow().len() < Self::MAX_RECEIPTS => {
                    self.write_receipt(node).await
                }
                (true, 0..3) => self.write(node).await,
                (true, _) => self.read(node, Some(&status)).await,
            }
            sleep(pause).await;
        }
    }

    async fn write_receipt(&self, node: usize) {
        let write = self.trial.ask(node, Request::put(&self.trial.key("paid"), "yes")).await;
        self.receipts.borrow_mut().extend(Some(write).filter(Call::is_success));
    }

    async fn write(&self, node: usize) {
        self.last_value.update(|last| last + 1);
        let value = self.last_value.get();
        let begin =
            |(_, recorder): &(Request, Recorder)| recorder.begin(node as u32, &self.key, Action::put(value));
        let ops: Vec<_> = self.histories.iter().map(begin).collect();
        let call = self.trial.ask(node, Request::put(&self.key, &value.to_string())).await;

        // The chapter has no way to say that a refused write will never take effect.
        let is_done = call.is_success();
        let note = self.keep(call);
        for ((_, recorder), op) in self.histories.iter().zip(ops) {
            recorder.end(
                op,
                if is_done { Outcome::Done { revision: None } } else { Outcome::Unknown },
                note.clone(),
            );
        }
    }

    /// `before` is the node's last status, in which it led.
    pub(crate) async fn read(&self, node: usize, before: Option<&Call>) {
        let read = async |(request, recorder): &(Request, Recorder)| {
            let op = recorder.begin(node as u32, &self.key, Action::Get);
            let call = self.trial.ask(node, request.clone()).await;
            let is_from_leader = self.trial.is_from_leader(&call, before).await;

            let seen = |value: &Value| ReadValue { value: number(value), revision: None };
            let read = call.value().filter(|_| is_from_leader).map(|value| Outcome::Read(value.map(seen)));
            recorder.end(op, read.unwrap_or(Outcome::NotApplied), self.keep(call));
        };
        join_all(self.histories.iter().map(read)).await;
    }

    fn keep(&self, call: Call) -> String {
        let mut calls = self.calls.borrow_mut();
        calls.push(call);
        (calls.len() - 1).to_string()
    }

    /// One way to read must be linearizable.
    pub(crate) fn check(&self) -> Graded {
        let verdicts = self.histories.iter().map(|(_, recorder)| self.check_history(recorder));
        verdicts
            .reduce(|first, other| first.or_else(|flaw| other.or(Err(flaw))))
            .expect("there is a way to read")
    }

    fn check_history(&self, recorder: &Recorder) -> Graded {
        let history = recorder.history();
        let calls = self.calls.borrow();
        match check_linearizable(&history, DEFAULT_STEPS) {
            Verdict::Illegal(illegal) => Err(explain(&illegal, &calls)),
            Verdict::Unknown { .. } => {
                Err(self.trial.give_up(io::Error::other("the checker reached no verdict")))
            }
            Verdict::Ok if history.iter().any(|op| matches!(op.outcome, Outcome::Read(Some(_)))) => Ok(()),
            Verdict::Ok => {
                let hint = "A leader that a majority follows must answer reads.";
                let flaw = Flaw::new("the leader returns a value", "no read at a leader returned one", hint);
                Err(flaw.with_evidence(calls.last()).possibly_flaky())
            }
        }
    }
}

/// Shows the first impossible reply, the write whose value it has, and the last write that it should have seen.
fn explain(illegal: &Illegal, calls: &[Call]) -> Box<Flaw> {
    let call = |op: &Op| calls.get(op.note.parse::<usize>().ok()?);
    let reads = illegal.history.iter().filter(|op| matches!(op.outcome, Outcome::Read(_)));
    let read = reads.max_by_key(|op| op.completed_at).and_then(call).expect("writes alone cannot contradict");

    let writes = || calls.iter().filter(|call| matches!(call.request, Request::Put { .. }));
    let seen = writes().find(|write| write.resulting_value() == read.resulting_value());
    let newest =
        writes().filter(|write| write.is_success() && write.ended < read.began).max_by_key(|it| it.began);
    let newer = newest.filter(|newest| seen.is_none_or(|seen| seen.request != newest.request));

    let happened = format!(
        "{} {} as the leader, which no order of the requests explains",
        name(read.node),
        returned(read)
    );
    // A node that goes on to acknowledge writes is probably the new leader, and not a leader that was replaced.
    let has_written =
        |newer: &Call| writes().any(|it| it.node == read.node && it.is_success() && it.began > newer.began);
    let is_successor = newer.is_some_and(|newer| has_written(newer) && newer.node != read.node);
    let hint =
        if is_successor { format!("{EARLY_READ} Otherwise: {STALE_READ}") } else { STALE_READ.to_owned() };
    Flaw::new("a read at the leader returns the newest acknowledged value", happened, hint)
        .with_evidence(seen.into_iter().chain(newer).chain([read]))
}
