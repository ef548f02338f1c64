//! Reads of the newest value: at a leader that was replaced, and under random faults.

use std::cell::{Cell, RefCell};
use std::io;
use std::time::Duration;

use bellwether_check::{
    Action, DEFAULT_STEPS, Illegal, Op, Outcome, Recorder, Seen, Verdict, check_linearizable,
};
use futures::future::join_all;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use super::super::call::{Call, Request, Role};
use super::super::name;
use super::super::network::{Direction, Rule};
use super::steering::HANDLING;
use super::votes::expect_one_leader;
use super::waits::{NO_ELECTION, QUICK_INTERVAL, SLACK, returned};
use super::{Coverage, Flaw, Graded, Trial};

/// The pause between two requests of a client.
const PAUSE: Duration = Duration::from_millis(50);
/// The time for which the clients work after each fault has had its effect.
const WORK: Duration = Duration::from_secs(1);
/// The chapter's servers ignore a query, and those that offer several kinds of reads need one of these.
const QUERIES: [&str; 2] = ["?consistency=linearizable", "?consistency=strong"];
const RANDOM_FAULTS: usize = 12;

const STALE_READ: &str = "A leader served a stale read, because it had been replaced without knowing it. Stepping down after a timeout is not enough. Before a leader answers a read, it must hear from a majority that it still leads and must have applied everything that was committed, or it puts the read into its log.";
const ANY_RULE: &str = "One of Raft's rules is broken in a way that the earlier stages have not shown. Follow the last elections in the diagram, and compare each step with figure 2 of the paper.";

impl Trial<'_> {
    /// A request for the newest value of a key, with the query that the node accepts.
    async fn newest(&self, key: &str) -> Graded<Request> {
        let probe = self.replicate(&self.all(), &self.key("probe"), "yes").await?;
        for query in QUERIES {
            let asked =
                self.ask(probe.node, Request::ReadNewest { key: probe.key().to_owned(), query }).await;
            if !matches!(asked.status(), Some(400..500) | None) {
                return Ok(Request::ReadNewest { key: key.to_owned(), query });
            }
        }
        Ok(Request::ReadNewest { key: key.to_owned(), query: "" })
    }

    /// A follower may return an old value, so a read counts only if it is known to come from a leader. `before` is an
    /// earlier status in which the node led.
    async fn is_from_leader(&self, read: &Call, before: Option<&Call>) -> bool {
        if let Some(role) = read.meaning.role {
            return role == Role::Leader;
        }
        let after = self.ask(read.node, Request::Status).await;
        after.leads() && before.is_some_and(|before| before.term() == after.term())
    }
}

pub async fn linearizability(trial: &Trial<'_>) -> Graded {
    trial.whole().await?;
    let clients = Clients::new(trial).await?;
    clients.work_during(replace_leaders(trial, &clients)).await?;
    clients.check()
}

/// Freezes the leader behind a cut until it is replaced, so that it wakes up with old data. Then kills the next one.
async fn replace_leaders(trial: &Trial<'_>, clients: &Clients<'_>) -> Graded {
    sleep(WORK).await;
    let old = trial.whole().await?.leader;
    trial.network.isolate(old);
    trial.freeze(old);
    let elected = trial.leader_among(&trial.others(old), NO_ELECTION).await;
    sleep(WORK).await;

    // This read waits for the node, so it has a chance to come before the node's timers.
    let waking = async {
        sleep(PAUSE).await;
        trial.thaw(old);
    };
    tokio::join!(clients.read(old, None), waking);
    elected?;
    sleep(WORK).await;
    trial.network.heal();

    let next = trial.whole().await?.leader;
    sleep(WORK).await;
    trial.kill(next);
    trial.leader_among(&trial.others(next), NO_ELECTION).await?;
    sleep(WORK).await;
    trial.whole().await.map(drop)
}

/// The way in which the voter comes to vote, although it has just heard the leader.
#[derive(Clone, Copy)]
enum Persuasion {
    /// Raft as in its paper needs none.
    None,
    Restart,
    /// It has not heard the leader for a timeout, but its last reply has reached the leader later than that.
    Timeout,
}

