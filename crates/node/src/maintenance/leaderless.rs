//! Tells whether this member has known no leader for some time. Clients that need a leader should
//! then use another member.

use std::sync::Arc;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::watch::limits::LEADERLESS_ELECTIONS;
use bellwether_raft::Consensus;

/// True while there is no leader. Streams of clients that need a leader follow this value.
#[derive(Default)]
pub(crate) struct Leaderless(watch::Sender<bool>);

impl Leaderless {
    /// Checks once per election timeout. A single check without a leader is not enough: opening a
    /// new stream costs a client more than a short wait.
    pub(crate) async fn monitor(self: Arc<Self>, consensus: Consensus) {
        let mut missed = 0;
        loop {
            missed = if consensus.summary().leader.is_some() { 0 } else { missed + 1 };
            self.set(missed >= LEADERLESS_ELECTIONS);

            // A leader between two checks counts, too. Otherwise a series of short elections, as in a rolling
            // restart, could look like one long outage.
            let timing = consensus.timing();
            let next_check = Instant::now() + timing.plus_rtts(timing.lease(), 1);
            if missed > 0 && timeout_at(next_check, consensus.leader_known()).await.is_ok() {
                missed = 0;
                self.set(false);
            }
            sleep_until(next_check).await;
        }
    }

    fn set(&self, leaderless: bool) {
        self.0.send_if_modified(|was| std::mem::replace(was, leaderless) != leaderless);
    }

    pub(crate) fn now(&self) -> bool {
        *self.0.borrow()
    }

    /// Returns when this member has known no leader for [`LEADERLESS_ELECTIONS`] election timeouts.
    pub(crate) async fn begins(&self) {
        // The sender cannot be dropped here: `self` owns it.
        let _ = self.0.subscribe().wait_for(|leaderless| *leaderless).await;
    }
}
