//! The bootstrap loop: polls the peers and carries out each decision, until this directory holds a cluster's log.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};

use crate::health::{Exit, Health};
use bellwether_base::proto::data::Restore;
use bellwether_base::types::{ClusterId, Incarnation, MemberId};
use bellwether_raft::Consensus;
use bellwether_raft::network::connection::add_aliases;
use bellwether_wal::{Log, Vote};

use super::decide::{DiscoveredPeer, LocalState, NoResponse, PeerResponse, Step, must_abandon};
use super::initial_cluster::{InitialCluster, member_id};
use crate::membership::arbiter::{Arbiter, EmptyNode, Link, ProbeResult};
use crate::membership::changes::join;
use crate::membership::directory::identity::{Identity, Membership, Origin};
use crate::membership::discovery::hello::{Hello, LocalNode};
use crate::membership::discovery::refused;
use crate::membership::guard::Guard;

/// The delay between two rounds of hellos.
const ROUND_INTERVAL: Duration = Duration::from_millis(60);
/// After this long, the rounds slow down.
const SLOW_AFTER: Duration = Duration::from_secs(5);
const SLOW_ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Waiting is not logged before this delay, in which nodes that were started together find each other.
const LOG_DELAY: Duration = Duration::from_secs(1);
/// The interval at which an unchanged reason for waiting is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(15);

/// Every peer URL with its response.
pub(crate) type Hellos = [(String, Result<Hello, NoResponse>)];

/// Runs one round: sends a hello to all URLs concurrently.
pub(crate) async fn ask_all(local: &LocalNode, urls: &[String]) -> Vec<(String, Result<Hello, NoResponse>)> {
    let ask = async |url: &String| (url.clone(), refused::ask(local, url).await);
    let hellos = join_all(urls.iter().map(ask)).await;

    let mut discovered_peers = local.discovered_peers.lock();
    for (url, Hello { response, .. }) in responded(&hellos) {
        discovered_peers.retain(|known| known.url != *url);
        discovered_peers.push(DiscoveredPeer {
            url: url.clone(),
            name: response.name.clone(),
            incarnation: response.incarnation,
        });
    }
    hellos
}

/// The peers that have responded.
pub(crate) fn responded(hellos: &Hellos) -> impl Iterator<Item = (&String, &Hello)> {
    hellos.iter().filter_map(|(url, hello)| Some((url, hello.as_ref().ok()?)))
}

pub(crate) fn responses(hellos: &Hellos) -> Vec<(String, Result<PeerResponse, NoResponse>)> {
    let response = |hello: &Result<Hello, NoResponse>| hello.clone().map(|hello| hello.response);
    hellos.iter().map(|(url, hello)| (url.clone(), response(hello))).collect()
}

fn me(local: &LocalNode, known_before: BTreeSet<Incarnation>) -> LocalState {
    let identity = local.identity.lock();
    LocalState {
        name: identity.name.clone(),
        incarnation: identity.incarnation,
        advertise: local.config.advertise_url.clone(),
        recorded: identity.initial_cluster().cloned(),
        refused: identity.refused.clone(),
        known_before,
        own_url: local.config.own_url(),
        joins: local.config.joins,
        may_be_new: local.config.may_be_new(),
    }
}

/// Logs what a slow bootstrap is waiting for, whenever the reason changes and periodically in between.
struct WaitLogger {
    since: tokio::time::Instant,
    last_logged: Option<(String, tokio::time::Instant)>,
}

impl WaitLogger {
    async fn wait(&mut self, health: &Health, why: String) {
        let again = self.last_logged.as_ref().filter(|(last_logged, _)| *last_logged == why);
        if self.since.elapsed() > LOG_DELAY && again.is_none_or(|(_, at)| at.elapsed() > LOG_INTERVAL) {
            tracing::info!("{}{why}", if again.is_some() { "still " } else { "" });
            self.last_logged = Some((why.clone(), tokio::time::Instant::now()));
        }
        health.wait_for(why);
        let slow = self.since.elapsed() > SLOW_AFTER;
        tokio::time::sleep(if slow { SLOW_ROUND_INTERVAL } else { ROUND_INTERVAL }).await;
    }
}

