//! The stages of the basic level on three nodes.

use std::time::Duration;

use bellwether_base::types::ElectionPolicy;
use http::Method;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::super::cluster::Cluster;
use super::super::name;
use super::super::timeline::Call;
use super::waits::{Agreement, POLL, agreed_leader, names, returned};
use super::{Flaw, Graded};

/// The delays of the stage `lag`, from the 100 ms of the chapter's exercise down. So later messages overtake.
const DELAYS_MS: [u64; 4] = [100, 70, 40, 10];
/// Added to each time for which the grader watches a node, for the node's own timer and for a busy machine.
const SLACK: Duration = Duration::from_secs(1);

pub async fn leader(cluster: &Cluster<'_>) -> Graded {
    cluster.whole().await?;
    let agreement = by_policy(cluster, &cluster.all()).await?;

    cluster.waits("a timeout, in which the leader must stay");
    let hint = "The leader must send heartbeats to both followers several times per timeout, and each heartbeat must restart a follower's timer.";
    stays(cluster, &cluster.all(), &agreement, cluster.options.timeout + SLACK * 2, "without any fault", hint)
        .await
}

pub async fn replication(cluster: &Cluster<'_>) -> Graded {
    cluster.whole().await?;
    let (all, key) = (cluster.all(), cluster.key("city"));
    cluster.replicate(&all, &key, json!("NYC")).await?;
    let write = cluster.write(&all, &key, Some(&json!("Oslo"))).await?;
    cluster
        .copies(&all, &write, "A follower must also replace the value of a key that it has already.")
        .await?;

    let agreement = cluster.whole().await?;
    for status in agreement.statuses.iter().filter(|status| !status.leads()) {
        for (method, body) in [(Method::PUT, "\"Rome\""), (Method::DELETE, "")] {
            let refusal = cluster.call(status.node, method, &key, body).await;
            if refusal.status() != Some(503) {
                let happened = format!("{} answered: {}", name(status.node), refusal.answer());
                let hint = "Only the leader takes a PUT or a DELETE. A follower answers 503 with {\"error\": \"Not the leader\"} and the leaderId, and changes nothing.";
                let flaw = Flaw::new("a follower refuses a write with 503", happened, hint);
                return Err(flaw.shown_by([status, &refusal]).perhaps_by_chance());
            }
        }
    }
    cluster.copies(&all, &write, "A follower that refuses a write must not change its data.").await?;

    let delete = cluster.write(&all, &key, None).await?;
    let hint = "The delete was not replicated. A follower that merges the leader's data into its own never loses a key: replace its data, or send the delete itself.";
    cluster.copies(&all, &delete, hint).await
}

/// Leaves the old leader down, and returns it.
pub async fn failover(cluster: &Cluster<'_>) -> Graded<usize> {
    cluster.whole().await?;
    let before = cluster.replicate(&cluster.all(), &cluster.key("before"), json!("kept")).await?;
    let old = cluster.whole().await?.leader;
    let (rest, killed) = (cluster.others(old), Instant::now());

    cluster.kill(old);
    let hint = "A follower that hears no heartbeat for its timeout must start an election. It cannot count on the dead node: two votes of three are enough, and an order of names must skip nodes that do not answer.";
    cluster.leader_among(&rest, hint).await?;
    cluster.failover.set(cluster.failover.get().max(Some(killed.elapsed())));
    by_policy(cluster, &rest).await?;

    cluster
        .copies(
            &rest,
            &before,
            "Both nodes had this key. A node must keep its data when it becomes the leader.",
        )
        .await?;
    cluster.replicate(&rest, &cluster.key("after"), json!("new")).await?;
    Ok(old)
}

