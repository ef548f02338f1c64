//! Decides by rank between two nodes that ask for pre-votes at about the same time.
//!
//! - If their pre-votes cross on the way, each would grant the other's, and then both would vote for themselves.
//!   Random waits make that rare only if they differ by much more than a round trip, which would make failover
//!   between regions slow. So the later rank *yields*: it ignores the answers to its own pre-vote.
//! - Under `lowest-id` and `highest-id`, the later rank may simply be faster, because the earlier one lacks CPU
//!   time or has asked a moment too soon. So the earlier rank *objects*: it refuses the pre-vote if its own log is
//!   as good. In the bully algorithm, this is the answer to a challenge.
//!
//! A node does each once in a term, because the earlier rank may be unable to win, for example if it hears no
//! answers.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use bellwether_base::types::Term;

/// Clones share the state.
#[derive(Clone, Default)]
pub struct TieBreak(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The last term in which this node let another one go first, and when.
    yielded: Option<(Term, Instant)>,
    /// The last term in which it objected.
    objected: Term,
}

impl TieBreak {
    /// Forgets pre-votes that have led to nothing, because a leader is alive.
    pub fn reset(&self) {
        *self.0.lock() = State::default();
    }

    /// Notes that this node has granted a pre-vote for `term` to an earlier rank.
    pub fn note_granted(&self, term: Term) {
        let last = &mut self.0.lock().yielded;
        if last.is_none_or(|(yielded, _)| yielded < term) {
            *last = Some((term, Instant::now()));
        }
    }

    /// Whether this node gives up the pre-vote for `term` that it began at `asked`.
    pub fn yields(&self, term: Term, asked: Instant) -> bool {
        self.0.lock().yielded.is_some_and(|(yielded, at)| yielded == term && at >= asked)
    }

    /// Whether this node refuses the pre-vote for `term` of a later rank. It does so only the first time.
    pub fn objects(&self, term: Term) -> bool {
        let objected = &mut self.0.lock().objected;
        let is_first = *objected < term;
        *objected = term.max(*objected);
        is_first
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_yields_and_objects_once_in_a_term() {
        let tie_break = TieBreak::default();
        for (term, first) in [(4, true), (4, false), (5, true)] {
            tokio::time::advance(Duration::from_millis(100)).await;
            let asked = Instant::now();
            assert!(!tie_break.yields(term, asked), "no pre-vote has crossed this one");
            tie_break.note_granted(term);
            assert_eq!((tie_break.yields(term, asked), tie_break.objects(term)), (first, first));
        }
    }
}
