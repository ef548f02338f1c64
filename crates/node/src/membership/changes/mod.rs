//! Membership changes, which the leader makes one at a time.
//!
//! An operator adds, removes, promotes and moves members ([`Members::change`]). A new member starts as a learner, which
//! does not count towards the quorum, so adding one cannot cause quorum loss. The leader promotes the learner once it
//! has caught up ([`Members::reconcile`]).

mod authorize;
pub(crate) mod join;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::health::{Health, not_leader};
use crate::leader_transfer::TransferInitiator;
use crate::leader_transfer::{LeaderTransfer, wait_until};
use crate::reads::Reads;
use crate::requests::Requests;
use crate::writes::formats::Versions;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::env::random;
use bellwether_base::error::{Error, Refusal, Result};
use bellwether_base::metrics::Metrics;
use bellwether_base::proto::log::Caller;
use bellwether_base::proto::peer::change_members_reply::Result as Outcome;
use bellwether_base::proto::peer::change_members_request::Change;
use bellwether_base::proto::peer::{self as pb, MemberAddress, NewMember, Unfit};
use bellwether_base::types::{Incarnation, LogIndex, MemberId, MemberName};
use bellwether_raft::network::connection::authority;
use bellwether_raft::network::progress::SnapshotProgress;
use bellwether_raft::types::{Member, PromotionPlan, decode_membership};
use bellwether_raft::view::{MemberView, View, first_http};
use bellwether_raft::{Consensus, ProposeError};
use bellwether_store::Store;

use crate::membership::changes::steps::{Cause, Step};
use crate::membership::discovery::hello::LocalNode;

/// The interval at which the leader checks for pending membership changes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The delay before a change is retried while there is no leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// A learner that lags by at most this many entries counts as caught up, because the rest arrives within a moment.
const MAX_CAUGHT_UP_LAG: u64 = 256;

/// A member that has not responded for this long may be permanently lost.
const LOST_AFTER: Duration = Duration::from_secs(300);

/// One member as this node knows it.
#[derive(Clone, Debug)]
pub struct MemberStatus {
    pub name: MemberName,
    pub id: MemberId,
    /// The address for other members.
    pub url: String,
    /// The addresses for clients. Empty as long as this node does not know them.
    pub client_urls: Vec<String>,
    pub voter: bool,
    /// It votes only when an operator promotes it.
    pub stays_learner: bool,
    /// False if an operator has added the member and it has never started. Its name is then a placeholder.
    pub has_started: bool,
    /// On the leader: the last entry known to be on that member's disk.
    pub matched: Option<LogIndex>,
    /// The measured RTT from this node. `None` for this node, and for a member that does not respond.
    pub round_trip: Option<Duration>,
    /// The snapshot that the member receives, as far as this node knows.
    pub snapshot: Option<SnapshotProgress>,
    /// The version that the member runs, or `None` if it has not reported one yet.
    pub version: Option<String>,
}

impl MemberStatus {
    fn new(id: MemberId, member: Member, voter: bool, client_urls: Vec<String>) -> Self {
        Self {
            name: member.name,
            id,
            url: member.url,
            client_urls,
            voter,
            stays_learner: !voter && member.promotion == PromotionPlan::StayLearner,
            has_started: member.incarnation != Incarnation::NONE,
            matched: None,
            round_trip: None,
            snapshot: None,
            version: None,
        }
    }

    /// The advertised client URL, or the peer URL if there is none.
    pub fn client_url(&self) -> &str {
        first_http(&self.client_urls).unwrap_or(&self.url)
    }
}

/// The result of a membership change.
#[derive(Clone, Debug)]
pub struct MembersChanged {
    /// The member that was changed.
    pub member: MemberId,
    pub members: Vec<MemberStatus>,
}

fn unfit(why: Unfit, text: impl Into<String>) -> Error {
    Error::Unfit(why, text.into())
}