pub async fn old_leader_returns(cluster: &Cluster<'_>) -> Graded {
    let down: Vec<usize> = cluster.all().into_iter().filter(|node| !cluster.runs(*node)).collect();
    let old = if let [old] = down[..] { old } else { failover(cluster).await? };
    let (all, rest) = (cluster.all(), cluster.others(old));
    let missed = cluster.replicate(&rest, &cluster.key("missed"), json!("meanwhile")).await?;
    let before = cluster.leader_among(&rest, "The leader must go on sending heartbeats.").await?;

    let after = cluster.whole().await?;
    match cluster.options.election {
        ElectionPolicy::HighestId => drop(by_policy(cluster, &all).await?),
        ElectionPolicy::LowestId if after.leader == old => {
            let (expected, happened) =
                (format!("{} returns as a follower", name(old)), "it has taken the leadership back");
            let hint = "The lowest name only decides who goes first in an election. A node that starts must wait a timeout, and follow the leader that it hears.";
            let flaw = Flaw::new(expected, happened, hint).shown_by([before.of_leader(), after.of_leader()]);
            return Err(flaw.perhaps_by_chance());
        }
        ElectionPolicy::LowestId | ElectionPolicy::Raft => {}
    }

    let hint = "A node that was down must catch up, even if nobody writes again. Let heartbeats carry the data, or its version so that the follower can ask for the rest. And it must not lead before it has caught up.";
    cluster.copies(&all, &missed, hint).await
}

pub async fn two_down(cluster: &Cluster<'_>) -> Graded {
    cluster.whole().await?;
    let (all, key) = (cluster.all(), cluster.key("alone"));
    let before = cluster.replicate(&all, &key, json!("before")).await?;
    let leader = cluster.whole().await?.leader;
    let survivor = cluster.others(leader)[cluster.draw(2)];
    cluster.others(survivor).into_iter().for_each(|node| cluster.kill(node));

    // A node that wins alone does so no later than in an ordinary failover, but for its random wait.
    let longest = cluster.options.timeout * 2;
    let until = Instant::now() + cluster.failover.get().map_or(longest, |time| longest.min(time * 2)) + SLACK;
    cluster.waits(&format!("{} to time out, which must not make it accept writes", name(survivor)));
    while Instant::now() < until {
        let write = cluster.call_quietly(0, survivor, Method::PUT, &before.path, "\"alone\"").await;
        if write.is_success() {
            let status = cluster.poll(&[survivor], "/status").await;
            let happened =
                format!("{} acknowledged a write while both other nodes were down", name(survivor));
            let hint = "A node cannot tell dead peers from a broken network, behind which they have their own leader. So it may lead only with the votes of a majority: two of three, including its own.";
            let flaw = Flaw::new("one node of three refuses writes", happened, hint);
            return Err(flaw.shown_by([&status[0], &write]));
        }
        sleep(POLL * 2).await;
    }

    let read = cluster.call(survivor, Method::GET, &key, "").await;
    if read.value() != Some(Some(&json!("before"))) && read.status() != Some(503) {
        let happened = format!("{} {}", name(survivor), returned(&read));
        let hint = "A node without a majority keeps its data, and keeps answering. It must not store a write that it refuses.";
        return Err(
            Flaw::new("the last node returns its value, or 503", happened, hint).shown_by([&before, &read])
        );
    }

    // Two nodes without data may now outvote the third, so only a new write must reach all of them.
    cluster.whole().await?;
    cluster.replicate(&all, &key, json!("together")).await.map(drop)
}

pub async fn lag(cluster: &Cluster<'_>) -> Graded {
    // On a busy machine, a write may take longer than the shortest delays, so that no message overtakes another.
    // Longer ones must stay well below the node's timeout.
    let fits = |stretch: &u64| Duration::from_millis(DELAYS_MS[0] * stretch * 5) <= cluster.options.timeout;
    for stretch in [1].into_iter().chain([2, 3].into_iter().filter(fits)) {
        overtake(cluster, stretch).await?;
    }
    Ok(())
}

async fn overtake(cluster: &Cluster<'_>, stretch: u64) -> Graded {
    cluster.whole().await?;
    let (all, key) = (cluster.all(), cluster.key("price"));
    let leader = cluster.replicate(&all, &key, json!(0)).await?.node;

    for (price, delay_ms) in (1..).zip(DELAYS_MS) {
        cluster.delay(Duration::from_millis(delay_ms * stretch));
        cluster.call(leader, Method::PUT, &key, &price.to_string()).await;
        // A stale value is correct here, and shows in the diagram.
        let read = cluster.call(cluster.others(leader)[cluster.draw(2)], Method::GET, &key, "").await;
        let was_written = |value: &serde_json::Value| value.as_u64().is_some_and(|seen| seen <= price);
        if read.value().is_some_and(|value| !value.is_some_and(was_written)) {
            let happened = format!("{} {}", name(read.node), returned(&read));
            let hint = "A follower may lag, but it must keep the old value until the new one has arrived.";
            return Err(
                Flaw::new("a follower returns an old value or the new one", happened, hint).shown_by([&read])
            );
        }
    }

    cluster.delay(Duration::ZERO);
    let last = cluster.write(&all, &key, Some(&json!(DELAYS_MS.len() + 1))).await?;
    // A follower may be right until the slowest of the earlier messages arrives.
    sleep(Duration::from_millis(DELAYS_MS[0] * stretch * 3)).await;
    let hint = "Messages on different connections overtake each other, so an older write arrived last and replaced the newer one. Number the writes or states, and let followers ignore older ones.";
    cluster.copies(&all, &last, hint).await
}

