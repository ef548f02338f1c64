//! Joins a node with an empty data directory to a running cluster.
//!
//! The node asks the leader, which adds it as a learner in one of three slots:
//!
//! - The slot of its previous incarnation, whose disk was lost. The node keeps the name but becomes a new member,
//!   because it has forgotten its votes. It must respond at the old member's address, which proves that the old process
//!   is not running there, and the other voters alone must be a majority.
//! - The slot of a member that an operator has added by URL, or that belonged to an etcd cluster whose data was taken
//!   over (`takeover`).
//! - A new slot, if the node was started with `JOIN`. As in etcd, a port for members that verifies nobody gives none.
//!
//! The leader promotes the learner once it has caught up (`changes`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::config::Config;
use crate::health::Exit;
use bellwether_base::advice::RECOVER;
use bellwether_base::proto::peer::{self as pb, join_reply};
use bellwether_base::types::{ClusterId, Incarnation, MemberId, MemberName};
use bellwether_raft::types::{Member, PromotionPlan};
use bellwether_raft::view::{MemberView, View};

use crate::membership::bootstrap::initial_cluster::member_id;
use crate::membership::bootstrap::run::{Hellos, responded};
use crate::membership::changes::steps::{Cause, Step};
use crate::membership::changes::{Members, leads_as_voter};
use crate::membership::discovery::hello::LocalNode;

// ---- the newcomer's side

/// The result of a join request that was not refused.
pub(crate) enum JoinOutcome {
    Accepted(MemberId),
    Wait(String),
}

/// Sends a join request to the leader of `cluster`, which it finds through the members in `hellos`.
pub(crate) async fn ask(local: &LocalNode, cluster: ClusterId, hellos: &Hellos) -> Result<JoinOutcome, Exit> {
    let members = Vec::from_iter(
        responded(hellos).filter(|(_, it)| it.report.as_ref().is_some_and(|it| it.cluster == cluster)),
    );
    if let Some(why) = explain_quorum_loss(local, cluster, hellos) {
        return Ok(JoinOutcome::Wait(why));
    }
    // Prefer the leader's address. Any other member will do too, because it redirects to the leader.
    let leader = members.iter().find_map(|(_, it)| it.urls.iter().find(|(id, _)| Some(*id) == it.leader));
    let url = leader.map(|(_, url)| url).or(members.first().map(|(url, _)| *url));
    let Some(url) = url else { return Ok(JoinOutcome::Wait("waiting for the cluster to answer".to_owned())) };

    // The arbiter chooses a cluster that does not list this node only if this node may be new there.
    let mut listed = members.iter().flat_map(|(_, hello)| &hello.response.bootstrapped);
    let is_listed =
        listed.any(|bootstrapped| bootstrapped.members.iter().any(|(name, _)| *name == local.config.name));

    let reply = send_join_request(local, url, cluster, is_listed).await;
    Ok(match reply {
        Ok(join_reply::Result::Accepted(member)) => {
            tracing::warn!(
                "this directory is empty: {} joins cluster {cluster} as member {}, and receives the data from the leader",
                local.config.name,
                MemberId(member)
            );
            JoinOutcome::Accepted(MemberId(member))
        }
        Ok(join_reply::Result::LeaderUrl(leader)) => {
            JoinOutcome::Wait(format!("waiting for the leader at {leader} to accept this node"))
        }
        Ok(join_reply::Result::Wait(why)) => JoinOutcome::Wait(format!("waiting to join: {why}")),
        Ok(join_reply::Result::Refused(why)) => return Err(Exit::Failed(why)),
        Err(why) => JoinOutcome::Wait(format!("waiting for {url}: {why}")),
    })
}

/// Explains why no node can join, if so many data directories are empty that the cluster has lost its quorum.
fn explain_quorum_loss(local: &LocalNode, cluster: ClusterId, hellos: &Hellos) -> Option<String> {
    let hellos = || responded(hellos).map(|(_, hello)| hello);
    // A node of another cluster may have the name of a member.
    let responses = || {
        hellos().filter(|it| it.report.as_ref().is_none_or(|it| it.cluster == cluster)).map(|it| &it.response)
    };
    // A member that has not caught up yet lists no members, or outdated ones.
    let newest = hellos()
        .filter_map(|hello| Some((hello.committed, hello.response.bootstrapped.as_ref()?)))
        .filter(|(_, bootstrapped)| bootstrapped.cluster == cluster && !bootstrapped.members.is_empty())
        .max_by_key(|(committed, _)| *committed);
    let (_, bootstrapped) = newest?;

    let me = (local.config.name.clone(), local.identity.lock().incarnation);
    // A rejoined node is listed under both its old and its new incarnation.
    let is_lost = |name: &&MemberName| {
        let alive =
            responses().map(|response| (response.name.clone(), response.incarnation)).chain([me.clone()]);
        let namesakes = Vec::from_iter(alive.filter(|(alive, _)| alive == *name));
        !namesakes.is_empty() && !namesakes.iter().any(|it| bootstrapped.members.contains(it))
    };

    let names: BTreeSet<&MemberName> = bootstrapped.members.iter().map(|(name, _)| name).collect();
    let members = names.len();
    let lost = names.iter().copied().filter(is_lost).count();
    (members - lost < members / 2 + 1).then(|| {
        format!(
            "the data directories of {lost} of {members} nodes are empty: no majority remembers cluster {cluster}, so it cannot recover by itself. {RECOVER}"
        )
    })
}

