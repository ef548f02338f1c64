//! A member that starts registers its run with every other member, before it votes or
//! acknowledges anything.
//!
//! A directory that was put back to an older copy has forgotten votes and entries that its
//! member acknowledged. Its run gives it away: a member that wrote down a later run refuses the
//! copy (`runs`). So the later run must be written down wherever it can be:
//!
//! 1. After its start a node registers with all members at once ([`Registration::keep_registering`]). Until
//!    that round is over it answers no member: a leader's entries and requests for votes wait.
//!    Only the run in which the member came to be need not wait.
//! 2. A member that could not be reached is asked again, and at the latest before this node answers
//!    it ([`Registration::register_before_answering`]).
//! 3. The reply names the last run of every member that the other one has written down, so a
//!    node that was down when a member started hears of that start from anybody.
//!
//! The leader may be a member that this node's log does not name yet: it joined while this node was down,
//! or before this node was filled. Such a sender is looked for first (`addresses`).
//!
//! Members that are down are not waited for: a majority can start without them. What remains
//! undetected is a copy that meets only members that nobody has told of the later run.
//!
//! With its run a node tells where it is reached (`addresses`), and where its log ends. The leader
//! that it followed refuses it when that is before what the node acknowledged: the copy was made
//! while the last run lived.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Response, Status};

use crate::health::Health;
use crate::writes::formats::{Version, Versions};
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::error::MOVE_ASIDE;
use bellwether_base::proto::peer as pb;
use bellwether_base::types::{LogId, MemberId};
use bellwether_raft::Consensus;
use bellwether_raft::network::{RefusalKind, refusal, refusal_kind};
use bellwether_raft::view::MemberView;
use bellwether_store::Store;
use bellwether_wal::Log;

use super::addresses::{Locator, SenderPlace};
use super::bootstrap::decide::NoAnswer;
use super::hello::{LocalNode, log_id, log_id_message};
use super::refused;
use super::runs::{LastRun, Runs, Verdict};

/// The time for which a start waits for a member that does not answer, on a LAN. A member calls back to see
/// whether another run is alive, and syncs a file.
const START_WAIT: Duration = Duration::from_millis(1500);
/// The time between two looks whether that wait is over.
const LOOK: Duration = Duration::from_millis(100);
/// Between two attempts at members that did not answer.
const AGAIN: Duration = Duration::from_secs(1);
/// When the log says which members were not found, and what to do: others may still be starting.
const TELL_AFTER: Duration = Duration::from_secs(5);

const UNKNOWN_MEMBER: &str = "its address is not known yet";

/// What a member knows of this run.
#[derive(Default)]
struct Registered {
    /// It has written the run down.
    run: AtomicBool,
    /// It reaches this node.
    address: AtomicBool,
    /// One call at a time.
    calling: tokio::sync::Mutex<()>,
}

/// Why a member does not know of this run.
enum Unregistered {
    /// Nobody answers at this URL, or somebody else.
    NotThere(String),
    Refused(String),
}

/// The members that know of this run.
#[derive(Default)]
pub struct Progress {
    members: Mutex<BTreeMap<MemberId, Arc<Registered>>>,
    /// This member came to be in this run: no earlier one can have promised anything.
    is_first_run: bool,
    /// Every member was asked once.
    all_asked: watch::Sender<bool>,
    /// Somebody has told this run where it is reached. What an earlier one was told may be over.
    knows_own_address: AtomicBool,
}

impl Progress {
    pub fn new(is_first_run: bool) -> Self {
        Self { is_first_run, ..Self::default() }
    }

    /// `None` for a sender that is no member as far as this node knows: there may be any number
    /// of those. A leader that was removed a moment ago is still known here.
    fn of(&self, member: MemberId, is_member: bool) -> Option<Arc<Registered>> {
        let mut members = self.members.lock();
        match is_member {
            true => Some(members.entry(member).or_default().clone()),
            false => members.get(&member).cloned(),
        }
    }
}

fn not_found(url: &str) -> String {
    format!(
        "it does not answer at {url}. If it has moved, put its new URL into PEERS of this node and restart this node, or restart the other node with the URL of this node in its PEERS"
    )
}