pub async fn partition(cluster: &Cluster<'_>) -> Graded {
    cluster.whole().await?;
    let (all, key) = (cluster.all(), cluster.key("owner"));
    cluster.replicate(&all, &key, json!("before")).await?;
    let old = cluster.whole().await?.leader;
    let (rest, cut_at) = (cluster.others(old), Instant::now());

    // The old leader does not know of the cut yet, so it may acknowledge these writes, and lose them.
    cluster.isolate(old);
    let stray = cluster.key("stray");
    let hint = "Messages to a node that is cut off get no answer at all. So each needs a timeout, and an election must not wait for all nodes.";
    let (_, _, elected) = tokio::join!(
        cluster.call(old, Method::PUT, &key, "\"minority\""),
        cluster.call(old, Method::PUT, &stray, "1"),
        cluster.leader_among(&rest, hint)
    );
    elected?;
    let majority = cluster.replicate(&rest, &key, json!("majority")).await?;

    cluster.waits(&format!("{} to stop acknowledging writes", name(old)));
    loop {
        let is_late = cut_at.elapsed() > cluster.options.timeout * 2 + SLACK * 2;
        let write = cluster.write_behind_cut(old, &key, "\"minority\"").await;
        if !write.is_success() {
            cluster.timeline().note_call(&write);
            break;
        }
        if is_late {
            let expected = "a leader that is cut off refuses writes after two timeouts at the latest";
            let happened =
                format!("two leaders acknowledge writes of one key: {}", names([majority.node, old]));
            let hint = "The old leader cannot hear of the new one. So it must count the replies to its heartbeats, and step down when no majority has answered for a timeout.";
            return Err(Flaw::new(expected, happened, hint).shown_by([&majority, &write]));
        }
        sleep(POLL * 5).await;
    }

    cluster.heal();
    cluster.whole().await?;
    let hint = "After a partition, the data of the majority's leader counts. The old leader must give up its own writes, and must not win an election with older data.";
    cluster.copies(&all, &majority, hint).await?;
    agree_on(cluster, &stray, hint).await
}

pub async fn disruption(cluster: &Cluster<'_>) -> Graded {
    let before = cluster.whole().await?;
    let follower = cluster.others(before.leader)[cluster.draw(2)];
    let term = before.of_leader().json["term"].clone();

    // Without a pre-vote, the node raises its term when it times out. With one, it may show no change at all.
    cluster.isolate(follower);
    cluster.waits(&format!("{} to time out while it is cut off", name(follower)));
    let (cut_at, longest) = (Instant::now(), cluster.options.timeout * 2 + SLACK);
    let misses_leader = |it: &[Call]| (it[0].leader_id() != Some(&name(before.leader))).then_some(());
    let has_new_term = |it: &[Call]| (it[0].is_success() && it[0].json["term"] != term).then_some(());
    let is_changed = |it: &[Call]| misses_leader(it).or(has_new_term(it));
    drop(cluster.until(&[follower], "/status", longest, is_changed).await);
    let rest = (cut_at.elapsed() + SLACK).min(longest.saturating_sub(cut_at.elapsed()));
    let (Ok((_, away)) | Err(away)) = cluster.until(&[follower], "/status", rest, has_new_term).await;

    let hint = "The leader must go on serving the other follower. It needs a timeout for each message, and must not wait for one follower before it sends to the next.";
    stays(
        cluster,
        &cluster.others(follower),
        &before,
        Duration::ZERO,
        "while one follower was cut off",
        hint,
    )
    .await?;

    cluster.heal();
    let hint = "A node that is cut off starts one election after another, and deposes the leader with its new term when it returns. Ask for pre-votes first: they change no term, and a node that hears a leader refuses them.";
    let when = format!("when {} returned", name(follower));
    let settled = async {
        // The disruption may leave the nodes without an agreement, and is then still the fault to explain.
        let agreed = cluster.whole().await;
        stays(cluster, &cluster.all(), &before, cluster.options.timeout / 2, &when, hint)
            .await
            .and(agreed.map(drop))
    };
    settled.await.map_err(|mut flaw| {
        flaw.evidence.insert(1.min(flaw.evidence.len()), away[0].clone());
        flaw.about(follower)
    })
}

