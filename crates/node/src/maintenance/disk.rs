//! Watches the disk: limits the size of the log, refuses growth when the disk or the quota is full, and lets
//! another node lead while the disk does not answer.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::Config;
use crate::health::Health;
use crate::writes::Writes;
use bellwether_base::env::{Disk, Workers};
use bellwether_base::free_space;
use bellwether_base::types::LogIndex;
use bellwether_raft::Consensus;
use bellwether_raft::election::Condition;
use bellwether_store::Store;
use bellwether_wal::Log;

/// How often the size of the log is checked.
const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the free space is checked. The log and the database together must not write more than
/// `min_free_bytes` in this time.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A larger log keeps only the entries that some member still lacks. Otherwise it would be a second copy of a bulk
/// load. The entries that stay let members compare their histories.
const SPARE_LOG_BYTES: u64 = 256 * 1024 * 1024;

/// How long a node does not lead after its disk was nearly full. Free space can come and go
/// quickly, and the leadership should not change each time.
const DISK_LOW_FOR: Duration = Duration::from_secs(10);

/// A disk that has finished no write for so long is stalled. Clients wait for a write up to 5 s.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);
/// A stall counts as specific to this node once another node has had all its entries for this long. If all nodes
/// share one slow disk, one of them is always the last.
const PEER_AHEAD_THRESHOLD: Duration = Duration::from_millis(500);
/// The shortest time between two lines in the log about a stalled disk.
const STALL_LOG_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct DiskSpace {
    pub config: Arc<Config>,
    pub disk: Arc<dyn Disk>,
    pub workers: Workers,
    pub log: Log,
    pub store: Store,
    pub consensus: Consensus,
    pub health: Arc<Health>,
}

