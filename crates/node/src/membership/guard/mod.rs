//! Connects the [`Arbiter`] to the network, the directory and the clients. It collects the evidence for each round
//! and carries out the decision, but decides nothing.
//!
//! A member starts with two gates closed. The one for clients is in [`Health`], and the one for members is
//! [`Guard::cleared`]. A decision closes a gate before it is published, and opens one only after it is on disk.

mod conflicts;
pub(crate) mod evidence;
mod inbox;
mod rounds;
mod samples;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use bellwether_base::advice::{CHOOSE_A_HISTORY, MOVE_ASIDE};
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::data::Departure;
use bellwether_base::proto::log::Membership as MembershipMessage;
use bellwether_base::proto::peer as pb;
use bellwether_base::types::{ClusterId, LogIndex, MemberId};
use bellwether_doctor::{Conflict, StaleSettings};
use bellwether_raft::Consensus;
use bellwether_raft::election::Condition;
use bellwether_raft::view::first_http;
use bellwether_store::Store;
use bellwether_wal::Log;

use self::conflicts::Conflicts;
use self::inbox::Inbox;
use self::rounds::Confirmed;
use super::arbiter::{Action, Arbiter, Decision, Link, Report, State};
use super::boots::{BootRecord, PeerBoots};
use super::directory::identity::{Identity, Membership};
use super::directory::removed;
use super::directory::small_files::SmallFiles;
use super::discovery::addresses::SenderAddress;
use super::discovery::hello::{LocalNode, membership};
use super::discovery::roster::Roster;
use crate::health::{Exit, Gate, Health};

/// The pause between two rounds, and after a round that has changed something, to which other nodes now react.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
/// The time in which the reply to an operator's choice leaves this node, before it closes its ports.
const REPLY_GRACE_PERIOD: Duration = Duration::from_millis(200);

pub(crate) struct Guard {
    local: Arc<LocalNode>,
    log: Log,
    log_reads: SmallFiles,
    store: Store,
    /// A copy of the ids, because the identity loses them when this node leaves its cluster, which a round may outlast.
    ids: OnceLock<(ClusterId, MemberId)>,
    health: Arc<Health>,
    pub boots: Arc<PeerBoots>,
    /// The index of the last log entry at the start.
    pub log_end: LogIndex,
    arbiter: Mutex<Arbiter>,
    /// Held from a decision until it is carried out.
    deciding: tokio::sync::Mutex<()>,
    conflicts: Mutex<Conflicts>,
    pub stale_settings: Mutex<Option<StaleSettings>>,
    inbox: Mutex<Inbox>,
    news: Notify,
    is_cleared: watch::Sender<bool>,
}

impl Guard {
    pub(crate) fn new(
        local: Arc<LocalNode>,
        log: Log,
        store: Store,
        health: Arc<Health>,
    ) -> io::Result<Self> {
        let record = local.identity.lock().record.clone();
        let last = log.last_id().max(store.applied().last);
        Ok(Self {
            boots: Arc::new(PeerBoots::load(local.disk.clone())?),
            log_end: last.map_or(0, |last| last.index),
            arbiter: Mutex::new(Arbiter::new(record)),
            deciding: tokio::sync::Mutex::default(),
            conflicts: Mutex::default(),
            stale_settings: Mutex::default(),
            inbox: Mutex::default(),
            news: Notify::new(),
            is_cleared: watch::Sender::new(false),
            log_reads: local.small_files.separate(),
            ids: local.identity.lock().member_ids().map_or_else(OnceLock::new, OnceLock::from),
            local: local.clone(),
            log,
            store,
            health,
        })
    }

    fn ids(&self) -> (ClusterId, MemberId) {
        *self.ids.get().expect("only a member compares itself with its peers")
    }

    // ---- evidence

    /// The reply to another node's hello. `consensus` is `None` while this node takes no part in it.
    ///
    /// A node that is about to set its data aside gives none, because nobody must count on that data.
    pub(crate) async fn handle_hello(
        &self,
        consensus: Option<&Consensus>,
        request: &pb::HelloRequest,
    ) -> Option<pb::HelloReply> {
        let cluster = request.header.as_ref().map(|header| ClusterId(header.cluster));
        let overlap = match &request.sample {
            Some(sample) if cluster == self.ids.get().map(|ids| ids.0) => self.compare(sample).await,
            _ => pb::report::Overlap::SameHistory,
        };

        let mut reply = self.hello_reply(consensus);
        if let Some(report) = &mut reply.report {
            report.set_overlap(overlap);
        }
        (!self.local.identity.lock().is_departing()).then_some(reply)
    }

