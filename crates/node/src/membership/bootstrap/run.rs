//! Asks the peers, decides, acts, until this directory holds a cluster's log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};

use crate::health::{Exit, Health};
use bellwether_base::proto::data::Restore;
use bellwether_base::types::{ClusterId, Incarnation, MemberId};
use bellwether_raft::Consensus;
use bellwether_wal::{Log, Vote};

use super::decide::{Acquaintance, Answer, Me, NoAnswer, Step, must_abandon};
use super::founding::{FoundingSet, member_id};
use crate::membership::arbiter::{Arbiter, Found, Link, Newcomer};
use crate::membership::changes::join;
use crate::membership::directory::identity::{Identity, Membership, Origin};
use crate::membership::discovery::hello::{Hello, LocalNode};
use crate::membership::discovery::refused;
use crate::membership::guard::Guard;

/// Between two rounds of questions.
const ROUND: Duration = Duration::from_millis(60);
/// Once something has been waited for this long, rounds become slower.
const SLOW_AFTER: Duration = Duration::from_secs(5);
const SLOW_ROUND: Duration = Duration::from_millis(500);
/// Nodes that are started together find each other before anybody is told what they wait for.
const UNTOLD: Duration = Duration::from_secs(1);
/// Between two lines in the log that say the same.
const REMIND: Duration = Duration::from_secs(15);

/// Every peer URL with its answer.
pub type Hellos = [(String, Result<Hello, NoAnswer>)];

/// One round: every URL, asked at the same time.
pub async fn ask_all(local: &LocalNode, urls: &[String]) -> Vec<(String, Result<Hello, NoAnswer>)> {
    let ask = |url: &String| {
        let url = url.clone();
        async move {
            let hello = refused::ask(local, &url).await;
            (url, hello)
        }
    };
    let hellos = join_all(urls.iter().map(ask)).await;
    let mut acquaintances = local.acquaintances.lock();
    for (url, Hello { answer, .. }) in heard(&hellos) {
        acquaintances.retain(|known| known.url != *url);
        acquaintances.push(Acquaintance {
            url: url.clone(),
            name: answer.name.clone(),
            incarnation: answer.incarnation,
        });
    }
    hellos
}

/// The peers that have answered.
pub fn heard(hellos: &Hellos) -> impl Iterator<Item = (&String, &Hello)> {
    hellos.iter().filter_map(|(url, hello)| Some((url, hello.as_ref().ok()?)))
}

pub fn answers(hellos: &Hellos) -> Vec<(String, Result<Answer, NoAnswer>)> {
    let answer = |hello: &Result<Hello, NoAnswer>| hello.clone().map(|hello| hello.answer);
    hellos.iter().map(|(url, hello)| (url.clone(), answer(hello))).collect()
}

fn me(local: &LocalNode, known_before: BTreeSet<Incarnation>) -> Me {
    let identity = local.identity.lock();
    Me {
        name: identity.name.clone(),
        incarnation: identity.incarnation,
        advertise: local.config.advertise_url.clone(),
        recorded: identity.founders().cloned(),
        refused: identity.refused.clone(),
        known_before,
        own_url: local.config.own_url(),
        joins: local.config.joins,
        may_be_new: local.config.may_be_new(),
    }
}

/// Says what is waited for, once a start takes long: when it changes, and now and then.
struct Waiting {
    since: tokio::time::Instant,
    said: Option<(String, tokio::time::Instant)>,
}

impl Waiting {
    async fn wait(&mut self, health: &Health, why: String) {
        let again = self.said.as_ref().filter(|(said, _)| *said == why);
        if self.since.elapsed() > UNTOLD && again.is_none_or(|(_, at)| at.elapsed() > REMIND) {
            tracing::info!("{}{why}", if again.is_some() { "still " } else { "" });
            self.said = Some((why.clone(), tokio::time::Instant::now()));
        }
        health.wait_for(why);
        let slow = self.since.elapsed() > SLOW_AFTER;
        tokio::time::sleep(if slow { SLOW_ROUND } else { ROUND }).await;
    }
}

/// Finds the cluster of this node, or bootstraps it.
pub struct Bootstrap {
    pub guard: Arc<Guard>,
    pub local: Arc<LocalNode>,
    pub log: Log,
    pub health: Arc<Health>,
}