impl DiskSpace {
    /// The number of bytes by which the store can still grow.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.disk.free_bytes().unwrap_or(u64::MAX).min(self.health.quota_left_bytes())
    }

    fn has_less_free_than(&self, bytes: u64) -> bool {
        self.disk.free_bytes().is_some_and(|free| free < bytes)
    }

    /// Keeps the log below its maximum size, and from filling the disk. Also lets the last entries reach the database when there
    /// are no further writes.
    pub(crate) async fn limit_log(self: Arc<Self>) {
        let max_bytes = self.config.log_max_bytes.max(3 * self.config.log_segment_bytes);
        let mut ticks = self.consensus.ticks(LOG_CHECK_INTERVAL);
        loop {
            ticks.tick().await;
            self.consensus.report_durable();
            let log_bytes = self.log.disk_bytes();
            if log_bytes > max_bytes {
                let excess = self.log.end_of_oldest_segments(log_bytes - max_bytes);
                match excess.and_then(|end| self.consensus.kept_for_followers(end)) {
                    Some(_) => self.consensus.trim_log().await,
                    None => self.consensus.trim_log_upto(LogIndex::MAX).await,
                }
            } else if let Some(end) = self.end_of_spare_log(log_bytes).max(self.end_of_costly_log(log_bytes))
            {
                self.consensus.trim_log_upto(end).await;
            }
        }
    }

    /// The last of the entries that no member needs in a large log.
    fn end_of_spare_log(&self, log_bytes: u64) -> Option<LogIndex> {
        let end = self.log.end_of_oldest_segments(log_bytes.checked_sub(SPARE_LOG_BYTES)?)?;
        self.consensus.applied_everywhere(end)
    }

    /// The last of the entries for which a tight disk has no room. That is one segment at a time, and the newest entries
    /// stay, because a member on an equally tight disk has no room for a snapshot.
    fn end_of_costly_log(&self, log_bytes: u64) -> Option<LogIndex> {
        // Renewals and deletions go on below the reserve, so even a short log could take the rest.
        let is_large = || log_bytes > self.config.min_free_bytes || self.has_less_free_than(log_bytes);
        if self.is_tight() && is_large() { self.log.end_of_oldest_segments(0) } else { None }
    }

    fn is_tight(&self) -> bool {
        self.has_less_free_than(self.config.min_free_bytes.saturating_mul(free_space::TIGHT_RESERVES))
    }

    /// Lets deletions free a full disk, which has no room for a smaller copy of the database.
    pub(crate) async fn release_space(self: Arc<Self>) {
        let mut ticks = self.consensus.ticks(LOG_CHECK_INTERVAL);
        loop {
            ticks.tick().await;
            while self.is_tight() {
                match self.store.release_space().await {
                    Ok(true) => {}
                    Ok(false) => break,
                    Err(error) => {
                        tracing::warn!(%error, "deleted keys free no disk space until the database is defragmented");
                        break;
                    }
                }
            }
        }
    }

    /// Refuses writes that grow the store while there is no space, and accepts them again by
    /// itself.
    pub(crate) async fn watch_space(self: Arc<Self>, writes: Arc<Writes>) {
        let mut ticks = self.consensus.ticks(SPACE_CHECK_INTERVAL);
        let (mut was_low, mut was_full, mut last_low) = (false, false, None);
        loop {
            ticks.tick().await;
            writes.deletion_room.refresh();
            // The rows that wait for the database can be as large as the whole reserve.
            let low =
                self.has_less_free_than(self.config.min_free_bytes.saturating_add(self.store.tail_bytes()));
            match (std::mem::replace(&mut was_low, low), low) {
                (false, true) => tracing::error!(
                    "the disk is nearly full: while this node is the leader, it refuses writes that grow the data. Free some space"
                ),
                (true, false) => tracing::info!("the disk has enough free space again"),
                _ => {}
            }
            let (quota, bytes) = (self.config.quota_backend_bytes, self.store.stats().row_bytes);
            let left = if quota > 0 { quota.saturating_sub(bytes) } else { u64::MAX };
            self.health.set_space(low || left == 0, left);
            let full = !self.health.quota_allows(self.config.max_request_bytes);
            match (std::mem::replace(&mut was_full, full), full) {
                (false, true) => tracing::error!(
                    "the store has {bytes} bytes, and BELLWETHER_QUOTA_BACKEND_BYTES is {quota}: writes that do not fit are refused. Delete keys and compact, or raise the quota"
                ),
                (true, false) => tracing::info!("the store has enough room below its quota again"),
                _ => {}
            }
            last_low = if low { Some(Instant::now()) } else { last_low };
            // Only a low disk, not a full quota: the quota is full on all nodes, so another leader
            // would not help.
            let was_low = last_low.is_some_and(|at| at.elapsed() < DISK_LOW_FOR);
            self.consensus.set_condition(Condition::DiskLow, was_low);
        }
    }

    /// Lets another node lead while this node's disk does not finish a write of the log, and others do.
    pub(crate) async fn watch_stalls(self: Arc<Self>) {
        let mut ticks = self.consensus.ticks(SPACE_CHECK_INTERVAL);
        let (mut others_done_since, mut logged_at) = (None::<Instant>, None::<Instant>);
        loop {
            ticks.tick().await;
            let stalled_for = self.log.stalled_for();
            let stalled = stalled_for >= STALL_THRESHOLD;
            if stalled && logged_at.is_none_or(|at| at.elapsed() >= STALL_LOG_INTERVAL) {
                logged_at = Some(Instant::now());
                tracing::error!(
                    "the disk has not finished a write for {STALL_THRESHOLD:?}. See what the kernel says about it (dmesg)"
                );
            }
            // Before that, the write may simply be slow.
            let others_done = stalled_for >= STALL_THRESHOLD - PEER_AHEAD_THRESHOLD
                && self.consensus.transferee().is_some();
            others_done_since = others_done.then(|| others_done_since.unwrap_or_else(Instant::now));
            let only =
                stalled && others_done_since.is_some_and(|since| since.elapsed() >= PEER_AHEAD_THRESHOLD);
            self.consensus.set_condition(Condition::DiskStalled, stalled);
            self.consensus.set_condition(Condition::OnlyDiskStalled, only);
        }
    }
}