/// Finds the cluster of this node, or bootstraps it.
pub(crate) struct Bootstrap {
    pub guard: Arc<Guard>,
    pub local: Arc<LocalNode>,
    pub log: Log,
    pub health: Arc<Health>,
}

impl Bootstrap {
    /// Returns when the directory holds a cluster's log, because the node has bootstrapped, has joined, or already was
    /// a member.
    pub(crate) async fn find_cluster(&self) -> Result<(ClusterId, MemberId), Exit> {
        let local = &*self.local;
        let mut waiting = WaitLogger { since: tokio::time::Instant::now(), last_logged: None };
        loop {
            if let Some(bootstrapped) = local.identity.lock().member_ids() {
                return Ok(bootstrapped);
            }

            let etcd = local.identity.lock().etcd.clone();
            if let Some(etcd) = etcd {
                if let Some(why) = self.continue_etcd(&etcd).await? {
                    waiting.wait(&self.health, why).await;
                }
                continue;
            }

            let (step, hellos) = self.search(waiting.since.elapsed()).await;
            match step {
                Step::Wait(why) => waiting.wait(&self.health, why).await,
                Step::Record { set, refuse } => self.record(set, refuse).map_err(Exit::failed)?,
                Step::Bootstrap => self.seed_cluster().await.map_err(Exit::failed)?,
                Step::Join(cluster) => match join::ask(local, cluster, &hellos).await? {
                    join::JoinOutcome::Accepted(member) => {
                        let reports = responded(&hellos).filter_map(|(_, hello)| hello.report.as_ref());
                        let backup =
                            reports.filter(|it| it.cluster == cluster).find_map(|it| it.contents.backup);
                        self.persist_join(cluster, member, backup).await.map_err(Exit::failed)?
                    }
                    join::JoinOutcome::Wait(why) => waiting.wait(&self.health, why).await,
                },
                Step::Fail(why) => return Err(Exit::Failed(why)),
            }
        }
    }

    /// Asks all nodes that may have a cluster for this one, and lets the arbiter decide.
    async fn search(&self, uptime: Duration) -> (Step, Vec<(String, Result<Hello, NoResponse>)>) {
        let local = &*self.local;
        let config = &local.config;
        let known_before = local.discovered_peers.lock().iter().map(|known| known.incarnation).collect();
        let Identity { departure, mut kept, incarnation, .. } = local.identity.lock().clone();

        let mut others = self.guard.callers();
        for url in departure.iter().flat_map(|departure| &departure.urls) {
            others.entry(url.clone()).or_default();
        }
        // A peer may call from an address that is written in another way, so its calls count for all its responses.
        let calls = others.clone();
        others.retain(|url, _| !config.peers.contains(url));
        let asking = join_all(others.keys().map(|url| local.ask(url)));
        let (mut hellos, responses) = join(ask_all(local, &config.peers), asking).await;
        for (url, hello) in others.keys().zip(responses) {
            // A caller that does not know its own address may name this node's.
            let hello = hello.filter(|hello| hello.response.incarnation != incarnation);
            hellos.push((url.clone(), hello.ok_or(NoResponse::Silent)));
        }

        let link = |url: &String, hello: Option<&Hello>| {
            let mut link = Link { is_in_settings: config.peers.contains(url), ..Link::default() };
            let is_same =
                |other: &Hello| hello.is_some_and(|it| it.response.incarnation == other.response.incarnation);
            let aliases = responded(&hellos).filter(|(_, other)| is_same(other));
            aliases.filter_map(|(alias, _)| calls.get(alias)).for_each(|call| link.merge(*call));
            link
        };
        let found = hellos.iter().map(|(url, hello)| ProbeResult {
            url: url.clone(),
            link: link(url, hello.as_ref().ok()),
            response: hello.clone().map(|hello| hello.response),
            report: hello.as_ref().ok().and_then(|hello| hello.report.clone()),
            kept: hello.as_ref().map(|hello| hello.kept.clone()).unwrap_or_default(),
        });
        let (mut found, peers) = (Vec::from_iter(found), config.peers.iter().cloned().collect());
        let callers = found.iter_mut().filter(|it| !it.link.is_in_settings).flat_map(|it| &mut it.report);
        join_all(callers.map(|it| add_aliases(&*local.net, &mut it.member_urls, &peers))).await;

        // An operator who has moved such a subdirectory away has dealt with its data.
        kept.retain(|place| !local.disk.list(place).is_ok_and(|files| files.is_empty()));
        local.identity.lock().kept.clone_from(&kept);
        let is_exposed = config.advertise_url.is_some() || !config.listens_on_loopback();
        let empty_node = EmptyNode { me: me(local, known_before), departure, kept, is_exposed, uptime };
        (Arbiter::on_search(&empty_node, &found), hellos)
    }

