//! Chooses the winner of an election, without knowing the nodes' protocol.
//!
//! A node whose own calls are cut can vote, but cannot win. Without pre-votes, though, it times out like the other
//! one, and has always just voted for itself. So the grader first freezes it, until the candidate is two terms ahead.
//!
//! The candidate's calls pass one by one, each after the grader has seen that it does not lead yet. So the voter gets
//! the request for its vote, but none of the new leader's entries, until the stage wants that.

use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::super::call::{Call, Request};
use super::super::name;
use super::super::network::{Direction, Rule};
use super::super::timeline::Exchange;
use super::waits::{POLL_INTERVAL, names};
use super::{Coverage, Trial};

/// The time for a message that has passed a link to be handled, even on a busy machine.
pub(crate) const HANDLING_TIME: Duration = Duration::from_millis(40);

/// A node whose timeouts are spread more widely than usual gets the time for an election this often.
const WIDE_TIMEOUTS: usize = 3;

pub(crate) enum Campaign {
    /// Holds the status that shows the win. The winner's calls since then are held.
    Won(Box<Call>),
    Lost,
    /// The candidate has not asked for the vote.
    Silent,
}

impl Campaign {
    pub(crate) fn is_won(&self) -> bool {
        matches!(self, Self::Won(_))
    }

    pub(crate) fn coverage(&self) -> Coverage {
        Coverage::tested_if(!matches!(self, Self::Silent))
    }
}

impl Trial<'_> {
    /// The time in which a node that hears no leader begins an election. Random timeouts may be twice the nominal one.
    pub(crate) fn longest_timeout(&self) -> Duration {
        self.timeout() * 2 + POLL_INTERVAL * 2
    }

    /// Cuts the third node off, and returns the two others.
    pub(crate) fn connect_pair(&self, one: usize, other: usize) -> [usize; 2] {
        let pair = [one.min(other), one.max(other)];
        self.network.set(|from, to| Rule::cut_if(!pair.contains(&from) || !pair.contains(&to)));
        self.timeline().note_fault(format!("only {} reach each other", names(pair)));
        pair
    }

    /// Lets the calls of `from` reach `to`, on a link that holds them, until its status satisfies `holds`. Later
    /// calls stay held.
    pub(crate) async fn pass_calls_until(
        &self,
        from: usize,
        to: usize,
        limit: Duration,
        holds: impl Fn(&Call) -> bool,
    ) -> Option<Call> {
        let link = self.network.link(from, to);
        let deadline = Instant::now() + limit;
        loop {
            let status = self.ask(from, Request::Status).await;
            if holds(&status) {
                return Some(status);
            }
            if Instant::now() >= deadline {
                return None;
            }
            link.hold(Direction::Call, status.began..Duration::MAX);
            let _ = timeout(POLL_INTERVAL / 2, link.until_sent(Direction::Call, status.began)).await;
        }
    }

    /// Gives `candidate` its best chance to win with the vote of `voter`, while the third node is cut off.
    pub(crate) async fn steer_election(&self, candidate: usize, voter: usize) -> Campaign {
        self.report_wait(&format!("{} to ask {} for its vote", name(candidate), name(voter)));
        self.network.set(|_, _| Rule::cut_if(true));
        self.timeline().note_fault(format!(
            "the grader lets {} ask {} for its vote, and cuts all other links",
            name(candidate),
            name(voter)
        ));
        let first_term = self.ask(candidate, Request::Status).await.term();
        let has_won = |status: &Call| status.leads() && status.term() > first_term;
        let limit = self.longest_timeout() * 3 / 2;

        // Some nodes send a reply as a call of their own, so the second attempt lets the voter call, too.
        let mut result = Campaign::Silent;
        for may_voter_call in [false, true] {
            // An old leader must first hear that its term is over.
            let voters_term = self.ask(voter, Request::Status).await.term();
            self.open_for_votes(candidate, voter, may_voter_call);
            let is_informed =
                |status: &Call| has_won(status) || (!status.leads() && status.term() >= voters_term);
            let status = self.pass_calls_until(candidate, voter, limit, is_informed).await;
            if let Some(victory) = status.filter(has_won) {
                return Campaign::Won(Box::new(victory));
            }

            let term = self.give_head_start(candidate, voter).await;
            let opened_at = self.timeline().now();
            self.open_for_votes(candidate, voter, may_voter_call);
            let is_decided = |status: &Call| {
                let follows_voter = status.parsed.leader == Some(voter) && status.term() > Some(term);
                has_won(status) || follows_voter || status.term() > Some(term + 1)
            };
            for _ in 0..WIDE_TIMEOUTS {
                let status = self.pass_calls_until(candidate, voter, limit, is_decided).await;
                if let Some(victory) = status.filter(has_won) {
                    return Campaign::Won(Box::new(victory));
                }
                if self
                    .has_sent(candidate, opened_at..self.timeline().now().saturating_sub(HANDLING_TIME * 4))
                {
                    result = Campaign::Lost;
                    break;
                }
            }
        }
        result
    }

    pub(crate) fn has_sent(&self, node: usize, span: Range<Duration>) -> bool {
        let is_its = |exchange: &Exchange| exchange.from == node && span.contains(&exchange.request.sent);
        self.timeline().read(|events| events.exchanges.iter().any(is_its))
    }

    fn open_for_votes(&self, candidate: usize, voter: usize, may_voter_call: bool) {
        let held = self.network.time_from_now();
        self.network.set(|from, to| match (from, to) == (candidate, voter) {
            true => Rule::holding(Direction::Call, held.clone()),
            false => Rule::cut_if(!may_voter_call || (from, to) != (voter, candidate)),
        });
    }

    /// Returns the candidate's term.
    async fn give_head_start(&self, candidate: usize, voter: usize) -> u64 {
        self.network.set(|_, _| Rule::cut_if(true));
        let goal = self.ask(voter, Request::Status).await.term().unwrap_or_default() + 2;
        self.freeze(voter);

        // A node that asks without raising its term has pre-votes, and needs no head start.
        let mut term = self.ask(candidate, Request::Status).await.term().unwrap_or_default();
        for _ in 0..2 * WIDE_TIMEOUTS {
            if term >= goal {
                break;
            }
            let began = self.timeline().now();
            let risen = |statuses: &[Call]| statuses[0].term().filter(|now| *now > term);
            match self.until(&[candidate], &Request::Status, self.longest_timeout(), risen).await {
                Ok((now, _)) => term = now,
                Err(_) if self.has_sent(candidate, began + HANDLING_TIME..Duration::MAX) => break,
                Err(_) => {}
            }
        }

        // The voter's timer has run out. It should start again before the voter can call anybody.
        self.thaw(voter);
        self.ask(voter, Request::Status).await;
        sleep(HANDLING_TIME).await;
        term
    }
}
