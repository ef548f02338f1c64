//! Decides by rank between two nodes that ask for pre-votes at about the same time.
//!
//! - If their pre-votes cross on the way, each would grant the other's, and then both would vote for themselves.
//!   Random waits make that rare only if they differ by much more than a round trip, which would make failover
//!   between regions slow. So the later rank *yields*: it ignores the responses to its own pre-vote.
//! - Under `lowest-id` and `highest-id`, the later rank may simply be faster, because the earlier one lacks CPU time
//!   or has asked a moment too soon. So the earlier rank *objects*: it refuses the pre-vote if its own log is as
//!   good. In the bully algorithm, this is the response to a challenge.
//!
//! A node does each once in a term, because the earlier rank may be unable to win, for example if it hears no
//! responses.

use tokio::time::Instant;

use bellwether_base::types::Term;

/// The ties since this node has last known a leader.
#[derive(Default)]
pub(super) struct TieBreak {
    /// The last term in which this node let another one go first, and when.
    yielded: Option<(Term, Instant)>,
    /// The last term in which it objected.
    objected: Term,
}

impl TieBreak {
    /// Notes that this node has granted a pre-vote for `term` to an earlier rank.
    pub(crate) fn let_go_first(&mut self, now: Instant, term: Term) {
        if self.yielded.is_none_or(|(yielded, _)| yielded < term) {
            self.yielded = Some((term, now));
        }
    }

    /// Whether this node gives up the pre-vote for `term` that it began at `asked`.
    pub(crate) fn yields(&self, term: Term, asked: Instant) -> bool {
        self.yielded.is_some_and(|(yielded, at)| yielded == term && at >= asked)
    }

    /// Whether this node refuses the pre-vote for `term` of a later rank. It does so only the first time.
    pub(crate) fn objects(&mut self, term: Term) -> bool {
        let is_first = self.objected < term;
        self.objected = term.max(self.objected);
        is_first
    }
}
