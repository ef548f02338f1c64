//! Divergent logs: which log may win an election, and how the other one is repaired.

use futures::future::join_all;
use tokio::time::sleep;

use super::super::call::{Call, Request};
use super::super::name;
use super::commits::is_uncommitted;
use super::steering::Campaign;
use super::waits::{NO_ELECTION, QUICK_INTERVAL};
use super::{Coverage, Graded, Trial};

/// More entries than the majority appends meanwhile: its write, a retry, and a no-op for each leader.
const STRAY_WRITES: u32 = 6;

const NO_UP_TO_DATE_CHECK: &str = "A candidate that lacked an acknowledged write won the election. A node may vote only for a candidate whose log is at least as up to date as its own: the last entry has a later term, or the same term and no lower index. In a starter, this is task 12.";
const LONGEST_LOG_WINS: &str = "The longest log won the election, although its last entries were of an older term. A voter compares the terms of the last entries first, and the lengths only if those terms are equal. In a starter, this is task 13.";
const NO_PREVIOUS_TERM_CHECK: &str = "The old leader kept entries of its own term in place of the new leader's. A follower must refuse entries unless it has the previous entry with the same term (prevLogIndex and prevLogTerm), and must delete an entry that conflicts with a new one, and all that follow it. In a starter, this is task 14.";

/// A follower misses a write, and then asks the only other node that has it for its vote.
pub(crate) async fn stale_candidate(trial: &Trial<'_>) -> Graded<Coverage> {
    let round = async |_| {
        let [stale, _] = trial.shuffled_others(trial.converge().await?);
        trial.network.isolate(stale);
        let write = trial.write_new(&trial.others(stale), "paid").await?;
        expect_defeat(trial, stale, &write, NO_UP_TO_DATE_CHECK).await
    };
    trial.rounds(round).await
}

/// An old leader with many entries that nobody else has asks for the vote of a node with fewer, but newer ones.
pub(crate) async fn long_log(trial: &Trial<'_>) -> Graded<Coverage> {
    let round = async |_| {
        let Some(fork) = Fork::make(trial).await? else { return Ok(Coverage::Untested) };
        expect_defeat(trial, fork.old_leader, &fork.write, LONGEST_LOG_WINS).await
    };
    trial.rounds(round).await
}

/// `candidate` lacks `write`, so the follower that has it must refuse its vote.
async fn expect_defeat(
    trial: &Trial<'_>,
    candidate: usize,
    write: &Call,
    hint: &'static str,
) -> Graded<Coverage> {
    let voter = third(candidate, write.node);
    let victory = match trial.steer_election(candidate, voter).await {
        Campaign::Won(victory) => *victory,
        other => return Ok(other.coverage()),
    };

    // Other protocols than Raft let a winner fetch what it lacks, so only the loss is a fault.
    trial.set_failure_hint(hint);
    let pair = trial.connect_pair(candidate, voter);
    trial.audit(&pair, &[write]).await.map(|()| Coverage::Tested).map_err(|mut flaw| {
        flaw.evidence.insert(flaw.evidence.len().saturating_sub(1), victory);
        flaw
    })
}

/// A third leader takes the old one for up to date, so its first request names an entry that differs there.
pub(crate) async fn log_matching(trial: &Trial<'_>) -> Graded<Coverage> {
    let round = async |_| {
        let Some(Fork { old_leader, write, stray_key }) = Fork::make(trial).await? else {
            return Ok(Coverage::Untested);
        };
        let successor = third(old_leader, write.node);
        let pair = trial.connect_pair(old_leader, successor);
        if trial.leader_among(&pair, NO_ELECTION).await?.leader != successor {
            return Ok(Coverage::Untested);
        }

        trial.set_failure_hint(NO_PREVIOUS_TERM_CHECK);
        trial.audit(&pair, &[&write]).await?;
        trial.agree_after_audit(&pair, &stray_key).await.map(|()| Coverage::Tested)
    };
    trial.rounds(round).await
}

/// The node that is neither of these.
pub(crate) fn third(one: usize, other: usize) -> usize {
    assert_ne!(one, other);
    3 - one - other
}

/// An old leader that is cut off with entries of its own, and the write that the others have committed since.
struct Fork {
    old_leader: usize,
    /// The key of the first of those entries.
    stray_key: String,
    write: Call,
}

impl Fork {
    /// Returns `None` if the old leader has refused a write.
    async fn make(trial: &Trial<'_>) -> Graded<Option<Self>> {
        let old_leader = trial.converge().await?;
        let rest = trial.others(old_leader);
        trial.network.isolate(old_leader);
        trial
            .timeline()
            .note_fault(format!("{} gets {STRAY_WRITES} writes that it cannot commit", name(old_leader)));

        // With pauses, so that each write becomes an entry of its own.
        let keys: Vec<String> = (0..STRAY_WRITES).map(|_| trial.key("stray")).collect();
        let stray = async |(place, key): (u32, &String)| {
            sleep(QUICK_INTERVAL * place).await;
            trial.ask_until(sleep(trial.timeout()), old_leader, Request::put(key, "lost")).await
        };
        let (strays, write) =
            tokio::join!(join_all((0..).zip(&keys).map(stray)), trial.write_new(&rest, "paid"));

        let entries: Vec<bool> = strays.iter().map(is_uncommitted).collect::<Graded<_>>()?;
        let fork = Self { old_leader, stray_key: keys[0].clone(), write: write? };
        Ok((!entries.contains(&false)).then_some(fork))
    }
}
