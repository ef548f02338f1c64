//! The optional stages: what Raft gives beyond the chapter.

use std::cell::{Cell, RefCell};
use std::io;
use std::time::Duration;

use bellwether_check::{
    Action, DEFAULT_STEPS, Illegal, Op, Outcome, Recorder, Seen, Verdict, check_linearizable,
};
use futures::future::join_all;
use http::Method;
use serde_json::json;
use tokio::time::sleep;

use super::super::cluster::Cluster;
use super::super::name;
use super::super::timeline::Call;
use super::waits::returned;
use super::{Flaw, Graded};

/// The pause between two requests of a client.
const PAUSE: Duration = Duration::from_millis(50);
/// The time for which the clients work after each fault has had its effect.
const WORK: Duration = Duration::from_secs(1);
/// The chapter's servers ignore a query, and those that offer both kinds of reads need it.
const LINEARIZABLE: &str = "?consistency=linearizable";
const NO_ELECTION: &str = "The other two nodes are a majority, and must elect a leader.";

pub async fn durability(cluster: &Cluster<'_>) -> Graded {
    let (all, old) = (cluster.all(), cluster.whole().await?.leader);

    // A leader that waits for a majority gives no acknowledgement here, so there is nothing to check.
    cluster.isolate(old);
    let (key, rest) = (cluster.key("paid"), cluster.others(old));
    let (write, elected) =
        tokio::join!(cluster.write_behind_cut(old, &key, "true"), cluster.leader_among(&rest, NO_ELECTION));
    cluster.timeline().note_call(&write);
    elected?;
    cluster.replicate(&rest, &cluster.key("later"), json!(true)).await?;
    cluster.heal();
    cluster.whole().await?;
    if write.is_success() {
        let hint = "The leader acknowledged a write that no other node had, and then lost its leadership. Answer a write only when a majority has stored it.";
        cluster.copies(&all, &write, hint).await.map_err(certain)?;
    }

    let write = cluster.write(&all, &cluster.key("kept"), Some(&json!(true))).await?;
    all.iter().for_each(|node| cluster.kill(*node));
    cluster.whole().await?;
    let hint = "All nodes crashed after the acknowledgement. Each must save its log, its term and its vote in DATA_DIR before it answers, and read them at its start.";
    cluster.copies(&all, &write, hint).await.map_err(certain)
}

/// At this level, an election excuses no lost write.
fn certain(mut flaw: Box<Flaw>) -> Box<Flaw> {
    flaw.may_be_chance = false;
    flaw
}

pub async fn linearizability(cluster: &Cluster<'_>) -> Graded {
    cluster.whole().await?;
    let probe = cluster.replicate(&cluster.all(), &cluster.key("probe"), json!(0)).await?;
    let asked = cluster.poll(&[probe.node], &format!("{}{LINEARIZABLE}", probe.path)).await;
    let takes_query = !matches!(asked[0].status(), Some(400..500) | None);

    let path = format!("/key/{}", cluster.key("counter"));
    let read_path = format!("{path}{}", if takes_query { LINEARIZABLE } else { "" });
    let clients = Clients { path, read_path, ..Clients::default() };
    let working = join_all(cluster.all().into_iter().map(|node| clients.work(cluster, node)));
    let striking = async {
        let struck = strike(cluster, &clients).await;
        clients.is_over.set(true);
        struck
    };
    tokio::join!(striking, working).0?;

    let (history, calls) = (clients.recorder.history(), clients.calls.take());
    match check_linearizable(&history, DEFAULT_STEPS) {
        Verdict::Illegal(illegal) => Err(explain(&illegal, &calls)),
        Verdict::Unknown { .. } => Err(cluster.give_up(io::Error::other("the checker reached no verdict"))),
        Verdict::Ok if history.iter().any(|op| matches!(op.outcome, Outcome::Read(Some(_)))) => Ok(()),
        Verdict::Ok => {
            let hint = "A leader that a majority follows must answer reads.";
            Err(Flaw::new("the leader returns a value", "no read at a leader returned one", hint)
                .shown_by(calls.last()))
        }
    }
}

