//! Notices that this node has stopped applying what the cluster commits.
//!
//! Heartbeats are small and have their own connection, so they may arrive while entries do not. Such a follower knows
//! its leader and looks healthy, but its local reads get older and its watches stay silent. Heartbeats also carry the
//! commit index, so the follower can tell: it then becomes unready and ends its watches, and clients move on.
//!
//! Lag alone never counts, because a node under load is always a little behind. For example, a node that is 10,000
//! entries behind and applies any of them stays ready, but one that lacks a single entry for five seconds does not.

use std::sync::Arc;
use std::time::Duration;

use crate::health::Health;
use crate::watch::Hub;
use bellwether_base::types::LogIndex;
use bellwether_raft::Consensus;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a node may lack committed entries before it counts as stopped. This equals the default timeout of a
/// request, and a broken stream of entries is replaced in less than half of it.
const TIMEOUT_WITHOUT_ENTRIES: Duration = Duration::from_secs(5);
/// A node that has the entries may be applying a large one, and then all others do so at the same time.
const TIMEOUT_WITH_ENTRIES: Duration = Duration::from_secs(10);

pub(crate) const STOPPED: &str =
    "this node has stopped applying the entries that the cluster commits, so its data is stale";

#[derive(Default)]
struct Progress {
    applied: LogIndex,
    /// The commit index at the last poll.
    committed: LogIndex,
    /// The time spent behind without applying anything. It is counted in polls, so that a pause of this process does
    /// not count.
    idle: Duration,
    has_stopped: bool,
}

impl Progress {
    /// Returns whether the node counts as stopped. It recovers only by catching up, so that a trickle cannot make
    /// it flap.
    fn update(&mut self, applied: LogIndex, committed: LogIndex, timeout: Duration) -> bool {
        let is_behind = applied < std::mem::replace(&mut self.committed, committed);
        let has_moved = std::mem::replace(&mut self.applied, applied) != applied;
        self.idle = if is_behind && !has_moved { self.idle + POLL_INTERVAL } else { Duration::ZERO };
        self.has_stopped = is_behind && (self.has_stopped || self.idle >= timeout);
        self.has_stopped
    }
}

/// Runs until the node stops. `delay` is the one that the settings add to replication on purpose.
pub(crate) async fn monitor(consensus: Consensus, health: Arc<Health>, watch_hub: Hub, delay: Duration) {
    let mut progress = Progress::default();
    let mut is_suspended = false;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let view = consensus.view();
        let applied = view.applied.unwrap_or(0);
        let has_entries = view.committed.is_some_and(|committed| committed > applied);
        let committed = consensus.announced_commit().max(view.committed.unwrap_or(0));
        let timeout = consensus
            .timing()
            .plus_rtts(if has_entries { TIMEOUT_WITH_ENTRIES } else { TIMEOUT_WITHOUT_ENTRIES }, 10)
            + delay;

        // A node without a leader is not ready anyway, and clients of etcd choose whether their watches end then.
        let committed = if view.leader.is_some() || progress.has_stopped { committed } else { applied };
        let has_stopped = progress.update(applied, committed, timeout);
        // A node that is out of service because of a conflict applies nothing either, so its watchers would wait in
        // vain.
        let suspends = has_stopped || health.is_held();
        if std::mem::replace(&mut is_suspended, suspends) != suspends {
            watch_hub.suspend(suspends);
        }
        if health.set_stopped_applying(has_stopped) == has_stopped {
            continue;
        }
        match has_stopped {
            // A snapshot has its own log lines, and is not a fault.
            true if consensus.incoming_snapshot().is_some() => {}
            true => {
                tracing::error!(applied, committed, "{STOPPED}. Check its disk and its link to the leader")
            }
            false => tracing::info!(applied, "this node has caught up with the leader"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after each poll at these indexes.
    fn verdicts(polls: &[(LogIndex, LogIndex)]) -> Vec<bool> {
        let mut progress = Progress::default();
        polls
            .iter()
            .map(|(applied, committed)| progress.update(*applied, *committed, 2 * POLL_INTERVAL))
            .collect()
    }

    #[test]
    fn lag_and_idleness_do_not_count() {
        assert_eq!(verdicts(&[(1, 900), (2, 2000), (3, 5000), (4, 9000)]), [false; 4]);
        assert_eq!(verdicts(&[(7, 7), (7, 7), (7, 7), (7, 7)]), [false; 4]);
    }

    #[test]
    fn a_stopped_node_recovers_only_by_catching_up() {
        let polls = [(7, 8), (7, 9), (7, 20), (8, 30), (29, 40), (45, 50)];
        assert_eq!(verdicts(&polls), [false, false, true, true, true, false]);
    }
}
