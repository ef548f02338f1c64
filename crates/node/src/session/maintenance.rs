//! Requests of operators to one node: health, sizes, hashes, alarms and members.

use std::time::Duration;

use crate::health::Alarm;
use crate::leader_transfer::TransferInitiator;
use crate::membership::changes::MembersChanged;
use crate::peers::Running;
use crate::requests::Kind;
use crate::writes::formats::LogFormats;
use bellwether_base::env::{Workers, threads};
use bellwether_base::error::{Error, Result};
use bellwether_base::metrics::Pending;
use bellwether_base::proto::log::{self, command::Op};
use bellwether_base::types::{ClusterId, LogId, MemberId, MemberName, Revision, Term};
use bellwether_store::{Access, KeysHash, Store};

use super::ops::{AlarmKind, AlarmSet, MemberChange, RaisedAlarm, StoreStats};
use super::{Session, WriteOptions, Written};

/// The core thread counts as stuck after this time without running. Its disk may not answer, or a
/// computation takes too long.
const CORE_TIMEOUT: Duration = Duration::from_secs(2);

impl Session {
    /// Returns the ids of the cluster and of this node. `None`: the node has no cluster yet.
    pub fn ids(&self) -> Option<(ClusterId, MemberId)> {
        self.running().map(|Running { consensus, .. }| (consensus.options().cluster, consensus.me()))
    }

    /// Returns the newest term that this node has seen; 0 before it has a cluster.
    pub fn term(&self) -> Term {
        self.running().map_or(0, |running| running.consensus.term())
    }

    /// Whether this node is a voter of its cluster.
    pub fn votes(&self) -> bool {
        self.running().is_some_and(|Running { consensus, .. }| {
            consensus.view().member(consensus.me()).is_some_and(|me| me.voter)
        })
    }

    /// Whether this node is a learner until an operator promotes it.
    pub fn stays_learner(&self) -> bool {
        self.running().is_some_and(|running| running.consensus.stays_learner())
    }

    /// `None`: the node has no cluster yet.
    pub fn log_formats(&self) -> Option<LogFormats> {
        self.running().map(|running| running.writes.formats())
    }

    /// Makes the cluster use the newest format, which ends the possibility of a rollback. Works only on the leader.
    pub async fn finish_upgrade(&self, timeout: Duration) -> Result<()> {
        let mut tracked = self.track_long("upgrade-finish", Kind::Write);
        tracked.authorize_on_leader(timeout).await?;
        let adopted = async { self.require_running()?.writes.adopt_newest_format(timeout).await }.await;
        self.note(format_args!("the upgrade is finished, and the newest log format is in use"), &adopted);
        tracked.finish_with(adopted)
    }

    /// The size that the database file would have without compression. etcd's tools compare it with the quota, and
    /// with the size of the rows, which both count bytes before compression.
    pub fn uncompressed_disk_bytes(&self) -> u64 {
        self.stats().disk_bytes + self.store().saved_bytes()
    }

    pub fn stats(&self) -> StoreStats {
        self.store().stats()
    }

    /// Returns the number of replaced values and deletions that the store still has.
    pub fn old_versions(&self) -> u64 {
        self.store().old_versions()
    }

    /// Returns the size of the log on disk in bytes.
    pub fn log_disk_bytes(&self) -> u64 {
        self.node().log.disk_bytes()
    }

    /// Whether writes that grow the store may be refused: the disk has less free space than its
    /// reserve, or the quota has no room for the largest request.
    pub fn lacks_room(&self) -> bool {
        let node = self.node();
        node.health.has_no_space() || !node.health.quota_allows(node.config.max_request_bytes)
    }

    /// Returns the free space on the disk in bytes. `None`: the disk does not report it.
    pub fn free_disk_bytes(&self) -> Option<u64> {
        self.node().world.disk.free_bytes()
    }

    /// Returns the size that the store may reach: the quota, or without one its present size plus
    /// the free space above the reserve.
    pub fn quota_bytes(&self) -> u64 {
        let config = &self.node().config;
        let room =
            || self.free_disk_bytes().map_or(u64::MAX, |free| free.saturating_sub(config.min_free_bytes));
        match config.quota_backend_bytes {
            0 => self.uncompressed_disk_bytes().saturating_add(room()),
            quota => quota,
        }
    }

    /// Shrinks this node's database file to the size of its contents. The node also does this by
    /// itself after large deletions.
    pub async fn shrink(&self) -> Result<()> {
        self.authorize("defragment", Access::Root)?;
        let node = self.node();
        let _running = Pending::new(&node.metrics.counts.defrags_running);
        node.store.shrink().await.map_err(|error| match error.kind() {
            std::io::ErrorKind::QuotaExceeded => Error::Invalid(error.to_string()),
            _ => Error::Failed { why: error.to_string() },
        })
    }

    /// Ends a conflict for this node by keeping the data of the node `keep`. With `recovers`, that node starts a new
    /// cluster. Returns whether this node sets its data aside.
    pub async fn resolve(&self, keep: &str, recovers: bool) -> Result<bool> {
        let mut tracked = self.track_long("resolve", Kind::Write);
        tracked.authorize(Access::Root)?;
        let consensus = self.running().map(|running| &running.consensus);
        let resolved = tracked.finish_with(self.node().guard.resolve(consensus, keep, recovers).await);
        self.note(format_args!("the conflict is resolved in favour of {keep:?}"), &resolved);
        resolved
    }

