//! Requests and replies that arrive late. The grader holds real bytes on their link, and invents none.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::super::call::{Call, Request};
use super::super::name;
use super::super::network::{Direction, Rule};
use super::commits::NO_MAJORITY;
use super::logs::third;
use super::steering::HANDLING_TIME;
use super::votes::expect_one_leader;
use super::waits::{QUICK_INTERVAL, SLACK};
use super::{Coverage, Flaw, Graded, Trial};

const TRUNCATES_ON_STALE_APPEND: &str = "A late request made the follower truncate its log, which had newer entries by then. A follower may delete entries only if one of them conflicts with the request: the same index, but another term. Entries after those of the request stay.";
const OLD_TERM_ACCEPTED: &str = "A follower accepted a late request from the leader of an older term, and overwrote newer entries. Refuse every request whose term is less than your own.";
const MATCH_INDEX_FROM_LOG: &str = "The leader took the reply to an earlier request as proof for its whole log, which had grown since. Set matchIndex from the request that was answered: prevLogIndex plus the number of its entries.";

const OLD_VOTE_COUNTED: &str = "A candidate counted a vote that was given for an earlier term. When a reply arrives, check that you are still a candidate in the term of its request.";

impl Trial<'_> {
    /// Waits until one node sends something to another, and for the rest of that message. A leader and its follower
    /// do that several times in a timeout.
    pub async fn next_message(&self, from: usize, to: usize) -> bool {
        let sent = timeout(self.longest_timeout(), self.network.until_sent(from, to)).await;
        sleep(QUICK_INTERVAL).await;
        sent.is_ok()
    }
}

/// A request with one entry is overtaken by requests with more, and arrives when the leader is gone.
pub async fn late_message(trial: &Trial<'_>) -> Graded<Coverage> {
    let round = async |_| {
        let leader = trial.converge().await?;
        let [follower, other] = trial.shuffled_others(leader);
        let link = trial.network.link(leader, follower);
        trial.network.isolate(other);

        // Right after a heartbeat, the next request is the one with the write.
        trial.next_message(follower, leader).await;
        let held_from = trial.timeline().now();
        link.hold(Direction::Call, held_from..Duration::MAX);
        trial.timeline().note_fault(format!("the next request of {} is held up on its way", name(leader)));
        let overtaking = async {
            trial.next_message(leader, follower).await;
            link.hold(Direction::Call, held_from..trial.timeline().now());
            let request = Request::put(&trial.key("paid"), "yes");
            Ok(trial.call_within(trial.longest_timeout() + SLACK, leader, request).await)
        };
        let (_, write) =
            trial.while_pending(leader, Request::put(&trial.key("early"), "yes"), overtaking).await?;
        // On a single connection, nothing overtakes.
        if !write.is_success() {
            return Ok(Coverage::Untested);
        }

        // No later request may repair the truncated log.
        let last_call = trial.timeline().now();
        link.hold(Direction::Call, held_from..Duration::MAX);
        sleep(HANDLING_TIME).await;
        trial.timeline().note_fault(format!("that request arrives, but no further one of {}", name(leader)));
        trial.set_failure_hint(TRUNCATES_ON_STALE_APPEND);
        link.hold(Direction::Call, last_call..Duration::MAX);
        sleep(HANDLING_TIME * 4).await;

        trial.audit(&trial.connect_pair(follower, other), &[&write]).await.map(Coverage::from)
    };
    trial.rounds(round).await
}

/// The requests of a leader arrive when its successor has committed other entries.
pub async fn late_leader(trial: &Trial<'_>) -> Graded {
    let old = trial.converge().await?;
    let rest = trial.others(old);
    // Right after a heartbeat, the next requests are those with the write.
    trial.next_message(rest[0], old).await;
    let held = trial.network.time_from_now();
    trial.network.set(|from, to| match from == old {
        true => Rule::holding(Direction::Call, held.clone()),
        false => Rule::cut_if(to == old),
    });
    trial.timeline().note_fault(format!("the requests of {} are held up on their way", name(old)));
    let stray = trial.call_within(trial.timeout(), old, Request::put(&trial.key("stray"), "lost"));
    let (_, write) = tokio::join!(stray, trial.write_new(&rest, "paid"));
    let write = write?;

    let follower = third(old, write.node);
    let before = trial.ask(follower, Request::Status).await;
    let later = trial.network.time_from_now();
    trial.network.set(|from, to| match (from, to) == (old, follower) {
        true => Rule::holding(Direction::Call, later.clone()),
        false => Rule::cut_if(true),
    });
    trial
        .timeline()
        .note_fault(format!("those requests arrive at {}, and all other links are cut", name(follower)));

    let is_misled = |statuses: &[Call]| {
        (statuses[0].parsed.leader == Some(old) || before.is_ahead_of(&statuses[0])).then_some(())
    };
    let misled =
        trial.until_every(HANDLING_TIME, &[follower], &Request::Status, HANDLING_TIME * 10, is_misled).await;
    let Ok(((), statuses)) = misled else { return Ok(()) };

    // A node may note the sender before it refuses, so only a loss is a fault.
    trial.set_failure_hint(OLD_TERM_ACCEPTED);
    trial.timeline().show(&statuses[0]);
    trial.audit(&trial.connect_pair(old, follower), &[&write]).await
}

