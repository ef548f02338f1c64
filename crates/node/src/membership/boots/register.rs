//! A member that starts registers its run with every other member, before it votes or
//! acknowledges anything.
//!
//! A directory that was put back to an older copy has forgotten votes and entries that its
//! member acknowledged. Its run gives it away: a member that wrote down a later run refuses the
//! copy. So the later run must be written down wherever it can be:
//!
//! 1. After its start a node asks all members at once whether they would accept it, and sends nothing else. The
//!    question changes nothing. Otherwise a member that knows less would write down a copy that another one refuses,
//!    and would then refuse the original.
//! 2. Then it registers with all members at once ([`Registration::keep_registering`]). Until
//!    that round is over it answers no member: a leader's entries and requests for votes wait.
//!    Only the run in which the member came to be need not wait.
//! 3. A member that could not be reached is asked again, and at the latest before this node answers
//!    it ([`Registration::register_before_answering`]).
//! 4. The reply names the last run of every member that the other one has written down, so a
//!    node that was down when a member started hears of that start from anybody.
//!
//! A refusal goes to the `guard`, and this node registers and answers only while the guard has cleared it.
//! `admission` is the other side of these calls.
//!
//! The leader may be a member that this node's log does not name yet: it joined while this node was down,
//! or before this node was filled. Such a sender is looked for first (`addresses`).
//!
//! Members that are down are not waited for: a majority can start without them. What remains
//! undetected is a copy that meets only members that nobody has told of the later run.
//!
//! With its run a node tells where it is reached (`addresses`), and where its log ends.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join, join_all};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Code, Response, Status};

use crate::health::Health;
use crate::membership::guard::Guard;
use crate::writes::formats::{Version, Versions};
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::proto::peer as pb;
use bellwether_base::types::{LogId, MemberId};
use bellwether_raft::Consensus;
use bellwether_raft::network::connection::Client;
use bellwether_raft::network::{RefusalKind, refusal, refusal_kind};
use bellwether_raft::view::MemberView;
use bellwether_store::Store;
use bellwether_wal::{Log, Vote};

use crate::membership::boots::{BootRecord, PeerBoots, Verdict};
use crate::membership::bootstrap::decide::NoAnswer;
use crate::membership::directory::identity::Identity;
use crate::membership::discovery::addresses::{Locator, SenderPlace};
use crate::membership::discovery::hello::{LocalNode, log_id_message};
use crate::membership::discovery::refused;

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
    /// The vote and the last entry with which this run began.
    began_with: (Option<Vote>, Option<LogId>),
    /// No member that could be asked would refuse this run.
    checked: watch::Sender<bool>,
    /// The time at which every member had been asked once to write the run down.
    all_asked: watch::Sender<Option<Instant>>,
    /// Somebody has told this run where it is reached. What an earlier one was told may be over.
    knows_own_address: AtomicBool,
}

