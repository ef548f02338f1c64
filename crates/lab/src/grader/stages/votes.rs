//! Two candidates that ask the same node for its vote in one term.
//!
//! The grader freezes both followers until their timers have run out, so each begins the next term as soon as it goes
//! on. They reach only the third node, the *voter*. That is the old leader, which a restart has made a follower.

use std::ops::Range;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::super::call::{Call, Request, Role};
use super::super::name;
use super::super::network::{Direction, Rule};
use super::super::timeline::Exchange;
use super::steering::HANDLING_TIME;
use super::waits::{names, term_of};
use super::{Coverage, Flaw, Graded, Trial};

const TWO_VOTES: &str = "A node gave two votes in one term. It must remember whom it has voted for, itself included, and refuse every other candidate of that term. Forget the vote only when the term rises, and not at a heartbeat or when stepping down within the term. In a starter, this is task 19.";
const OWN_VOTE_FORGOTTEN: &str = "Two candidates voted for each other, which is two votes in one term. A candidate has voted for itself, and must record that like any other vote. In a starter, this is task 19.";
const VOTE_NOT_SAVED: &str = "A node voted, crashed, and voted again in the same term, because its vote was not saved. Save the term and the vote before you answer a request, and read both at the start. In a starter, this is task 20.";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    /// Both candidates begin at once. With pre-votes, only this gets them into the same term.
    Together,
    /// The second begins when the first has won.
    InTurn,
}

/// The event at the voter between the two requests.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Between {
    Nothing,
    Heartbeats,
    Crash,
}

pub(crate) async fn two_candidates(trial: &Trial<'_>) -> Graded<Coverage> {
    let together = trial.rounds(async |_| contest(trial, Order::Together, Between::Nothing).await).await?;
    let in_turn = trial.rounds(async |_| contest(trial, Order::InTurn, Between::Heartbeats).await).await?;
    let crossed = trial.rounds(async |_| crossed_requests(trial).await).await?;
    expect_one_leader(trial, TWO_VOTES)?;
    // Either contest tests a vote for another node, but only crossed requests test the vote for oneself.
    Ok(together.max(in_turn).min(crossed))
}

/// The two candidates ask each other instead of the voter.
async fn crossed_requests(trial: &Trial<'_>) -> Graded<Coverage> {
    let agreement = trial.start_and_agree().await?;
    let old_term = agreement.of_leader().term();
    let pair @ [one, other] = trial.shuffled_others(agreement.leader);
    freeze_until_timeout(trial, pair, None).await;

    // With a delay, both pre-votes are granted before either term rises.
    let held = trial.network.time_from_now();
    let delay = (trial.timeout() / 10).min(HANDLING_TIME);
    trial.network.set(|from, to| match pair.contains(&from) && pair.contains(&to) {
        true => Rule { delay, ..Rule::holding(Direction::Call, held.clone()) },
        false => Rule::cut_if(true),
    });
    trial
        .timeline()
        .note_fault(format!("only {} reach each other, and their timers have run out", names(pair)));
    pair.into_iter().for_each(|node| trial.thaw(node));

    // Only the requests for votes pass, because a heartbeat would depose a second leader before anybody sees it.
    let ways = [(one, other), (other, one)];
    let limit = trial.longest_timeout();
    let is_campaigning = |status: &Call| status.term() > old_term;
    let statuses =
        join_all(ways.map(|(from, to)| trial.pass_calls_until(from, to, limit, is_campaigning))).await;
    let term = statuses.iter().flatten().filter_map(Call::term).min();
    let answered = join_all(ways.map(|(from, to)| ask_rival(trial, from, to, term))).await;

    expect_one_leader_after(trial, old_term, OWN_VOTE_FORGOTTEN)?;
    let is_candidate = |status: &Option<Call>| {
        status.as_ref().is_some_and(|it| it.term() == term && it.parsed.role != Some(Role::Follower))
    };
    Ok(Coverage::tested_if(statuses.iter().chain(&answered).all(is_candidate)))
}