impl Bootstrap {
    /// Returns when the directory holds a cluster's log: founded, joined again, or from
    /// before.
    pub async fn find_cluster(&self) -> Result<(ClusterId, MemberId), Exit> {
        let local = &*self.local;
        let mut waiting = Waiting { since: tokio::time::Instant::now(), said: None };
        loop {
            if let Some(begun) = local.identity.lock().begun() {
                return Ok(begun);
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
                Step::Begin => self.begin().await.map_err(Exit::failed)?,
                Step::Join(cluster) => match join::ask(local, cluster, &hellos).await? {
                    join::Asked::Accepted(member) => {
                        let reports = heard(&hellos).filter_map(|(_, hello)| hello.report.as_ref());
                        let backup =
                            reports.filter(|it| it.cluster == cluster).find_map(|it| it.contents.backup);
                        self.persist_join(cluster, member, backup).await.map_err(Exit::failed)?
                    }
                    join::Asked::Wait(why) => waiting.wait(&self.health, why).await,
                },
                Step::Fail(why) => return Err(Exit::Failed(why)),
            }
        }
    }

    /// Asks all nodes that may have a cluster for this one, and lets the arbiter decide.
    async fn search(&self, uptime: Duration) -> (Step, Vec<(String, Result<Hello, NoAnswer>)>) {
        let local = &*self.local;
        let config = &local.config;
        let known_before = local.acquaintances.lock().iter().map(|known| known.incarnation).collect();
        let Identity { departure, mut kept, incarnation, .. } = local.identity.lock().clone();

        let mut others: BTreeMap<String, Link> = self.guard.callers().into_iter().collect();
        for url in departure.iter().flat_map(|departure| &departure.urls) {
            others.entry(url.clone()).or_default();
        }
        // A peer may call from an address that is written in another way, so its calls count for every answer of it.
        let calls = others.clone();
        others.retain(|url, _| !config.peers.contains(url));
        let asking = join_all(others.keys().map(|url| local.ask(url)));
        let (mut hellos, answers) = join(ask_all(local, &config.peers), asking).await;
        for (url, hello) in others.keys().zip(answers) {
            // A caller that does not know its own address may name this node's.
            let hello = hello.filter(|hello| hello.answer.incarnation != incarnation);
            hellos.push((url.clone(), hello.ok_or(NoAnswer::Silent)));
        }

        let link = |url: &String, hello: Option<&Hello>| {
            let mut link = Link { is_in_settings: config.peers.contains(url), ..Link::default() };
            let is_same =
                |other: &Hello| hello.is_some_and(|it| it.answer.incarnation == other.answer.incarnation);
            let aliases = heard(&hellos).filter(|(_, other)| is_same(other));
            aliases.filter_map(|(alias, _)| calls.get(alias)).for_each(|call| link.merge(*call));
            link
        };
        let found = hellos.iter().map(|(url, hello)| Found {
            url: url.clone(),
            link: link(url, hello.as_ref().ok()),
            answer: hello.clone().map(|hello| hello.answer),
            report: hello.as_ref().ok().and_then(|hello| hello.report.clone()),
            kept: hello.as_ref().map(|hello| hello.kept.clone()).unwrap_or_default(),
        });
        let found: Vec<Found> = found.collect();

        // An operator who moves such a subdirectory away has decided about it.
        kept.retain(|place| !local.disk.list(place).is_ok_and(|files| files.is_empty()));
        local.identity.lock().kept.clone_from(&kept);
        let is_exposed = config.advertise_url.is_some() || !config.listens_on_loopback();
        let newcomer = Newcomer { me: me(local, known_before), departure, kept, is_exposed, uptime };
        (Arbiter::on_search(&newcomer, &found), hellos)
    }

    fn record(&self, set: FoundingSet, refuse: Option<ClusterId>) -> io::Result<()> {
        if let Some(cluster) = refuse {
            tracing::warn!(
                "giving up the founding set of cluster {cluster}: a founder returned with an empty directory"
            );
            self.local.identity.lock().refuse(cluster);
        }
        let names: Vec<&str> = set.iter().map(|founder| founder.name.as_str()).collect();
        tracing::info!("Agreed to found cluster {} with {}", set.cluster(), names.join(", "));
        self.local.change_identity(|identity| identity.membership = Membership::Agreed(set))
    }

    /// The log first, then the word that it is there: a crash in between leaves a seed that
    /// the next start throws away.
    async fn begin(&self) -> io::Result<()> {
        let Some(set) = self.local.identity.lock().founders().cloned() else {
            return Err(io::Error::other("nothing to begin: no founding set is recorded"));
        };
        bellwether_raft::seed(&self.log, &set.members()).await?;
        self.local.change_identity(|identity| {
            let cluster = set.cluster();
            let member = member_id(cluster, &identity.name, identity.incarnation);
            identity.membership = Membership::Begun { cluster, member, origin: Origin::Founder(set) };
            identity.departure = None;
        })
    }