/// The service that registers this run with the other members, and answers them when they do the same. Both
/// sides are here, because they share the knowledge of runs, addresses and versions.
pub struct Registration {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub locator: Arc<Locator>,
    pub log: Log,
    pub store: Store,
    pub runs: Runs,
    pub versions: Arc<Versions>,
    pub health: Arc<Health>,
    pub progress: Progress,
}

impl Registration {
    /// Registers with all members, and again with those that did not answer, until all have.
    pub async fn keep_registering(self: Arc<Self>) {
        let began = Instant::now();
        let mut told = BTreeSet::new();
        loop {
            let members = self.consensus.view().members;
            // A member with this node's name is its former self, whose disk was lost.
            let is_other =
                |it: &&MemberView| it.id != self.consensus.me() && it.name != self.local.config.name;
            let others: Vec<_> = members.iter().filter(is_other).collect();
            let ask = |member: &MemberView| {
                let not_there = not_found(&member.url);
                // A timeout keeps the results so far.
                let asked =
                    tokio::time::timeout(self.local.timing().introduction(), self.register_fully(member.id));
                asked.map(|asked| asked.unwrap_or(Err(not_there)))
            };
            let asked = tokio::select! { biased;
                asked = join_all(others.iter().map(|member| ask(member))) => asked,
                never = self.stop_waiting(began) => match never {},
            };
            self.progress.all_asked.send_replace(true);
            let is_found = !others.is_empty() || self.locator.locate_itself().await;
            // A node that comes back with an empty disk does not know the members yet.
            if !members.is_empty() && is_found && asked.iter().all(Result::is_ok) {
                return;
            }
            for (member, asked) in others.iter().zip(asked) {
                if let Err(why) = asked
                    && began.elapsed() > TELL_AFTER
                    && told.insert(member.id)
                {
                    let why = match refused::ask(&self.local, &member.url).await {
                        Err(NoAnswer::Refused(refusal)) => format!("{} {refusal}", member.url),
                        _ => why,
                    };
                    tracing::warn!("{}: {why}", member.name);
                }
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Lets this node answer when the members that are still silent count as down. Their calls go on.
    async fn stop_waiting(&self, began: Instant) -> Infallible {
        // The call and the call back each take as long as a hello.
        let wait = || {
            START_WAIT + self.local.hello_times.longest().map_or(self.local.timing().handshake(), |it| it * 2)
        };
        while began.elapsed() < wait() {
            tokio::time::sleep(LOOK).await;
        }
        self.progress.all_asked.send_replace(true);
        std::future::pending().await
    }

    /// Returns once `member` may have an answer from this run.
    pub async fn register_before_answering(
        &self,
        member: MemberId,
        place: &SenderPlace,
    ) -> Result<(), Status> {
        if self.progress.is_first_run {
            return Ok(());
        }
        // It fails only when the node is stopping.
        let _ = self.progress.all_asked.subscribe().wait_for(|asked| *asked).await;
        if self.locator.url_of(member).is_none()
            && !is_planted(Bug::LaterLeaderRefused)
            && !(is_planted(Bug::NewNodeNeverFilled) && self.consensus.view().members.is_empty())
        {
            self.locator.find_unnamed(member, place).await;
        }
        self.register_with(member).await.map_err(|why| {
            // It may have moved since it was found.
            self.locator.forget_unnamed(member);
            let name = &self.local.config.name;
            let why = format!("{name} has started and cannot register with this member: {why}");
            refusal(RefusalKind::NotReady, why)
        })
    }

    /// The same, and `member` must reach this node.
    async fn register_fully(&self, member: MemberId) -> Result<(), String> {
        self.register_with(member).await?;
        let Some(registered) = self.progress.of(member, false) else { return Ok(()) };
        if registered.address.load(Ordering::Relaxed) {
            return Ok(());
        }
        let _calling = registered.calling.lock().await;
        self.register_now(member, &registered).await?;
        match registered.address.load(Ordering::Relaxed) {
            true => Ok(()),
            false => Err(format!(
                "it cannot reach this node at {}: set ADVERTISE_URL of this node to the URL at which the other nodes reach it",
                self.local.config.own_url()
            )),
        }
    }

    /// Returns when `member` has written this run down, now or before.
    async fn register_with(&self, member: MemberId) -> Result<(), String> {
        let url = self.locator.url_of(member);
        let registered = self.progress.of(member, url.is_some()).ok_or(UNKNOWN_MEMBER)?;
        if registered.run.load(Ordering::Relaxed) {
            return Ok(());
        }
        let _calling = registered.calling.lock().await;
        match registered.run.load(Ordering::Relaxed) {
            true => Ok(()),
            false => self.register_now(member, &registered).await,
        }
    }

    async fn register_now(&self, member: MemberId, registered: &Registered) -> Result<(), String> {
        let has_answered = self.progress.is_first_run || registered.run.load(Ordering::Relaxed);
        let mut answered = self.call(member, has_answered).await;
        if matches!(answered, Err(Unregistered::NotThere(_))) && self.locator.look_for(member).await {
            answered = self.call(member, has_answered).await;
        }
        let reply = answered.map_err(|why| match why {
            Unregistered::Refused(why) => why,
            Unregistered::NotThere(url) => not_found(&url),
        })?;
        self.versions.note(member, Version::from_message(reply.version));
        let runs = reply.runs.into_iter().map(|known| (MemberId(known.member), LastRun::from_message(known)));
        let others = runs.filter(|(id, _)| *id != self.consensus.me());
        self.learn(others).map_err(|error| error.to_string())?;
        registered.run.store(true, Ordering::Relaxed);
        registered.address.store(!reply.reached_at.is_empty(), Ordering::Relaxed);
        if !reply.reached_at.is_empty() {
            self.note_own_address(member, &reply.reached_at);
        }
        Ok(())
    }

    async fn call(&self, member: MemberId, has_answered: bool) -> Result<pb::RegisterReply, Unregistered> {
        let url = self.locator.url_of(member);
        let url = url.ok_or_else(|| Unregistered::Refused(UNKNOWN_MEMBER.to_owned()))?;
        let not_there = || Unregistered::NotThere(url.clone());
        let call = async {
            let mut client = self.local.dial(&url).await.map_err(|_| not_there())?;
            let reply = client.register(self.request_to(member, has_answered)).await;
            reply.map_err(|status| match refusal_kind(&status) {
                None | Some(RefusalKind::WrongAddress) => not_there(),
                Some(kind) => {
                    let why = status.message().to_owned();
                    if matches!(kind, RefusalKind::CopiedDirectory | RefusalKind::TooOld) {
                        self.health.fail(why.clone());
                    }
                    Unregistered::Refused(why)
                }
            })
        };
        let reply =
            tokio::time::timeout(self.local.timing().introduction(), call).await.map_err(|_| not_there())?;
        reply.map(Response::into_inner)
    }

    /// This node leads one day, and must know its own new address then.
    fn note_own_address(&self, member: MemberId, reached_at: &str) {
        match &self.local.config.advertise_url {
            Some(advertised) if advertised != reached_at => tracing::warn!(
                "ADVERTISE_URL is {advertised}, but member {member} does not find this node there and continues to use {reached_at}"
            ),
            // Others may reach it by another way that works as well.
            None if self.progress.knows_own_address.swap(true, Ordering::Relaxed) => {}
            _ => self.locator.note_move(self.consensus.me(), reached_at),
        }
    }

    fn request_to(&self, member: MemberId, has_answered: bool) -> pb::RegisterRequest {
        pb::RegisterRequest {
            header: Some(self.consensus.options().header_to(member)),
            last: self.log.last_id().map(log_id_message),
            committed: self.consensus.committed().map(log_id_message),
            url: self.local.config.own_url(),
            port: self.local.config.port.into(),
            has_answered,
            term: self.log.vote().map_or(0, |vote| vote.term),
            version: Some(self.versions.own.to_message()),
        }
    }

    /// Writes runs down that are newer than what is known, and lets this node use the addresses for clients
    /// that came with them.
    fn learn(&self, runs: impl IntoIterator<Item = (MemberId, LastRun)>) -> io::Result<()> {
        self.runs.learn(runs)?;
        self.consensus.addresses().set_client_urls(self.runs.client_urls());
        Ok(())
    }

    /// Refuses a message of a run that is a copy.
    pub async fn check_run(&self, from: MemberId, last: LastRun) -> Result<(), Status> {
        let run = last.run;
        match self.runs.classify(from, &last) {
            Verdict::Known => Ok(()),
            Verdict::Copy { .. } if self.has_cluster_gone_on_with(from, run).await => Ok(()),
            Verdict::Copy { known } => Err(self.copied(from, run, known)),
            Verdict::Newer => {
                if let Some(other) = self.other_run(from, run).await {
                    return Err(self.copied(from, run, other));
                }
                self.learn([(from, last)]).map_err(|error| Status::internal(error.to_string()))
            }
        }
    }

    /// Another run of the member's directory that is alive at the address where the
    /// member belongs.
    async fn other_run(&self, member: MemberId, run: pb::Run) -> Option<pb::Run> {
        let hello = self.local.ask(&self.consensus.peer(member)?.url()).await?;
        (hello.member == Some(member) && hello.run != run).then_some(hello.run)
    }

    /// Refuses a run; a copy that asks again and again is told each time, the log is not.
    fn copied(&self, member: MemberId, run: pb::Run, known: pb::Run) -> Status {
        if self.runs.may_raise_alarm() {
            tracing::error!(%member, starts = run.starts, known_starts = known.starts, "refused a node that runs on a copy of another node's data directory");
        }
        let why = format!(
            "another process runs, or ran later, with this data directory (member {member}, start {}; known start {}): this directory is a copy, or was put back to an older one. If the other process is still running, stop this one. {MOVE_ASIDE}",
            run.starts, known.starts
        );
        refusal(RefusalKind::CopiedDirectory, why)
    }

    /// Answers a member that has started; its header was checked, its run written down.
    pub async fn register(
        &self,
        from: MemberId,
        request: &pb::RegisterRequest,
    ) -> Result<pb::RegisterReply, Status> {
        let (name, last) = (&self.local.config.name, request.last.map(log_id));
        let peer = self.consensus.peer(from).filter(|_| !request.has_answered);
        if let Some(acknowledged) = peer.and_then(|peer| peer.acknowledged_beyond(request.term, last)) {
            let end = last.map_or("is empty".to_owned(), |last| format!("ends at entry {}", last.index));
            let why = format!(
                "the log of member {from} {end}, but it acknowledged entry {} to {name}: its DATA_DIR was replaced by an older copy, or its disk lost synced data. {MOVE_ASIDE}",
                acknowledged.index
            );
            tracing::error!("refused a member: {why}");
            return Err(refusal(RefusalKind::CopiedDirectory, why));
        }
        let version = Version::from_message(request.version.clone());
        let needed = self.store.newest_format();
        if version.format < needed {
            let why = format!(
                "version {} reads log entries up to format {}, and the cluster uses format {needed}: start this node with a newer version, {name} runs {}",
                version.name,
                version.format,
                env!("CARGO_PKG_VERSION")
            );
            return Err(refusal(RefusalKind::TooOld, why));
        }
        self.versions.note(from, version);
        // What this node knows is too old otherwise, see `has_cluster_gone_on_with`.
        let is_news = !self.has_missed(request.committed.map(log_id));
        let runs = self.runs.all().into_iter().filter(|_| is_news);
        let runs = runs.map(|(member, last)| last.to_message(member)).collect();
        let reached_at = self.locator.locate(from, request).await.unwrap_or_default();
        Ok(pb::RegisterReply { runs, reached_at, version: Some(self.versions.own.to_message()) })
    }

    /// Whether a run that looks like an older copy has already had its part in a later term that
    /// this node missed. Then it is too late to refuse it: that would only take the majority
    /// away. What this node has and the others lack shows in the log, and raises the alarm.
    async fn has_cluster_gone_on_with(&self, member: MemberId, run: pb::Run) -> bool {
        let Some(url) = self.locator.url_of(member) else { return false };
        self.local.ask(&url).await.is_some_and(|hello| {
            let lives_there = hello.member == Some(member) && hello.run == run;
            lives_there && self.has_missed(hello.committed)
        })
    }

    /// Whether `committed` is of a later term than this node's last log entry.
    fn has_missed(&self, committed: Option<LogId>) -> bool {
        committed.map(|id| id.term) > self.log.last_id().map(|id| id.term)
    }
}