/// The service that lists the members and changes them.
pub(crate) struct Members {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub leader_transfer: Arc<LeaderTransfer>,
    pub health: Arc<Health>,
    pub reads: Arc<Reads>,
    pub store: Store,
    pub versions: Arc<Versions>,
    pub metrics: Arc<Metrics>,
    pub requests: Arc<Requests>,
    /// Held during a change, on the leader.
    pub changing: tokio::sync::Mutex<()>,
}

impl Members {
    pub(crate) fn list(&self, view: &View) -> Vec<MemberStatus> {
        let version = |id: MemberId| match id == self.consensus.me() {
            true => Some(env!("CARGO_PKG_VERSION").to_owned()),
            false => self.versions.of(id).map(|version| version.name),
        };
        let status = |member: &MemberView| MemberStatus {
            matched: member.matched,
            round_trip: member.round_trip,
            snapshot: member.snapshot,
            version: version(member.id),
            ..MemberStatus::new(member.id, member.member(), member.voter, member.client_urls.clone())
        };
        view.members.iter().map(status).collect()
    }

    /// Asks the leader to change the membership, and retries until `timeout` while there is no leader.
    pub(crate) async fn change(
        self: &Arc<Self>,
        change: Change,
        caller: &Caller,
        timeout: Duration,
    ) -> Result<MembersChanged> {
        let deadline = Instant::now() + timeout;
        loop {
            let changed = tokio::time::timeout_at(deadline, self.ask_leader(change.clone(), caller)).await;
            match changed.map_err(|_| Error::Unknown { why: format!("no answer within {timeout:?}") })? {
                // Nothing was changed, so a retry is safe.
                Err(Error::NotLeader { .. } | Error::NoQuorum { .. })
                    if Instant::now() + RETRY_INTERVAL < deadline =>
                {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                changed => return changed,
            }
        }
    }

    async fn ask_leader(self: &Arc<Self>, change: Change, caller: &Caller) -> Result<MembersChanged> {
        let view = self.consensus.view();
        let leader = view.leading_member().ok_or_else(|| not_leader(&self.consensus))?;
        if leader.id != self.consensus.me() {
            return self.forward_to_leader(leader, change, caller).await;
        }
        let member = self.change_as_leader(change, caller.clone()).await?;
        Ok(MembersChanged { member, members: self.list(&self.consensus.view()) })
    }

    async fn change_as_leader(self: &Arc<Self>, change: Change, caller: Caller) -> Result<MemberId> {
        // A leader that is being removed first transfers leadership, and the new leader commits the removal. If the
        // transfer fails, this node removes itself.
        if change == Change::Remove(self.consensus.me().0) {
            self.authorize(&caller).await?;
            let timeout = self.local.config.request_timeout;
            if self.leader_transfer.move_leader(None, TransferInitiator::Cluster, timeout).await.is_ok() {
                return Err(not_leader(&self.consensus));
            }
        }

        // A separate task completes the change even if the caller is cancelled, so that it is not left half done.
        let members = self.clone();
        let changed = tokio::spawn(async move { members.change_locally(change, &caller).await }).await;
        changed.map_err(|error| Error::Unknown { why: error.to_string() })?
    }

    async fn forward_to_leader(
        &self,
        leader: &MemberView,
        change: Change,
        caller: &Caller,
    ) -> Result<MembersChanged> {
        let unknown = |why: String| Error::Unknown { why };
        let header = self.consensus.options().header_to(leader.id);
        let request = pb::ChangeMembersRequest {
            header: Some(header),
            change: Some(change),
            caller: Some(caller.clone()),
        };
        let client = self.local.dial(&leader.url).await;
        let mut client = client.map_err(|_| not_leader(&self.consensus))?;
        let reply = client.change_members(request).await.map_err(|status| unknown(status.to_string()))?;

        let reply = reply.into_inner();
        if reply.denied.is_some() {
            return Err(reply.denied().into());
        }
        match reply.result {
            Some(Outcome::Done(member)) => {
                let membership = decode_membership(&reply.membership.unwrap_or_default());
                let membership = membership.map_err(|error| unknown(error.to_string()))?;
                let voters: BTreeSet<u64> = membership.voter_ids().collect();
                let members = membership.nodes().map(|(id, member)| {
                    let client_urls = self.consensus.client_urls(MemberId(*id), &member.url);
                    MemberStatus::new(MemberId(*id), member.clone(), voters.contains(id), client_urls)
                });
                Ok(MembersChanged { member: MemberId(member), members: members.collect() })
            }
            Some(Outcome::Refused(refused)) if refused.why() == Unfit::NotLeader => {
                Err(not_leader(&self.consensus))
            }
            Some(Outcome::Refused(refused)) => Err(unfit(refused.why(), refused.text)),
            Some(Outcome::Unknown(why)) => Err(unknown(why)),
            None => Err(unknown("the reply is unknown to this version".to_owned())),
        }
    }

    /// Handles a change that another member has forwarded.
    pub(crate) async fn handle_forwarded_change(
        self: &Arc<Self>,
        request: pb::ChangeMembersRequest,
    ) -> pb::ChangeMembersReply {
        let Some(change) = request.change else { return refused(Unfit::NotLeader, String::new()) };
        let caller = request.caller.unwrap_or_default();
        let result = match self.change_as_leader(change, caller).await {
            Ok(member) => Outcome::Done(member.0),
            Err(Error::Unfit(why, text)) => return refused(why, text),
            Err(Error::Refused(Refusal::Unauthorized(why))) => {
                return pb::ChangeMembersReply {
                    denied: Some(why.into()),
                    ..refused(Unfit::NotCaughtUp, String::new())
                };
            }
            Err(Error::NotLeader { .. } | Error::NoQuorum { .. } | Error::ReadTimeout { .. }) => {
                return refused(Unfit::NotLeader, String::new());
            }
            Err(error) => Outcome::Unknown(error.to_string()),
        };
        let membership = self.consensus.membership_message();
        pb::ChangeMembersReply { result: Some(result), membership: Some(membership), denied: None }
    }

    async fn change_locally(&self, change: Change, caller: &Caller) -> Result<MemberId> {
        let _change_guard = self.changing.lock().await;
        self.authorize(caller).await?;

        let consensus = &self.consensus;
        let failed = |error: ProposeError| match error {
            ProposeError::NotLeader => not_leader(consensus),
            ProposeError::Refused(why, text) => unfit(why, text),
            ProposeError::Unknown(why) | ProposeError::Stopped(why) => Error::Unknown { why },
        };
        let view = self.complete_last_change().await.map_err(failed)?;

        let find = |id: u64| {
            view.member(MemberId(id))
                .ok_or_else(|| unfit(Unfit::MemberNotFound, format!("unknown member {}", MemberId(id))))
        };

        let (id, step) = match change {
            Change::Add(new) => {
                self.require_open_to_members()?;
                check_url_is_free(&view.members, &new.url, None)?;
                if new.replaces != 0 {
                    find(new.replaces)?;
                }
                let id = MemberId(u64::from_le_bytes(random::bytes()).max(1));
                let added = placeholder_member(&new)?;
                if added.promotion == PromotionPlan::StayLearner {
                    check_learner_limit(&view.members, self.local.config.max_learners)?;
                }
                (id, Step::Set(id, added, BTreeSet::new()))
            }
            Change::Move(MemberAddress { member, url }) => {
                let member = find(member)?;
                check_url_is_free(&view.members, &url, Some(member.id))?;
                let moved = Member { url, ..member.member() };
                (member.id, Step::Set(member.id, moved, BTreeSet::new()))
            }
            Change::Remove(id) => {
                let member = find(id)?;
                let step = match member.voter {
                    true => {
                        if !is_planted(Bug::RemovedBlindly) {
                            check_quorum_responds(consensus, None, Some(member.id)).await?;
                        }
                        Step::Voters { promoted: None, removed: Some(member.id) }
                    }
                    false => Step::DropLearner(member.id),
                };
                (member.id, step)
            }
            Change::Promote(id) => {
                let member = find(id)?;
                if member.voter || member.promotion != PromotionPlan::StayLearner {
                    return Err(unfit(Unfit::NotALearner, format!("{} is not a learner", member.name)));
                }
                if !is_caught_up(consensus, member) {
                    let why = format!("{} is not up to date, or does not answer", member.name);
                    return Err(unfit(Unfit::NotCaughtUp, why));
                }
                check_quorum_responds(consensus, Some(member.id), None).await?;
                (member.id, Step::Voters { promoted: Some(member.id), removed: None })
            }
        };

        let is_promotion = matches!(step, Step::Voters { promoted: Some(_), .. });
        self.take_step(step, Cause::Request).await.map_err(failed)?;
        if is_promotion {
            self.metrics.counts.promoted_learners.inc();
        }
        Ok(id)
    }

    /// On the leader: completes changes that a crash has interrupted, promotes learners that have caught up, and writes
    /// the new addresses of moved members to the membership.
    pub(crate) async fn reconcile(self: Arc<Self>) {
        let mut silent = SilentMembers::default();
        let mut ticks = self.consensus.ticks(POLL_INTERVAL);
        loop {
            ticks.tick().await;
            let view = self.consensus.view();
            let leads = leads_as_voter(self.consensus.me(), &view);
            if !leads || !view.membership_committed || self.health.is_draining() {
                silent = SilentMembers::default();
                continue;
            }
            if self.local.config.autopilot {
                silent.warn_about_lost(&self.consensus, &view);
            }
            self.leader_transfer.writes.leave_old_format().await;
            if let Err(why) = self.next_step().await {
                tracing::debug!("a change of the membership is not complete yet: {why}");
            }
        }
    }

    async fn next_step(&self) -> Result<(), ProposeError> {
        let Ok(_change_guard) = self.changing.try_lock() else { return Ok(()) };
        let consensus = &self.consensus;
        let view = self.complete_last_change().await?;

        let wants_to_vote = |member: &&MemberView| match member.promotion {
            PromotionPlan::StayLearner => self.local.config.autopilot && member.has_started(),
            PromotionPlan::Promote | PromotionPlan::Replace(_) => true,
        };
        let learners = view.members.iter().filter(|member| !member.voter);
        let Some(ready) = learners.filter(wants_to_vote).find(|learner| is_caught_up(consensus, learner))
        else {
            for (id, moved) in consensus.moved_members() {
                self.take_step(Step::Set(id, moved, BTreeSet::new()), Cause::Cluster).await?;
            }
            return Ok(());
        };

        let replaced = match ready.promotion {
            PromotionPlan::Replace(old) => view.member(old).filter(|old| old.voter),
            PromotionPlan::StayLearner | PromotionPlan::Promote => None,
        };
        if replaced.is_some_and(|old| old.id == consensus.me())
            && self
                .leader_transfer
                .move_leader(None, TransferInitiator::Cluster, consensus.timing().plus_rtts(POLL_INTERVAL, 3))
                .await
                .is_ok()
        {
            // The new leader continues the replacement.
            return Ok(());
        }

        if check_quorum_responds(consensus, Some(ready.id), replaced.map(|old| old.id)).await.is_err() {
            return Ok(());
        }

        let step = Step::Voters { promoted: Some(ready.id), removed: replaced.map(|old| old.id) };
        self.take_step(step, Cause::Cluster).await?;
        let place = replaced.map(|old| format!(", and replaces member {}", old.id)).unwrap_or_default();
        consensus.log_event(&format!("{} is a voter now, as member {}{place}", ready.name, ready.id));
        Ok(())
    }

    /// Waits until the last change is committed, and leaves a joint configuration that a crash has left behind. Returns
    /// the resulting view if this node may make the next change.
    async fn complete_last_change(&self) -> Result<View, ProposeError> {
        let consensus = &self.consensus;
        let leading = || Some(consensus.view()).filter(|view| leads_as_voter(consensus.me(), view));
        leading().ok_or(ProposeError::NotLeader)?;

        let prompt = consensus.timing().catch_up_timeout();
        wait_until(Instant::now() + prompt, || consensus.view().membership_committed).await;

        if consensus.view().joint {
            self.take_step(Step::Complete, Cause::Cluster).await?;
            tracing::warn!("completed an interrupted change of the membership");
            // It may have removed this node.
            wait_until(Instant::now() + prompt, || !consensus.view().joint).await;
        }
        leading().filter(|view| !view.joint).ok_or(ProposeError::NotLeader)
    }
}

fn refused(why: Unfit, text: String) -> pb::ChangeMembersReply {
    let refused = pb::MembersRefused { why: why.into(), text };
    pb::ChangeMembersReply { result: Some(Outcome::Refused(refused)), membership: None, denied: None }
}

/// A leader that has removed itself may change nothing more: openraft forbids it.
pub(crate) fn leads_as_voter(me: MemberId, view: &View) -> bool {
    view.engine_leads && view.leader == Some(me) && view.member(me).is_some_and(|me| me.voter)
}

/// A placeholder for a member that has not started yet. The node supplies its real name when it joins.
pub(crate) fn placeholder_member(new: &NewMember) -> Result<Member> {
    let address = new.url.split("://").last().unwrap_or_default();
    let name = address.replace(|c: char| !c.is_ascii_alphanumeric() && c != '.' && c != '-', "-");
    Ok(Member {
        name: MemberName::parse(&name).map_err(Error::Invalid)?,
        url: new.url.clone(),
        incarnation: Incarnation::NONE,
        promotion: match (new.replaces, new.stays_learner) {
            (0, true) => PromotionPlan::StayLearner,
            (0, false) => PromotionPlan::Promote,
            (old, _) => PromotionPlan::Replace(MemberId(old)),
        },
    })
}

/// Two URLs with the same host and port are the same node.
fn check_url_is_free(members: &[MemberView], url: &str, except: Option<MemberId>) -> Result<()> {
    let is_there =
        |member: &&MemberView| authority(&member.url) == authority(url) && Some(member.id) != except;
    match members.iter().find(is_there) {
        Some(member) => Err(unfit(Unfit::UrlTaken, format!("{} already has the URL {url}", member.name))),
        None => Ok(()),
    }
}

/// Refuses another learner at the limit of `MAX_LEARNERS`.
fn check_learner_limit(members: &[MemberView], limit: Option<usize>) -> Result<()> {
    let learners = members
        .iter()
        .filter(|member| !member.voter && member.promotion == PromotionPlan::StayLearner)
        .count();
    if limit.is_none_or(|limit| learners < limit) {
        return Ok(());
    }
    let why = format!(
        "the cluster has {learners} learners already: promote or remove one, or raise BELLWETHER_MAX_LEARNERS"
    );
    Err(unfit(Unfit::TooManyLearners, why))
}

fn is_responsive(consensus: &Consensus, member: &MemberView) -> bool {
    member.id == consensus.me() || member.answered_within(consensus.timing().lease())
}

/// Refuses a change that could not be committed, because too few of the resulting voters respond. Only responses after
/// this call count, because a voter may have died since its last one.
async fn check_quorum_responds(
    consensus: &Consensus,
    added: Option<MemberId>,
    removed: Option<MemberId>,
) -> Result<()> {
    let asked = Instant::now();
    let count = || {
        let view = consensus.view();
        let votes =
            |member: &&MemberView| (member.voter || Some(member.id) == added) && Some(member.id) != removed;
        let voters = view.members.iter().filter(votes);
        // The receiver of a snapshot answers heartbeats, but acknowledges no entry until it has installed it.
        let acknowledges =
            |voter: &MemberView| voter.snapshot.is_none() && voter.answered_within(asked.elapsed());
        let is_responsive = |voter: &&MemberView| voter.id == consensus.me() || acknowledges(voter);
        (voters.clone().count(), voters.filter(is_responsive).count())
    };
    let is_enough = |(all, answering): (usize, usize)| answering > all / 2;

    if wait_until(asked + consensus.timing().catch_up_timeout(), || is_enough(count())).await {
        return Ok(());
    }

    let (all, answering) = count();
    if all == 0 {
        return Err(unfit(Unfit::LastVoter, "the last voter cannot be removed: all data would be lost"));
    }
    let why = format!("only {answering} of the {all} remaining voters would answer, which is not a majority");
    Err(unfit(Unfit::QuorumAtRisk, why))
}

fn is_caught_up(consensus: &Consensus, learner: &MemberView) -> bool {
    let due = learner.due.unwrap_or_default();
    is_responsive(consensus, learner)
        && learner.matched.is_some_and(|matched| matched + MAX_CAUGHT_UP_LAG >= due)
}

/// The members that do not respond to this leader, each with the start of its silence and whether that was logged.
#[derive(Default)]
struct SilentMembers(BTreeMap<MemberId, (Instant, bool)>);

impl SilentMembers {
    /// Returns the members of `silent` that have been silent for [`LOST_AFTER`], each only once.
    fn newly_lost(&mut self, silent: &BTreeSet<MemberId>) -> Vec<MemberId> {
        self.0.retain(|id, _| silent.contains(id));
        let mut lost = Vec::new();
        for id in silent {
            let (since, is_logged) = self.0.entry(*id).or_insert((Instant::now(), false));
            if since.elapsed() >= LOST_AFTER && !std::mem::replace(is_logged, true) {
                lost.push(*id);
            }
        }
        lost
    }