impl Progress {
    pub fn new(is_first_run: bool, log: &Log) -> Self {
        Self { is_first_run, began_with: (log.vote(), log.last_id()), ..Self::default() }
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
/// sides are one service, because they share the knowledge of runs, addresses and versions.
pub struct Registration {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub locator: Arc<Locator>,
    pub log: Log,
    pub store: Store,
    pub boots: Arc<PeerBoots>,
    pub versions: Arc<Versions>,
    pub health: Arc<Health>,
    pub progress: Progress,
    pub guard: Arc<Guard>,
}

impl Registration {
    /// Registers with all members, and again with those that did not answer, until all have.
    pub async fn keep_registering(self: Arc<Self>) {
        let began = Instant::now();
        let silent = self.check_start().await;
        if !is_planted(Bug::StartNotChecked) {
            self.guard.cleared().await;
        }
        if self.health.failure().is_some() {
            return;
        }
        self.progress.checked.send_replace(true);

        let mut told = BTreeSet::new();
        loop {
            let members = self.consensus.view().members;
            // The start has already waited for the silent ones.
            let (prompt, late): (Vec<_>, Vec<_>) =
                self.others(&members).partition(|it| !silent.contains(&it.id));
            let ask = |member: &&MemberView| {
                let not_there = not_found(&member.url);
                // A timeout keeps the results so far.
                let asked =
                    tokio::time::timeout(self.local.timing().introduction(), self.register_fully(member.id));
                asked.map(|asked| asked.unwrap_or(Err(not_there)))
            };
            let asking_prompt = async {
                let mut asking = pin!(join_all(prompt.iter().map(ask)));
                let in_time = tokio::select! { biased;
                    asked = &mut asking => Some(asked),
                    () = self.patience() => None,
                };
                // This node answers from now on. The calls to members that count as down go on.
                self.progress.all_asked.send_modify(|at| *at = at.or(Some(Instant::now())));
                if let Some(asked) = in_time { asked } else { asking.await }
            };
            let (asked, asked_late) = join(asking_prompt, join_all(late.iter().map(ask))).await;
            let (others, asked) = ([prompt, late].concat(), [asked, asked_late].concat());

            let is_accepted = others.is_empty() || asked.iter().any(Result::is_ok);
            if is_accepted {
                self.forget_old_runs().await;
            }
            let is_found = !others.is_empty() || self.locator.locate_itself().await;
            // A node that comes back with an empty disk does not know the members yet.
            if !members.is_empty() && is_found && asked.iter().all(Result::is_ok) {
                return;
            }
            for (member, asked) in others.iter().zip(asked) {
                if let Err(why) = asked
                    && began.elapsed() > TELL_AFTER
                    && self.guard.conflict().is_none()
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

    async fn forget_old_runs(&self) {
        if !self.local.identity.lock().has_old_runs() {
            return;
        }
        let local = self.local.clone();
        if let Err(error) =
            self.local.small_files.write(move || local.change_identity(Identity::note_accepted)).await
        {
            tracing::warn!(%error, "cannot shorten the list of this directory's starts");
        }
    }

    /// A member with this node's name is its former self, whose disk was lost.
    fn others<'a>(&self, members: &'a [MemberView]) -> impl Iterator<Item = &'a MemberView> {
        members.iter().filter(|it| it.id != self.consensus.me() && it.name != self.local.config.name)
    }

    /// Asks all members whether they would accept this run. The guard gets each refusal. Returns the members that
    /// were still silent when the wait ended.
    async fn check_start(&self) -> BTreeSet<MemberId> {
        if self.progress.is_first_run || is_planted(Bug::StartNotChecked) {
            return BTreeSet::new();
        }
        let members = self.consensus.view().members;
        let silent = Mutex::new(self.others(&members).map(|member| member.id).collect::<BTreeSet<_>>());
        let waiting = &silent;
        let ask = |member: MemberId| async move {
            let check = |mut client: Client, request| async move {
                match client.check_start(request).await {
                    // An older version has no way to tell.
                    Err(status) if status.code() == Code::Unimplemented => Ok(()),
                    answer => answer.map(drop),
                }
            };
            // `call` acts on the refusals that matter. Any other answer is no objection.
            let _ = self.call(member, false, check).await;
            waiting.lock().remove(&member);
        };
        tokio::select! { biased;
            _ = join_all(self.others(&members).map(|member| ask(member.id))) => {}
            () = self.patience() => {}
        }
        silent.into_inner()
    }

    /// Runs `task`, which sends messages to members, once no member has objected to this run.
    pub fn after_check<F: Future<Output = ()>>(&self, task: F) -> impl Future<Output = ()> + use<F> {
        let mut checked = self.progress.checked.subscribe();
        async move {
            if checked.wait_for(|checked| *checked).await.is_ok() {
                task.await;
            }
        }
    }

    /// Returns when members that are silent since this call count as down.
    async fn patience(&self) {
        // The call and the call back each take as long as a hello.
        let wait = || {
            START_WAIT + self.local.hello_times.longest().map_or(self.local.timing().handshake(), |it| it * 2)
        };
        let began = Instant::now();
        while began.elapsed() < wait() {
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Acts on a member's refusal.
    pub fn note_refusal(&self, member: MemberId, kind: RefusalKind, why: &str) {
        match kind {
            RefusalKind::CopiedDirectory => self.guard.note_refusal(member, why),
            RefusalKind::TooOld => self.health.fail(why.to_owned()),
            RefusalKind::NotReady | RefusalKind::WrongAddress | RefusalKind::CommittedIsMissing => {}
        }
    }

    /// Takes back the registrations of a refused run, after its engine has stopped. The member that refused it was
    /// silent in the first round, so others may have written it down, and would refuse the original.
    ///
    /// A run that has voted or taken entries stays on record, because the original knows nothing of these promises.
    pub async fn withdraw_if_refused(&self) {
        let has_registered = *self.progress.checked.borrow();
        let has_promised = (self.log.vote(), self.log.last_id()) != self.progress.began_with;
        if !self.local.identity.lock().is_copy() || !has_registered || has_promised {
            return;
        }

        let members = self.consensus.view().members;
        let withdraw = |mut client: Client, request| async move {
            client.check_start(pb::RegisterRequest { withdraws: true, ..request }).await
        };
        tokio::select! { biased;
            _ = join_all(self.others(&members).map(|member| self.call_once(member.id, false, &withdraw))) => {}
            () = self.patience() => {}
        }
    }

    /// The time for which a restarted node has been answering the members. It is zero until the first round is over.
    pub fn answering_for(&self) -> Option<Duration> {
        let since = *self.progress.all_asked.borrow();
        (!self.progress.is_first_run).then(|| since.map_or(Duration::ZERO, |since| since.elapsed()))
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
        let _ = self.progress.all_asked.subscribe().wait_for(Option::is_some).await;
        if self.locator.url_of(member).is_none()
            && !is_planted(Bug::LaterLeaderRefused)
            && !(is_planted(Bug::NewNodeNeverFilled) && self.consensus.view().members.is_empty())
        {
            self.locator.find_unnamed(member, place).await;
        }
        // A node that one member has refused must not answer the others before the guard has decided.
        let registered = async {
            self.guard.cleared().await;
            self.health.failure().map_or(Ok(()), Err)?;
            self.register_with(member).await?;
            self.guard.cleared().await;
            self.health.failure().map_or(Ok(()), Err)
        };
        registered.await.map_err(|why| {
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
        let register = |mut client: Client, request| async move {
            client.register(request).await.map(Response::into_inner)
        };
        let reply = self.call(member, has_answered, register).await?;
        self.versions.note(member, Version::from_message(reply.version));
        let runs =
            reply.runs.into_iter().map(|known| (MemberId(known.member), BootRecord::from_message(known)));
        let others = runs.filter(|(id, _)| *id != self.consensus.me());
        self.learn(others).await.map_err(|error| error.to_string())?;
        registered.run.store(true, Ordering::Relaxed);
        registered.address.store(!reply.reached_at.is_empty(), Ordering::Relaxed);
        if !reply.reached_at.is_empty() {
            self.note_own_address(member, &reply.reached_at).await;
        }
        Ok(())
    }

    /// Sends this run to a member, and looks for the member if it is not at its address.
    async fn call<T, F: Future<Output = Result<T, Status>>>(
        &self,
        member: MemberId,
        has_answered: bool,
        send: impl Fn(Client, pb::RegisterRequest) -> F,
    ) -> Result<T, String> {
        let mut answered = self.call_once(member, has_answered, &send).await;
        if matches!(answered, Err(Unregistered::NotThere(_))) && self.locator.look_for(member).await {
            answered = self.call_once(member, has_answered, &send).await;
        }
        answered.map_err(|why| match why {
            Unregistered::Refused(why) => why,
            Unregistered::NotThere(url) => not_found(&url),
        })
    }

    async fn call_once<T, F: Future<Output = Result<T, Status>>>(
        &self,
        member: MemberId,
        has_answered: bool,
        send: &impl Fn(Client, pb::RegisterRequest) -> F,
    ) -> Result<T, Unregistered> {
        let url = self.locator.url_of(member);
        let url = url.ok_or_else(|| Unregistered::Refused(UNKNOWN_MEMBER.to_owned()))?;
        let not_there = || Unregistered::NotThere(url.clone());
        let call = async {
            let client = self.local.dial(&url).await.map_err(|_| not_there())?;
            let reply = send(client, self.request_to(member, has_answered)).await;
            reply.map_err(|status| match refusal_kind(&status) {
                None | Some(RefusalKind::WrongAddress) => not_there(),
                Some(kind) => {
                    self.note_refusal(member, kind, status.message());
                    Unregistered::Refused(status.message().to_owned())
                }
            })
        };
        tokio::time::timeout(self.local.timing().introduction(), call).await.map_err(|_| not_there())?
    }

    /// This node leads one day, and must know its own new address then.
    async fn note_own_address(&self, member: MemberId, reached_at: &str) {
        match &self.local.config.advertise_url {
            Some(advertised) if advertised != reached_at => tracing::warn!(
                "ADVERTISE_URL is {advertised}, but member {member} does not find this node there and continues to use {reached_at}"
            ),
            // Others may reach it by another way that works as well.
            None if self.progress.knows_own_address.swap(true, Ordering::Relaxed) => {}
            _ => self.locator.note_move(self.consensus.me(), reached_at).await,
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
            withdraws: false,
        }
    }

    /// Writes runs down that descend from what is known.
    pub(super) async fn learn(
        &self,
        runs: impl IntoIterator<Item = (MemberId, BootRecord)>,
    ) -> io::Result<()> {
        let news =
            runs.into_iter().filter(|(member, last)| self.boots.classify(*member, last) == Verdict::Newer);
        let news: Vec<_> = news.map(|(member, last)| (member, self.located(member, last))).collect();
        if news.is_empty() {
            return Ok(());
        }
        self.change_boots(move |runs| runs.learn(news)).await
    }

    /// Changes the known runs on disk, and lets this node use the addresses for clients that came with them.
    pub(super) async fn change_boots(
        &self,
        change: impl FnOnce(&PeerBoots) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let (runs, addresses) = (self.boots.clone(), self.consensus.addresses().clone());
        let job = move || change(&runs).map(|()| addresses.set_client_urls(runs.client_urls()));
        self.local.small_files.write(job).await
    }

    /// The address at which this node reaches a member is better than the member's own guess.
    pub(super) fn located(&self, member: MemberId, last: BootRecord) -> BootRecord {
        BootRecord { url: self.locator.url_of(member).unwrap_or(last.url), ..last }
    }
}
