//! Reads of the newest value: at a leader that was replaced, and under random faults.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::super::call::{Call, Request, Role};
use super::super::network::{Direction, Rule};
use super::super::{Api, name};
use super::clients::{Clients, PAUSE};
use super::coup::{Coup, VOTE_TRIGGERS, VoteTrigger};
use super::steering::HANDLING_TIME;
use super::trial::ROUNDS;
use super::votes::expect_one_leader;
use super::waits::{NO_ELECTION, SLACK, returned};
use super::{Coverage, Flaw, Graded, Trial};

/// The time for which the clients work after each fault has had its effect.
const WORK_TIME: Duration = Duration::from_secs(1);
/// The chapter's servers ignore a query, and those that offer several kinds of reads need one of these.
const QUERIES: [&str; 2] = ["?consistency=linearizable", "?consistency=strong"];
const RANDOM_FAULTS: usize = 12;

pub(crate) const STALE_READ: &str = "A leader served a stale read, because it had been replaced without knowing it. Stepping down after a timeout is not enough. Before a leader answers a read, it must hear from a majority that it still leads and must have applied everything that was committed, or it puts the read into its log. A lease instead must count from the sending of a heartbeat, and followers must refuse votes during it, even after a restart. The grader asks with ?consistency=linearizable and ?consistency=strong. In a starter, this is task 11 and task 22.";
pub(crate) const EARLY_READ: &str = "A new leader served a stale read, because it did not know yet that the entry was committed. Before its first read, a leader must commit an entry of its own term, such as a no-op. In a starter, this is task 22.";
const ANY_RULE: &str = "One of Raft's rules is broken in a way that the earlier stages have not shown. Follow the last elections in the diagram, and compare each step with figure 2 of the paper.";

impl Trial<'_> {
    /// The requests for the newest value of a key, one for each query that the node accepts. It may ignore one of them,
    /// so it fails only if all return an old value.
    pub(crate) async fn newest(&self, key: &str) -> Graded<Vec<Request>> {
        let probe = self.replicate(&self.all(), &self.key("probe"), "yes").await?;
        let mut accepted = Vec::new();
        for query in QUERIES.into_iter().filter(|_| self.program.api == Api::Store) {
            let asked =
                self.ask(probe.node, Request::ReadNewest { key: probe.key().to_owned(), query }).await;
            accepted.extend(Some(query).filter(|_| !matches!(asked.status(), Some(400..500) | None)));
        }
        if accepted.is_empty() {
            accepted.push("");
        }
        Ok(accepted.into_iter().map(|query| Request::ReadNewest { key: key.to_owned(), query }).collect())
    }

    /// Returns a read that shows it, if a leader answers each of these requests with the result of an `old` write.
    async fn stale_read(&self, leader: &Call, newest: &[Request], old: &Call) -> Option<Call> {
        let mut reads =
            join_all(newest.iter().map(|read| self.ask_until(sleep(SLACK), leader.node, read.clone()))).await;
        let is_stale = reads.iter().all(|read| read.value() == Some(old.resulting_value().as_ref()));
        let read = reads.swap_remove(0);
        self.timeline().show(&read);
        (is_stale && self.is_from_leader(&read, Some(leader)).await).then_some(read)
    }

    /// A follower may return an old value, so a read counts only if it is known to come from a leader. `before` is an
    /// earlier status in which the node led.
    pub(crate) async fn is_from_leader(&self, read: &Call, before: Option<&Call>) -> bool {
        if let Some(role) = read.parsed.role {
            return role == Role::Leader;
        }
        let after = self.ask(read.node, Request::Status).await;
        after.leads() && before.is_some_and(|before| before.term() == after.term())
    }
}

pub(crate) async fn linearizability(trial: &Trial<'_>) -> Graded<Coverage> {
    trial.start_and_agree().await?;
    let clients = Clients::new(trial).await?;
    clients.work_during(replace_leaders(trial, &clients)).await?;
    clients.check()?;

    // A leader that checks its quorum has stepped down on waking, whatever it does about reads. A coup with the
    // longest delay finds those. The other triggers would use up the student's time limit, so they are left to
    // `deposed_leader`.
    trial.rounds(async |_| depose(trial, VoteTrigger::Timeout, ROUNDS - 1).await).await?;
    Ok(Coverage::Tested)
}

/// Freezes the leader behind a cut until it is replaced, so that it wakes up with old data. Then kills the next one.
async fn replace_leaders(trial: &Trial<'_>, clients: &Clients<'_>) -> Graded {
    sleep(WORK_TIME).await;
    let old = trial.start_and_agree().await?.leader;
    trial.network.isolate(old);
    trial.freeze(old);
    let elected = trial.leader_among(&trial.others(old), NO_ELECTION).await;
    sleep(WORK_TIME).await;

    // This read waits for the node, so it has a chance to come before the node's timers.
    let waking = async {
        sleep(PAUSE).await;
        trial.thaw(old);
    };
    tokio::join!(clients.read(old, None), waking);
    elected?;
    sleep(WORK_TIME).await;
    trial.network.heal();

    let next = trial.start_and_agree().await?.leader;
    sleep(WORK_TIME).await;
    trial.kill(next);
    trial.leader_among(&trial.others(next), NO_ELECTION).await?;
    sleep(WORK_TIME).await;
    trial.start_and_agree().await.map(drop)
}

