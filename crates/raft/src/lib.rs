//! Replication and leadership. This crate wraps openraft, the *engine*, and no other crate depends on it.
//!
//! Raft keeps the same log on every member. One member, the leader, appends entries and sends them to the others. An
//! entry is *committed* once its leader has it on the disks of a majority, or commits a later one. Only then do the
//! members apply it to their stores. Any two majorities share a member, and a member votes only for a candidate whose
//! log is at least as new as its own. So every later leader has every committed entry.
//!
//! For example, node-1 leads three nodes and appends entry 8. Node-2 acknowledges it, node-3 is cut off, and the client
//! gets its reply. If node-1 now dies, node-3 cannot win, because node-2 refuses a log that ends at entry 7.
//!
//! The engine alone decides votes and commits. [`Consensus`] is the handle on it, and the rest is what it leaves to us:
//!
//! - `state_machine` proposes and applies entries, `log_store` stores them, and `purge` deletes old ones;
//! - [`network`] carries the messages, and [`timing`] derives all deadlines from the measured round trips;
//! - [`election`] decides which node asks for votes, and when, and which role this node reports;
//! - `read_index` confirms the leadership for linearizable reads;
//! - [`view`] describes the cluster in our own types.
//!
//! `bellwether_node` batches the writes and decides who may join.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests are real"))]

mod committed;
mod conformance;
pub mod election;
pub mod events;
mod following;
mod large_packets;
mod log_ends;
mod log_store;
mod members;
pub mod network;
mod options;
mod planted;
mod purge;
mod read_index;
mod runtime;
mod standing;
mod state_machine;
mod testing;
mod ticks;
pub mod timing;
pub mod types;
pub mod upcoming;
pub mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use bellwether_base::env::{Clock, Workers, World};
use bellwether_base::metrics::Metrics;
use bellwether_base::proto::log as log_pb;
use bellwether_base::proto::peer::Unfit;
use bellwether_base::types::{LogId, LogIndex, MemberId, MemberName, Role, Term};
use bellwether_store::Store;
use bellwether_wal::{Entry, EntryKind, Log};

pub use self::committed::MissingEntries;
use self::election::{Condition, Detector, Leadership, SharedElection};
use self::events::{EventKind, Events};
pub use self::large_packets::LARGE_PACKETS_LOST;
use self::log_ends::LogEnds;
use self::log_store::LogStore;
use self::network::addresses::Addresses;
use self::network::client::NetworkFactory;
use self::network::faults::Faults;
use self::network::pool::{Peer, PeerPool, PeerRefusal};
use self::network::progress::{ProgressSlot, SnapshotProgress};
use self::network::server::RaftServer;
pub use self::options::Options;
pub use self::read_index::ConfirmError;
use self::state_machine::StateMachine;
use self::timing::Timing;
use self::types::{Member, PromotionPlan, Raft, RaftMembership, RaftMetrics, encode_membership};
use self::view::{MemberView, Summary, View};

/// The target of the engine's log messages.
pub const ENGINE_LOG_TARGET: &str = "openraft";

/// The reason why a proposal failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The engine does not lead, or may no longer lead. Nothing was changed.
    #[error("not the leader")]
    NotLeader,
    /// The membership cannot be changed like this, or not now. Nothing was changed.
    #[error("{1}")]
    Refused(Unfit, String),
    /// The entry may be committed now or later.
    #[error("{0}")]
    Unknown(String),
    /// The engine has stopped.
    #[error("{0}")]
    Stopped(String),
}

/// A running engine. Clones share it.
#[derive(Clone)]
pub struct Consensus {
    inner: Arc<Inner>,
}

struct Inner {
    raft: Raft,
    standing: watch::Receiver<standing::Standing>,
    machine: StateMachine,
    pool: PeerPool,
    election: SharedElection,
    detector: Detector,
    log: Log,
    store: Store,
    workers: Workers,
    events: Arc<Events>,
    metrics: Arc<Metrics>,
    options: Options,
    started: Instant,
    log_ends: Mutex<LogEnds>,
    /// The snapshot that this node receives.
    receiving: ProgressSlot,
    /// Held during each write of that snapshot.
    writing_incoming: Arc<tokio::sync::Mutex<()>>,
    /// See [`LogStore::vote_ms`].
    vote_ms: Arc<AtomicU64>,
    /// The proof that a leader lacks committed entries, if there was such a leader.
    missing: watch::Sender<Option<MissingEntries>>,
    /// Only for the time in pings.
    clock: Arc<dyn Clock>,
    /// The highest commit index in any leader's heartbeat.
    announced_commit: AtomicU64,
    /// The last term whose leader has begun a leader transfer, and when this node heard of it.
    transfer_started: Mutex<Option<(Term, Instant)>>,
    /// The members, with this one, that were the first to confirm its leadership for a read.
    last_confirmers: Mutex<BTreeSet<u64>>,
}

