//! The hello, by which nodes exchange their identities. It is the only message that needs no common cluster.
//! [`LocalNode`] sends it, and responds to it for this node.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;

use crate::config::Config;
use crate::membership::arbiter::Report;
use crate::membership::guard::evidence;
use bellwether_base::env::tls::ConnectFault;
use bellwether_base::env::{Disk, Net, World};
use bellwether_base::proto::log::{EtcdData, Membership};
use bellwether_base::proto::peer as pb;
use bellwether_base::proto::peer::Run;
use bellwether_base::types::{ClusterId, Incarnation, LogId, MemberId, MemberName};
use bellwether_raft::Consensus;
use bellwether_raft::network::connection::{Client, dial};
use bellwether_raft::network::refusal_kind;
use bellwether_raft::timing::Timing;
use bellwether_raft::types::{decode_member, encode_member};

use crate::membership::bootstrap::decide::{BootstrappedCluster, DiscoveredPeer, PeerResponse};
use crate::membership::bootstrap::initial_cluster::{InitialCluster, InitialMember};
use crate::membership::directory::identity::Identity;
use crate::membership::directory::small_files::SmallFiles;
use crate::membership::discovery::hello_times::HelloTimes;
use crate::membership::invalid;

/// A peer's response: the input of the bootstrap decision, and the identity of the process.
#[derive(Clone, Debug)]
pub(crate) struct Hello {
    pub response: PeerResponse,
    pub run: Run,
    pub member: Option<MemberId>,
    pub leader: Option<MemberId>,
    pub committed: Option<LogId>,
    /// The URLs of the members, if the peer has a cluster.
    pub urls: Vec<(MemberId, String)>,
    /// The data of an etcd that the peer takes over, or has taken over.
    pub etcd: Option<EtcdData>,
    /// Present if the peer has a cluster.
    pub report: Option<Report>,
    /// The subdirectories in which a peer without a cluster keeps the data of former members.
    pub kept: Vec<String>,
}

pub(crate) fn log_id(id: pb::LogId) -> LogId {
    LogId { term: id.term, index: id.index }
}

pub(crate) fn log_id_message(id: LogId) -> pb::LogId {
    pb::LogId { term: id.term, index: id.index }
}

fn incarnation(bytes: &[u8]) -> io::Result<Incarnation> {
    Incarnation::from_slice(bytes).ok_or_else(|| invalid("bad incarnation"))
}

fn decode(url: &str, reply: pb::HelloReply) -> io::Result<Hello> {
    let report = reply.begun.then(|| evidence::decode(url, &reply)).transpose()?;
    let me = reply.me.ok_or_else(|| invalid("a hello without an identity"))?;
    let known = |known: pb::Acquaintance| {
        let name = MemberName::parse(&known.name).map_err(invalid)?;
        let incarnation = incarnation(&known.incarnation)?;
        Ok::<_, io::Error>(DiscoveredPeer { url: known.url, name, incarnation })
    };
    let knows = reply.knows.into_iter().map(known).collect::<io::Result<_>>()?;
    let founders = reply.founders.iter().map(InitialMember::decode).collect::<io::Result<Vec<_>>>()?;

    let mut members = Vec::new();
    let mut urls = Vec::new();
    for member in reply.membership.unwrap_or_default().members {
        let (id, member) = decode_member(&member)?;
        urls.push((id, member.url));
        members.push((member.name, member.incarnation));
    }

    let response = PeerResponse {
        name: MemberName::parse(&me.name).map_err(invalid)?,
        incarnation: incarnation(&me.incarnation)?,
        advertise: Some(me.advertise).filter(|url| !url.is_empty()),
        peers: reply.peers as usize,
        knows,
        recorded: (!founders.is_empty()).then(|| InitialCluster::new(founders)),
        refused: reply.refused_clusters.into_iter().map(ClusterId).collect::<BTreeSet<_>>(),
        bootstrapped: reply
            .begun
            .then_some(BootstrappedCluster { cluster: ClusterId(reply.cluster), members }),
    };
    let some_member = |id: u64| (id != 0).then_some(MemberId(id));
    let run = me.run.unwrap_or_default();
    Ok(Hello {
        response,
        run,
        member: some_member(reply.member),
        leader: some_member(reply.leader),
        committed: reply.committed.map(log_id),
        urls,
        etcd: reply.etcd,
        report,
        kept: reply.kept,
    })
}

/// The members, with the addresses at which they are reached.
pub(crate) fn membership(consensus: &Consensus) -> Membership {
    let mut membership = consensus.membership_message();
    for member in &mut membership.members {
        member.url = consensus.addresses().find(MemberId(member.id), &member.url);
    }
    membership
}

/// This node, as the other nodes know it.
pub(crate) struct LocalNode {
    pub config: Arc<Config>,
    pub net: Arc<dyn Net>,
    pub disk: Arc<dyn Disk>,
    pub uses_tls: bool,
    pub identity: Mutex<Identity>,
    /// The nodes that responded at the URLs in `PEERS`.
    pub discovered_peers: Mutex<Vec<DiscoveredPeer>>,
    pub hello_times: HelloTimes,
    pub small_files: SmallFiles,
    /// Held while the identity is saved. `identity` is not, because every hello reads it.
    saving_identity: Mutex<()>,
}