    fn record(&self, set: InitialCluster, refuse: Option<ClusterId>) -> io::Result<()> {
        if let Some(cluster) = refuse {
            tracing::warn!(
                "giving up the initial membership of cluster {cluster}: an initial member returned with an empty directory"
            );
            self.local.identity.lock().refuse(cluster);
        }
        let names: Vec<&str> = set.iter().map(|initial_member| initial_member.name.as_str()).collect();
        tracing::info!("Agreed to bootstrap cluster {} with {}", set.cluster(), names.join(", "));
        self.local.change_identity(|identity| identity.membership = Membership::Agreed(set))
    }

    /// Seeds the log before the identity records that it exists. A crash in between leaves a seed entry that the next
    /// boot discards.
    async fn seed_cluster(&self) -> io::Result<()> {
        let Some(set) = self.local.identity.lock().initial_cluster().cloned() else {
            return Err(io::Error::other("cannot bootstrap: no initial cluster is recorded"));
        };
        bellwether_raft::seed(&self.log, &set.members()).await?;
        self.local.change_identity(|identity| {
            let cluster = set.cluster();
            let member = member_id(cluster, &identity.name, identity.incarnation);
            identity.membership =
                Membership::Bootstrapped { cluster, member, origin: Origin::InitialMember(set) };
            identity.departure = None;
        })
    }

    /// Persists the member id that a leader has assigned. `backup` is the digest of the backup from which the cluster
    /// was restored.
    pub(crate) async fn persist_join(
        &self,
        cluster: ClusterId,
        member: MemberId,
        backup: Option<u64>,
    ) -> io::Result<()> {
        // The vote makes the log non-blank. A member with a blank log has lost its state, and must not start.
        self.log.save_vote(Vote { term: 0, voted_for: member.0, committed: false }).await?;
        self.local.change_identity(|identity| {
            if let Some(given_up) = identity.initial_cluster().map(InitialCluster::cluster) {
                identity.refuse(given_up);
            }
            identity.membership = Membership::Bootstrapped { cluster, member, origin: Origin::Joined };
            identity.departure = None;
            identity.restore = backup.map(|digest| Restore { digest, ..Restore::default() });
        })
    }