/// Passes the request of a candidate of this term, and gives it the time to count the answer. Returns its first status
/// after that answer, or after the end of its candidacy.
async fn ask_rival(trial: &Trial<'_>, candidate: usize, rival: usize, term: Option<u64>) -> Option<Call> {
    // The rival may first save its vote, which a busy disk delays for much longer than any fixed wait.
    let released_at = trial.timeline().now();
    let is_over = |status: &Call| {
        status.leads()
            || status.term() > term
            || has_answered(trial, rival, candidate, released_at..status.began)
    };
    let status = trial.pass_calls_until(candidate, rival, trial.longest_timeout(), is_over).await;

    // That answer may only have confirmed the request, if the vote follows as a call.
    let limit = (trial.timeout() / 2).max(HANDLING_TIME * 8);
    trial.pass_calls_until(candidate, rival, limit, Call::leads).await;
    status
}

/// Whether a request of `caller` has reached `node` in this span, and something that `node` sent after that has come
/// back in it. Some nodes send a reply as a call of their own.
fn has_answered(trial: &Trial<'_>, node: usize, caller: usize, span: Range<Duration>) -> bool {
    let asked_at = trial.timeline().read(|events| {
        let calls = events.exchanges.iter().filter(|it| (it.from, it.to) == (caller, node));
        calls.filter_map(|it| it.request.arrived).filter(|at| span.contains(at)).min()
    });
    let answered_at = asked_at.and_then(|at| trial.timeline().first_arrival(node, caller, at..span.end));
    answered_at.is_some_and(|at| at < span.end)
}

pub(crate) async fn saved_vote(trial: &Trial<'_>) -> Graded<Coverage> {
    let in_turn = trial.rounds(async |_| contest(trial, Order::InTurn, Between::Crash).await).await?;
    let together = trial.rounds(async |_| contest(trial, Order::Together, Between::Crash).await).await?;
    expect_one_leader(trial, TWO_VOTES)?;
    Ok(together.max(in_turn))
}

async fn contest(trial: &Trial<'_>, order: Order, between: Between) -> Graded<Coverage> {
    let agreement = trial.start_and_agree().await?;
    let (voter, old_term) = (agreement.leader, agreement.of_leader().term());
    let [first, second] = trial.shuffled_others(voter);
    prepare(trial, voter, [first, second]).await?;

    let limit = trial.longest_timeout();
    let is_campaigning = |status: &Call| status.term() > old_term;
    trial.thaw(first);
    let mut asked_at = None;
    if order == Order::Together {
        // Pre-votes pass, and the requests for real votes are held.
        trial.thaw(second);
        let first_asks = trial.pass_calls_until(first, voter, limit, is_campaigning);
        let second_asks = async {
            asked_at = trial.pass_calls_until(second, voter, limit, is_campaigning).await;
            if between == Between::Crash {
                freeze_with_request(trial, second, voter).await;
            }
        };
        tokio::join!(first_asks, second_asks);
    }

    let Some(victory) = trial.pass_calls_until(first, voter, limit, Call::leads).await else {
        return Ok(Coverage::Untested);
    };
    between_requests(trial, between, first, voter).await?;

    let link = trial.network.link(second, voter);
    let released_at = trial.timeline().now();
    link.hold(Direction::Call, trial.network.time_from_now());
    if order == Order::Together {
        let _ = timeout(HANDLING_TIME * 5, link.until_sent(Direction::Reply, released_at)).await;
        sleep(HANDLING_TIME / 4).await;
    }
    trial.thaw(second);

    // A candidate that is refused stays in its term until it times out.
    let asked = trial.pass_calls_until(second, voter, limit, |status| status.term() >= victory.term()).await;
    let is_decided = |status: &Call| status.leads() || status.term() > victory.term();
    trial.pass_calls_until(second, voter, (trial.timeout() / 2).max(HANDLING_TIME * 6), is_decided).await;
    let hint = if between == Between::Crash { VOTE_NOT_SAVED } else { TWO_VOTES };
    expect_one_leader_after(trial, old_term, hint).map_err(|flaw| flaw.about(voter))?;

    let asked = if order == Order::Together { asked_at } else { asked };
    let rival = asked.filter(|it| it.term() == victory.term() && it.parsed.role != Some(Role::Follower));
    let is_tested = rival.is_some_and(|rival| has_reached_voter(trial, &rival, voter, released_at, between));

    // The loser is still a candidate when it hears the winner.
    trial.network.heal();
    trial.start_and_agree().await?;
    Ok(Coverage::tested_if(is_tested))
}

