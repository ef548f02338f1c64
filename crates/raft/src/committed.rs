//! Protects committed entries from a leader that lacks them.
//!
//! Raft never loses a committed entry as long as each member keeps what it acknowledged. If a member's
//! disk was replaced by an older copy, a leader may be elected that lacks committed entries. A node that
//! has them must not accept other entries in their place.

use openraft::async_runtime::WatchReceiver;

use bellwether_base::types::LogId;

use super::Consensus;
use super::types::from_raft_id;

/// The proof that a leader's log lacks a committed entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingEntries {
    /// The last entry that this node knows to be committed.
    pub committed: LogId,
    /// The leader's entry at the same index or before it.
    pub leader_has: LogId,
}

impl MissingEntries {
    /// Checks ids of a leader's log, in ascending order. Terms never go down along a log, so a later term at
    /// this index or before it proves that the log never had the committed entry.
    pub(super) fn among(ids: impl Iterator<Item = LogId>, committed: LogId) -> Option<Self> {
        let mut before = ids.take_while(|id| id.index <= committed.index);
        let leader_has = before.find(|id| id.term > committed.term)?;
        Some(Self { committed, leader_has })
    }
}

impl Consensus {
    /// The last entry that this node knows to be committed.
    pub fn committed(&self) -> Option<LogId> {
        self.inner.raft.metrics().borrow_watched().local_committed.map(from_raft_id)
    }

    /// Returns when this node has refused a leader that lacks committed entries.
    pub async fn missing_entries(&self) -> MissingEntries {
        let mut missing = self.inner.missing.subscribe();
        let found = missing.wait_for(Option::is_some).await.ok().and_then(|found| *found);
        match found {
            Some(missing) => missing,
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_term_at_a_lower_index_proves_that_a_committed_entry_is_missing() {
        let id = |(term, index)| LogId { term, index };
        let among = |ids: &[(u64, u64)]| MissingEntries::among(ids.iter().copied().map(id), id((3, 9)));
        assert_eq!(among(&[]), None);
        assert_eq!(among(&[(2, 7), (3, 8), (3, 9), (4, 10)]), None, "the same log, and more");
        assert_eq!(among(&[(4, 10)]), None, "the entries before it are unknown");
        let missing = among(&[(2, 7), (4, 8), (4, 9)]).expect("a contradiction");
        assert_eq!(missing, MissingEntries { committed: id((3, 9)), leader_has: id((4, 8)) });
    }
}
