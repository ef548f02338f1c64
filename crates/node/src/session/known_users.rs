//! Decides whether this node knows the cluster's users. Until it does, it authorizes nothing.
//!
//! Users are part of the replicated state, so an empty store says that authentication is off, and so does one that
//! replays the beginning of the log. A store can be trusted once its membership lists this node, because it then has
//! every change of users from before the node joined.
//!
//! For example, entry 20 turns authentication on, and entry 90 adds node-4. At entry 15, node-4 already has keys but no
//! users, and refuses everybody. From entry 90 on, it decides like any other member, also without a quorum.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::Shared;
use bellwether_base::error::{Error, Result};
use bellwether_raft::types::decode_membership_bytes;

use super::Session;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Shared {
    fn knows_users(&self) -> bool {
        if self.knows_users.load(Ordering::Acquire) {
            return true;
        }

        // After a crash, the database is older than the log, which the start of consensus replays. A node that is held
        // may never start consensus, and its operator must still get in.
        let has_replayed = self.running.get().is_some() || self.health.is_held();
        let knows = has_replayed && (self.is_in_applied_membership() || self.has_founded());
        if knows {
            self.knows_users.store(true, Ordering::Release);
        }
        knows
    }

    /// No user is older than an initial member. It shows its first leader a moment before it applies its first entry,
    /// and scripts that wait for a leader expect the whole status then.
    fn has_founded(&self) -> bool {
        let has_leader = self.running.get().is_some_and(|running| running.consensus.leader().is_some());
        has_leader && self.local.identity.lock().initial_cluster().is_some()
    }

    fn is_in_applied_membership(&self) -> bool {
        // The member id is not enough, because an operator may have added it long before this node started.
        let incarnation = self.local.identity.lock().incarnation;
        decode_membership_bytes(&self.store.applied().membership.bytes)
            .is_ok_and(|membership| membership.nodes().any(|(_, member)| member.incarnation == incarnation))
    }
}

impl Session {
    pub fn knows_users(&self) -> bool {
        self.node().knows_users()
    }

    pub(super) fn require_known_users(&self) -> Result<()> {
        if self.knows_users() {
            return Ok(());
        }
        let why = self.not_ready_as_replica();
        Err(Error::NotReady { why: why.unwrap_or_else(|| "this node still receives its data".to_owned()) })
    }

    /// Gives a node that has just started or joined a moment to learn the users. Later it fails at once, so that
    /// clients move on to another node. A request that `reads_keys` always waits that long for a node to find its cluster.
    pub async fn wait_for_users(&self, reads_keys: bool) -> Result<()> {
        let node = self.node();
        let since = if reads_keys { Instant::now() } else { node.started };
        while !node.knows_users() && Instant::now() < node.reads.recovery_deadline(since) {
            sleep(POLL_INTERVAL).await;
        }
        self.require_known_users()
    }
}
