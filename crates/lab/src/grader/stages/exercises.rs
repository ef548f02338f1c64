//! The chapter's exercises: two nodes down, delays, votes and pre-votes.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::super::call::{Call, Request};
use super::super::name;
use super::logs::third;
use super::steering::HANDLING_TIME;
use super::waits::{NO_ELECTION, POLL_INTERVAL, SLACK, names, returned};
use super::{Coverage, Flaw, Graded, Trial};

/// The delays of the stage `lag`, from the 100 ms of the chapter's exercise down. So later messages overtake.
const DELAYS_MS: [u64; 4] = [100, 70, 40, 10];
/// The longest time for a write at a node without a majority. Its server may wait for each peer in turn, and for
/// earlier requests, and a late acknowledgement counts like any other.
const MAX_CUT_OFF_WRITE: Duration = Duration::from_secs(20);
/// The majority makes two writes during the partition, and one after each election.
const MINORITY_WRITES: usize = 7;

const NO_STEP_DOWN: &str = "The leader cannot hear of a new one. So it must count the replies to its heartbeats, and step down when no majority has answered for a timeout. Or it answers a write only when a majority has stored it. In a starter, this is task 6.";
const OVERTAKEN: &str = "Messages on different connections overtake each other, so an older write arrived last and replaced the newer one. Number the writes or states, and let followers ignore older ones. In a starter, this is task 7 or, with a log, task 16.";
const OLDER_DATA_WINS: &str = "The old leader won an election without the majority's data. Vote only for a candidate whose data is at least as new as yours. Compare the terms of the last writes first, and their numbers only within a term, because a leader that is cut off goes on counting. In a starter, this is task 8 or, with a log, task 12 or 13.";

impl Trial<'_> {
    /// Writes at a node that cannot reach a majority.
    pub(crate) async fn write_cut_off(&self, node: usize, request: Request) -> Call {
        self.ask_until(sleep(self.liveness_timeout().min(MAX_CUT_OFF_WRITE)), node, request).await
    }

    /// Writes at a leader that has lost its majority at `since`, until it refuses. Returns a write that it has
    /// acknowledged although it should have noticed.
    async fn late_acknowledgement(&self, leader: usize, request: Request, since: Instant) -> Option<Call> {
        self.report_wait(&format!("{} to stop acknowledging writes", name(leader)));
        loop {
            let is_late = since.elapsed() > self.timeout() * 2 + SLACK * 2;
            let write = self.write_cut_off(leader, request.clone()).await;
            if !write.is_success() {
                self.timeline().show(&write);
                return None;
            }
            if is_late {
                return Some(write);
            }
            sleep(POLL_INTERVAL * 5).await;
        }
    }
}

pub(crate) async fn two_down(trial: &Trial<'_>) -> Graded<Coverage> {
    follower_alone(trial).await?;
    leader_alone(trial).await?;
    Ok(Coverage::Tested)
}

async fn follower_alone(trial: &Trial<'_>) -> Graded {
    trial.start_and_agree().await?;
    let key = trial.key("alone");
    let before = trial.replicate(&trial.all(), &key, "before").await?;
    let [survivor, _] = trial.shuffled_others(trial.start_and_agree().await?.leader);
    trial.others(survivor).into_iter().for_each(|node| trial.kill(node));

    // A node that wins alone does so no later than in an ordinary failover, but for its random wait.
    let longest = trial.timeout() * 2;
    let until = Instant::now() + trial.failover.get().map_or(longest, |time| longest.min(time * 2)) + SLACK;
    trial.report_wait(&format!("{} to time out, which must not make it accept writes", name(survivor)));
    while Instant::now() < until {
        let write = trial.ask(survivor, Request::put(&key, "alone")).await;
        if write.is_success() {
            let status = trial.ask(survivor, Request::Status).await;
            let happened =
                format!("{} acknowledged a write while both other nodes were down", name(survivor));
            let hint = "A node cannot tell dead peers from a broken network, behind which they have their own leader. So it may lead only with the votes of a majority: two of three, including its own. In a starter, this is task 6.";
            return Err(Flaw::new("one node of three refuses writes", happened, hint)
                .with_evidence([&status, &write]));
        }
        sleep(POLL_INTERVAL * 2).await;
    }

    let read = trial.call(survivor, Request::Read(key.clone())).await;
    if read.value() != Some(before.resulting_value().as_ref()) && read.status() != Some(503) {
        let happened = format!("{} {}", name(survivor), returned(&read));
        let hint = "A node without a majority keeps its data, and keeps answering. It must not store a write that it refuses.";
        return Err(Flaw::new("the last node returns its value, or 503", happened, hint)
            .with_evidence([&before, &read]));
    }
    recovers(trial, survivor).await
}

