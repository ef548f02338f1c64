//! Decides which entries leave the log.
//!
//! The log keeps `LOG_KEEP_ENTRIES` before the last snapshot. A follower that receives a snapshot needs all
//! entries after it, however long the transfer takes. Otherwise it would need the next snapshot as soon as it
//! has installed this one, and on a busy cluster it would never catch up. So the leader keeps these entries,
//! too, and those that a slow follower has yet to take, unless the log exceeds `LOG_MAX_BYTES`. The engine's own
//! policy knows nothing of that, and is off.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use bellwether_base::types::LogIndex;

use super::Consensus;
use super::network::pool::Peer;
use super::view::View;

/// A follower that has not answered for this time is not catching up. It is as long as a transfer may stall.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// The time after which entries that were kept for a follower are checked again.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Consensus {
    /// Purges the log after each snapshot, until the engine stops.
    pub async fn purge_after_snapshots(self) {
        let mut snapshots = self.inner.raft.watch_snapshot_progress();
        loop {
            let snapshot = snapshots.get();
            if let Some(upto) = snapshot.and_then(|last| last.index.checked_sub(self.options().log_keep)) {
                self.purge(self.kept_for_followers(upto).unwrap_or(upto)).await;
            }
            if let Ok(Err(_stopped)) = tokio::time::timeout(POLL_INTERVAL, snapshots.changed()).await {
                return;
            }
        }
    }

    /// Deletes all entries that the database holds, although a follower lacks some and will need a snapshot. Each call
    /// deletes the entries that the previous call has written to the database.
    pub async fn trim_log(&self) {
        let snapshot = self.inner.raft.metrics().borrow_watched().snapshot;
        if let Some(snapshot) = snapshot {
            for (peer, _) in self.needs_of_followers().filter(|(_, after)| *after < snapshot.index) {
                tracing::warn!(
                    "the log exceeds BELLWETHER_LOG_MAX_BYTES, so it loses entries that the member at {} still needs. If that member never catches up, raise BELLWETHER_LOG_MAX_BYTES",
                    peer.url()
                );
            }
            self.purge(snapshot.index).await;
        }
        // An error means that the engine has stopped, which is handled elsewhere.
        let _ = self.inner.raft.trigger().snapshot().await;
    }

    /// Deletes the entries up to this one, except those that are kept for followers. If the database lacks some of
    /// them, those take a second call.
    pub async fn trim_log_upto(&self, upto: LogIndex) {
        let snapshot = self.inner.raft.metrics().borrow_watched().snapshot.map(|last| last.index);
        if let Some(upto) = snapshot.min(Some(upto)) {
            self.purge(self.kept_for_followers(upto).unwrap_or(upto)).await;
        }
        if snapshot < Some(upto) {
            // An error means that the engine has stopped, which is handled elsewhere.
            let _ = self.inner.raft.trigger().snapshot().await;
        }
    }

    /// The last entry up to `upto` that each member has applied, by its pings, so that no leader will have to send it.
    pub fn applied_everywhere(&self, upto: LogIndex) -> Option<LogIndex> {
        let view = self.view();
        let mut others = view.members.iter().filter(|member| member.id != self.me());
        others.try_fold(upto, |least, member| Some(least.min(self.peer(member.id)?.applied())))
    }

    /// The entry after which a follower needs the log, if that is before `upto`.
    pub fn kept_for_followers(&self, upto: LogIndex) -> Option<LogIndex> {
        self.needs_of_followers().map(|(_, after)| after).min().filter(|index| *index < upto)
    }

    /// The followers that receive entries or a snapshot, each with the entry after which it needs the log.
    fn needs_of_followers(&self) -> impl Iterator<Item = (Arc<Peer>, LogIndex)> {
        let View { members, term, .. } = self.view();
        members.into_iter().filter(|member| member.id != self.me()).filter_map(move |member| {
            let peer = self.peer(member.id)?;
            // An install can take minutes. Meanwhile the follower confirms no heartbeat, because it cannot take
            // entries.
            let is_there =
                member.answered_within(CATCH_UP_TIMEOUT) || peer.took_snapshot_within(CATCH_UP_TIMEOUT);
            let snapshot = peer.sent_snapshot(term).filter(|_| is_there);
            // A member that never responds may still accept one stream after the other.
            let takes_entries = peer.has_stream() && (is_there || peer.is_writing());
            let after = member.matched.max(snapshot).filter(|_| snapshot.is_some() || takes_entries)?;
            Some((peer, after))
        })
    }

    async fn purge(&self, upto: LogIndex) {
        // An entry must be in the database on disk, and the engine must know that it is applied: openraft panics if
        // it purges an entry that it has yet to hand to apply (its issue 2116).
        let applied = self.inner.raft.metrics().borrow_watched().last_applied.map(|last| last.index);
        let in_database = self.inner.store.durable().last.map(|last| last.index);
        let Some(upto) = Some(upto).min(applied).min(in_database) else { return };

        if self.inner.log.last_purged().is_none_or(|last| last.index < upto) {
            // An error means that the engine has stopped, which is handled elsewhere.
            let _ = self.inner.raft.trigger().purge_log(upto).await;
            self.end_streams_before(upto);
        }
    }

    /// The engine purges nothing that an open stream has yet to send, even to a member that never responds.
    fn end_streams_before(&self, upto: LogIndex) {
        let View { members, term, .. } = self.view();
        for member in members.iter().filter(|member| member.id != self.me()) {
            if let Some(peer) = self.peer(member.id)
                && member.matched.max(peer.sent_snapshot(term)).is_some_and(|after| after < upto)
            {
                peer.end_stream();
            }
        }
    }
}
