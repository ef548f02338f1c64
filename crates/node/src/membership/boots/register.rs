//! A member that starts registers its boot with every other member, before it votes or
//! acknowledges anything.
//!
//! A directory that was rolled back to an older copy has forgotten votes and entries that its member acknowledged. Its
//! boot exposes it, because a member that has recorded a later boot refuses the copy. So each boot must be recorded on
//! as many members as possible:
//!
//! 1. After it boots, a node asks all members at once whether they would accept it, and sends nothing else. The
//!    question changes nothing. Otherwise a member that knows less would record a copy that another one refuses,
//!    and would then refuse the original.
//! 2. Then it registers with all members at once ([`Registration::keep_registering`]). Until that round is over it
//!    responds to no member, so a leader's entries and vote requests wait. Only the boot in which the node founded
//!    its cluster need not wait.
//! 3. A member that could not be reached is tried again, at the latest before this node responds to it
//!    ([`Registration::register_before_answering`]).
//! 4. The response lists the last boot of every member that the responder has recorded, so a node that was down when a
//!    member restarted learns of that boot from any other member.
//!
//! A refusal goes to the `guard`, and this node registers and responds only while the guard has cleared it.
//! `admission` is the other side of these calls.
//!
//! The leader may be a member that this node's log does not list yet, because it joined while this node was down, or
//! before this node caught up. Such a sender is located first (`addresses`).
//!
//! A boot does not wait for members that are down, so a majority can start without them. A copy therefore remains
//! undetected if it meets only members that have never learned of the later boot.
//!
//! With its boot, a node reports its address (`addresses`) and the end of its log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{join, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, watch};
use tokio::time::Instant;
use tonic::{Response, Status};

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
use crate::membership::bootstrap::decide::NoResponse;
use crate::membership::directory::identity::Identity;
use crate::membership::discovery::addresses::{Locator, SenderAddress};
use crate::membership::discovery::hello::{LocalNode, log_id_message};
use crate::membership::discovery::refused;

/// The time for which a boot waits for a member that does not respond, on a LAN. A member calls back to see
/// whether another boot is alive, and syncs a file.
const REGISTER_TIMEOUT: Duration = Duration::from_millis(1500);
/// The interval at which that timeout is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The delay before members that did not respond are tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before unreachable members are logged, because they may still be starting.
const WARN_AFTER: Duration = Duration::from_secs(5);

const UNKNOWN_MEMBER: &str = "its address is not known yet";

/// The reason why a registration has failed.
enum RegisterError {
    /// Nothing responds at this URL, or another node does.
    Unreachable(String),
    Refused(String),
}

/// The members that know of this boot.
#[derive(Default)]
pub(crate) struct Progress {
    /// A cell is set when its member has recorded the boot, and says whether that member could reach this node.
    members: Mutex<BTreeMap<MemberId, Arc<OnceCell<bool>>>>,
    /// The node became a member in this boot, so no earlier boot can have promised anything.
    is_first_run: bool,
    /// The vote and the last entry with which this boot began.
    initial_state: (Option<Vote>, Option<LogId>),
    /// No member that could be asked would refuse this boot.
    checked: watch::Sender<bool>,
    /// The time at which every member had been asked once to record the boot.
    all_asked: watch::Sender<Option<Instant>>,
    /// A member has told this boot the address at which it is reached. An address from an earlier boot may be stale.
    knows_own_address: AtomicBool,
}

impl Progress {
    pub(crate) fn new(is_first_run: bool, log: &Log) -> Self {
        Self { is_first_run, initial_state: (log.vote(), log.last_id()), ..Self::default() }
    }

    /// Returns `None` for a sender that is not a known member, because their number is unbounded. A leader that was
    /// removed a moment ago is still known here.
    fn of(&self, member: MemberId, is_member: bool) -> Option<Arc<OnceCell<bool>>> {
        let mut members = self.members.lock();
        match is_member {
            true => Some(members.entry(member).or_default().clone()),
            false => members.get(&member).cloned(),
        }
    }
}

fn not_found(url: &str) -> String {
    format!(
        "it does not answer at {url}. If it has moved, put its new URL into PEERS of this node, or into BELLWETHER_JOIN if it has that, and restart this node, or restart the other node with the URL of this node in its PEERS"
    )
}