async fn leader_alone(trial: &Trial<'_>) -> Graded {
    let leader = trial.start_and_agree().await?.leader;
    trial.others(leader).into_iter().for_each(|node| trial.kill(node));

    let request = Request::put(&trial.key("alone"), "alone");
    if let Some(write) = trial.late_acknowledgement(leader, request, Instant::now()).await {
        let expected = "a leader without followers refuses writes after two timeouts at the latest";
        let happened = format!("{} acknowledged a write while both other nodes were down", name(leader));
        return Err(Flaw::new(expected, happened, NO_STEP_DOWN).with_evidence([&write]));
    }
    recovers(trial, leader).await
}

/// The nodes return one by one. Together, two without a disk could elect a leader for a term that has had one already,
/// and the survivor would rightly ignore its writes as old.
async fn recovers(trial: &Trial<'_>, survivor: usize) -> Graded {
    let first = trial.others(survivor)[0];
    trial.start(first).await?;
    trial.leader_among(&[first, survivor], NO_ELECTION).await?;
    trial.start_and_agree().await?;
    trial.replicate(&trial.all(), &trial.key("back"), "together").await.map(drop)
}

pub(crate) async fn lag(trial: &Trial<'_>) -> Graded<Coverage> {
    delays(trial).await?;
    trial.rounds(async |_| overtake(trial).await).await
}

async fn delays(trial: &Trial<'_>) -> Graded {
    trial.start_and_agree().await?;
    let all = trial.all();
    let key = trial.key("price");
    let leader = trial.replicate(&all, &key, "0").await?.node;

    for (price, delay_ms) in (1..).zip(DELAYS_MS) {
        trial.network.delay(Duration::from_millis(delay_ms));
        trial.call(leader, Request::put(&key, &price.to_string())).await;
        // A stale value is correct here, and shows in the diagram.
        let read = trial.call(trial.shuffled_others(leader)[0], Request::Read(key.clone())).await;
        let seen: Option<Option<u64>> = read.value().map(|value| value?.as_str()?.parse().ok());
        if seen.is_some_and(|seen| seen.is_none_or(|seen| seen > price)) {
            let happened = format!("{} {}", name(read.node), returned(&read));
            let hint = "A follower may lag, but it must keep the old value until the new one has arrived.";
            return Err(Flaw::new("a follower returns an old value or the new one", happened, hint)
                .with_evidence([&read]));
        }
    }

    trial.network.delay(Duration::ZERO);
    let last = trial.write(&all, Request::put(&key, &(DELAYS_MS.len() + 1).to_string())).await?;
    // A follower may be right until the slowest of the earlier messages arrives.
    sleep(Duration::from_millis(DELAYS_MS[0] * 3)).await;
    trial.wait_replicated(&all, &last, OVERTAKEN).await
}