    fn hello_reply(&self, consensus: Option<&Consensus>) -> pb::HelloReply {
        let reply = self.local.hello_reply(consensus);
        if !reply.begun {
            return reply;
        }

        let identity = self.local.identity.lock().clone();
        let (run, ancestors, restore) = (identity.run, identity.ancestors().to_vec(), identity.restore);
        let own = BootRecord { run, ancestors, log_end: Some(self.log_end), ..BootRecord::default() };
        let mut boots = self.boots.all();
        boots.insert(MemberId(reply.member), own);

        // The state comes first: if it says that this node is held, the contents are final.
        let stance = self.arbiter.lock().stance().clone();
        let applied = self.store.applied().membership;
        let report = pb::Report {
            client_url: first_http(&self.local.config.listeners.client_urls).cloned().unwrap_or_default(),
            membership_index: applied.at.map_or(0, |at| at.index),
            boots: boots.into_iter().map(|(member, boot)| boot.into_message(member)).collect(),
            ..evidence::encode(&evidence::contents(&self.store, &self.log, restore), &stance)
        };
        let stored = applied
            .at
            .filter(|_| consensus.is_none())
            .and_then(|_| MembershipMessage::decode(applied.bytes).ok());
        pb::HelloReply { report: Some(report), membership: stored.or(reply.membership.clone()), ..reply }
    }

    /// `None` if this node has left its cluster.
    fn own_report(&self, consensus: Option<&Consensus>) -> Option<Report> {
        let reply = Some(self.hello_reply(consensus)).filter(|reply| reply.begun)?;
        let report = evidence::decode(&self.local.config.own_url(), &reply);
        Some(report.expect("a node can read its own report"))
    }

    /// Notes a message from a node that is not a member, as far as this node knows.
    pub(crate) fn note_stranger(&self, header: &pb::Header, ip: Option<IpAddr>, is_in_its_settings: bool) {
        let in_settings_of = is_in_its_settings.then_some(MemberId(header.from));
        for url in (SenderAddress { url: header.url.clone(), ip }).urls() {
            if self.inbox.lock().note_call(url, MemberId(header.to), in_settings_of) {
                self.news.notify_one();
            }
        }
    }

    /// Notes that a member has started with a log that ends at this index. If it lacks applied entries and no leader
    /// is there to send them, it may elect one without them, so this node responds to no new call until the next
    /// decision.
    pub(crate) fn note_start(&self, consensus: &Consensus, log_end: LogIndex) {
        let applied = self.store.applied().last.map_or(0, |last| last.index);
        if log_end < applied && consensus.leader().is_none() {
            self.demand_round(&mut self.inbox.lock());
        }
    }

    fn demand_round(&self, inbox: &mut Inbox) {
        inbox.demands += 1;
        self.is_cleared.send_replace(false);
        self.news.notify_one();
    }

    pub(crate) fn callers(&self) -> BTreeMap<String, Link> {
        self.inbox.lock().callers()
    }

    /// Notes that a member takes this node for a copy. This node responds to no new call until the arbiter has decided.
    pub(crate) fn note_refusal(&self, member: MemberId, why: &str) {
        // The advice depends on that decision.
        let why = why.strip_suffix(MOVE_ASIDE).map_or(why, |why| why.trim_end_matches(['.', ' ']));
        let mut inbox = self.inbox.lock();
        if inbox.refusals.insert(member, why.to_owned()).is_none() {
            self.demand_round(&mut inbox);
        }
    }

    // ---- results

    /// Returns when this node may talk to the other members.
    pub(crate) async fn cleared(&self) {
        let cleared = self.is_cleared.subscribe().wait_for(|is_cleared| *is_cleared).await.map(drop);
        cleared.expect("the guard has the sender");
    }

    pub(crate) fn conflict(&self) -> Option<Conflict> {
        let is_departing = self.local.identity.lock().is_departing();
        self.conflicts.lock().present.clone().filter(|_| !is_departing)
    }

    /// The addresses in `PEERS` or `JOIN`, if this node was restored and none of them has ever joined it.
    pub(crate) fn absent_peers(&self) -> Vec<String> {
        let is_restored = self.local.identity.lock().restore.is_some_and(|restore| restore.revision > 0);
        let has_grown = self.store.applied().membership.at.is_some_and(|at| at.index > 0);
        let config = &self.local.config;
        let expects_them = !config.joins || !Roster::is_managed(config);
        if is_restored && !has_grown && expects_them { config.peers.clone() } else { Vec::new() }
    }

    /// Opens both gates for a node that has just bootstrapped or joined its cluster.
    pub(crate) fn note_new_cluster(&self) {
        let ids = self.local.identity.lock().member_ids().expect("it has a cluster");
        assert_eq!(*self.ids.get_or_init(|| ids), ids, "a boot has one cluster");
        self.arbiter.lock().on_new_cluster(Instant::now());
        self.health.set_gate(Gate::Open);
        self.is_cleared.send_replace(true);
    }

