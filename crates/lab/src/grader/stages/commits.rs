//! The moment at which a write may be acknowledged or applied.

use std::time::Duration;

use futures::future::{select_ok, try_join_all};
use tokio::time::sleep;

use super::super::call::{Call, Request};
use super::super::name;
use super::super::network::{Direction, Rule};
use super::coup::Coup;
use super::steering::HANDLING_TIME;
use super::waits::{NO_ELECTION, QUICK_INTERVAL};
use super::{Coverage, Flaw, Graded, Trial};

pub(crate) const NO_MAJORITY: &str = "The leader acknowledged a write that no other node had. Answer a write only when a majority has stored it. In a starter, this is task 10.";
const NOT_SAVED: &str = "All nodes crashed after the acknowledgement, and the log was not saved. Each node, a follower too, must save its log, its term and its vote in DATA_DIR or its working directory before it answers, and read them at its start. In a starter, this is task 10.";
const ONLY_INDEX_CHECKED: &str = "The old leader acknowledged a write whose entry was overwritten. The commit index passed that entry's index, but with the new leader's entry in its place. Before you answer, check that the entry at that index still has your term. In a starter, this is task 15.";
const APPLIED_TOO_EARLY: &str = "The old leader applied an entry that was never committed. Apply entries only up to the commit index, and let a follower commit only entries that the leader's request has confirmed. In a starter, this is task 15.";
const FIGURE_8: &str = "This is figure 8 of the Raft paper. A leader committed an entry of an earlier term because a majority had it, but a node with a later last term could still win and overwrite it. Count copies only for an entry of the leader's own term, which commits all before it. A follower applies an entry only when the leader's commit index has reached it. In a starter, this is task 21.";

/// The time in which a leader appends a write that it cannot commit.
const APPEND_TIME: Duration = Duration::from_millis(150);

/// For a write at a leader that reaches nobody: whether it has become an entry that waits for its commit. A node that
/// no longer leads refuses it at once.
pub(crate) fn is_uncommitted(write: &Call) -> Graded<bool> {
    if write.is_success() {
        return Err(acknowledged_alone(write, NO_MAJORITY));
    }
    Ok(write.ended - write.began >= HANDLING_TIME * 2)
}

pub(crate) fn acknowledged_alone(write: &Call, hint: &str) -> Box<Flaw> {
    let happened = format!(
        "{} acknowledged {}, of which no byte had reached another node",
        name(write.node),
        write.key()
    );
    Flaw::new("a write is acknowledged only when a majority has it", happened, hint).with_evidence([write])
}

pub(crate) async fn durability(trial: &Trial<'_>) -> Graded<Coverage> {
    let all = trial.all();
    let old = trial.start_and_agree().await?.leader;
    let rest = trial.others(old);

    // A leader that waits for a majority gives no acknowledgement here, so there is nothing to check.
    trial.network.isolate(old);
    let request = Request::put(&trial.key("paid"), "yes");
    let (write, later) = tokio::join!(trial.write_cut_off(old, request), trial.write_new(&rest, "later"));
    trial.timeline().show(&write);
    later?;
    trial.network.heal();
    if write.is_success() {
        trial.set_failure_hint(NO_MAJORITY);
        trial.audit(&all, &[&write]).await?;
    }

    let write = trial.write_new(&all, "kept").await?;
    trial.set_failure_hint(NOT_SAVED);
    all.iter().for_each(|node| trial.kill(*node));
    // The followers return first, because the leader may be the only one that saves its log.
    let followers = trial.others(write.node);
    try_join_all(followers.iter().map(|node| trial.start(*node))).await?;
    trial.audit(&followers, &[&write]).await?;
    trial.start_and_agree().await?;
    trial.audit(&all, &[&write]).await?;
    Ok(Coverage::Tested)
}

/// A leader is cut off with a write that waits for its reply, and gets its successor's entry in its place.
pub(crate) async fn healing(trial: &Trial<'_>) -> Graded<Coverage> {
    let round = async |trigger, number| {
        trial.converge().await?;
        trial.coup(trigger, number, async |coup| overwrite(trial, coup).await).await
    };
    trial.rounds_with_any_trigger(round).await
}

