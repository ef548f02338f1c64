//! The last message of a leader since this node started. The vote on disk does not count, because a
//! restarted node must not name a leader that it has not heard from.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use bellwether_base::types::{MemberId, Term};

use super::types::RaftVote;

/// The last message of a leader. While this node leads, it counts as its own leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastContact {
    pub term: Term,
    pub leader: MemberId,
    pub at: Instant,
    /// True if the leader's process has ended since then (`detector`).
    pub gone: bool,
}

#[derive(Clone, Default)]
pub struct LeaderContact(Arc<Mutex<Option<LastContact>>>);

impl LeaderContact {
    /// Notes a message from the leader with this vote.
    pub fn note(&self, vote: &RaftVote) {
        if !vote.committed {
            return;
        }
        let contact = LastContact {
            term: vote.leader_id.term,
            leader: MemberId(vote.leader_id.voted_for),
            at: Instant::now(),
            gone: false,
        };
        let mut last = self.0.lock();
        if last.is_none_or(|last| last.term <= contact.term) {
            *last = Some(contact);
        }
    }

    /// Notes that the leader of this contact has ended. Returns false if that was known already, or if a
    /// leader has sent a message since.
    pub fn note_gone(&self, contact: LastContact) -> bool {
        let mut last = self.0.lock();
        let newest = *last == Some(contact);
        if newest {
            *last = Some(LastContact { gone: true, ..contact });
        }
        newest
    }

    /// The last message of any leader, if there was one.
    pub fn last(&self) -> Option<LastContact> {
        *self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_sends_again_is_not_gone() {
        let leader = LeaderContact::default();
        let is_gone = || leader.last().expect("a contact").gone;
        leader.note(&RaftVote::new_committed(1, 7));
        let contact = leader.last().expect("a contact");
        assert!(leader.note_gone(contact) && is_gone());
        assert!(!leader.note_gone(contact), "that is known");
        tokio::time::advance(std::time::Duration::from_millis(1)).await;
        leader.note(&RaftVote::new_committed(1, 7));
        assert!(!is_gone());
        assert!(!leader.note_gone(contact) && !is_gone(), "an older contact changes nothing");
    }
}