    /// A leader let this node in: from now on it is that member. `backup` is the one from which the cluster was restored.
    pub async fn persist_join(
        &self,
        cluster: ClusterId,
        member: MemberId,
        backup: Option<u64>,
    ) -> io::Result<()> {
        // A record in the log says that there is one: a begun directory without it has lost
        // its memory and must not start.
        self.log.save_vote(Vote { term: 0, voted_for: member.0, committed: false }).await?;
        self.local.change_identity(|identity| {
            if let Some(given_up) = identity.founders().map(FoundingSet::cluster) {
                identity.refuse(given_up);
            }
            identity.membership = Membership::Begun { cluster, member, origin: Origin::Joined };
            identity.departure = None;
            identity.restore = backup.map(|digest| Restore { digest, ..Restore::default() });
        })
    }

    /// Returns if this node has begun a cluster that can never have a majority, and in which nothing was ever done.
    pub async fn until_abandoned(&self, consensus: &Consensus) -> Exit {
        let local = &*self.local;
        let founders = local.identity.lock().founders().cloned();
        let has_only_seed = || self.log.last_id().is_some_and(|last| last.index == 0);
        while let Some(set) = founders.as_ref().filter(|_| has_only_seed()) {
            tokio::time::sleep(SLOW_ROUND).await;
            if consensus.leader().is_some() {
                continue;
            }
            let hellos = ask_all(local, &local.config.peers).await;
            if has_only_seed() && must_abandon(&me(local, BTreeSet::new()), set, &answers(&hellos)) {
                tracing::warn!(
                    "cluster {} can never have a majority, because founders gave it up. Starting again with an empty state",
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
    use crate::membership::bootstrap::founding::Founder;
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
            workers: Workers::Tasks { delay: || Duration::ZERO },
            threads: Threads::default(),
        };
        Node::open(config(), world, Arc::default())
    }

    /// The disk of a node that has written its founding set down: itself.
    async fn agreed() -> FakeDisk {
        let disk = FakeDisk::new();
        let node = open(&disk).expect("opens");
        let mut identity = node.shared.local.identity.lock();
        let me = Founder {
            name: identity.name.clone(),
            incarnation: identity.incarnation,
            url: "http://127.0.0.1:4000".to_owned(),
        };
        identity.membership = Membership::Agreed(FoundingSet::new(vec![me]));
        identity.save(&disk).expect("saved");
        drop(identity);
        disk.kill();
        disk
    }

    #[derive(Clone, Copy, Debug)]
    enum Way {
        Begin,
        PersistJoin,
    }

    /// Cuts the power at one operation of the step and at one of the start after it; false
    /// when the step was over before that.
    async fn cut_at(way: Way, operations: u64, seed: u64) -> bool {
        let mut rng = SmallRng::seed_from_u64(seed);
        let disk = agreed().await;
        let node = open(&disk).expect("opens");
        disk.stop_after(operations);
        let done = match way {
            Way::Begin => node.shared.bootstrap.begin().await,
            Way::PersistJoin => node.shared.bootstrap.persist_join(ClusterId(1), MemberId(2), None).await,
        };
        let cut = disk.stopped();
        disk.crash(&mut rng);
        disk.stop_after(seed * 5);
        drop(open(&disk));
        disk.crash(&mut rng);
        let told = format!("{way:?}, cut at {operations}, seed {seed}");
        let node = open(&disk).unwrap_or_else(|error| panic!("{told}: {error}"));
        let begun = node.shared.local.identity.lock().begun().is_some();
        assert!(begun || done.is_err(), "{told}: what was begun is forgotten");
        let log = &node.shared.log;
        let remembers = log.vote().is_some() || log.last_id().is_some();
        assert_eq!(begun, remembers, "{told}: the word and the log do not fit");
        cut
    }

    /// The log first, then the word that it is there: whenever the power goes, a node has
    /// both or neither.
    #[tokio::test]
    async fn a_begun_node_has_its_log_wherever_the_power_goes() {
        for way in [Way::Begin, Way::PersistJoin] {
            for operations in 0.. {
                let mut cut = false;
                for seed in 0..6 {
                    cut |= cut_at(way, operations, seed).await;
                }
                if !cut {
                    assert!(operations >= 7, "{way:?} takes {operations} operations");
                    break;
                }
            }
        }
    }
}
