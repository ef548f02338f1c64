//! Decides whether a recorded history of reads and writes is linearizable, key by key.
//!
//! A test reports the beginning and the end of every call to a [`Recorder`], which numbers these moments. So
//! it is exactly known whether one call ended before another began. The result is a list of [`Op`]s, which
//! two independent checks evaluate:
//!
//! 1. [`check_revisions`] trusts the revisions that the server reported, and looks for contradictions among
//!    them. It needs one sort, whatever the length, and its messages name the two operations that contradict
//!    each other.
//! 2. [`check_linearizable`] searches each key's history for an order that explains every reply (Wing and
//!    Gong 1993, with Lowe's memoization of configurations, 2017). Linearizability is local (Herlihy and Wing
//!    1990, section 3.1): a history is linearizable if the history of each key is. So the search handles each
//!    key separately.
//!
//! A write with an unknown outcome may take effect at any time after it began, or never. A search that runs
//! out of steps returns [`Verdict::Unknown`], which is not a pass.
//!
//! The store must be empty when the history begins. Every put should write a value that no other put writes,
//! because only then does a read show which write it saw.
//!
//! Local reads guarantee less. Leave them out of the history.
//!
//! [`check_watches`] checks the events of watches, and [`coordination`] checks leases, locks, elections, repeated
//! writes and transactions.

pub mod coordination;
mod history;
mod http;
mod model;
mod report;
mod revisions;
mod search;
mod watches;

pub use history::{Action, Condition, Op, OpId, Outcome, ReadValue, Recorder, Revision, Time, ValueId};
pub use http::{Call, Failure, outcome};
pub use report::{Illegal, Verdict};
pub use revisions::check_revisions;
pub use search::{DEFAULT_STEPS, check_linearizable};
pub use watches::{Event, Guarantee, WatchHistory, WatchMessage, WatchViolation, check_watches};

/// Runs both checks. The cheaper one comes first, and also has the better messages.
pub fn check(history: &[Op], steps: u64) -> Verdict {
    match check_revisions(history) {
        Verdict::Ok => check_linearizable(history, steps),
        bad => bad,
    }
}