/// The initial membership, in the form in which the log and the state machine store it.
pub fn initial_membership(initial_members: &BTreeMap<MemberId, Member>) -> io::Result<Bytes> {
    let voters: BTreeSet<u64> = initial_members.keys().map(|id| id.0).collect();
    let nodes: BTreeMap<u64, Member> =
        initial_members.iter().map(|(id, member)| (id.0, member.clone())).collect();
    let membership = RaftMembership::new(vec![voters], nodes).map_err(io::Error::other)?;
    Ok(encode_membership(&membership).encode_to_vec().into())
}

/// Writes the initial membership as entry 0 of an empty log. Every initial member writes the same entry, so none has
/// to propose it.
pub async fn seed(log: &Log, initial_members: &BTreeMap<MemberId, Member>) -> io::Result<()> {
    let payload = initial_membership(initial_members)?;
    let entry = Entry { id: LogId { term: 0, index: 0 }, kind: EntryKind::Membership, payload };
    let (flushed, done) = oneshot::channel();
    log.append(vec![entry], Box::new(move |result| drop(flushed.send(result))))?;
    done.await.map_err(io::Error::other)?
}

/// Makes the engine send to a member again as soon as the member answers anything. Otherwise, the engine
/// would wait for its next attempt, and once more after the first success.
async fn resume(raft: Raft, mut returned: mpsc::UnboundedReceiver<MemberId>) {
    while let Some(member) = returned.recv().await {
        if raft.trigger().reset_backoff([member.0]).await.is_err() {
            return;
        }
    }
}

impl Consensus {
    /// Starts the engine with the content of the log and the store.
    pub async fn start(
        options: Options,
        world: &World,
        log: Log,
        store: Store,
        faults: Faults,
        addresses: Addresses,
        metrics: Arc<Metrics>,
    ) -> io::Result<(Self, mpsc::UnboundedReceiver<PeerRefusal>)> {
        log_store::align_with_database(&log, store.applied().last, options.me).await?;
        let config = options.engine_config().map_err(io::Error::other)?;
        let events = Arc::new(Events::new(world.clock.clone()));
        let election = SharedElection::new(&options);
        let (pool, peer_events) = PeerPool::new(
            world.net.clone(),
            &options,
            faults,
            addresses,
            metrics.clone(),
            events.clone(),
            election.clone(),
        );
        let machine =
            StateMachine::new(store.clone(), log.clone(), world.workers.clone(), options.newest_format);
        pool.report_applied(machine.watch_applied());
        let network = NetworkFactory::new(pool.clone(), log.clone(), world.workers.clone());
        let log_store = LogStore::new(log.clone());
        let vote_ms = log_store.vote_ms();
        let raft = Raft::new(options.me.0, Arc::new(config), network, log_store, machine.clone())
            .await
            .map_err(io::Error::other)?;
        tokio::spawn(resume(raft.clone(), peer_events.returned));
        let inner = Inner {
            standing: standing::follow(raft.server_metrics()),
            raft,
            machine,
            pool,
            election,
            detector: Detector::default(),
            log,
            store,
            workers: world.workers.clone(),
            events,
            metrics,
            options,
            started: Instant::now(),
            log_ends: Mutex::default(),
            receiving: ProgressSlot::default(),
            writing_incoming: Arc::default(),
            vote_ms,
            missing: watch::Sender::new(None),
            clock: world.clock.clone(),
            announced_commit: AtomicU64::new(0),
            transfer_started: Mutex::default(),
            last_confirmers: Mutex::default(),
        };
        Ok((Self { inner: Arc::new(inner) }, peer_events.refusals))
    }

    pub fn me(&self) -> MemberId {
        self.inner.options.me
    }

    pub fn options(&self) -> &Options {
        &self.inner.options
    }

