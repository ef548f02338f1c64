//! The other members, and the connections to them. Each member has one connection for entries, one for
//! forwarded writes, and one for messages that must not wait behind these.
//!
//! A connection is made by a task of its own, so a request that gives up does not cancel it. `keep_alive`
//! replaces connections that have failed.

#[cfg(test)]
pub(super) mod tests;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;
use tonic::Status;

use bellwether_base::env::Net;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::env::random::rng;
use bellwether_base::metrics::Metrics;
use bellwether_base::metrics::PeerMetrics;
use bellwether_base::proto::peer::{Header, Ping};
use bellwether_base::types::{LogId, LogIndex, MemberId, MemberName, Term};

use super::super::Options;
use super::super::election::{Condition, SharedElection};
use super::super::events::Events;
use super::super::timing::{PeerRtts, Timing};
use super::super::types::Member;
use super::super::upcoming::UpcomingWrites;
use super::addresses::Addresses;
use super::ask::{MAX_QUESTIONS, is_about_one_question};
use super::connection::{Connection, authority};
use super::faults::{Faults, Link};
use super::link_health::LinkHealth;
use super::progress::ProgressSlot;
use super::sent::Sent;
use super::{RefusalKind, refusal_kind};

/// The backoff after a failed connect, plus up to the same time again at random. It is long enough to save CPU time
/// while a peer is down, and short enough to reach a returning peer soon.
const REDIAL_BACKOFF: Duration = Duration::from_millis(30);
/// The time for which a replaced connection stays open. It is longer than any answer takes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Limit of open confirmations for reads. A near quorum completes rounds faster than a distant member answers
/// them, and that member must still have room for heartbeats.
const MAX_CONFIRMATIONS: usize = MAX_QUESTIONS / 2;

/// A connection that is being made, or the result.
type Dial = Shared<BoxFuture<'static, Result<Arc<Connection>, String>>>;

/// One of the connections to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Log entries.
    Bulk,
    /// Heartbeats, votes, read indexes, transfers.
    Control,
    /// Writes of this node's clients, for the leader.
    Forward,
}

pub(super) const LANES: [Lane; 3] = [Lane::Bulk, Lane::Control, Lane::Forward];

/// The state that the pool and all its peers share.
struct Common {
    net: Arc<dyn Net>,
    addresses: Addresses,
    /// See [`Options::fixed_urls`].
    fixed_urls: BTreeMap<MemberName, String>,
    rtts: PeerRtts,
    events: Arc<Events>,
    election: SharedElection,
    refusals: mpsc::UnboundedSender<PeerRefusal>,
    returned: mpsc::UnboundedSender<MemberId>,
    /// The last entry that this node has applied. Set before the engine starts.
    applied: OnceLock<watch::Receiver<Option<LogId>>>,
    upcoming_writes: UpcomingWrites,
}

/// Another member.
pub struct Peer {
    id: MemberId,
    /// The name and the address in the membership.
    member: Mutex<Member>,
    common: Arc<Common>,
    header: Header,
    /// The connections, each with the address to which it was made.
    lanes: [Mutex<Option<(String, Dial)>>; LANES.len()],
    /// The connection of the stream of entries, while one is open.
    stream: Mutex<Weak<Arc<Connection>>>,
    confirmations: Semaphore,
    /// The time of the peer's last response that accepted this node as the leader of this term.
    followed: Mutex<Option<(Term, Instant)>>,
    /// The end of the peer's log when it voted for this node in this term, if this node's log has that entry.
    voted_with: Mutex<Option<(Term, LogId)>>,
    /// The last entry of the latest snapshot that this node has begun to send as the leader of this term.
    sent_snapshot: Mutex<Option<(Term, LogIndex)>>,
    snapshot_progress: ProgressSlot,
    /// The time of the peer's last response on the connection of a snapshot.
    heard_in_transfer: Mutex<Option<Instant>>,
    /// The highest entry that the peer has acknowledged to this node as the leader of this term.
    acknowledged: Mutex<(Term, Option<LogId>)>,
    /// The time of the last heartbeat that the peer has answered while it waited for its disk.
    writing_at: Mutex<Option<Instant>>,
    /// The last entry that the peer has applied, by its last ping, or 0.
    applied: AtomicU64,
    /// True if the peer declines the leadership.
    draining: AtomicBool,
    /// True if the last call failed.
    silent: AtomicBool,
    /// The number of times that the connections were renewed.
    renewals: AtomicU64,
    link: Option<Arc<Link>>,
    metrics: PeerMetrics,
    sent: Sent,
    health: LinkHealth,
}