/// An old message arrives after a newer one, and no heartbeat follows that could repair the damage.
async fn overtake(trial: &Trial<'_>) -> Graded<Coverage> {
    let (all, key) = (trial.all(), trial.key("price"));
    let leader = trial.replicate(&all, &key, "first").await?.node;
    let [follower, _] = trial.shuffled_others(leader);
    let (network, timeline) = (&trial.network, trial.timeline());

    let held_from = timeline.now();
    network.hold(leader, follower, held_from..Duration::MAX);
    timeline.note_fault(format!("the next message of {} to {} is held up", name(leader), name(follower)));
    let (_, old) =
        tokio::join!(trial.next_message(leader, follower), trial.call(leader, Request::put(&key, "old")));
    sleep(HANDLING_TIME).await;
    let held = held_from..timeline.now();
    network.hold(leader, follower, held.clone());

    // A write without an acknowledgement may take effect at any time.
    let new = trial.call(leader, Request::put(&key, "new")).await;
    if !old.is_success() || !new.is_success() {
        network.heal();
        trial.start_and_agree().await?;
        return Ok(Coverage::Untested);
    }
    let (read, value) = (Request::Read(key), new.resulting_value());
    let is_new = |reads: &[Call]| reads[0].value().filter(|it| *it == value.as_ref()).map(drop);
    let before = trial.until_every(HANDLING_TIME, &[follower], &read, trial.timeout(), is_new).await;
    let is_overtaken = timeline.first_arrival(leader, follower, held.end..Duration::MAX).is_some();

    network.hold(leader, follower, network.time_from_now());
    timeline.note_fault("that message arrives, but no further one".to_owned());
    let is_old = |reads: &[Call]| reads[0].value().filter(|it| *it != value.as_ref()).map(drop);
    let after = trial.until_every(HANDLING_TIME, &[follower], &read, HANDLING_TIME * 4, is_old).await;
    let has_arrived = timeline.first_arrival(leader, follower, held).is_some();
    network.heal();

    // An election can lose a write that was acknowledged a moment before, which this level allows.
    trial.start_and_agree().await?;
    if timeline.last_election() > Some(held_from) {
        return Ok(Coverage::Untested);
    }
    if let (Ok((_, before)), Ok((_, after))) = (before, after) {
        let happened = format!("{} {} again", name(follower), returned(&after[0]));
        let flaw = Flaw::new("a follower never goes back to an older value", happened, OVERTAKEN);
        return Err(flaw.with_evidence([&new, &before[0], &after[0]]));
    }
    trial.wait_replicated(&all, &new, OVERTAKEN).await?;
    // A log that the old message has shortened may take no further entry, for which the next stage would be blamed.
    trial.wait_replicated(&all, &trial.write_new(&all, "next").await?, OVERTAKEN).await?;
    Ok(Coverage::tested_if(is_overtaken && has_arrived))
}

pub(crate) async fn partition(trial: &Trial<'_>) -> Graded<Coverage> {
    trial.start_and_agree().await?;
    let all = trial.all();
    let key = trial.key("owner");
    trial.replicate(&all, &key, "before").await?;
    let old = trial.start_and_agree().await?.leader;
    let rest = trial.others(old);

    // The old leader does not know of the cut yet, so it may acknowledge these writes, and lose them.
    let cut_at = Instant::now();
    trial.network.isolate(old);
    let stray = trial.key("stray");
    let hint = "Messages to a node that is cut off get no answer at all. So each needs a timeout, and an election must not wait for all nodes.";
    let (minority, _, elected) = tokio::join!(
        trial.call(old, Request::put(&key, "minority")),
        outnumber(trial, old, &stray),
        trial.leader_among(&rest, hint)
    );
    elected?;
    let majority = trial.replicate(&rest, &key, "majority").await?;
    let only_majority = trial.replicate(&rest, &trial.key("paid"), "yes").await?;

    if let Some(write) = trial.late_acknowledgement(old, Request::put(&key, "minority"), cut_at).await {
        let expected = "a leader that is cut off refuses writes after two timeouts at the latest";
        let happened = format!("two leaders acknowledge writes of one key: {}", names([majority.node, old]));
        return Err(Flaw::new(expected, happened, NO_STEP_DOWN).with_evidence([&majority, &write]));
    }

    // After a plain healing, the new leader's heartbeat would usually come before the old one's campaign.
    let voter = third(old, only_majority.node);
    let campaign = trial.steer_election(old, voter).await;
    if campaign.is_won() {
        // Other protocols than Raft let a winner fetch what it lacks, so only the loss is a fault.
        trial.set_failure_hint(OLDER_DATA_WINS);
        trial
            .wait_replicated(&trial.connect_pair(old, voter), &only_majority, "")
            .await
            .map_err(|flaw| flaw.about(old))?;
    }

    trial.network.heal();
    trial.start_and_agree().await?;
    let hint = "After a partition, the data of the majority's leader counts. The old leader must give up its own writes, even if their numbers are higher, and must not win an election with older data. In a starter, this is task 8 or, with a log, task 14.";
    // A write without a response may still take effect, so a node may pass it on to the new leader.
    match minority.is_success() {
        true => trial.wait_replicated(&all, &majority, hint).await?,
        false => trial.wait_replicated(&all, &only_majority, hint).await?,
    }
    trial.agree_on(&all, &key, trial.liveness_timeout(), hint).await?;
    trial.agree_on(&all, &stray, trial.liveness_timeout(), hint).await?;
    Ok(campaign.coverage())
}

