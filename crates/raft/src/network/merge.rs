//! Merges the messages that wait at a follower, so that its throughput does not depend on their number.
//!
//! The engine takes only 64 requests until its disk has answered, which at 200 ms for an fsync would be about 160 a
//! second. But if one message has the entries 5 and 6, and the next one continues after 6 with 7, they say the same as
//! one with 5 to 7. Nothing is delayed for this, and the leader still gets one response for each of its messages.

use super::client::AppendRequest;
use crate::types::RaftLogId;

/// One request for the engine.
pub(super) struct Merged {
    pub request: AppendRequest,
    /// For each message in it but the last, the entry that its response acknowledges.
    pub earlier_ends: Vec<Option<RaftLogId>>,
}

pub(super) fn merge_adjacent(requests: Vec<AppendRequest>) -> Vec<Merged> {
    let mut merged: Vec<Merged> = Vec::new();
    for next in requests {
        match merged.last_mut() {
            Some(Merged { request, earlier_ends }) if continues(request, &next) => {
                earlier_ends.push(next.prev_log_id);
                request.entries.extend(next.entries);
                request.leader_commit = request.leader_commit.max(next.leader_commit);
            }
            _ => merged.push(Merged { request: next, earlier_ends: Vec::new() }),
        }
    }
    merged
}

/// Whether `next` passes the consistency check (Raft, section 5.3) whenever `request` has been accepted.
fn continues(request: &AppendRequest, next: &AppendRequest) -> bool {
    let end = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
    next.vote == request.vote && next.prev_log_id == end
}

#[cfg(test)]
mod tests {
    use bellwether_base::types::LogId;
    use openraft::EntryPayload;

    use super::*;
    use crate::types::{RaftEntry, RaftVote, to_raft_id};

    fn id(index: u64) -> RaftLogId {
        to_raft_id(LogId { term: 1, index })
    }

    fn request(term: u64, prev: u64, last: u64) -> AppendRequest {
        let entry = |index| RaftEntry { log_id: id(index), payload: EntryPayload::Blank };
        AppendRequest {
            vote: RaftVote::new_committed(term, 1),
            prev_log_id: Some(id(prev)),
            entries: (prev + 1..=last).map(entry).collect(),
            leader_commit: Some(id(prev)),
        }
    }

    #[test]
    fn entries_and_reports_of_commits_become_one_request() {
        let merged = merge_adjacent(vec![request(1, 4, 6), request(1, 6, 6), request(1, 6, 7)]);
        let [Merged { request, earlier_ends }] = &merged[..] else { panic!("{} requests", merged.len()) };
        assert_eq!(Vec::from_iter(request.entries.iter().map(|entry| entry.log_id.index)), [5, 6, 7]);
        assert_eq!((request.prev_log_id, request.leader_commit), (Some(id(4)), Some(id(6))));
        assert_eq!(*earlier_ends, [Some(id(6)); 2]);
    }

    #[test]
    fn a_gap_a_duplicate_and_another_term_stay_separate() {
        for next in [request(1, 7, 8), request(1, 4, 6), request(2, 6, 7)] {
            assert_eq!(merge_adjacent(vec![request(1, 4, 6), next]).len(), 2);
        }
    }
}