    /// The deadlines at the round trip to the farthest voter.
    pub fn timing(&self) -> Timing {
        self.inner.pool.rtts().timing()
    }

    /// The receiver of messages to the engine, for the peer service.
    pub fn server(&self) -> RaftServer {
        RaftServer { consensus: self.clone() }
    }

    /// The snapshot that this node receives, even if its log does not name it as a member yet.
    pub fn incoming_snapshot(&self) -> Option<SnapshotProgress> {
        self.inner.receiving.get()
    }

    pub fn pool(&self) -> &PeerPool {
        &self.inner.pool
    }

    /// Whether this node's disk has finished no write for so long that its leader does not count on it.
    pub fn is_disk_broken(&self) -> bool {
        const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(3);
        self.inner.log.stalled_for() >= DISK_STALL_TIMEOUT
    }

    // ---- state

    /// The current leader, without the cost of a whole view.
    pub fn leadership(&self) -> Leadership {
        self.inner.election.published().leadership(Instant::now(), &self.engine())
    }

    /// The leader that this node names, which may be itself.
    pub fn leader(&self) -> Option<MemberId> {
        self.leadership().leader(self.me())
    }

    pub fn role(&self) -> Role {
        self.inner.election.published().role(Instant::now(), &self.engine())
    }

    /// The role, the term and the leader's name, without the cost of a whole view.
    pub fn summary(&self) -> Summary {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let (published, engine, now) =
            (self.inner.election.published(), self.engine_of(&metrics), Instant::now());
        let leader = published.leadership(now, &engine).leader(self.me());
        let membership = metrics.membership_config.membership();
        let leader = leader.and_then(|id| membership.get_node(&id.0)).map(|member| member.name.clone());
        Summary { role: published.role(now, &engine), term: engine.term, leader }
    }

    /// Whether only an operator can make this learner a voter. Each request over etcd's API asks for it.
    pub fn stays_learner(&self) -> bool {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let me = self.inner.options.me.0;
        membership.get_node(&me).is_some_and(|member| member.promotion == PromotionPlan::StayLearner)
            && !membership.get_joint_config().iter().any(|voters| voters.contains(&me))
    }

    /// The newest term that this node has seen.
    pub fn term(&self) -> Term {
        self.inner.raft.metrics().borrow_watched().current_term
    }

    pub fn view(&self) -> View {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched().clone();
        let (published, engine, now) =
            (self.inner.election.published(), self.engine_of(&metrics), Instant::now());
        let membership = metrics.membership_config.membership();
        let mut members: Vec<MemberView> = membership
            .nodes()
            .map(|(id, member)| self.member_view(&metrics, MemberId(*id), member))
            .collect();
        members.sort_by(|a, b| a.name.cmp(&b.name).then(a.id.cmp(&b.id)));
        View {
            role: published.role(now, &engine),
            leader: published.leadership(now, &engine).leader(self.me()),
            term: engine.term,
            vote: engine.vote,
            engine_leads: engine.leads,
            quorum_acked_ago: engine.quorum_acked_ago,
            alone: engine.is_alone,
            silent_for: now - published.heard_at(),
            gone_leader: published.gone_leader(),
            disk_stalled: published.conditions.holds(Condition::DiskStalled),
            last_log: metrics.last_log_index,
            committed: metrics.local_committed.map(|id| id.index),
            applied: self.inner.store.applied().last.map(|id| id.index),
            joint: membership.get_joint_config().len() > 1,
            membership_committed: metrics.membership_config.log_id()
                == metrics.committed_membership_config.log_id(),
            members,
        }
    }