    /// Returns when this node may start consensus, which is at once unless it is fenced.
    pub(crate) async fn until_unfenced(&self) -> Result<(), Exit> {
        while self.arbiter.lock().record().fence.is_some() {
            let (is_changing, _) = self.decide(None).await?;
            if self.arbiter.lock().record().fence.is_some() {
                self.pause(is_changing).await;
            }
        }
        Ok(())
    }

    /// Runs until this node must stop or start again.
    pub(crate) async fn watch(&self, consensus: &Consensus) -> Exit {
        let mut confirmed = Confirmed::new();
        loop {
            let is_quiet = *self.is_cleared.borrow()
                && self.health.is_open()
                && self.conflict().is_none()
                && consensus.leader().is_some();
            // While a voter is down, a silent address may be another name for it.
            let roster = Roster { me: consensus.me(), membership: membership(consensus) };
            let all_respond = || {
                let mut others = roster
                    .membership
                    .configs
                    .iter()
                    .flat_map(|set| &set.voters)
                    .map(|id| MemberId(*id))
                    .filter(|id| *id != roster.me);
                !others.any(|id| rounds::is_failing(consensus, id))
            };
            let was_complete = self.health.is_open() && all_respond();

            let mut is_changing = false;
            if !is_quiet || self.has_news(consensus, &confirmed).await {
                match self.decide(Some(consensus)).await {
                    Ok(result) => (is_changing, confirmed) = result,
                    Err(exit) => return exit,
                }
            }
            if was_complete && all_respond() {
                *self.stale_settings.lock() = roster.compare(&self.local.config, &confirmed);
            }
            consensus.set_condition(Condition::Held, self.health.is_held());
            self.save_evidence(consensus);
            self.pause(is_changing).await;
        }
    }

    async fn pause(&self, is_changing: bool) {
        tokio::time::sleep(SHORT_INTERVAL).await;
        if !is_changing {
            let _ = tokio::time::timeout(POLL_INTERVAL - SHORT_INTERVAL, self.news.notified()).await;
        }
    }

    /// Persists the applied index of an unreachable member, because it may return with an older copy after this node
    /// has restarted.
    fn save_evidence(&self, consensus: &Consensus) {
        let mut members = consensus.view().members.into_iter();
        let is_due = members.any(|it| rounds::is_failing(consensus, it.id) && self.boots.has_unsaved(it.id));
        // A disk that hangs must neither stop this loop nor pile up jobs.
        if is_due && self.local.small_files.stalled_for().is_zero() {
            let local = self.local.clone();
            let boots = self.boots.clone();
            tokio::spawn(async move {
                if let Err(error) = local.small_files.write(move || boots.save()).await {
                    tracing::warn!(%error, "cannot record how far the other members have come");
                }
            });
        }
    }

    /// Runs one round. Returns whether the next one should follow soon.
    async fn decide(&self, consensus: Option<&Consensus>) -> Result<(bool, Confirmed), Exit> {
        const SAVING: &str = "this node has found a conflict, and waits for its disk to record it";
        let demands = self.inbox.lock().demands;
        let (mut round, confirmed) = self.round(consensus).await;
        let _deciding = self.deciding.lock().await;
        if self.local.identity.lock().is_departing() {
            tokio::time::sleep(REPLY_GRACE_PERIOD).await;
            return Err(Exit::StartAfresh);
        }

        let Some(me) = self.own_report(consensus) else { return Ok((false, confirmed)) };

        // The arbiter works on a copy, so that peers see the decision only when it holds.
        round.refusals = self.inbox.lock().refusals.clone();
        let before = self.arbiter.lock().clone();
        let mut arbiter = before.clone();
        let Decision { action, conflict } = arbiter.on_round(Instant::now(), &me, &round);

        let closed =
            (action != Action::Serve).then(|| gate_for(&action, conflict.as_ref(), arbiter.stance().state));
        if arbiter.record() != before.record() && !is_planted(Bug::RefusalForgotten) {
            // The gate closes at once, but shows its reason only when a crash can no longer undo the decision.
            match &closed {
                Some(Gate::Held(_)) => self.health.set_gate(Gate::Held(SAVING.to_owned())),
                Some(gate) => self.health.set_gate(gate.clone()),
                None => {}
            }
            // A fenced boot never replays its log, so the database must have the newest users.
            if let Some(consensus) = consensus.filter(|_| action == Action::Fence) {
                consensus.flush().await.map_err(Exit::failed)?;
            }
            let record = arbiter.record().clone();
            let saved = self.save(move |identity| identity.record = record).await;
            for witness in arbiter.record().fence.iter().flat_map(|fence| &fence.witnesses) {
                tracing::error!("This node takes no part in consensus, because {}", witness.why);
            }
            saved.map_err(Exit::failed)?;
        }
        if let Some(gate) = closed {
            self.health.set_gate(gate);
        }
        let is_changing = action == Action::Wait || arbiter.stance() != before.stance();
        *self.arbiter.lock() = arbiter;
        self.conflicts.lock().update(me.name.as_str(), conflict);

        assert!(action == Action::Serve || !self.health.is_open(), "peers count on a published decision");
        match action {
            Action::Serve | Action::Hold => {
                if action == Action::Serve {
                    self.health.set_gate(Gate::Open);
                }
                let inbox = self.inbox.lock();
                self.is_cleared.send_replace(inbox.demands == demands);
            }
            // The engine has open streams, which only a restart reliably closes.
            Action::Fence if consensus.is_some() => return Err(Exit::StartAfresh),
            Action::Wait | Action::Fence => {}
            Action::Depart(departure) => return Err(self.depart(departure).await),
            Action::Refuse(why) => return Err(self.refuse(format!("{why}. {MOVE_ASIDE}")).await),
            Action::Remove => return Err(self.remove().await),
        }
        Ok((is_changing, confirmed))
    }

