//! Requests and replies that arrive late. The grader holds real bytes on their link, and invents none.

use std::ops::Range;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::super::call::{Call, Request, Role};
use super::super::name;
use super::super::network::{Direction, Rule};
use super::commits::{NO_MAJORITY, acknowledged_alone, is_uncommitted};
use super::logs::third;
use super::steering::HANDLING_TIME;
use super::votes::{expect_one_leader, prepare};
use super::waits::{QUICK_INTERVAL, SLACK};
use super::{Coverage, Graded, Trial};

const TRUNCATES_ON_STALE_APPEND: &str = "A late request made the follower truncate its log, which had newer entries by then. A follower may delete entries only if one of them conflicts with the request: the same index, but another term. Entries after those of the request stay. In a starter, this is task 16.";
const OLD_TERM_ACCEPTED: &str = "A follower accepted a late request from the leader of an older term, and overwrote newer entries. Refuse every request whose term is less than your own. In a starter, this is task 17.";
const MATCH_INDEX_FROM_LOG: &str = "The leader took the reply to an earlier request as proof for its whole log, which had grown since. Set matchIndex from the request that was answered: prevLogIndex plus the number of its entries. In a starter, this is task 18.";

const OLD_VOTE_COUNTED: &str = "A candidate counted a vote that was given for an earlier term. When a reply arrives, check that you are still a candidate in the term of its request. In a starter, this is task 18.";

impl Trial<'_> {
    /// Waits until one node sends something to another, and for the rest of that message. A leader and its follower
    /// do that several times in a timeout.
    pub(crate) async fn next_message(&self, from: usize, to: usize) -> bool {
        let sent = timeout(self.longest_timeout(), self.network.until_sent(from, to)).await;
        sleep(QUICK_INTERVAL).await;
        sent.is_ok()
    }
}

/// A request with one entry is overtaken by requests with more, and arrives when the leader is gone.
pub(crate) async fn late_message(trial: &Trial<'_>) -> Graded<Coverage> {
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

        let late = trial.timeline().first_arrival(leader, follower, held_from..write.began);
        let newer = trial.timeline().first_arrival(leader, follower, write.began..last_call);
        trial.audit(&trial.connect_pair(follower, other), &[&write]).await?;
        Ok(Coverage::tested_if(newer.is_some() && late > newer))
    };
    trial.rounds(round).await
}

/// The requests of a leader arrive when its successor has committed other entries.
pub(crate) async fn late_leader(trial: &Trial<'_>) -> Graded<Coverage> {
    trial.rounds(async |_| late_entry(trial).await).await
}

async fn late_entry(trial: &Trial<'_>) -> Graded<Coverage> {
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
    let (stray, write) = tokio::join!(stray, trial.write_new(&rest, "paid"));
    let (has_entry, write) = (is_uncommitted(&stray)?, write?);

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
    let has_arrived = trial.timeline().first_arrival(old, follower, stray.began..later.start).is_some();
    let coverage = Coverage::tested_if(has_entry && has_arrived);
    let Ok(((), statuses)) = misled else { return Ok(coverage) };

    // A node may note the sender before it refuses, so only a loss is a fault.
    trial.set_failure_hint(OLD_TERM_ACCEPTED);
    trial.timeline().show(&statuses[0]);
    trial.audit(&trial.connect_pair(old, follower), &[&write]).await?;
    Ok(coverage)
}

pub(crate) async fn late_reply(trial: &Trial<'_>) -> Graded<Coverage> {
    let coverage = trial.rounds(async |_| late_confirmation(trial).await).await?;
    // Many designs rule a late vote out, for example by giving up on a request before the next term.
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
        let hint = if second.ended < released_at { NO_MAJORITY } else { MATCH_INDEX_FROM_LOG };
        return Err(acknowledged_alone(&second, hint));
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
    prepare(trial, voter, [candidate, other]).await?;
    network.link(voter, other).change(|rule| rule.is_cut = true);
    let Some(voting) = withhold_vote(trial, candidate, voter, old_term).await else {
        return Ok(Coverage::Untested);
    };

    // A reply to the voter's own pre-vote would tell it the next term, which it would then skip.
    network.link(voter, candidate).hold(Direction::Reply, network.time_from_now());
    trial.timeline().note_fault("that vote arrives".to_owned());
    network.hold(voter, candidate, Default::default());
    let leads = |statuses: &[Call]| statuses[0].leads().then_some(());
    if trial
        .until_every(HANDLING_TIME, &[candidate], &Request::Status, HANDLING_TIME * 5, leads)
        .await
        .is_err()
    {
        // A candidate may have hung up by now.
        return Ok(Coverage::tested_if(trial.timeline().first_arrival(voter, candidate, voting).is_some()));
    }

    // The voter must ask before the other node can begin a term of its own.
    let pair = trial.connect_pair(voter, other);
    network.link(other, voter).hold(Direction::Call, network.time_from_now());
    trial.thaw(other);
    trial.thaw(voter);
    trial.next_message(voter, other).await;
    network.link(other, voter).release(Direction::Call);
    let any_leads = |statuses: &[Call]| statuses.iter().any(Call::leads).then_some(());
    drop(trial.until(&pair, &Request::Status, limit, any_leads).await);
    expect_one_leader(trial, OLD_VOTE_COUNTED)?;
    // The candidate has won suspiciously, but the others have skipped its term.
    Ok(Coverage::Untested)
}

/// Lets a frozen candidate ask for a vote, and holds that until the candidate has begun its next term. Returns the span
/// in which the vote was sent, if all of this has happened.
async fn withhold_vote(
    trial: &Trial<'_>,
    candidate: usize,
    voter: usize,
    old_term: Option<u64>,
) -> Option<Range<Duration>> {
    let (link, limit) = (trial.network.link(candidate, voter), trial.longest_timeout());
    let since_thaw = trial.network.time_from_now();
    trial.thaw(candidate);
    let first = trial.pass_calls_until(candidate, voter, limit, |it| it.term() > old_term).await?;
    let has_pre_votes = trial.timeline().first_arrival(voter, candidate, since_thaw).is_some();

    let held_from = trial.timeline().now();
    trial.network.hold(voter, candidate, held_from..Duration::MAX);
    trial.timeline().note_fault(format!("the vote of {} is held up on its way", name(voter)));
    link.release(Direction::Call);
    let has_replied = trial.next_message(voter, candidate).await;
    link.hold(Direction::Call, trial.network.time_from_now());
    let status = trial.ask(voter, Request::Status).await;
    if !has_replied || status.term() != first.term() || status.parsed.role != Some(Role::Follower) {
        return None;
    }

    // With pre-votes, the next term needs the voter's consent. Without, the voter would begin that term by itself.
    sleep(HANDLING_TIME).await;
    let voting = held_from..trial.timeline().now();
    match has_pre_votes {
        true => link.hold(Direction::Reply, voting.clone()),
        false => trial.freeze(voter),
    }
    let is_over = |status: &Call| status.leads() || status.is_ahead_of(&first);
    let next = trial.pass_calls_until(candidate, voter, limit * 2, is_over).await?;
    (next.parsed.role == Some(Role::Candidate)).then_some(voting)
}
