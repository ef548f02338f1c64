//! Joins a node with an empty data directory to a running cluster.
//!
//! It asks the leader, which lets it in as a learner, in one of three places:
//!
//! - that of its former self, whose disk was lost: under the old name it is a new member, for it must
//!   not vote as if it remembered. It has to answer at the old self's address, so that nobody else can
//!   be alive there, and the other voters alone must be a majority;
//! - that of a member which an operator has added by its address, or which an etcd had whose data the cluster
//!   has taken over (`takeover`);
//! - a new one, if it was started to join (`JOIN`).
//!
//! Once the learner has everything, the leader lets it vote (`changes`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::config::Config;
use crate::health::Exit;
use bellwether_base::advice::RECOVER;
use bellwether_base::proto::peer::{self as pb, join_reply};
use bellwether_base::types::{ClusterId, Incarnation, MemberId, MemberName};
use bellwether_raft::types::{Aim, Member};
use bellwether_raft::view::{MemberView, View};

use crate::membership::bootstrap::founding::member_id;
use crate::membership::bootstrap::run::{Hellos, heard};
use crate::membership::changes::steps::{Cause, Step};
use crate::membership::changes::{Members, leads_as_voter};
use crate::membership::discovery::hello::{Hello, LocalNode};

// ---- the newcomer's side

/// What came of asking.
pub enum Asked {
    Accepted(MemberId),
    Wait(String),
}

/// Asks the leader of `cluster`, starting with a member that said it has begun.
pub async fn ask(local: &LocalNode, cluster: ClusterId, hellos: &Hellos) -> Result<Asked, Exit> {
    let begun = |hello: &&Hello| hello.answer.begun.as_ref().is_some_and(|begun| begun.cluster == cluster);
    let members = heard(hellos).filter(|(_, hello)| begun(hello));
    if let Some(why) = too_much_was_lost(local, cluster, hellos) {
        return Ok(Asked::Wait(why));
    }
    // The leader's address as the members know it; else any of them will say.
    let (mut url, mut leader_known) = (None, false);
    for (member_url, hello) in members {
        let leader = hello.leader.and_then(|leader| hello.urls.iter().find(|(id, _)| *id == leader));
        url = url.or(Some(member_url.clone()));
        if let (Some((_, leader_url)), false) = (leader, leader_known) {
            (url, leader_known) = (Some(leader_url.clone()), true);
        }
    }
    let Some(url) = url else { return Ok(Asked::Wait("waiting for the cluster to answer".to_owned())) };
    // The arbiter chooses a cluster that does not list this node only if this node may be new there.
    let mut listed =
        heard(hellos).filter(|(_, hello)| begun(hello)).flat_map(|(_, hello)| &hello.answer.begun);
    let is_listed = listed.any(|begun| begun.members.iter().any(|(name, _)| *name == local.config.name));
    let reply = ask_member(local, &url, cluster, is_listed).await;
    Ok(match reply {
        Ok(join_reply::Result::Accepted(member)) => {
            tracing::warn!(
                "this directory is empty: {} joins cluster {cluster} as member {}, and receives the data from the leader",
                local.config.name,
                MemberId(member)
            );
            Asked::Accepted(MemberId(member))
        }
        Ok(join_reply::Result::LeaderUrl(leader)) => {
            Asked::Wait(format!("waiting for the leader at {leader} to accept this node"))
        }
        Ok(join_reply::Result::Wait(why)) => Asked::Wait(format!("waiting to join: {why}")),
        Ok(join_reply::Result::Refused(why)) => return Err(Exit::Failed(why)),
        Err(why) => Asked::Wait(format!("waiting for {url}: {why}")),
    })
}

/// When so many directories are empty that no majority remembers the cluster, nobody can
/// let anybody in.
fn too_much_was_lost(local: &LocalNode, cluster: ClusterId, hellos: &Hellos) -> Option<String> {
    let hellos = || heard(hellos).map(|(_, hello)| hello);
    let answers = || hellos().map(|hello| &hello.answer);
    // A member that was not filled yet names nobody, or those of long ago.
    let newest = hellos()
        .filter_map(|hello| Some((hello.committed, hello.answer.begun.as_ref()?)))
        .filter(|(_, begun)| begun.cluster == cluster && !begun.members.is_empty())
        .max_by_key(|(committed, _)| *committed);
    let (_, begun) = newest?;
    let me = (local.config.name.clone(), local.identity.lock().incarnation);
    // A rejoined node is listed under both its old and its new incarnation.
    let is_lost = |name: &&MemberName| {
        let alive = answers().map(|answer| (answer.name.clone(), answer.incarnation)).chain([me.clone()]);
        alive.filter(|(alive, _)| alive == *name).any(|alive| !begun.members.contains(&alive))
    };
    let names: BTreeSet<&MemberName> = begun.members.iter().map(|(name, _)| name).collect();
    let (members, lost) = (names.len(), names.iter().copied().filter(is_lost).count());
    (members - lost < members / 2 + 1).then(|| {
        format!(
            "the data directories of {lost} of {members} nodes are empty: no majority remembers cluster {cluster}, so it cannot recover by itself. {RECOVER}"
        )
    })
}