/// The followers elect a new leader before the old one has missed them for a timeout.
pub async fn deposed_leader(trial: &Trial<'_>) -> Graded<Coverage> {
    for persuasion in [Persuasion::None, Persuasion::Restart, Persuasion::Timeout] {
        // A longer delay leaves more time, unless the leader no longer waits for the reply.
        let round =
            async |number: usize| depose(trial, persuasion, trial.timeout() * (1 + number as u32) / 5).await;
        if trial.rounds(round).await? == Coverage::Tested {
            return Ok(Coverage::Tested);
        }
    }
    Ok(Coverage::Untested)
}

async fn depose(trial: &Trial<'_>, persuasion: Persuasion, reply_delay: Duration) -> Graded<Coverage> {
    trial.whole().await?;
    let key = trial.key("price");
    let newest = trial.newest(&key).await?;
    let old_write = trial.replicate(&trial.all(), &key, "old").await?;
    let agreement = trial.whole().await?;
    let old = agreement.leader;
    let [candidate, voter] = trial.shuffled_others(old);

    // The leader keeps its majority through the voter, while the candidate's timer runs out.
    trial.network.isolate(candidate);
    sleep(HANDLING).await;
    trial.freeze(candidate);
    sleep(trial.longest_timeout()).await;

    let link = trial.network.link(old, voter);
    link.hold(Direction::Reply, trial.network.from_now());
    trial.next_message(link, Direction::Reply).await;
    let heard_at = Instant::now();
    link.hold(Direction::Call, trial.network.from_now());
    trial.network.link(voter, old).change(|rule| rule.is_cut = true);
    trial.timeline().note_fault(format!("{} is cut off, but one last reply is on its way to it", name(old)));

    let replying = async {
        sleep(reply_delay).await;
        link.release(Direction::Reply);
    };
    let electing = async {
        match persuasion {
            Persuasion::None => {}
            Persuasion::Restart => {
                trial.kill(voter);
                trial.start(voter).await?;
            }
            Persuasion::Timeout => sleep_until(heard_at + trial.timeout()).await,
        }
        for (from, to) in [(candidate, voter), (voter, candidate)] {
            trial.network.link(from, to).change(|rule| *rule = Rule::default());
        }
        trial.thaw(candidate);

        let leader =
            |statuses: &[Call]| statuses.iter().find(|status| status.leads()).map(|status| status.node);
        let pair = [candidate, voter];
        let Ok((new, _)) =
            trial.until_every(QUICK_INTERVAL, &pair, &Request::Status, trial.longest_timeout(), leader).await
        else {
            return Ok(Coverage::Untested);
        };
        let new_write = trial.call(new, Request::put(&key, "new")).await;
        let (read, status) =
            tokio::join!(trial.call_within(SLACK, old, newest), trial.ask(old, Request::Status));

        let is_stale = new_write.is_success() && read.value() == Some(old_write.resulting_value().as_ref());
        if is_stale && trial.is_from_leader(&read, Some(agreement.of_leader())).await {
            let happened = format!(
                "{} {} as the leader, after {} had acknowledged a newer value",
                name(old),
                returned(&read),
                name(new)
            );
            let flaw = Flaw::new(
                "a read at a leader returns the newest acknowledged value, or fails",
                happened,
                STALE_READ,
            );
            return Err(flaw.shown_by([&new_write, &read]));
        }
        Ok(Coverage::tested_if(new_write.is_success() && status.leads() && !is_stale))
    };
    tokio::join!(replying, electing).1
}