async fn send_join_request(
    local: &LocalNode,
    url: &str,
    cluster: ClusterId,
    is_listed: bool,
) -> Result<join_reply::Result, String> {
    let departure = local.identity.lock().departure.clone();
    let request = pb::JoinRequest {
        cluster: cluster.0,
        me: Some(local.introduction()),
        url: local.config.own_url(),
        port: local.config.port.into(),
        is_new: !is_listed || local.config.may_be_new() || departure.is_some(),
        stays_learner: departure.is_some_and(|departure| departure.stays_learner),
        etcd_member: local.identity.lock().etcd.as_ref().map_or(0, |etcd| etcd.member),
    };
    let call = async {
        let mut client = local.dial(url).await.map_err(|error| error.to_string())?;
        let reply = client.join(request).await.map_err(|status| status.message().to_owned())?;
        reply.into_inner().result.ok_or_else(|| "the reply is unknown to this version".to_owned())
    };
    tokio::time::timeout(local.timing().callback_timeout(), call)
        .await
        .map_err(|_| "no answer in time".to_owned())?
}

// ---- the leader's side

fn wait(why: impl Into<String>) -> join_reply::Result {
    join_reply::Result::Wait(why.into())
}

fn refused(why: impl Into<String>) -> join_reply::Result {
    join_reply::Result::Refused(why.into())
}

/// A parsed join request.
struct JoiningNode {
    name: MemberName,
    incarnation: Incarnation,
    /// The candidate URLs of the node, best first.
    urls: Vec<String>,
    is_new: bool,
    stays_learner: bool,
    /// Its id in an etcd whose data the cluster has taken over, or 0.
    etcd_member: u64,
}

impl JoiningNode {
    /// `from` is the caller's IP address.
    fn parse(config: &Config, request: &pb::JoinRequest, from: Option<IpAddr>) -> Option<Self> {
        let me = request.me.as_ref()?;
        let host = |ip: IpAddr| if ip.is_ipv6() { format!("[{ip}]") } else { ip.to_string() };
        let guess = from.map(|ip| config.url(&host(ip), request.port));
        let advertised = Some(me.advertise.clone()).filter(|url| !url.is_empty());
        Some(Self {
            name: MemberName::parse(&me.name).ok()?,
            incarnation: Incarnation::from_slice(&me.incarnation).filter(|it| *it != Incarnation::NONE)?,
            urls: advertised.into_iter().chain(guess).chain([request.url.clone()]).collect(),
            is_new: request.is_new,
            stays_learner: request.stays_learner,
            etcd_member: request.etcd_member,
        })
    }

    fn member(&self, url: &str, promotion: PromotionPlan) -> Member {
        Member { name: self.name.clone(), url: url.to_owned(), incarnation: self.incarnation, promotion }
    }

    async fn responds_at(&self, local: &LocalNode, url: &str) -> bool {
        local.ask(url).await.is_some_and(|hello| hello.response.incarnation == self.incarnation)
    }
}

/// The entry that a joining node gets in the membership, and the learners that it replaces.
struct Slot {
    id: MemberId,
    member: Member,
    dropped: BTreeSet<MemberId>,
}

/// Handles a join request. An accepted node is a member from then on. `members` is `None` until this node has a
/// cluster.
pub(crate) async fn handle_join(
    members: Option<&Members>,
    request: pb::JoinRequest,
    from: Option<IpAddr>,
) -> pb::JoinReply {
    let added = match members {
        Some(members) => add_learner(members, &request, from).await,
        None => Err(wait("this node is starting")),
    };
    let result = added.map_or_else(|response| response, |accepted| join_reply::Result::Accepted(accepted.0));
    pb::JoinReply { result: Some(result) }
}