async fn ask_member(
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
    tokio::time::timeout(local.timing().introduction(), call)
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

/// Who asks, parsed.
struct Newcomer {
    name: MemberName,
    incarnation: Incarnation,
    /// Where it may be reached, the best first.
    urls: Vec<String>,
    is_new: bool,
    stays_learner: bool,
    /// Its id in an etcd whose data the cluster has taken over, or 0.
    etcd_member: u64,
}

impl Newcomer {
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

    fn member(&self, url: &str, aim: Aim) -> Member {
        Member { name: self.name.clone(), url: url.to_owned(), incarnation: self.incarnation, aim }
    }

    async fn answers_at(&self, local: &LocalNode, url: &str) -> bool {
        local.ask(url).await.is_some_and(|hello| hello.answer.incarnation == self.incarnation)
    }
}

/// A place in the membership, and who leaves it for that.
struct Place {
    id: MemberId,
    member: Member,
    dropped: BTreeSet<MemberId>,
}

/// Answers a node that asks to be let in. Once it is accepted it is a member. `members` is `None` as long as
/// this node has no cluster.
pub async fn let_in(
    members: Option<&Members>,
    request: pb::JoinRequest,
    from: Option<IpAddr>,
) -> pb::JoinReply {
    let added = match members {
        Some(members) => add_learner(members, &request, from).await,
        None => Err(wait("this node is starting")),
    };
    let result = added.map_or_else(|answer| answer, |accepted| join_reply::Result::Accepted(accepted.0));
    pb::JoinReply { result: Some(result) }
}

async fn add_learner(
    members: &Members,
    request: &pb::JoinRequest,
    from: Option<IpAddr>,
) -> Result<MemberId, join_reply::Result> {
    let Members { local, consensus, .. } = members;
    let newcomer = Newcomer::parse(&local.config, request, from);
    let newcomer = newcomer.ok_or_else(|| refused("malformed request"))?;
    let cluster = consensus.options().cluster;
    if request.cluster != cluster.0 {
        return Err(refused(format!("this is cluster {cluster}")));
    }
    let Ok(_alone) = members.changing.try_lock() else {
        return Err(wait("another change of the membership is in progress"));
    };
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
    if let Some(known) = view.members.iter().find(|member| member.incarnation == newcomer.incarnation) {
        return Ok(known.id);
    }
    if !view.membership_committed || view.joint || !leads_as_voter(consensus.me(), &view) {
        return Err(wait("a change of the membership is in progress"));
    }
    let Place { id, member, dropped } = find_place(local, cluster, &view, &newcomer).await?;
    tracing::warn!(
        "{} joins at {} as a learner (member {id}), and receives the data",
        member.name,
        member.url
    );
    let joined = members.take_step(Step::Set(id, member, dropped), Cause::Cluster).await;
    joined.map(|()| id).map_err(|why| wait(why.to_string()))
}

async fn find_place(
    local: &LocalNode,
    cluster: ClusterId,
    view: &View,
    newcomer: &Newcomer,
) -> Result<Place, join_reply::Result> {
    let id = member_id(cluster, &newcomer.name, newcomer.incarnation);
    let namesakes = || view.members.iter().filter(|member| member.name == newcomer.name);
    let learners = || namesakes().filter(|member| !member.voter);
    if let Some(old) = namesakes().find(|member| member.voter).or_else(|| learners().next()) {
        let aim = if old.voter { Aim::Replace(old.id) } else { old.aim };
        if old.voter {
            check_quorum_without(view, old)?;
        }
        is_at_its_place(local, old, newcomer).await?;
        let dropped = learners().map(|learner| learner.id).collect();
        return Ok(Place { id, member: newcomer.member(&old.url, aim), dropped });
    }
    let dropped = BTreeSet::new();
    for awaited in view.members.iter().filter(|member| !member.has_started()) {
        // A member of etcd may start as a node of ours at another address.
        let moved = newcomer.urls.iter().filter(|_| newcomer.etcd_member == awaited.id.0);
        for url in std::iter::once(&awaited.url).chain(moved) {
            if newcomer.answers_at(local, url).await {
                return Ok(Place { id: awaited.id, member: newcomer.member(url, awaited.aim), dropped });
            }
        }
    }
    if !newcomer.is_new {
        let names: Vec<&str> = view.members.iter().map(|member| member.name.as_str()).collect();
        return Err(refused(format!(
            "the cluster has no member {}; its members are {}. To add this node as a new member, start it with --join",
            newcomer.name,
            names.join(", ")
        )));
    }
    let aim = if newcomer.stays_learner { Aim::Learn } else { Aim::Vote };
    for url in &newcomer.urls {
        if newcomer.answers_at(local, url).await {
            return Ok(Place { id, member: newcomer.member(url, aim), dropped });
        }
    }
    Err(wait(format!(
        "{} cannot reach {} at {}: set ADVERTISE_URL to the URL at which the other nodes reach this node, and check that it listens there",
        local.config.name,
        newcomer.name,
        newcomer.urls.join(" or ")
    )))
}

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

/// The newcomer must be what answers at the old self's address.
async fn is_at_its_place(
    local: &LocalNode,
    old: &MemberView,
    newcomer: &Newcomer,
) -> Result<(), join_reply::Result> {
    match local.ask(&old.url).await.map(|hello| hello.answer) {
        Some(answer) if answer.incarnation == newcomer.incarnation => Ok(()),
        Some(answer) if answer.incarnation == old.incarnation => Err(refused(format!(
            "{} is running at {}, and a second process must not use its name. Give this node another NODE_ID, or stop the other one first",
            old.name, old.url
        ))),
        Some(answer) => Err(refused(format!(
            "{} has the address {}, but {} answers there with another directory: start {} at its own address",
            old.name, old.url, answer.name, old.name
        ))),
        None => Err(wait(format!(
            "{} has the address {}, but nothing answers there: start it at that address",
            old.name, old.url
        ))),
    }
}