    /// Returns only if this node has bootstrapped a cluster that can never have a majority, and has committed nothing.
    pub(crate) async fn until_abandoned(&self, consensus: &Consensus) -> Exit {
        let local = &*self.local;
        let initial_members = local.identity.lock().initial_cluster().cloned();
        let has_only_seed = || self.log.last_id().is_some_and(|last| last.index == 0);

        while let Some(set) = initial_members.as_ref().filter(|_| has_only_seed()) {
            tokio::time::sleep(SLOW_ROUND_INTERVAL).await;
            if consensus.leader().is_some() {
                continue;
            }

            let hellos = ask_all(local, &local.config.peers).await;
            // The log is checked again, because an entry may have arrived during the round.
            if has_only_seed() && must_abandon(&me(local, BTreeSet::new()), set, &responses(&hellos)) {
                tracing::warn!(
                    "cluster {} can never have a majority, because initial members gave it up. Starting again with an empty state",
                    set.cluster()
                );
                let abandoned = local.change_identity(|identity| {
                    identity.refuse(set.cluster());
                    identity.membership = Membership::None;
                    identity.record = Default::default();
                });
                return abandoned.map_or_else(Exit::failed, |()| Exit::StartAfresh);
            }
        }
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::*;
    use crate::Node;
    use crate::config::{Config, Settings};
    use crate::membership::bootstrap::initial_cluster::InitialMember;
    use bellwether_base::env::fake_disk::FakeDisk;
    use bellwether_base::env::{Security, Threads, Workers, World, clock, net};

    #[derive(Parser)]
    struct Serve {
        #[command(flatten)]
        settings: Settings,
    }

    fn config() -> Config {
        let serve = Serve::try_parse_from(["serve", "--log-segment-bytes", "65536"]).expect("settings");
        serve.settings.validate().expect("valid")
    }

    fn open(disk: &FakeDisk) -> io::Result<Node> {
        let world = World {
            security: Security::default(),
            net: Arc::new(net::RealNet),
            disk: Arc::new(disk.boot()),
            etcd: None,
            clock: Arc::new(clock::SystemClock),
            usable_memory: || None,
            workers: Workers::Tasks { delay: || Duration::ZERO },
            threads: Threads::default(),
        };
        Node::open(config(), world, Arc::default())
    }

    /// The disk of a node that has persisted an initial cluster with itself as the only member.
    async fn agreed() -> FakeDisk {
        let disk = FakeDisk::new();
        let node = open(&disk).expect("opens");
        let mut identity = node.shared.local.identity.lock();
        let me = InitialMember {
            name: identity.name.clone(),
            incarnation: identity.incarnation,
            url: "http://127.0.0.1:4000".to_owned(),
        };
        identity.membership = Membership::Agreed(InitialCluster::new(vec![me]));
        identity.save(&disk).expect("saved");
        drop(identity);
        disk.kill();
        disk
    }

    #[derive(Clone, Copy, Debug)]
    enum Transition {
        Bootstrap,
        PersistJoin,
    }

    /// Cuts the power at one disk operation of the step, and at one of the next boot. Returns false if the step
    /// finished first.
    async fn cut_at(transition: Transition, operations: u64, seed: u64) -> bool {
        let mut rng = SmallRng::seed_from_u64(seed);
        let disk = agreed().await;
        let node = open(&disk).expect("opens");
        disk.stop_after(operations);
        let done = match transition {
            Transition::Bootstrap => node.shared.bootstrap.seed_cluster().await,
            Transition::PersistJoin => {
                node.shared.bootstrap.persist_join(ClusterId(1), MemberId(2), None).await
            }
        };
        let cut = disk.stopped();
        disk.crash(&mut rng);
        disk.stop_after(seed * 5);
        drop(open(&disk));
        disk.crash(&mut rng);
        let context = format!("{transition:?}, cut at {operations}, seed {seed}");
        let node = open(&disk).unwrap_or_else(|error| panic!("{context}: {error}"));
        let bootstrapped = node.shared.local.identity.lock().member_ids().is_some();
        assert!(bootstrapped || done.is_err(), "{context}: the bootstrap was lost");
        let log = &node.shared.log;
        let remembers = log.vote().is_some() || log.last_id().is_some();
        assert_eq!(bootstrapped, remembers, "{context}: the identity and the log disagree");
        cut
    }

    /// After a power loss at any point, a node has both a log and an identity that names its cluster, or neither.
    #[tokio::test]
    async fn a_bootstrapped_node_has_its_log_after_a_power_cut_at_any_point() {
        for transition in [Transition::Bootstrap, Transition::PersistJoin] {
            for operations in 0.. {
                let mut cut = false;
                for seed in 0..6 {
                    cut |= cut_at(transition, operations, seed).await;
                }
                if !cut {
                    assert!(operations >= 7, "{transition:?} takes {operations} operations");
                    break;
                }
            }
        }
    }
}