/// Freezes a candidate as soon as its request is on its way. It must neither give that request up, nor begin another
/// term, while the voter votes and restarts.
async fn freeze_with_request(trial: &Trial<'_>, candidate: usize, voter: usize) {
    let link = trial.network.link(candidate, voter);
    let held_since = link.rule().holds[Direction::Call as usize].start;
    let _ = timeout(HANDLING_TIME * 2, link.until_sent(Direction::Call, held_since)).await;
    sleep(HANDLING_TIME / 4).await;
    trial.freeze(candidate);
}

/// Whether the voter has got a request of this candidacy after `released_at`. `rival` is the status that shows it.
fn has_reached_voter(
    trial: &Trial<'_>,
    rival: &Call,
    voter: usize,
    released_at: Duration,
    between: Between,
) -> bool {
    trial.timeline().read(|events| {
        let mut calls = events.exchanges.iter().filter(|it| (it.from, it.to) == (rival.node, voter));
        let replied_at = |call: &Exchange| call.reply.as_ref().map(|reply| reply.sent);

        // Otherwise the candidate may have its term from the refusal of a pre-vote.
        let is_own_term =
            !calls.clone().filter_map(replied_at).any(|at| (released_at..rival.began).contains(&at));
        is_own_term
            && calls.any(|call| {
                // Bytes for a process that has died since are lost, so only a reply shows that they have arrived.
                let may_be_lost = between == Between::Crash && call.request.sent < released_at;
                let arrived = if may_be_lost { replied_at(call) } else { call.request.arrived };
                call.request.sent < released_at.max(rival.ended + HANDLING_TIME * 4)
                    && arrived >= Some(released_at)
            })
    })
}

/// Cuts all links, and freezes these nodes until their timers have run out. The `victim` is killed meanwhile.
async fn freeze_until_timeout(trial: &Trial<'_>, nodes: [usize; 2], victim: Option<usize>) {
    trial.report_wait(&format!("the timers of {} to run out", names(nodes)));
    // The logs must be equal, and no heartbeat may wait in a socket.
    sleep(trial.timeout() / 2).await;
    trial.network.set(|_, _| Rule::cut_if(true));
    sleep(HANDLING_TIME).await;

    nodes.into_iter().for_each(|node| trial.freeze(node));
    victim.into_iter().for_each(|node| trial.kill(node));
    sleep(trial.longest_timeout()).await;
}

/// Leaves the candidates frozen, and their calls to the voter held.
pub(crate) async fn prepare(trial: &Trial<'_>, voter: usize, candidates: [usize; 2]) -> Graded {
    freeze_until_timeout(trial, candidates, Some(voter)).await;
    trial.start(voter).await?;
    trial.ask(voter, Request::Status).await;

    let held = trial.network.time_from_now();
    trial.network.set(|from, to| match to == voter {
        true => Rule::holding(Direction::Call, held.clone()),
        false => Rule::cut_if(from != voter),
    });
    trial.timeline().note_fault(format!(
        "{} reach only {}, and their timers have run out",
        names(candidates),
        name(voter)
    ));
    Ok(())
}

async fn between_requests(trial: &Trial<'_>, between: Between, leader: usize, voter: usize) -> Graded {
    match between {
        Between::Nothing => {}
        Between::Heartbeats => {
            trial.network.link(leader, voter).release(Direction::Call);
            trial.next_message(voter, leader).await;
        }
        Between::Crash => {
            trial.kill(voter);
            trial.start(voter).await?;
        }
    }
    Ok(())
}

/// The hint explains only the election that the grader has arranged, not one that the nodes held up to `old_term`.
fn expect_one_leader_after(trial: &Trial<'_>, old_term: Option<u64>, hint: &str) -> Graded {
    let is_arranged = trial.timeline().two_leaders().is_some_and(|[one, _]| one.term() > old_term);
    if is_arranged { expect_one_leader(trial, hint) } else { Ok(()) }
}

/// No two nodes may have called themselves leader in the same term.
pub(crate) fn expect_one_leader(trial: &Trial<'_>, hint: &str) -> Graded {
    let Some([one, other]) = trial.timeline().two_leaders() else { return Ok(()) };
    let happened = format!("{} both led term {}", names([one.node, other.node]), term_of(&one));
    Err(Flaw::new("a term has at most one leader", happened, hint).with_evidence([&one, &other]))
}