pub async fn random(trial: &Trial<'_>) -> Graded {
    trial.whole().await?;
    // Drawn first, because the clients draw as often as the nodes' timing lets them.
    let faults: Vec<[usize; 3]> =
        (0..RANDOM_FAULTS).map(|_| [trial.draw(7), trial.draw(3), 2 + trial.draw(5)]).collect();
    let clients = Clients::new(trial).await?;
    trial.suspect(ANY_RULE);

    let striking = async {
        for [kind, node, half_timeouts] in faults {
            trial.waits("the effect of a random fault");
            strike(trial, kind, node, trial.timeout() * half_timeouts as u32 / 2).await?;
            sleep(trial.timeout() / 2).await;
        }
        trial.network.heal();
        trial.whole().await?;
        sleep(WORK).await;
        Ok(())
    };
    clients.work_during(striking).await?;

    expect_one_leader(trial, "")?;
    trial.audit(&trial.all(), &clients.receipts.take().iter().collect::<Vec<_>>()).await?;
    clients.check()
}

/// A fault of the network lasts until the next one, so faults overlap.
async fn strike(trial: &Trial<'_>, kind: usize, node: usize, time: Duration) -> Graded {
    let is_leader = |node: &usize| trial.timeline().last_status(*node).is_some_and(|status| status.leads());
    let leader = trial.all().into_iter().find(is_leader).unwrap_or(node);
    match kind {
        0 => trial.network.isolate(leader),
        1 => trial.network.isolate(node),
        2 => {
            let held = trial.network.from_now();
            trial.network.set(|from, _| {
                if from == leader { Rule::holding(Direction::Call, held.clone()) } else { Rule::default() }
            });
            trial.timeline().note_fault(format!("the requests of {} are held up on their way", name(leader)));
        }
        3 => trial.network.delay(trial.timeout() / 10),
        4 => trial.freeze(leader),
        5 => trial.kill(node),
        _ => trial.all().into_iter().for_each(|node| trial.kill(node)),
    }
    sleep(time).await;
    trial.thaw(leader);
    trial.start_all().await
}

/// One client for each node, which reads and writes one key there as long as that node calls itself leader.
struct Clients<'a> {
    trial: &'a Trial<'a>,
    key: String,
    newest: Request,
    recorder: Recorder,
    /// The note of each operation is its place here.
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

    async fn new(trial: &'a Trial<'a>) -> Graded<Self> {
        let key = trial.key("counter");
        Ok(Self {
            trial,
            newest: trial.newest(&key).await?,
            key,
            recorder: Recorder::default(),
            calls: RefCell::default(),
            receipts: RefCell::default(),
            last_value: Cell::new(0),
            is_over: Cell::new(false),
        })
    }

    async fn work_during(&self, faults: impl Future<Output = Graded>) -> Graded {
        let striking = async {
            let struck = faults.await;
            self.is_over.set(true);
            struck
        };
        tokio::join!(striking, join_all(self.trial.all().into_iter().map(|node| self.work(node)))).0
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
        let op = self.recorder.begin(node as u32, &self.key, Action::put(value));
        let call = self.trial.ask(node, Request::put(&self.key, &value.to_string())).await;
        // The chapter has no way to say that a refused write will never take effect.
        let outcome = if call.is_success() { Outcome::Done { revision: None } } else { Outcome::Unknown };
        self.recorder.end(op, outcome, self.keep(call));
    }

    /// `before` is the node's last status, in which it led.
    async fn read(&self, node: usize, before: Option<&Call>) {
        let op = self.recorder.begin(node as u32, &self.key, Action::Get);
        let call = self.trial.ask(node, self.newest.clone()).await;
        let is_from_leader = self.trial.is_from_leader(&call, before).await;

        let seen = |value: &Value| Seen { value: number(value), revision: None };
        let read = call.value().filter(|_| is_from_leader).map(|value| Outcome::Read(value.map(seen)));
        self.recorder.end(op, read.unwrap_or(Outcome::NotApplied), self.keep(call));
    }

    fn keep(&self, call: Call) -> String {
        let mut calls = self.calls.borrow_mut();
        calls.push(call);
        (calls.len() - 1).to_string()
    }

    fn check(&self) -> Graded {
        let history = self.recorder.history();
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
                Err(flaw.shown_by(calls.last()).perhaps_by_chance())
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
    Flaw::new("a read at the leader returns the newest acknowledged value", happened, STALE_READ)
        .shown_by(seen.into_iter().chain(newer).chain([read]))
}