/// The service that registers this boot with the other members, and responds to them when they do the same. Both
/// sides are one service, because they share the knowledge of boots, addresses and versions.
pub(crate) struct Registration {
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
    /// Registers with all members, and again with those that did not respond, until all have.
    pub(crate) async fn keep_registering(self: Arc<Self>) {
        let began = Instant::now();
        let silent = self.check_start().await;
        if !is_planted(Bug::StartNotChecked) {
            self.guard.cleared().await;
        }
        if self.health.failure().is_some() {
            return;
        }
        self.progress.checked.send_replace(true);

        let mut warned = BTreeSet::new();
        loop {
            let members = self.consensus.view().members;
            // The boot has already waited for the silent ones.
            let (prompt, late): (Vec<_>, Vec<_>) =
                self.others(&members).partition(|it| !silent.contains(&it.id));
            let ask = |member: &&MemberView| {
                let unreachable = not_found(&member.url);
                // A timeout keeps the results so far.
                let asked = tokio::time::timeout(
                    self.local.timing().callback_timeout(),
                    self.register_fully(member.id),
                );
                asked.map(|asked| asked.unwrap_or(Err(unreachable)))
            };
            let asking_prompt = async {
                let mut asking = pin!(join_all(prompt.iter().map(ask)));
                let in_time = tokio::select! { biased;
                    asked = &mut asking => Some(asked),
                    () = self.response_timeout() => None,
                };
                // This node answers from now on. The calls to members that count as down go on.
                self.progress.all_asked.send_modify(|at| *at = at.or(Some(Instant::now())));
                if let Some(asked) = in_time { asked } else { asking.await }
            };
            let (asked, asked_late) = join(asking_prompt, join_all(late.iter().map(ask))).await;
            let others = [prompt, late].concat();
            let asked = [asked, asked_late].concat();

            let is_accepted = others.is_empty() || asked.iter().any(Result::is_ok);
            if is_accepted {
                self.prune_old_boots().await;
            }
            let serves_hello =
                !(self.local.config.lets_clients_pose_as_members() && self.store.auth_enabled());
            let is_found = !others.is_empty() || self.locator.locate_itself(serves_hello).await;
            // A node that comes back with an empty disk does not know the members yet.
            if !members.is_empty() && is_found && asked.iter().all(Result::is_ok) {
                return;
            }

            for (member, asked) in others.iter().zip(asked) {
                if let Err(why) = asked
                    && began.elapsed() > WARN_AFTER
                    && self.guard.conflict().is_none()
                    && warned.insert(member.id)
                {
                    let why = match refused::ask(&self.local, &member.url).await {
                        Err(NoResponse::Refused(refusal)) => format!("{} {refusal}", member.url),
                        _ => why,
                    };
                    tracing::warn!("{}: {why}", member.name);
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn prune_old_boots(&self) {
        if !self.local.identity.lock().has_old_boots() {
            return;
        }
        let local = self.local.clone();
        if let Err(error) =
            self.local.small_files.write(move || local.change_identity(Identity::note_accepted)).await
        {
            tracing::warn!(%error, "cannot shorten the list of this directory's starts");
        }
    }

    /// Skips any member with this node's name, which is its previous incarnation, whose disk was lost.
    fn others<'a>(&self, members: &'a [MemberView]) -> impl Iterator<Item = &'a MemberView> {
        members.iter().filter(|it| it.id != self.consensus.me() && it.name != self.local.config.name)
    }

    /// Asks all members whether they would accept this boot. The guard gets each refusal. Returns the members that
    /// were still silent when the wait ended.
    async fn check_start(&self) -> BTreeSet<MemberId> {
        if self.progress.is_first_run || is_planted(Bug::StartNotChecked) {
            return BTreeSet::new();
        }
        let members = self.consensus.view().members;
        let check = |mut client: Client, request| async move { client.check_start(request).await };
        // `call` acts on the refusals that matter. Any other response is no objection.
        let all = BTreeSet::from_iter(self.others(&members).map(|member| member.id));
        let calls =
            FuturesUnordered::from_iter(all.iter().map(|id| self.call(*id, false, check).map(|_| *id)));
        let responded = calls.take_until(self.response_timeout()).collect().await;
        &all - &responded
    }

    /// Runs `task`, which sends messages to members, once no member has objected to this boot.
    pub(crate) fn after_check<F: Future<Output = ()>>(&self, task: F) -> impl Future<Output = ()> + use<F> {
        let (mut checked, mut all_asked) =
            (self.progress.checked.subscribe(), self.progress.all_asked.subscribe());
        // Only its registration tells a member's version.
        let needs_versions = self.may_have_older_members() && !self.progress.is_first_run;
        let health = self.health.clone();
        async move {
            if checked.wait_for(|checked| *checked).await.is_err() {
                return;
            }
            if needs_versions
                && (all_asked.wait_for(Option::is_some).await.is_err() || health.failure().is_some())
            {
                return;
            }
            task.await;
        }
    }

    /// Whether this boot has a leader. Before its first round, it can only remember one.
    pub(super) fn has_taken_part(&self) -> bool {
        self.progress.all_asked.borrow().is_some() && self.consensus.leader().is_some()
    }

    /// Returns when members that are silent since this call count as down.
    async fn response_timeout(&self) {
        // The call and the call back each take as long as a hello.
        let wait = || {
            REGISTER_TIMEOUT
                + self.local.hello_times.longest().map_or(self.local.timing().handshake(), |it| it * 2)
        };
        let began = Instant::now();
        while began.elapsed() < wait() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Acts on a member's refusal.
    pub(crate) fn note_refusal(&self, member: MemberId, kind: RefusalKind, why: &str) {
        match kind {
            RefusalKind::CopiedDirectory => self.guard.note_refusal(member, why),
            RefusalKind::TooOld => self.health.fail(why.to_owned()),
            RefusalKind::NotReady | RefusalKind::WrongAddress | RefusalKind::CommittedIsMissing => {}
        }
    }

    /// Withdraws the registrations of a refused boot, after its engine has stopped. The member that refused it was
    /// silent in the first round, so others may have recorded it, and would refuse the original.
    ///
    /// A boot that has voted or taken entries stays on record, because the original knows nothing of these promises.
    pub(crate) async fn withdraw_if_refused(&self) {
        let has_registered = *self.progress.checked.borrow();
        let has_promised = (self.log.vote(), self.log.last_id()) != self.progress.initial_state;
        if !self.local.identity.lock().is_copy() || !has_registered || has_promised {
            return;
        }

        let members = self.consensus.view().members;
        let withdraw = |mut client: Client, request| async move {
            client.check_start(pb::RegisterRequest { withdraws: true, ..request }).await
        };
        tokio::select! { biased;
            _ = join_all(self.others(&members).map(|member| self.call_once(member.id, false, &withdraw))) => {}
            () = self.response_timeout() => {}
        }
    }

    /// The time for which a restarted node has been responding to the members. It is zero until the first round is
    /// over.
    pub(crate) fn answering_for(&self) -> Option<Duration> {
        let since = *self.progress.all_asked.borrow();
        (!self.progress.is_first_run).then(|| since.map_or(Duration::ZERO, |since| since.elapsed()))
    }

    /// Returns once this boot may respond to `member`.
    pub(crate) async fn register_before_answering(
        &self,
        member: MemberId,
        place: &SenderAddress,
    ) -> Result<(), Status> {
        // A node that joins asks for the leader's version first, or it might become a voter and then have to exit.
        let is_joining =
            || self.local.identity.lock().initial_cluster().is_none() && self.consensus.committed().is_none();
        if self.progress.is_first_run && !is_joining() {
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
        // A node that one member has refused must not respond to the others before the guard has decided.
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

    /// Like [`Registration::register_with`], but `member` must also be able to reach this node.
    async fn register_fully(&self, member: MemberId) -> Result<(), String> {
        match self.register_with(member).await? || self.register_now(member, true).await? {
            true => Ok(()),
            false => Err(format!(
                "it cannot reach this node at {}: set ADVERTISE_URL of this node to the URL at which the other nodes reach it",
                self.local.config.own_url()
            )),
        }
    }

    /// Returns when `member` has recorded this boot, now or before, and whether it could reach this node then.
    async fn register_with(&self, member: MemberId) -> Result<bool, String> {
        let url = self.locator.url_of(member);
        let registered = self.progress.of(member, url.is_some()).ok_or(UNKNOWN_MEMBER)?;
        registered.get_or_try_init(|| self.register_now(member, self.progress.is_first_run)).await.copied()
    }

    async fn register_now(&self, member: MemberId, has_answered: bool) -> Result<bool, String> {
        assert!(*self.progress.checked.borrow(), "no member records a boot that another would refuse");
        let register = |mut client: Client, request| async move {
            client.register(request).await.map(Response::into_inner)
        };
        let reply = self.call(member, has_answered, register).await?;
        let version = Version::from_message(reply.version);
        self.require_supported(member, &version)?;
        self.versions.note(member, version);

        let runs =
            reply.runs.into_iter().map(|known| (MemberId(known.member), BootRecord::from_message(known)));
        let others = runs.filter(|(id, _)| *id != self.consensus.me());
        self.learn(others).await.map_err(|error| error.to_string())?;

        if !reply.reached_at.is_empty() {
            self.note_own_address(member, &reply.reached_at).await;
        }
        Ok(!reply.reached_at.is_empty())
    }

    /// Sends this boot to a member, and looks for the member if it is not at its address.
    async fn call<T, F: Future<Output = Result<T, Status>>>(
        &self,
        member: MemberId,
        has_answered: bool,
        send: impl Fn(Client, pb::RegisterRequest) -> F,
    ) -> Result<T, String> {
        let mut answered = self.call_once(member, has_answered, &send).await;
        if matches!(answered, Err(RegisterError::Unreachable(_))) && self.locator.relocate(member).await {
            answered = self.call_once(member, has_answered, &send).await;
        }
        answered.map_err(|why| match why {
            RegisterError::Refused(why) => why,
            RegisterError::Unreachable(url) => not_found(&url),
        })
    }

    async fn call_once<T, F: Future<Output = Result<T, Status>>>(
        &self,
        member: MemberId,
        has_answered: bool,
        send: &impl Fn(Client, pb::RegisterRequest) -> F,
    ) -> Result<T, RegisterError> {
        let url = self.locator.url_of(member);
        let url = url.ok_or_else(|| RegisterError::Refused(UNKNOWN_MEMBER.to_owned()))?;
        let unreachable = || RegisterError::Unreachable(url.clone());
        let call = async {
            let client = self.local.dial(&url).await.map_err(|_| unreachable())?;
            let reply = send(client, self.request_to(member, has_answered)).await;
            reply.map_err(|status| match refusal_kind(&status) {
                None | Some(RefusalKind::WrongAddress) => unreachable(),
                Some(kind) => {
                    self.note_refusal(member, kind, status.message());
                    RegisterError::Refused(status.message().to_owned())
                }
            })
        };
        tokio::time::timeout(self.local.timing().callback_timeout(), call).await.map_err(|_| unreachable())?
    }

    /// This node may become the leader, and must know its own new address then.
    async fn note_own_address(&self, member: MemberId, reached_at: &str) {
        match &self.local.config.advertise_url {
            Some(advertised) if advertised != reached_at => tracing::warn!(
                "ADVERTISE_URL is {advertised}, but member {member} does not find this node there and continues to use {reached_at} until it does"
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

    /// Records the boots that descend from the known ones.
    pub(super) async fn learn(
        &self,
        runs: impl IntoIterator<Item = (MemberId, BootRecord)>,
    ) -> io::Result<()> {
        let news =
            runs.into_iter().filter(|(member, last)| self.boots.classify(*member, last) == Verdict::Newer);
        // The address at which this node reaches a member is better than the member's own guess.
        let news = news
            .map(|(id, last)| (id, BootRecord { url: self.locator.url_of(id).unwrap_or(last.url), ..last }));
        let news = Vec::from_iter(news);
        if news.is_empty() {
            return Ok(());
        }
        self.change_boots(move |runs| runs.learn(news)).await
    }

    /// Changes the known boots on disk, and lets this node use the addresses for clients that came with them.
    pub(super) async fn change_boots(
        &self,
        change: impl FnOnce(&PeerBoots) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let runs = self.boots.clone();
        let addresses = self.consensus.addresses().clone();
        let job = move || change(&runs).map(|()| addresses.set_client_urls(runs.client_urls()));
        self.local.small_files.write(job).await
    }
}
