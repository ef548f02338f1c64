//! The chapter's eight steps on three nodes.

use bellwether_base::types::ElectionPolicy;
use tokio::time::Instant;

use super::super::call::{Call, Request};
use super::super::{Api, name};
use super::waits::{Agreement, NO_HEARTBEATS, SLACK, agreed_leader};
use super::{Coverage, Flaw, Graded, Trial};

pub(crate) async fn leader(trial: &Trial<'_>) -> Graded<Coverage> {
    trial.start_and_agree().await?;
    let agreement = by_policy(trial, &trial.all()).await?;

    trial.report_wait("the longest timeout, in which the leader must stay");
    let hint = "The leader must send heartbeats to both followers several times per timeout, and each heartbeat must restart a follower's timer. In a starter, this is task 2.";
    let time = trial.longest_timeout() + SLACK;
    trial.expect_stable_leader(&trial.all(), &agreement, time, "without any fault", hint).await?;
    Ok(Coverage::Tested)
}

pub(crate) async fn replication(trial: &Trial<'_>) -> Graded<Coverage> {
    trial.start_and_agree().await?;
    let all = trial.all();
    let key = trial.key("city");
    trial.replicate(&all, &key, "NYC").await?;
    let write = trial.write(&all, Request::put(&key, "Oslo")).await?;
    trial
        .wait_replicated(&all, &write, "A follower must also replace the value of a key that it has already.")
        .await?;

    let agreement = trial.start_and_agree().await?;
    for status in agreement.statuses.iter().filter(|status| !status.leads()) {
        for request in [Request::put(&key, "Rome"), Request::Delete(key.clone())] {
            expect_refusal(trial, status, &trial.call(status.node, request).await)?;
        }
    }
    trial.wait_replicated(&all, &write, "A follower that refuses a write must not change its data.").await?;
    if trial.is_chapter_only {
        return Ok(Coverage::Tested);
    }

    let delete = trial.write(&all, Request::Delete(key)).await?;
    let hint = "The delete was not replicated. A follower that merges the leader's data into its own never loses a key: replace its data, or send the delete itself. If you number the writes, a delete needs a number, too.";
    trial.wait_replicated(&all, &delete, hint).await?;
    Ok(Coverage::Tested)
}

fn expect_refusal(trial: &Trial<'_>, status: &Call, refusal: &Call) -> Graded {
    let (is_refused, expected) = match trial.program.api {
        Api::Store => (refusal.status() == Some(503), "a follower refuses a write with 503"),
        Api::Consensus => (refusal.status().is_some() && !refusal.is_success(), "a follower refuses a write"),
    };
    if is_refused {
        return Ok(());
    }
    let happened = format!("{} answered: {}", name(status.node), refusal.reply_text());
    let hint = "Only the leader takes a write or a delete. A follower answers 503 with {\"error\": \"Not the leader\"} and the leaderId, and changes nothing.";
    Err(Flaw::new(expected, happened, hint).with_evidence([status, refusal]).possibly_flaky())
}

/// Leaves the old leader down.
pub(crate) async fn failover(trial: &Trial<'_>) -> Graded<Coverage> {
    trial.start_and_agree().await?;
    let before = trial.replicate(&trial.all(), &trial.key("before"), "kept").await?;
    let old = trial.start_and_agree().await?.leader;
    let rest = trial.others(old);

    let killed = Instant::now();
    trial.kill(old);
    let hint = "A follower that hears no heartbeat for its timeout must start an election. It cannot count on the dead node: two votes of three are enough, and an order of names must skip nodes that do not answer. A vote counts only for its term. In a starter, this is task 4.";
    trial.leader_among(&rest, hint).await?;
    trial.failover.set(trial.failover.get().max(Some(killed.elapsed())));
    by_policy(trial, &rest).await?;

    let hint = "Both nodes had this key. A node must keep its data when it becomes the leader. In a starter, this is task 4.";
    trial.wait_replicated(&rest, &before, hint).await?;
    trial.replicate(&rest, &trial.key("after"), "new").await?;
    Ok(Coverage::Tested)
}

pub(crate) async fn old_leader_returns(trial: &Trial<'_>) -> Graded<Coverage> {
    let all = trial.all();
    if all.iter().filter(|node| !trial.runs(**node)).count() != 1 {
        failover(trial).await?;
    }
    let old = all.iter().copied().find(|node| !trial.runs(*node)).expect("the old leader is down");
    let rest = trial.others(old);
    let missed = trial.replicate(&rest, &trial.key("missed"), "meanwhile").await?;
    let before = trial.leader_among(&rest, NO_HEARTBEATS).await?;

    let after = trial.start_and_agree().await?;
    match trial.program.election {
        ElectionPolicy::HighestId => drop(by_policy(trial, &all).await?),
        ElectionPolicy::LowestId if after.leader == old => {
            let expected = format!("{} returns as a follower", name(old));
            let hint = "The lowest name only decides who goes first in an election. A node that starts must wait a timeout, and follow the leader that it hears.";
            let flaw = Flaw::new(expected, "it has taken the leadership back", hint);
            return Err(flaw.with_evidence([before.of_leader(), after.of_leader()]).possibly_flaky());
        }
        ElectionPolicy::LowestId | ElectionPolicy::Raft => {}
    }

    // The chapter's leader sends its data only after a write.
    if trial.is_chapter_only {
        trial.replicate(&all, &trial.key("again"), "together").await?;
    }
    let hint = "A node that was down must catch up, even if nobody writes again. Let heartbeats carry the data, or its version so that the follower can ask for the rest. And it must not lead before it has caught up. In a starter, this is task 5.";
    trial.wait_replicated(&all, &missed, hint).await?;
    Ok(Coverage::Tested)
}

/// Waits for a leader among these nodes, which must be the one that `--election` names.
async fn by_policy(trial: &Trial<'_>, nodes: &[usize]) -> Graded<Agreement> {
    let (wanted, which) = match trial.program.election {
        ElectionPolicy::Raft => return trial.leader_among(nodes, NO_HEARTBEATS).await,
        ElectionPolicy::LowestId => (nodes[0], "lowest"),
        ElectionPolicy::HighestId => (nodes[nodes.len() - 1], "highest"),
    };
    let leads = |statuses: &[Call]| agreed_leader(statuses).filter(|leader| *leader == wanted);
    trial.report_wait(&format!("the node with the {which} name to lead"));
    if let Ok((leader, statuses)) =
        trial.until(nodes, &Request::Status, trial.liveness_timeout(), leads).await
    {
        return Ok(Agreement { leader, statuses });
    }

    let other = trial.leader_among(nodes, NO_HEARTBEATS).await?;
    if other.leader == wanted {
        return Ok(other);
    }
    let expected = format!("{} leads, because it has the {which} name of the running nodes", name(wanted));
    let hint = "Compare the names of the nodes, and let a node campaign only after those before it have had their chance. Without --election, any node may win.";
    let flaw = Flaw::new(expected, format!("{} leads", name(other.leader)), hint);
    Err(flaw.about(wanted).with_evidence([other.of_leader()]).possibly_flaky())
}