/// A peer has refused a message. The node decides what to do.
#[derive(Clone, Debug)]
pub struct PeerRefusal {
    pub peer: MemberId,
    pub kind: RefusalKind,
    pub why: String,
}

impl Peer {
    pub fn id(&self) -> MemberId {
        self.id
    }

    /// The faults between this node and the peer, if faults are allowed.
    pub fn link(&self) -> Option<&Arc<Link>> {
        self.link.as_ref()
    }

    pub fn metrics(&self) -> &PeerMetrics {
        &self.metrics
    }

    pub fn sent(&self) -> &Sent {
        &self.sent
    }

    pub fn health(&self) -> &LinkHealth {
        &self.health
    }

    pub fn events(&self) -> &Events {
        &self.common.events
    }

    pub(super) fn election(&self) -> &SharedElection {
        &self.common.election
    }

    pub(super) fn upcoming_writes(&self) -> &UpcomingWrites {
        &self.common.upcoming_writes
    }

    /// Whether this node may send a message that only a leader sends.
    pub(crate) fn may_lead(&self) -> Result<(), &'static str> {
        match self.election().published().is_silent && !is_planted(Bug::LeaderNeverSilent) {
            true => {
                Err("no quorum answers: this node sends nothing, so that the other nodes can elect a leader")
            }
            false => Ok(()),
        }
    }

    /// Whether this node may send a snapshot.
    pub(crate) fn may_send_snapshot(&self) -> Result<(), &'static str> {
        match self.election().published().conditions.holds(Condition::StateDiffers) {
            true => Err("the data of this node differs from the other nodes: it sends no snapshots"),
            false => self.may_lead(),
        }
    }

    /// Makes one call, with the faults of the link. If the message or its response is lost, this never returns, so
    /// the caller sets a deadline.
    pub async fn call<T>(&self, call: impl Future<Output = T>) -> T {
        let Some(link) = &self.link else { return call.await };
        link.send.carry(Lane::Control).await;
        let answer = call.await;
        link.receive.carry(Lane::Control).await;
        answer
    }

    /// Makes one call on the control lane. The message may arrive twice. `limit` applies to the wait for a
    /// connection, and again to the call.
    pub async fn request<T, F>(&self, limit: Duration, call: impl Fn(&Connection) -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, Status>> + Send + 'static,
        T: Send + 'static,
    {
        let late = || {
            self.note_silence();
            format!("no answer from {} within {limit:.1?}", self.url())
        };
        let control =
            tokio::time::timeout(limit, self.connection(Lane::Control)).await.map_err(|_| late())??;
        if self.link.as_ref().is_some_and(|link| link.send.duplicates()) {
            tokio::spawn(call(&control));
        }

        let received_bytes = control.received_bytes();
        match tokio::time::timeout(limit, self.call(async { call(&control).await })).await {
            Ok(Ok(answer)) => {
                self.note_answer();
                Ok(answer)
            }
            Ok(Err(status)) => Err(self.failed(&control, &status)),
            Err(_) => {
                // After an outage, a new connection works sooner than TCP retransmits on the old one.
                if control.is_admitted() && control.received_bytes() == received_bytes {
                    control.close();
                }
                Err(late())
            }
        }
    }

    /// The last entry that this node has applied, or 0. Its messages name it, so that the peer can tell if this node
    /// returns with an older copy of its directory.
    pub(super) fn own_applied(&self) -> LogIndex {
        self.common.applied.get().and_then(|applied| *applied.borrow()).map_or(0, |applied| applied.index)
    }

    pub(crate) fn applied(&self) -> LogIndex {
        self.applied.load(Ordering::Relaxed)
    }

    pub(crate) fn note_applied(&self, index: LogIndex) {
        self.applied.store(index, Ordering::Relaxed);
    }

    pub fn header(&self) -> Header {
        self.header.clone()
    }

    /// The current address.
    pub fn url(&self) -> String {
        let member = self.member.lock();
        let fixed = self.common.fixed_urls.get(&member.name).cloned();
        fixed.unwrap_or_else(|| self.common.addresses.find(self.id, &member.url))
    }

    /// The deadlines for this peer.
    pub fn timing(&self) -> Timing {
        self.common.rtts.timing_of(self.id)
    }

    /// Notes the time that a ping took, or that the peer does not answer pings.
    pub(super) fn note_round_trip(&self, sample: Option<Duration>) {
        self.common.rtts.note(self.id, sample);
    }

    /// The lane's connection. If it is missing, a task makes it, and continues if the caller gives up.
    pub async fn connection(&self, lane: Lane) -> Result<Arc<Connection>, String> {
        let url = self.url();
        let dial = {
            let mut slot = self.lanes[lane as usize].lock();
            let has_failed = |dial: &Dial| {
                dial.peek().is_some_and(|dialled| !dialled.as_ref().is_ok_and(|open| !open.is_closed()))
            };
            slot.take_if(|(dialled, dial)| *dialled != url || has_failed(dial));
            slot.get_or_insert_with(|| (url.clone(), self.start_dial(url))).1.clone()
        };
        dial.await.inspect_err(|_| {
            if lane == Lane::Control {
                self.note_silence();
            }
        })
    }

    fn start_dial(&self, url: String) -> Dial {
        let opening = self.open(url);
        let dial = async move {
            let opened = opening.await;
            if opened.is_err() {
                let jitter = rand::RngExt::random_range(&mut rng(), 0..REDIAL_BACKOFF.as_millis() as u64);
                tokio::time::sleep(REDIAL_BACKOFF + Duration::from_millis(jitter)).await;
            }
            opened.map(Arc::new)
        };
        let dial = dial.boxed().shared();
        tokio::spawn(dial.clone());
        dial
    }

    /// Makes a connection that belongs to no lane.
    pub(crate) fn open(&self, url: String) -> impl Future<Output = Result<Connection, String>> + use<> {
        let (net, header, timing) = (self.common.net.clone(), self.header(), self.timing());
        let traffic = self.metrics.traffic.clone();
        async move { Connection::open(net, &url, header, timing, traffic).await }
    }

    /// Returns when the peer has accepted a ping on this connection. Large messages wait for that, because they
    /// would occupy a slow link before the peer can refuse them. A node that has lost its disk refuses everything
    /// that is meant for its previous incarnation, exactly while it needs the link for its snapshot.
    pub(super) async fn admission(&self, connection: &Connection) -> Result<(), String> {
        if !connection.is_admitted() {
            connection
                .ping(Ping::default(), self.timing())
                .await
                .map_err(|status| self.failed(connection, &status))?;
        }
        Ok(())
    }

    /// Whether the system at the peer's address refuses connections, because no process listens there.
    pub async fn refuses(&self, timeout: Duration) -> bool {
        let url = self.url();
        let connected = tokio::time::timeout(timeout, self.common.net.connect(authority(&url))).await;
        matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Uses new connections from now on. The old ones stay open until their calls are finished.
    fn renew(&self) {
        self.renewals.fetch_add(1, Ordering::Relaxed);
        let old = LANES.map(|lane| self.lanes[lane as usize].lock().take());
        tokio::spawn(async move {
            tokio::time::sleep(DRAIN_TIMEOUT).await;
            drop(old);
        });
    }

    pub fn renewals(&self) -> u64 {
        self.renewals.load(Ordering::Relaxed)
    }

    /// Handles a failed call, and returns the reason. A refusal is reported and keeps the connection, unless it
    /// comes from another node than this peer. That node would keep the connection open even after the address
    /// leads to the peer again.
    pub fn failed(&self, connection: &Connection, status: &Status) -> String {
        self.metrics.failures.inc();
        let refusal = refusal_kind(status);
        if refusal.is_none_or(|kind| kind == RefusalKind::WrongAddress) {
            self.note_silence();
            if !is_about_one_question(status) {
                connection.close();
            }
        }
        let Some(kind) = refusal else { return format!("{}: {}", self.url(), status.message()) };
        let why = status.message().to_owned();
        // While the node stops, the receiver may be gone.
        let _ = self.common.refusals.send(PeerRefusal { peer: self.id, kind, why: why.clone() });
        why
    }

    /// Notes that the peer has not answered.
    pub(super) fn note_silence(&self) {
        self.silent.store(true, Ordering::Relaxed);
        self.metrics.active.set(0);
    }

    /// Notes that the peer has answered. If it was silent before, the engine sends to it again at once.
    pub fn note_answer(&self) {
        if self.silent.load(Ordering::Relaxed) && self.silent.swap(false, Ordering::Relaxed) {
            // While the node stops, the receiver may be gone.
            let _ = self.common.returned.send(self.id);
        }
    }

    pub fn is_silent(&self) -> bool {
        self.silent.load(Ordering::Relaxed)
    }

    pub(crate) fn note_draining(&self, draining: bool) {
        self.draining.store(draining, Ordering::Relaxed);
    }

    pub fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    pub(super) fn confirmations(&self) -> &Semaphore {
        &self.confirmations
    }

    /// Notes that the peer has accepted a message that this leader of `term` sent at `sent`. A late response proves
    /// nothing about the present: it may have waited while this process was paused.
    pub(super) fn note_following(&self, term: Term, sent: Instant) {
        let now = Instant::now();
        if now - sent <= self.timing().response_timeout() {
            let mut followed = self.followed.lock();
            *followed = (*followed).max(Some((term, now)));
        }
    }

    /// The time since the peer last answered this node as the leader of `term`.
    pub(crate) fn followed_ago(&self, term: Term) -> Option<Duration> {
        self.followed.lock().filter(|(led, _)| *led == term).map(|(_, at)| at.elapsed())
    }

    pub(super) fn note_writing(&self) {
        *self.writing_at.lock() = Some(Instant::now());
    }

    /// Whether the peer has lately said that its disk is busy, but not broken.
    pub(crate) fn is_writing(&self) -> bool {
        let writing_at = *self.writing_at.lock();
        writing_at.is_some_and(|at| at.elapsed() < self.timing().response_timeout())
    }

    pub(super) fn note_voted_with(&self, term: Term, last: LogId) {
        *self.voted_with.lock() = Some((term, last));
    }

    /// The entry up to which the peer's log is known to equal this node's, from its vote in `term`.
    pub(super) fn voted_with(&self, term: Term) -> Option<LogId> {
        self.voted_with.lock().filter(|(voted, _)| *voted == term).map(|(_, last)| last)
    }

    pub(super) fn note_snapshot(&self, term: Term, last: LogIndex) {
        *self.sent_snapshot.lock() = Some((term, last));
    }

    /// The last entry of the latest snapshot for the peer in this term.
    pub(crate) fn sent_snapshot(&self, term: Term) -> Option<LogIndex> {
        self.sent_snapshot.lock().filter(|(led, _)| *led == term).map(|(_, last)| last)
    }

    /// The stream of entries counts as open until the result is dropped.
    pub(super) fn note_stream(&self, connection: Arc<Connection>) -> impl Send + use<> {
        let stream = Arc::new(connection);
        *self.stream.lock() = Arc::downgrade(&stream);
        stream
    }

    pub(crate) fn has_stream(&self) -> bool {
        self.stream.lock().strong_count() > 0
    }

    pub(crate) fn end_stream(&self) {
        self.stream.lock().upgrade().inspect(|connection| connection.close());
    }

    pub(super) fn note_heard_in_transfer(&self) {
        *self.heard_in_transfer.lock() = Some(Instant::now());
    }

    /// Whether the peer was receiving or installing a snapshot less than `time` ago.
    pub(crate) fn took_snapshot_within(&self, time: Duration) -> bool {
        self.heard_in_transfer.lock().is_some_and(|at| at.elapsed() < time)
    }

    pub(crate) fn snapshot_progress(&self) -> &ProgressSlot {
        &self.snapshot_progress
    }

    /// Notes that the peer has acknowledged everything up to `last` to this leader of `term`.
    pub(crate) fn note_acknowledged(&self, term: Term, last: Option<LogId>) {
        let mut acknowledged = self.acknowledged.lock();
        if acknowledged.0 != term {
            *acknowledged = (term, None);
        }
        acknowledged.1 = acknowledged.1.max(last);
    }

    /// The last entry that the peer has acknowledged to this node, if a log that ends at `last` lacks it.
    /// Only a leader of a later term can have removed it, and the peer has voted in that term before.
    pub fn acknowledged_beyond(&self, voted_in: Term, last: Option<LogId>) -> Option<LogId> {
        let (term, acknowledged) = *self.acknowledged.lock();
        acknowledged.filter(|_| voted_in <= term && last < acknowledged)
    }

    /// Whether the peer has acknowledged this entry to this leader of `term`.
    pub(crate) fn has_acknowledged(&self, term: Term, entry: LogId) -> bool {
        let acknowledged = self.acknowledged.lock();
        acknowledged.0 == term && acknowledged.1.is_some_and(|last| entry.index <= last.index)
    }
}

/// All other members, by id.
#[derive(Clone)]
pub struct PeerPool {
    common: Arc<Common>,
    /// The header of this node's messages, without the receiver.
    header: Header,
    faults: Faults,
    metrics: Arc<Metrics>,
    peers: Arc<Mutex<BTreeMap<MemberId, Arc<Peer>>>>,
}

/// Events from the peers that the node and the engine must handle.
pub(crate) struct PeerEvents {
    pub refusals: mpsc::UnboundedReceiver<PeerRefusal>,
    /// Peers that answer again.
    pub returned: mpsc::UnboundedReceiver<MemberId>,
}

impl PeerPool {
    pub(crate) fn new(
        net: Arc<dyn Net>,
        options: &Options,
        faults: Faults,
        addresses: Addresses,
        metrics: Arc<Metrics>,
        events: Arc<Events>,
        election: SharedElection,
    ) -> (Self, PeerEvents) {
        let (refusals, refused) = mpsc::unbounded_channel();
        let (returned, returns) = mpsc::unbounded_channel();
        // The header gets its receiver from each peer.
        let (rtts, header) = (PeerRtts::new(options.timing), options.header_to(MemberId(0)));
        let common = Common {
            net,
            addresses,
            fixed_urls: options.fixed_urls.clone(),
            rtts,
            events,
            election,
            refusals,
            returned,
            applied: OnceLock::new(),
            upcoming_writes: UpcomingWrites::default(),
        };
        let pool = Self { common: Arc::new(common), header, faults, metrics, peers: Arc::default() };
        (pool, PeerEvents { refusals: refused, returned: returns })
    }

    pub(crate) fn report_applied(&self, applied: watch::Receiver<Option<LogId>>) {
        assert!(self.common.applied.set(applied).is_ok(), "a pool serves one state machine");
    }

    /// Connects to all members again, for example with a new certificate. Members that no longer trust the
    /// old one would otherwise close connections in use.
    pub fn renew_connections(&self) {
        self.peers.lock().values().for_each(|peer| peer.renew());
    }

    pub fn upcoming_writes(&self) -> &UpcomingWrites {
        &self.common.upcoming_writes
    }

    pub(crate) fn rtts(&self) -> &PeerRtts {
        &self.common.rtts
    }

    pub fn addresses(&self) -> &Addresses {
        &self.common.addresses
    }

    pub fn peer(&self, id: MemberId, member: &Member) -> Arc<Peer> {
        let mut peers = self.peers.lock();
        let peer = peers.entry(id).or_insert_with(|| {
            Arc::new(Peer {
                id,
                member: Mutex::new(member.clone()),
                common: self.common.clone(),
                header: Header { to: id.0, ..self.header.clone() },
                lanes: Default::default(),
                stream: Mutex::default(),
                confirmations: Semaphore::new(MAX_CONFIRMATIONS),
                followed: Mutex::default(),
                voted_with: Mutex::default(),
                sent_snapshot: Mutex::default(),
                snapshot_progress: ProgressSlot::default(),
                heard_in_transfer: Mutex::default(),
                acknowledged: Mutex::new((0, None)),
                writing_at: Mutex::default(),
                applied: AtomicU64::new(0),
                draining: AtomicBool::new(false),
                silent: AtomicBool::new(false),
                renewals: AtomicU64::new(0),
                link: self.faults.link(&member.name),
                metrics: self.metrics.peers.member(id.to_string()),
                sent: Sent::default(),
                health: LinkHealth::default(),
            })
        });
        let mut known = peer.member.lock();
        if *known != *member {
            known.clone_from(member);
        }
        drop(known);
        peer.clone()
    }
}