    /// Returns the time since the start of this process, or of this node in a simulation.
    pub fn uptime(&self) -> Duration {
        self.node().started.elapsed()
    }

    /// Returns all active alarms: those that operators have raised, and this node's own.
    pub fn alarms(&self) -> Vec<RaisedAlarm> {
        let mut alarms = self.store().applied().alarms.all().to_vec();
        let member = self.ids().map_or(MemberId(0), |(_, me)| me);
        let own =
            [(AlarmKind::Corrupt, self.state_alarm().is_some()), (AlarmKind::NoSpace, self.lacks_room())];
        alarms.extend(own.into_iter().filter(|(_, on)| *on).map(|(kind, _)| RaisedAlarm { member, kind }));
        alarms.sort_unstable();
        alarms.dedup();
        alarms
    }

    /// Raises or clears an alarm for every member. An alarm that a node raised by itself ends only
    /// with its cause.
    pub async fn set_alarm(
        &self,
        alarm: RaisedAlarm,
        raised: bool,
        options: WriteOptions,
    ) -> Result<Written<AlarmSet>> {
        let RaisedAlarm { member: MemberId(member), kind } = alarm;
        let op = Op::SetAlarm(log::SetAlarm { member, kind: kind.into(), raised });
        let written = self.write(op, None, options).await;
        self.note(format_args!("alarm {kind:?} {}", if raised { "on" } else { "off" }), &written);
        written
    }

    /// Transfers leadership to another voter and returns the new leader. `None`: to the first voter
    /// that answers. Works only on the leader.
    pub async fn move_leader(&self, to: Option<MemberId>, timeout: Duration) -> Result<MemberName> {
        let mut tracked = self.track_long("leader-move", Kind::Write);
        tracked.authorize_on_leader(timeout).await?;
        let moved = async {
            self.require_running()?
                .leader_transfer
                .move_leader(to, TransferInitiator::Operator, timeout)
                .await
        }
        .await;
        let moved = tracked.finish_with(moved);
        let to = to.map_or_else(|| "another node".to_owned(), |to| format!("member {to}"));
        self.note(format_args!("leadership to {to}"), &moved);
        moved
    }

    /// Adds, removes, promotes or moves a member. Any node can do this through the leader.
    pub async fn change_members(&self, change: MemberChange, timeout: Duration) -> Result<MembersChanged> {
        let mut tracked = self.track_members(&change);
        tracked.authorize(Access::Root)?;
        let what = format!("members: {change:?}");
        let caller = self.caller().to_log().unwrap_or_default();
        let changed = async { self.require_running()?.members.change(change, &caller, timeout).await }.await;
        self.note(what, &changed);
        tracked.finish_with(changed)
    }

    /// Returns the alarm that keeps this node from serving clients: its state differs from the
    /// other members'.
    pub fn state_alarm(&self) -> Option<Alarm> {
        self.node().health.alarm()
    }

    /// Returns a hash over the whole state and the last applied entry. All replicas have the same
    /// hash at the same entry.
    pub async fn state_hash(&self) -> Result<(Option<LogId>, [u8; 32])> {
        let hashed = self.hash("state-hash", Store::state_hash).await?;
        hashed.map_err(|error| Error::Failed { why: error.to_string() })
    }

    /// Returns a hash over the keys at a revision, which is the same on every replica.
    pub async fn hash_of_keys(&self, at: Option<Revision>) -> Result<KeysHash> {
        self.hash("keys-hash", move |store| store.hash_of_keys(at)).await?.map_err(|error| error.at(at))
    }

    /// Runs one hash at a time, on a thread of this name.
    async fn hash<T: Send + 'static>(
        &self,
        name: &'static str,
        hash: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Result<T> {
        let hashing = self.await_authorized("hash", Access::Root, async |node| {
            let turn = node.hashing.clone().acquire_owned().await.expect("nobody closes it");
            let store = node.store.clone();
            // The thread keeps the turn, because it goes on after the client has hung up.
            let work = move || {
                let _turn = turn;
                hash(&store)
            };
            node.world.workers.run(name, work).await
        });
        hashing.await?.map_err(|error| Error::Failed { why: error.to_string() })
    }

    /// The workers, for a protocol's own long computations.
    pub fn workers(&self) -> &Workers {
        &self.node().world.workers
    }

    /// Checks the health of this process. The check runs on the core thread, because that thread
    /// may be stuck while the one that serves this call still works.
    pub async fn alive(&self) -> Result<()> {
        if let Some(why) = self.node().health.failure() {
            return Err(Error::Failed { why });
        }
        let core = self.node().world.threads.core();
        match tokio::time::timeout(CORE_TIMEOUT, threads::run_on(&core, async {})).await {
            Ok(answer) => answer.map_err(|error| Error::Failed { why: error.to_string() }),
            Err(_) => Err(Error::Failed { why: format!("consensus has not run for {CORE_TIMEOUT:?}") }),
        }
    }
}