pub async fn late_reply(trial: &Trial<'_>) -> Graded<Coverage> {
    let coverage = trial.rounds(async |_| late_confirmation(trial).await).await?;
    // Most nodes have given up on a request by their next term, which is just as good.
    trial.rounds(async |_| late_vote(trial).await).await?;
    Ok(coverage)
}

/// The reply for one entry arrives when the leader has appended another, which no follower has.
async fn late_confirmation(trial: &Trial<'_>) -> Graded<Coverage> {
    let leader = trial.converge().await?;
    let [follower, other] = trial.shuffled_others(leader);
    let network = &trial.network;
    network.isolate(other);
    trial.next_message(follower, leader).await;
    network.hold(follower, leader, network.time_from_now());
    trial.timeline().note_fault(format!("the replies of {} are held up on their way", name(follower)));

    let releasing = async {
        // Nothing shows that the leader has appended the second entry, but a busy machine delays its status as much.
        // A node that answers nothing while a write waits has not begun the second one either.
        let status = trial.ask_until(sleep(trial.timeout() / 2), leader, Request::Status).await;
        sleep(HANDLING_TIME).await;
        let released_at = trial.timeline().now();
        network.hold(follower, leader, Default::default());
        sleep(HANDLING_TIME).await;
        Ok((status.is_success(), released_at))
    };
    let appending = async {
        let has_reply = trial.next_message(follower, leader).await;
        network.hold(leader, follower, network.time_from_now());
        trial.timeline().note_fault(format!("no further request of {} arrives anywhere", name(leader)));
        let second = Request::put(&trial.key("second"), "yes");
        Ok((has_reply, trial.while_pending(leader, second, releasing).await?))
    };
    let first = Request::put(&trial.key("first"), "yes");
    let (first, (has_reply, (second, (has_appended, released_at)))) =
        trial.while_pending(leader, first, appending).await?;

    if second.is_success() {
        let happened = format!(
            "{} acknowledged {}, of which no byte had reached another node",
            name(leader),
            second.key()
        );
        let hint = if second.ended < released_at { NO_MAJORITY } else { MATCH_INDEX_FROM_LOG };
        return Err(Flaw::new("a write is acknowledged only when a majority has it", happened, hint)
            .with_evidence([&second]));
    }

    // A leader that miscounts acknowledges both writes at about the same time, so the second must have waited longer.
    let has_outlasted = second.ended >= first.ended + HANDLING_TIME * 2;
    Ok(Coverage::tested_if(has_reply && has_appended && first.is_success() && has_outlasted))
}

/// A vote arrives when its candidate has begun the next term. If that makes it the leader, the others elect a second
/// one.
async fn late_vote(trial: &Trial<'_>) -> Graded<Coverage> {
    // The node that was cut off before may have missed entries, or be about to begin an election.
    trial.converge().await?;
    sleep(trial.timeout() / 2).await;
    let agreement = trial.start_and_agree().await?;
    let (voter, old_term) = (agreement.leader, agreement.of_leader().term());
    let [candidate, other] = trial.shuffled_others(voter);
    let network = &trial.network;
    let limit = trial.longest_timeout();

    network.isolate(other);
    trial.freeze(other);
    let held_from = trial.timeline().now();
    network.hold(voter, candidate, network.time_from_now());
    trial.timeline().note_fault(format!(
        "all that {} sends to {} is held up on its way",
        name(voter),
        name(candidate)
    ));

    let has_voted = |statuses: &[Call]| statuses[0].term().filter(|term| Some(*term) > old_term);
    let Ok((term, _)) = trial.until_every(HANDLING_TIME, &[voter], &Request::Status, limit, has_voted).await
    else {
        // A node that asks without raising its term has pre-votes, and never gets a vote here. Any other was too slow.
        let has_asked = trial.has_sent(candidate, held_from..trial.timeline().now());
        let is_in_old_term = trial.ask(candidate, Request::Status).await.term() == old_term;
        return Ok(Coverage::tested_if(has_asked && is_in_old_term));
    };
    network.hold(candidate, voter, network.time_from_now());
    trial.freeze(voter);

    let has_moved_on = |statuses: &[Call]| (statuses[0].term() > Some(term)).then_some(());
    drop(trial.until_every(HANDLING_TIME, &[candidate], &Request::Status, limit, has_moved_on).await);
    network.hold(voter, candidate, Default::default());
    let leads = |statuses: &[Call]| statuses[0].leads().then_some(());
    if trial
        .until_every(HANDLING_TIME, &[candidate], &Request::Status, HANDLING_TIME * 5, leads)
        .await
        .is_err()
    {
        return Ok(Coverage::Tested);
    }

    // The voter must ask before the other node can begin a term of its own.
    let pair = trial.connect_pair(voter, other);
    network.link(other, voter).change(|rule| rule.is_cut = true);
    trial.thaw(other);
    trial.thaw(voter);
    let any_leads = |statuses: &[Call]| statuses.iter().any(Call::leads).then_some(());
    drop(trial.until(&pair, &Request::Status, limit, any_leads).await);
    expect_one_leader(trial, OLD_VOTE_COUNTED)?;
    // The candidate has won suspiciously, but the others have skipped its term.
    Ok(Coverage::Untested)
}