    async fn save(&self, change: impl FnOnce(&mut Identity) + Send + 'static) -> io::Result<()> {
        let local = self.local.clone();
        self.local.small_files.write(move || local.change_identity(change)).await
    }

    async fn depart(&self, departure: Departure) -> Exit {
        let urls = departure.urls.join(" and ");
        let saved = self.save(|identity| identity.departure = Some(departure)).await;
        tracing::warn!(
            "The cluster at {urls} has all data that this node has. This node leaves its own cluster, and joins that one"
        );
        saved.map_or_else(Exit::failed, |()| Exit::StartAfresh)
    }

    async fn refuse(&self, why: String) -> Exit {
        let refusal = why.clone();
        if !is_planted(Bug::RefusalForgotten)
            && let Err(error) = self.save(|identity| identity.refusal = Some(refusal)).await
        {
            tracing::error!(%error, "cannot record that this directory was refused: do not start the node again");
        }
        Exit::Failed(why)
    }

    async fn remove(&self) -> Exit {
        let (cluster, member) = self.ids();
        let saved = self.save(move |identity| {
            identity.membership = Membership::Removed { cluster, member };
            identity.record = Default::default();
        });
        let why = removed(&self.local.config.name, cluster, member);
        saved.await.map_or_else(Exit::failed, |()| Exit::Failed(why))
    }

    // ---- an operator's choice

    /// Keeps the data of the node `keep`, as [`Arbiter::on_choice`] describes. Returns whether this node departs.
    pub(crate) async fn resolve(
        &self,
        consensus: Option<&Consensus>,
        keep: &str,
        recovers: bool,
    ) -> Result<bool> {
        let no_conflict = || Error::Invalid("this node knows of no conflict".to_owned());
        self.ids.get().ok_or_else(no_conflict)?;
        let (round, _) = self.round(consensus).await;
        let _deciding = self.deciding.lock().await;
        if self.local.identity.lock().is_departing() {
            return Err(Error::Invalid("this node already sets its data aside".to_owned()));
        }

        // The operator has the choice from another node, which may have noticed a change before this one.
        let me = self.own_report(consensus).ok_or_else(no_conflict)?;
        let mut arbiter = self.arbiter.lock().clone();
        let newest = arbiter.clone().on_round(Instant::now(), &me, &round).conflict;
        let conflict = self.conflicts.lock().about(keep, newest).ok_or_else(no_conflict)?;
        let departure = arbiter.on_choice(&me, &round, &conflict, keep, recovers);
        let departure = departure.map_err(Error::Invalid)?;
        let departs = departure.is_some();
        if departs {
            self.health.set_gate(Gate::Held("this node sets its data aside, and starts again".to_owned()));
        }

        let record = arbiter.record().clone();
        let saved = self.save(|identity| {
            identity.record = record;
            identity.departure = departure;
        });
        saved.await.map_err(|error| Error::Unknown { why: error.to_string() })?;
        *self.arbiter.lock() = arbiter;
        self.news.notify_one();
        Ok(departs)
    }
}

/// The gate for clients after any decision but [`Action::Serve`].
fn gate_for(action: &Action, conflict: Option<&Conflict>, state: State) -> Gate {
    let Some(conflict) = conflict.filter(|_| *action != Action::Wait) else { return Gate::Checking };
    let loss = match state {
        State::LeftBehind => " This node probably has acknowledged writes that are missing in the cluster.",
        _ => "",
    };
    Gate::Held(format!("{}: {conflict}.{loss} {CHOOSE_A_HISTORY}", conflict.cause()))
}
