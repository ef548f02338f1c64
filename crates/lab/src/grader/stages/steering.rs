//! Chooses who wins an election, without knowing the nodes' protocol.
//!
//! A node whose own calls are cut can vote, but cannot win. Without pre-votes, though, it times out like the other
//! one, and has always just voted for itself. So the grader first freezes it, until the candidate is two terms ahead.
//!
//! The candidate's calls pass one by one, each after the grader has seen that it does not lead yet. So the voter gets
//! the request for its vote, but none of the new leader's entries, until the stage wants that.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::super::call::{Call, Request};
use super::super::name;
use super::super::network::{Direction, Rule};
use super::Trial;
use super::waits::{POLL_INTERVAL, names};

/// The time for a message that has passed a link to be handled, even on a busy machine.
pub const HANDLING: Duration = Duration::from_millis(40);

impl Trial<'_> {
    /// The time in which a node that hears no leader begins an election. Random timeouts may be twice the nominal one.
    pub fn longest_timeout(&self) -> Duration {
        self.timeout() * 2 + POLL_INTERVAL * 2
    }

    /// Cuts the third node off, and returns the two others.
    pub fn connect_pair(&self, one: usize, other: usize) -> [usize; 2] {
        let pair = [one.min(other), one.max(other)];
        self.network.set(|from, to| Rule::cut_if(!pair.contains(&from) || !pair.contains(&to)));
        self.timeline().note_fault(format!("only {} reach each other", names(pair)));
        pair
    }

    /// Lets the calls of `from` reach `to`, on a link that holds them, until its status satisfies `holds`. Later
    /// calls stay held.
    pub async fn pass_calls_until(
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

    /// Gives `candidate` its best chance to win with the vote of `voter`, while the third node is cut off. If it wins,
    /// this returns its status, and its calls since then are held.
    pub async fn favour(&self, candidate: usize, voter: usize) -> Option<Call> {
        self.waits(&format!("{} to ask {} for its vote", name(candidate), name(voter)));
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
        for may_voter_call in [false, true] {
            // An old leader must first hear that its term is over.
            let voters_term = self.ask(voter, Request::Status).await.term();
            self.open_for_votes(candidate, voter, may_voter_call);
            let is_informed =
                |status: &Call| has_won(status) || (!status.leads() && status.term() >= voters_term);
            let status = self.pass_calls_until(candidate, voter, limit, is_informed).await;
            if status.as_ref().is_some_and(has_won) {
                return status;
            }

            let term = self.give_head_start(candidate, voter).await;
            self.open_for_votes(candidate, voter, may_voter_call);
            let has_lost = |status: &Call| {
                status.term() > Some(term + 1)
                    || status.meaning.leader == Some(voter) && may_voter_call && status.term() > Some(term)
            };
            let status =
                self.pass_calls_until(candidate, voter, limit, |it| has_won(it) || has_lost(it)).await;
            if status.as_ref().is_some_and(has_won) {
                return status;
            }
        }
        None
    }

    fn open_for_votes(&self, candidate: usize, voter: usize, may_voter_call: bool) {
        let held = self.network.from_now();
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

        // With pre-votes, no term rises.
        let mut term = self.ask(candidate, Request::Status).await.term().unwrap_or_default();
        for _ in 0..4 {
            let risen = |statuses: &[Call]| statuses[0].term().filter(|now| *now > term);
            if term >= goal {
                break;
            }
            match self.until(&[candidate], &Request::Status, self.longest_timeout(), risen).await {
                Ok((now, _)) => term = now,
                Err(_) => break,
            }
        }

        // The voter's timer has run out. It should start again before the voter can call anybody.
        self.thaw(voter);
        self.ask(voter, Request::Status).await;
        sleep(HANDLING).await;
        term
    }
}