/// Freezes the leader behind a cut until it is replaced, so that it wakes up with old data. Then kills the next one.
async fn strike(cluster: &Cluster<'_>, clients: &Clients) -> Graded {
    sleep(WORK).await;
    let old = cluster.whole().await?.leader;
    cluster.isolate(old);
    cluster.pause(old, true);
    let elected = cluster.leader_among(&cluster.others(old), NO_ELECTION).await;
    sleep(WORK).await;

    // This read waits for the node, so it has a chance to come before the node's timers.
    let waking = async {
        sleep(PAUSE).await;
        cluster.pause(old, false);
    };
    tokio::join!(clients.read(cluster, old, None), waking);
    elected?;
    sleep(WORK).await;
    cluster.heal();

    let next = cluster.whole().await?.leader;
    sleep(WORK).await;
    cluster.kill(next);
    cluster.leader_among(&cluster.others(next), NO_ELECTION).await?;
    sleep(WORK).await;
    cluster.whole().await.map(drop)
}

/// One client for each node, which reads and writes one key there as long as that node calls itself leader.
#[derive(Default)]
struct Clients {
    path: String,
    read_path: String,
    recorder: Recorder,
    /// The note of each operation is its place here.
    calls: RefCell<Vec<Call>>,
    last_value: Cell<u64>,
    is_over: Cell<bool>,
}

impl Clients {
    async fn work(&self, cluster: &Cluster<'_>, node: usize) {
        while !self.is_over.get() {
            let status = cluster.poll(&[node], "/status").await.remove(0);
            match (status.leads(), cluster.draw(2)) {
                (false, _) => {}
                (true, 0) => self.write(cluster, node).await,
                (true, _) => self.read(cluster, node, Some(&status)).await,
            }
            sleep(PAUSE).await;
        }
    }

    async fn write(&self, cluster: &Cluster<'_>, node: usize) {
        self.last_value.update(|last| last + 1);
        let value = self.last_value.get();
        let op = self.recorder.begin(node as u32, &self.path, Action::put(value));
        let call = cluster.call_quietly(node, node, Method::PUT, &self.path, &value.to_string()).await;
        // The chapter has no way to say that a refused write will never take effect.
        let outcome = if call.is_success() { Outcome::Done { revision: None } } else { Outcome::Unknown };
        self.recorder.end(op, outcome, self.keep(call));
    }

    /// `before` is the node's last status, in which it led.
    async fn read(&self, cluster: &Cluster<'_>, node: usize, before: Option<&Call>) {
        let op = self.recorder.begin(node as u32, &self.path, Action::Get);
        let call = cluster.call_quietly(node, node, Method::GET, &self.read_path, "").await;

        // A follower may return an old value, so a read counts only if it is known to come from a leader.
        let is_leaders = match (call.field("nodeRole", "node_role"), before) {
            (Some(role), _) => role == "leader",
            (None, before) => {
                let after = cluster.poll(&[node], "/status").await.remove(0);
                after.leads() && before.is_some_and(|before| before.json["term"] == after.json["term"])
            }
        };
        // No client writes 0, so the checker refuses a value that is no number.
        let seen = |value: &serde_json::Value| Seen { value: value.as_u64().unwrap_or(0), revision: None };
        let read = call.value().filter(|_| is_leaders).map(|value| Outcome::Read(value.map(seen)));
        self.recorder.end(op, read.unwrap_or(Outcome::NotApplied), self.keep(call));
    }

    fn keep(&self, call: Call) -> String {
        let mut calls = self.calls.borrow_mut();
        calls.push(call);
        (calls.len() - 1).to_string()
    }
}

/// Shows the first impossible reply, the write whose value it has, and the last write that it should have seen.
fn explain(illegal: &Illegal, calls: &[Call]) -> Box<Flaw> {
    let call = |op: &Op| calls.get(op.note.parse::<usize>().ok()?);
    let reads = illegal.history.iter().filter(|op| matches!(op.outcome, Outcome::Read(_)));
    let read = reads.max_by_key(|op| op.completed_at).and_then(call).expect("writes alone cannot contradict");

    let writes = || calls.iter().filter(|call| call.method == Method::PUT);
    let seen = writes().find(|write| write.body.parse().ok() == read.json["value"].as_u64());
    let newest =
        writes().filter(|write| write.is_success() && write.ended < read.began).max_by_key(|it| it.began);
    let newer = newest.filter(|newest| seen.is_none_or(|seen| seen.body != newest.body));

    let hint = "A leader may have been replaced without knowing it. Before it answers a read, it must hear from a majority that it still leads, and must have applied everything that was committed.";
    let happened = format!(
        "{} {} as the leader, which no order of the requests explains",
        name(read.node),
        returned(read)
    );
    Flaw::new("a read at the leader returns the newest acknowledged value", happened, hint)
        .shown_by(seen.into_iter().chain(newer).chain([read]))
}
