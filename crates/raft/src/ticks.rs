//! Keeps an idle node asleep. Its CPU time goes almost entirely into waking up, so the number of wake-ups
//! counts, and not the work in each.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Interval, MissedTickBehavior, interval_at};

use super::Consensus;

impl Consensus {
    /// The timer for a periodic check. Its first tick is immediate, and the others are whole periods after
    /// the start of the engine. For example, checks every 25 ms and every 100 ms then share their wake-ups.
    pub fn ticks(&self, period: Duration) -> Interval {
        let mut ticks = interval_at(self.inner.started, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks
    }

    /// Runs the engine's own timer only while this node leads. That timer fires five times in each heartbeat
    /// interval, and a follower has no use for it, because `election` decides when to campaign.
    pub(crate) async fn tick_engine_while_leading(&self) {
        let raft = &self.inner.raft;
        loop {
            let changes = self.changes();
            let leads = raft.server_metrics().borrow_watched().state == ServerState::Leader;
            raft.runtime_config().tick(leads);
            changes.await;
        }
    }
}