impl LocalNode {
    pub(crate) fn new(config: Arc<Config>, world: &World, identity: Identity) -> Self {
        Self {
            config,
            net: world.net.clone(),
            disk: world.disk.clone(),
            uses_tls: world.security.tls.is_some(),
            identity: Mutex::new(identity),
            discovered_peers: Mutex::default(),
            hello_times: HelloTimes::default(),
            small_files: SmallFiles::new(world.workers.clone()),
            saving_identity: Mutex::default(),
        }
    }

    /// The deadlines for a node whose RTT is not known.
    pub(crate) fn timing(&self) -> Timing {
        crate::config::timing(&self.config)
    }

    /// Connects for a single call.
    pub(crate) fn dial(
        &self,
        url: &str,
    ) -> impl Future<Output = Result<Client, tonic::transport::Error>> + use<> {
        let (net, url, timing) = (self.net.clone(), url.to_owned(), self.timing());
        async move { dial(&net, &url, timing).await }
    }

    /// Asks once.
    pub(crate) async fn ask(&self, url: &str) -> Option<Hello> {
        self.attempt(url).await.ok()
    }

    /// Asks all URLs at the same time. Returns those that respond, in their order.
    pub(crate) async fn ask_each(&self, urls: impl IntoIterator<Item = String>) -> Vec<(String, Hello)> {
        let ask = |url: String| async move { self.ask(&url).await.map(|hello| (url, hello)) };
        join_all(urls.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// The URLs at which other members may respond: those of the membership, and `PEERS`.
    pub(crate) fn known_urls(&self, consensus: &Consensus) -> BTreeSet<String> {
        let others = consensus.view().members.into_iter().filter(|member| member.id != consensus.me());
        others.map(|member| member.url).chain(self.config.peers.iter().cloned()).collect()
    }

    /// Asks once. The error is `None` if nothing responds in time, or if the peer is still starting.
    pub(crate) async fn attempt(&self, url: &str) -> Result<Hello, Option<String>> {
        self.attempt_as(url, pb::HelloRequest::default()).await
    }

    /// With a header in the `request`, the peer learns the caller's cluster, and which member the caller expects.
    pub(crate) async fn attempt_as(
        &self,
        url: &str,
        request: pb::HelloRequest,
    ) -> Result<Hello, Option<String>> {
        let request = pb::HelloRequest { me: Some(self.introduction()), ..request };
        let dialling = self.dial(url);
        let asked = url.to_owned();
        let call = async move {
            let mut client = dialling.await.map_err(|error| Some(ConnectFault::describe(&error)))?;
            let reply = client.hello(request).await;
            let reply = reply.map_err(|status| match refusal_kind(&status) {
                Some(_) => None,
                None => Some(ConnectFault::describe(&status)),
            })?;
            decode(&asked, reply.into_inner()).map_err(|error| Some(error.to_string()))
        };
        self.hello_times.wait(url, self.timing().handshake(), call).await.unwrap_or(Err(None))
    }

    /// The identity of this node in its messages.
    pub(crate) fn introduction(&self) -> pb::Identity {
        let identity = self.identity.lock();
        pb::Identity {
            name: identity.name.to_string(),
            incarnation: identity.incarnation.to_bytes(),
            run: Some(identity.run),
            advertise: self.config.advertise_url.clone().unwrap_or_default(),
        }
    }

    /// Changes the identity, and blocks until the change is on disk. A node that takes part in consensus calls this
    /// on a worker, unless it is about to end.
    pub(crate) fn change_identity(&self, change: impl FnOnce(&mut Identity)) -> io::Result<()> {
        let _saving = self.saving_identity.lock();
        let mut next = self.identity.lock().clone();
        change(&mut next);

        let saved = next.save(self.disk.as_ref());
        *self.identity.lock() = next;
        saved
    }

    /// The reply to another node's hello, without the guard's report. `consensus` is `None` before this node has a
    /// cluster.
    pub(crate) fn hello_reply(&self, consensus: Option<&Consensus>) -> pb::HelloReply {
        let me = self.introduction();
        let knows = self.discovered_peers.lock().clone();
        let identity = self.identity.lock();
        let founders = identity.initial_cluster().map(|set| set.members()).unwrap_or_default();
        let founders: Vec<_> = founders.iter().map(|(id, member)| encode_member(id.0, member)).collect();
        let ids = identity.member_ids();
        let initial_cluster_id = identity.initial_cluster().map(InitialCluster::cluster);
        pb::HelloReply {
            me: Some(me),
            knows: knows
                .into_iter()
                .map(|known| pb::Acquaintance {
                    url: known.url,
                    name: known.name.to_string(),
                    incarnation: known.incarnation.to_bytes(),
                })
                .collect(),
            cluster: ids.map(|(cluster, _)| cluster).or(initial_cluster_id).map_or(0, |cluster| cluster.0),
            member: ids.map_or(0, |(_, member)| member.0),
            begun: ids.is_some(),
            // Until the engine runs, the initial members are the members.
            membership: consensus.map(membership).or_else(|| {
                let members = founders.clone();
                ids.map(|_| Membership { format: 0, configs: Vec::new(), members })
            }),
            founders,
            membership_is_committed: consensus.is_some_and(|consensus| consensus.view().membership_committed),
            committed: consensus.and_then(Consensus::committed).map(log_id_message),
            repaired_term: identity.repaired_term,
            leader: consensus.and_then(|consensus| consensus.leader()).map_or(0, |leader| leader.0),
            refused_clusters: identity.refused.iter().map(|cluster| cluster.0).collect(),
            peers: self.config.peers.len() as u32,
            etcd: identity.etcd.clone(),
            report: None,
            kept: if ids.is_none() { identity.kept.clone() } else { Vec::new() },
        }
    }
}