    /// Logs advice once for each member that seems lost. Only an operator removes a member.
    fn warn_about_lost(&mut self, consensus: &Consensus, view: &View) {
        let silent =
            view.members.iter().filter(|member| member.has_started() && !is_responsive(consensus, member));
        let silent: BTreeSet<MemberId> = silent.map(|member| member.id).collect();
        for id in self.newly_lost(&silent) {
            let Some(MemberView { name, .. }) = view.member(id) else { continue };
            tracing::warn!(
                "{name} has not answered for {} minutes. If it is lost permanently, run `bellwether member replace {name} URL` or `bellwether member remove {name}`",
                LOST_AFTER.as_secs() / 60
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_and_port_belong_to_one_member() {
        let members = [MemberView { url: "http://a:1".to_owned(), ..MemberView::default() }];
        for taken in ["http://a:1", "http://a:1/", "https://a:1"] {
            let refused = check_url_is_free(&members, taken, None);
            assert!(matches!(refused, Err(Error::Unfit(Unfit::UrlTaken, _))), "{taken}: {refused:?}");
            assert_eq!(
                check_url_is_free(&members, taken, Some(members[0].id)),
                Ok(()),
                "it stays where it is"
            );
        }
        assert_eq!(check_url_is_free(&members, "http://a:2", None), Ok(()));
    }

    #[test]
    fn only_learners_count_towards_their_limit() {
        let member = |voter, promotion| MemberView { voter, promotion, ..MemberView::default() };
        let members = [
            member(true, PromotionPlan::StayLearner),
            member(false, PromotionPlan::Promote),
            member(false, PromotionPlan::StayLearner),
        ];
        for (limit, allowed) in [(None, true), (Some(2), true), (Some(1), false), (Some(0), false)] {
            assert_eq!(check_learner_limit(&members, limit).is_ok(), allowed, "{limit:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_is_reported_lost_once_and_only_after_a_long_silence() {
        let (mut members, silent) = (SilentMembers::default(), BTreeSet::from([MemberId(2)]));
        assert_eq!(members.newly_lost(&silent), []);
        tokio::time::advance(LOST_AFTER / 2).await;
        assert_eq!(members.newly_lost(&BTreeSet::new()), [], "it is back");
        assert_eq!(members.newly_lost(&silent), []);
        tokio::time::advance(LOST_AFTER - Duration::from_secs(1)).await;
        assert_eq!(members.newly_lost(&silent), []);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(members.newly_lost(&silent), [MemberId(2)]);
        assert_eq!(members.newly_lost(&silent), [], "it is reported only once");
    }
}