async fn overwrite(trial: &Trial<'_>, coup: Coup) -> Graded<Coverage> {
    let (all, old) = (trial.all(), coup.old.node);
    let replacing = async {
        // Held and not lost, or a sender with one request at a time would wait until the write has expired.
        let held = trial.network.time_from_now();
        for node in trial.others(old) {
            trial.network.link(node, old).change(|rule| *rule = Rule::holding(Direction::Call, held.clone()));
        }
        let Some(new) = coup.elect(trial).await else { return Ok(None) };
        trial
            .others(old)
            .into_iter()
            .for_each(|node| trial.network.link(old, node).change(|it| it.is_cut = true));
        let is_committed = trial.call(new, Request::put(&trial.key("paid"), "yes")).await.is_success();

        // The commit index should arrive with the new term, or the old leader might give the write up before it.
        trial.network.link(new, old).hold(Direction::Call, held.start..trial.timeline().now());
        trial.timeline().note_fault(format!("{} reaches {} again", name(new), name(old)));
        trial.call_within(APPEND_TIME, new, Request::put(&trial.key("paid"), "yes")).await;
        sleep(HANDLING_TIME).await;

        trial.network.heal();
        trial.audit(&all, &[]).await?;
        Ok(trial.timeline().first_arrival(new, old, held).filter(|_| is_committed))
    };
    let (write, heard_at) =
        trial.while_pending(old, Request::put(&trial.key("order"), "yes"), replacing).await?;
    let Some(heard_at) = heard_at else { return Ok(Coverage::Untested) };

    let has_waited = write.ended >= heard_at;
    if write.is_success() {
        trial.set_failure_hint(if has_waited { ONLY_INDEX_CHECKED } else { NO_MAJORITY });
        trial.audit(&all, &[&write]).await?;
    }
    trial.set_failure_hint(APPLIED_TOO_EARLY);
    trial.agree_after_audit(&all, write.key()).await?;
    Ok(Coverage::tested_if(has_waited))
}

/// Figure 8 of the paper, with three nodes:
///
/// 1. The first leader appends an entry that nobody else gets.
/// 2. A rival wins the next term, and appends another entry at the same index, which nobody else gets either.
/// 3. The first leader wins again, and copies its old entry to the voter. Now a majority has it.
/// 4. The rival still has the later last term, so it wins again, and overwrites that entry.
pub(crate) async fn figure_8(trial: &Trial<'_>) -> Graded<Coverage> {
    let round = async |_| {
        let first = trial.converge().await?;
        let [rival, voter] = trial.shuffled_others(first);
        let key = trial.key("old");
        trial.network.cut_all();
        let entry = trial.call_within(APPEND_TIME, first, Request::put(&key, "yes")).await;

        if !is_uncommitted(&entry)? || !trial.steer_election(rival, voter).await.is_won() {
            return Ok(Coverage::Untested);
        }
        trial.network.cut_all();
        let entry = trial.call_within(APPEND_TIME, rival, Request::put(&trial.key("rival"), "yes")).await;

        if !is_uncommitted(&entry)? || !trial.steer_election(first, voter).await.is_won() {
            return Ok(Coverage::Untested);
        }
        let Some(applied) = copy_until_applied(trial, first, voter, &key).await else {
            let has_copied = trial.ask(voter, Request::Status).await.parsed.leader == Some(first);
            return Ok(Coverage::tested_if(has_copied));
        };

        // If an entry of the new term has reached the voter too, the old one is safe, and the rival cannot win.
        trial.set_failure_hint(FIGURE_8);
        let campaign = trial.steer_election(rival, voter).await;
        if campaign.is_won() {
            let pair = trial.connect_pair(rival, voter);
            trial.leader_among(&pair, NO_ELECTION).await?;
            trial.audit(&pair, &[&applied]).await?;
        }
        Ok(campaign.coverage())
    };
    trial.rounds(round).await
}

/// Lets a leader send its entries until it or the follower has applied `key`, and no longer. Returns the read that
/// shows it.
async fn copy_until_applied(trial: &Trial<'_>, leader: usize, follower: usize, key: &str) -> Option<Call> {
    // With a delay, the cut catches the next request of a leader that sends one entry at a time.
    let delay = (trial.timeout() / 10).min(Duration::from_millis(100));
    trial.network.link(follower, leader).change(|rule| *rule = Rule { delay, ..Rule::default() });
    trial.network.link(leader, follower).change(|rule| rule.delay = delay);
    trial.network.link(leader, follower).release(Direction::Call);
    trial.timeline().note_fault(format!("{} may send its entries to {}", name(leader), name(follower)));

    let has_value = |reads: &[Call]| reads[0].value().flatten().map(drop);
    let read = Request::Read(key.to_owned());
    // Each node is polled separately, because a leader may answer no read before it has committed an entry of its term.
    let watch = |node: usize| {
        let read = &read;
        Box::pin(async move {
            trial.until_every(QUICK_INTERVAL, &[node], read, trial.longest_timeout(), has_value).await
        })
    };
    let applied = select_ok([leader, follower].map(watch)).await;
    trial.network.set(|_, _| Rule::cut_if(true));
    applied.ok().map(|(((), mut reads), _)| reads.remove(0))
}