async fn add_learner(
    members: &Members,
    request: &pb::JoinRequest,
    from: Option<IpAddr>,
) -> Result<MemberId, join_reply::Result> {
    let Members { local, consensus, .. } = members;
    let joiner = JoiningNode::parse(&local.config, request, from);
    let joiner = joiner.ok_or_else(|| refused("malformed request"))?;
    let cluster = consensus.options().cluster;
    if request.cluster != cluster.0 {
        return Err(refused(format!("this is cluster {cluster}")));
    }

    let Ok(_change_guard) = members.changing.try_lock() else {
        return Err(wait("another change of the membership is in progress"));
    };
    // Authentication may have been turned on since this call arrived.
    members.require_open_to_members().map_err(|error| refused(error.to_string()))?;
    let view = consensus.view();
    if members.health.is_held() {
        return Err(wait("the cluster is in conflict with another one: see `bellwether doctor`"));
    }
    if view.leader != Some(consensus.me()) {
        return Err(match view.leading_member() {
            Some(leader) => join_reply::Result::LeaderUrl(leader.url.clone()),
            None => wait("the cluster has no leader"),
        });
    }

    // A retry of a request that was already accepted gets the same id.
    if let Some(known) = view.members.iter().find(|member| member.incarnation == joiner.incarnation) {
        return Ok(known.id);
    }
    if !view.membership_committed || view.joint || !leads_as_voter(consensus.me(), &view) {
        return Err(wait("a change of the membership is in progress"));
    }

    let Slot { id, member, dropped } = find_slot(local, cluster, &view, &joiner).await?;
    members.leader_transfer.writes.adopt_min_format().await.map_err(|why| wait(why.to_string()))?;
    tracing::warn!(
        "{} joins at {} as a learner (member {id}), and receives the data",
        member.name,
        member.url
    );
    let joined = members.take_step(Step::Set(id, member, dropped), Cause::Cluster).await;
    joined.map(|()| id).map_err(|why| wait(why.to_string()))
}

async fn find_slot(
    local: &LocalNode,
    cluster: ClusterId,
    view: &View,
    joiner: &JoiningNode,
) -> Result<Slot, join_reply::Result> {
    let id = member_id(cluster, &joiner.name, joiner.incarnation);

    // A node with a known name replaces its previous incarnation, and any learners left by earlier attempts.
    let same_name = || view.members.iter().filter(|member| member.name == joiner.name);
    let learners = || same_name().filter(|member| !member.voter);
    if let Some(old) = same_name().find(|member| member.voter).or_else(|| learners().next()) {
        let promotion = if old.voter { PromotionPlan::Replace(old.id) } else { old.promotion };
        if old.voter {
            check_quorum_without(view, old)?;
        }
        check_same_address(local, old, joiner).await?;
        let dropped = learners().map(|learner| learner.id).collect();
        return Ok(Slot { id, member: joiner.member(&old.url, promotion), dropped });
    }

    // Otherwise it may be a member that was added by URL, or taken over from etcd, and has not started yet.
    let dropped = BTreeSet::new();
    for awaited in view.members.iter().filter(|member| !member.has_started()) {
        // A member of etcd may start as a node of ours at another address.
        let moved = joiner.urls.iter().filter(|_| joiner.etcd_member == awaited.id.0);
        for url in std::iter::once(&awaited.url).chain(moved) {
            if joiner.responds_at(local, url).await {
                return Ok(Slot { id: awaited.id, member: joiner.member(url, awaited.promotion), dropped });
            }
        }
    }

    // Otherwise it needs a new slot.
    if !joiner.is_new {
        let names: Vec<&str> = view.members.iter().map(|member| member.name.as_str()).collect();
        return Err(refused(format!(
            "the cluster has no member {}; its members are {}. To add this node as a new member, start it with --join",
            joiner.name,
            names.join(", ")
        )));
    }
    if local.config.separates_clients() && !local.config.verifies_members() {
        return Err(wait(format!(
            "members here have no secret and no certificate, so an operator must first run `bellwether member add {}`",
            joiner.urls[0]
        )));
    }
    let promotion = if joiner.stays_learner { PromotionPlan::StayLearner } else { PromotionPlan::Promote };
    for url in &joiner.urls {
        if joiner.responds_at(local, url).await {
            return Ok(Slot { id, member: joiner.member(url, promotion), dropped });
        }
    }
    Err(wait(format!(
        "{} cannot reach {} at {}: set ADVERTISE_URL to the URL at which the other nodes reach this node, and check that it listens there",
        local.config.name,
        joiner.name,
        joiner.urls.join(" or ")
    )))
}

/// Refuses to replace a voter unless the other voters are a majority, because they must commit the change.
fn check_quorum_without(view: &View, old: &MemberView) -> Result<(), join_reply::Result> {
    let voters = view.voters().count();
    if voters > voters / 2 + 1 {
        return Ok(());
    }
    Err(refused(format!(
        "{} voters without {} are not a majority of {voters}, so the cluster cannot recover by itself. {RECOVER}",
        voters - 1,
        old.name
    )))
}

/// Checks that the joining node is the process at the address of its previous incarnation.
async fn check_same_address(
    local: &LocalNode,
    old: &MemberView,
    joiner: &JoiningNode,
) -> Result<(), join_reply::Result> {
    match local.ask(&old.url).await.map(|hello| hello.response) {
        Some(response) if response.incarnation == joiner.incarnation => Ok(()),
        Some(response) if response.incarnation == old.incarnation => Err(refused(format!(
            "{} is running at {}, and a second process must not use its name. Give this node another NODE_ID, or stop the other one first",
            old.name, old.url
        ))),
        Some(response) => Err(refused(format!(
            "{} has the address {}, but {} answers there with another directory: start {} at its own address",
            old.name, old.url, response.name, old.name
        ))),
        None => Err(wait(format!(
            "{} has the address {}, but nothing answers there: start it at that address",
            old.name, old.url
        ))),
    }
}