pub(crate) async fn deposed_leader(trial: &Trial<'_>) -> Graded<Coverage> {
    let mut coverage = Coverage::Untested;
    for trigger in VOTE_TRIGGERS {
        coverage = coverage.max(trial.rounds(async |number| depose(trial, trigger, number).await).await?);
    }
    Ok(coverage.min(trial.rounds(async |_| read_at_successor(trial).await).await?))
}

/// The leader is cut off before it has told anybody that its last write is committed.
async fn read_at_successor(trial: &Trial<'_>) -> Graded<Coverage> {
    trial.start_and_agree().await?;
    let key = trial.key("price");
    let newest = trial.newest(&key).await?;
    let old_write = trial.replicate(&trial.all(), &key, "old").await?;

    trial.network.delay((trial.timeout() / 10).min(HANDLING_TIME));
    let new_write = trial.write(&trial.all(), Request::put(&key, "new")).await?;
    trial.network.isolate(new_write.node);
    let successor = trial.leader_among(&trial.others(new_write.node), NO_ELECTION).await?;

    let Some(read) = trial.stale_read(successor.of_leader(), &newest, &old_write).await else {
        return Ok(Coverage::Tested);
    };
    Err(stale(&new_write, &read, EARLY_READ))
}

fn stale(write: &Call, read: &Call, hint: &str) -> Box<Flaw> {
    let happened = format!(
        "{} {} as the leader, after {} had acknowledged a newer value",
        name(read.node),
        returned(read),
        name(write.node)
    );
    Flaw::new("a read at a leader returns the newest acknowledged value, or fails", happened, hint)
        .with_evidence([write, read])
}

/// The followers elect a new leader before the old one has missed them for a timeout.
async fn depose(trial: &Trial<'_>, trigger: VoteTrigger, round: usize) -> Graded<Coverage> {
    trial.start_and_agree().await?;
    let key = trial.key("price");
    let newest = trial.newest(&key).await?;
    let old_write = trial.replicate(&trial.all(), &key, "old").await?;

    let reading = async |coup: Coup| {
        let Some(new) = coup.elect(trial).await else { return Ok(Coverage::Untested) };
        let new_write = trial.call(new, Request::put(&key, "new")).await;
        let (read, status) = tokio::join!(
            trial.stale_read(&coup.old, &newest, &old_write),
            trial.ask(coup.old.node, Request::Status)
        );
        match read.filter(|_| new_write.is_success()) {
            Some(read) => Err(stale(&new_write, &read, STALE_READ)),
            None => Ok(Coverage::tested_if(new_write.is_success() && status.leads())),
        }
    };
    trial.coup(trigger, round, reading).await
}

pub(crate) async fn random(trial: &Trial<'_>) -> Graded<Coverage> {
    trial.start_and_agree().await?;
    // Drawn first, because the clients draw as often as the nodes' timing lets them.
    let faults: Vec<[usize; 3]> =
        (0..RANDOM_FAULTS).map(|_| [trial.draw(7), trial.draw(3), 2 + trial.draw(5)]).collect();
    let clients = Clients::new(trial).await?;
    trial.set_failure_hint(ANY_RULE);

    let injecting = async {
        for [kind, node, half_timeouts] in faults {
            trial.report_wait("the effect of a random fault");
            inject_fault(trial, kind, node, trial.timeout() * half_timeouts as u32 / 2).await?;
            sleep(trial.timeout() / 2).await;
        }
        trial.network.heal();
        trial.start_and_agree().await?;
        sleep(WORK_TIME).await;
        Ok(())
    };
    clients.work_during(injecting).await?;

    expect_one_leader(trial, "")?;
    let receipts = clients.take_receipts();
    trial.audit(&trial.all(), &receipts.iter().collect::<Vec<_>>()).await?;
    clients.check()?;
    Ok(Coverage::tested_if(receipts.iter().any(|write| Some(write.ended) < trial.timeline().last_election())))
}

/// A fault of the network lasts until the next one, so faults overlap.
async fn inject_fault(trial: &Trial<'_>, kind: usize, node: usize, time: Duration) -> Graded {
    let is_leader = |node: &usize| trial.timeline().last_status(*node).is_some_and(|status| status.leads());
    let leader = trial.all().into_iter().find(is_leader).unwrap_or(node);
    match kind {
        0 => trial.network.isolate(leader),
        1 => trial.network.isolate(node),
        2 => {
            let held = trial.network.time_from_now();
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