/// Waits for a leader among these nodes, which must be the one that `--election` names.
async fn by_policy(cluster: &Cluster<'_>, nodes: &[usize]) -> Graded<Agreement> {
    let (wanted, which) = match cluster.options.election {
        ElectionPolicy::Raft => (None, "any"),
        ElectionPolicy::LowestId => (nodes.iter().min().copied(), "lowest"),
        ElectionPolicy::HighestId => (nodes.iter().max().copied(), "highest"),
    };
    let leads =
        |statuses: &[Call]| agreed_leader(statuses).filter(|leader| wanted.is_none_or(|it| it == *leader));
    cluster.waits(&format!("the node with the {which} name to lead"));
    if let Ok((leader, statuses)) = cluster.until(nodes, "/status", cluster.patience(), leads).await {
        return Ok(Agreement { leader, statuses });
    }

    let other = cluster.leader_among(nodes, "The leader must go on sending heartbeats.").await?;
    let Some(wanted) = wanted.filter(|wanted| *wanted != other.leader) else { return Ok(other) };
    let expected = format!("{} leads, because it has the {which} name of the running nodes", name(wanted));
    let hint = "Compare the names in NODE_ID and PEER_IDS, and let a node campaign only after those before it have had their chance. Without --election, any node may win.";
    let flaw = Flaw::new(expected, format!("{} leads", name(other.leader)), hint);
    Err(flaw.about(wanted).shown_by([other.of_leader()]).perhaps_by_chance())
}

/// The leader must keep its role and its term, now and for this time, and none of these nodes may begin a later one.
async fn stays(
    cluster: &Cluster<'_>,
    nodes: &[usize],
    before: &Agreement,
    time: Duration,
    when: &str,
    hint: &str,
) -> Graded {
    let (was, leader) = (before.of_leader(), name(before.leader));
    let has_changed = |it: &Call| it.is_success() && (!it.leads() || it.json["term"] != was.json["term"]);
    let is_usurper = |it: &Call| it.node != was.node && (it.leads() || it.is_ahead_of(was));
    let changed = |statuses: &[Call]| {
        statuses.iter().find(|it| it.node == was.node && has_changed(it) || is_usurper(it)).cloned()
    };
    let Ok((now, _)) = cluster.until(nodes, "/status", time, changed).await else { return Ok(()) };

    let expected = format!("{leader} stays the leader of term {}", was.json["term"]);
    let role = now.json["role"].as_str().unwrap_or("without a role");
    let happened =
        format!("there was an election {when}: {} is {role} in term {}", name(now.node), now.json["term"]);
    Err(Flaw::new(expected, happened, hint).shown_by([was, &now]).perhaps_by_chance())
}

/// Waits until all nodes return the same for a key, whatever that is.
async fn agree_on(cluster: &Cluster<'_>, key: &str, hint: &str) -> Graded {
    let are_equal =
        |reads: &[Call]| reads.iter().all(|it| it.value().is_some() && it.value() == reads[0].value());
    let (all, path) = (cluster.all(), format!("/key/{key}"));
    let Err(reads) = cluster.until(&all, &path, cluster.patience(), |it| are_equal(it).then_some(())).await
    else {
        return Ok(());
    };

    let says: Vec<String> =
        reads.iter().map(|read| format!("{} {}", name(read.node), returned(read))).collect();
    let expected = format!("all nodes agree on {path}, which only the old leader was asked to write");
    Err(Flaw::new(expected, says.join(", "), hint).shown_by(&reads))
}