    fn member_view(&self, metrics: &RaftMetrics, id: MemberId, member: &Member) -> MemberView {
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&id.0).copied().flatten());
        let peer = (id != self.inner.options.me).then(|| self.inner.pool.peer(id, member));
        let follower = peer.as_ref().filter(|_| metrics.state == ServerState::Leader);
        let snapshot = peer.as_ref().map_or(&self.inner.receiving, |peer| peer.snapshot_progress()).get();
        let round_trip = self.inner.pool.rtts().round_trip(id);
        let url = self.addresses().find(id, &member.url);
        MemberView {
            id,
            name: member.name.clone(),
            client_urls: self.client_urls(id, &url),
            url,
            incarnation: member.incarnation,
            promotion: member.promotion,
            voter: metrics.membership_config.membership().voter_ids().any(|voter| voter == id.0),
            matched: matched.map(|id| id.index),
            answered_ago: follower.and_then(|peer| peer.followed_ago(metrics.current_term)),
            due: self.inner.log_ends.lock().due(metrics.last_log_index, round_trip.unwrap_or_default()),
            round_trip,
            snapshot,
            unreachable: peer.as_ref().is_some_and(|peer| peer.is_silent()),
            draining: peer.is_some_and(|peer| peer.is_draining()),
        }
    }

    /// Logs a line of this node's event log with the term and the revision, and notes it as an event.
    pub fn log_event(&self, line: &str) {
        tracing::info!(term = self.term(), revision = self.inner.store.revision(), "{line}");
        self.inner.events.note(EventKind::Line(line.to_owned()));
    }

    /// Like [`Consensus::log_event`], for a line about an election.
    pub fn log_election(&self, line: events::ElectionLine) {
        tracing::info!(term = self.term(), revision = self.inner.store.revision(), "{}", line.text);
        self.inner.events.note(EventKind::Election(line));
    }

    pub fn events(&self) -> &Events {
        &self.inner.events
    }

    /// Returns the reason when the engine has stopped by itself. It checks the state from time to time,
    /// because every entry would wake a waiter.
    pub async fn stopped(&self) -> String {
        let metrics = self.inner.raft.metrics();
        loop {
            if let Err(fatal) = &metrics.borrow_watched().running_state {
                return fatal.to_string();
            }
            self.next_tick(self.timing().heartbeat * 2).await;
        }
    }

    /// Returns when the vote, the role or the membership changes after this call. Entries do not count.
    pub fn changes(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut standing = self.inner.standing.clone();
        // Earlier changes do not count.
        standing.mark_unchanged();
        async move {
            if standing.changed().await.is_err() {
                // The engine has stopped, so nothing changes any more.
                std::future::pending().await
            }
        }
    }

    // ---- leadership

    /// Asks for votes, with a pre-vote first. The other nodes refuse while a leader is alive.
    pub async fn campaign(&self) {
        // An error means that the engine has stopped, which is handled elsewhere.
        let _ = self.inner.raft.trigger().elect(true).await;
    }

    /// Begins the next term at once, as a node of the Raft paper does at its timeout. Only the lab uses it.
    pub async fn campaign_without_pre_vote(&self) {
        let _ = self.inner.raft.trigger().elect(false).await;
    }

    // ---- membership

    /// The membership, in the form of the peer protocol.
    pub fn membership_message(&self) -> log_pb::Membership {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        encode_membership(metrics.membership_config.membership())
    }

    // ---- stopping

    /// Stops the engine, and writes everything applied to disk.
    pub async fn shutdown(&self) {
        let _ = self.inner.raft.shutdown().await;
        // A corrupt database gets no more writes, and the node has already logged that.
        if let Err(error) = self.inner.machine.flush().await
            && self.inner.store.corruption_found().is_none()
        {
            tracing::warn!(%error, "cannot write the state to disk while stopping");
        }
    }

    /// Writes everything applied to disk.
    pub async fn flush(&self) -> io::Result<()> {
        self.inner.machine.flush().await
    }

    /// Tells the store how far the log is on disk, so that the store can write these changes to its database.
    pub fn report_durable(&self) {
        self.inner.machine.report_durable();
    }

    /// Returns when every voter has the entry at `index` on disk. The caller sets a deadline.
    pub async fn on_every_voter(&self, index: LogIndex) {
        let mut changes = self.inner.raft.data_metrics();
        while self.view().matched_by_all() < Some(index) {
            if changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// The members that have the entry at `index` on disk, as far as this leader knows.
    pub fn holders(&self, index: LogIndex) -> Arc<[MemberName]> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = |id: &u64| metrics.replication.as_ref()?.get(id).copied().flatten();
        let members = metrics.membership_config.membership().nodes();
        let holders = members.filter(|(id, _)| matched(id).is_some_and(|last| last.index >= index));
        let mut names: Vec<MemberName> = holders.map(|(_, member)| member.name.clone()).collect();
        names.sort();
        names.into()
    }

    pub fn peer(&self, id: MemberId) -> Option<Arc<Peer>> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let member = metrics.membership_config.membership().get_node(&id.0)?;
        Some(self.inner.pool.peer(id, member))
    }
}