/// Gives a leader that is cut off more writes than the majority makes, so that a plain counter calls its data newer.
async fn outnumber(trial: &Trial<'_>, leader: usize, key: &str) {
    let deadline = Instant::now() + trial.timeout();
    for _ in 0..MINORITY_WRITES {
        if !trial.call(leader, Request::put(key, "minority")).await.is_success() || Instant::now() >= deadline
        {
            break;
        }
    }
}

pub(crate) async fn disruption(trial: &Trial<'_>) -> Graded<Coverage> {
    let before = trial.start_and_agree().await?;
    let [follower, _] = trial.shuffled_others(before.leader);
    let term = before.of_leader().term();

    // Without a pre-vote, the node raises its term when it times out. With one, it may show no change at all.
    trial.network.isolate(follower);
    trial.report_wait(&format!("{} to time out while it is cut off", name(follower)));
    let (cut_at, since_cut) = (Instant::now(), trial.timeline().now() + HANDLING_TIME..Duration::MAX);
    let longest = trial.timeout() * 2 + SLACK;
    let has_new_term = |it: &[Call]| (it[0].is_success() && it[0].term() != term).then_some(());
    let is_changed =
        |it: &[Call]| (it[0].parsed.leader != Some(before.leader)).then_some(()).or(has_new_term(it));
    drop(trial.until(&[follower], &Request::Status, longest, is_changed).await);
    let rest = (cut_at.elapsed() + SLACK).min(longest.saturating_sub(cut_at.elapsed()));
    let (Ok((_, away)) | Err(away)) = trial.until(&[follower], &Request::Status, rest, has_new_term).await;
    let has_timed_out = is_changed(&away).is_some() || trial.has_sent(follower, since_cut);

    let hint = "The leader must go on serving the other follower. It needs a timeout for each message, and must not wait for one follower before it sends to the next.";
    trial
        .expect_stable_leader(
            &trial.others(follower),
            &before,
            Duration::ZERO,
            "while one follower was cut off",
            hint,
        )
        .await?;

    trial.network.heal();
    let hint = "A node that is cut off starts one election after another, and deposes the leader with its new term when it returns. Ask for pre-votes first: they change no term, and a node that hears a leader refuses them. In a starter, this is task 9.";
    let when = format!("when {} returned", name(follower));
    // The disruption may leave the nodes without an agreement, and is then still the fault to explain.
    let agreed = trial.start_and_agree().await;
    let stayed = trial.expect_stable_leader(&trial.all(), &before, trial.timeout() / 2, &when, hint).await;
    stayed.and(agreed.map(drop)).map_err(|mut flaw| {
        // A term that rose during the partition cannot be blamed on a busy machine.
        flaw.may_be_flaky &= has_new_term(&away).is_none();
        flaw.evidence.insert(1.min(flaw.evidence.len()), away[0].clone());
        flaw.about(follower)
    })?;
    Ok(Coverage::tested_if(has_timed_out))
}
