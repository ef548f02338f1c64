//! Asks the peers, decides, acts, until this directory holds a cluster's log.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use crate::health::{Exit, Health};
use bellwether_base::types::{ClusterId, Incarnation, MemberId};
use bellwether_raft::Consensus;
use bellwether_wal::{Log, Vote};

use super::decide::{Acquaintance, Answer, Me, NoAnswer, Step, decide, must_abandon};
use super::founding::{FoundingSet, member_id};
use crate::membership::directory::removed;
use crate::membership::hello::{Hello, LocalNode};
use crate::membership::identity::{Membership, Origin};
use crate::membership::{join, refused};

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

/// Finds the cluster of this node or founds it, and notices if the node does not belong there any more.
pub struct Bootstrap {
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
            let known_before = local.acquaintances.lock().iter().map(|known| known.incarnation).collect();
            let hellos = ask_all(local, &local.config.peers).await;
            match decide(&me(local, known_before), &answers(&hellos)) {
                Step::Wait(why) => waiting.wait(&self.health, why).await,
                Step::Record { set, refuse } => self.record(set, refuse).map_err(Exit::failed)?,
                Step::Begin => self.begin().await.map_err(Exit::failed)?,
                Step::Join(cluster) => match join::ask(local, cluster, &hellos).await? {
                    join::Asked::Accepted(member) => {
                        self.settle_in(cluster, member).await.map_err(Exit::failed)?
                    }
                    join::Asked::Wait(why) => waiting.wait(&self.health, why).await,
                },
                Step::Fail(why) => return Err(Exit::Failed(why)),
            }
        }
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
        })
    }

    /// A leader let this node in: from now on it is that member.
    pub async fn settle_in(&self, cluster: ClusterId, member: MemberId) -> io::Result<()> {
        // A record in the log says that there is one: a begun directory without it has lost
        // its memory and must not start.
        self.log.save_vote(Vote { term: 0, voted_for: member.0, committed: false }).await?;
        self.local.change_identity(|identity| {
            if let Some(given_up) = identity.founders().map(FoundingSet::cluster) {
                identity.refuse(given_up);
            }
            identity.membership = Membership::Begun { cluster, member, origin: Origin::Joined };
        })
    }

    /// Watches over a begun node: at its start until every peer has answered once, later
    /// whenever no leader is heard. Returns when it was removed, when its peers belong to another
    /// cluster, or when its own can never have a majority and nothing was ever done under it.
    pub async fn watch_over(&self, consensus: &Consensus) -> Exit {
        let local = &*self.local;
        let (cluster, member) = (consensus.options().cluster, consensus.me());
        let mut all_answered = false;
        loop {
            tokio::time::sleep(SLOW_ROUND).await;
            if all_answered && consensus.leader().is_some() {
                continue;
            }
            if join::is_removed(local, consensus).await {
                let membership = Membership::Removed { cluster, member };
                let saved = local.change_identity(|identity| identity.membership = membership);
                return saved.map_or_else(Exit::failed, |()| {
                    Exit::Failed(removed(&local.config.name, cluster, member))
                });
            }
            let membership = local.identity.lock().membership.clone();
            let hellos = ask_all(local, &local.config.peers).await;
            all_answered |= hellos.iter().all(|(_, hello)| hello.is_ok());
            if let Some(why) = another_cluster(cluster, &hellos) {
                return Exit::Failed(why);
            }
            let Membership::Begun { origin: Origin::Founder(set), .. } = membership else { continue };
            let seed_only = self.log.last_id().is_some_and(|last| last.index == 0);
            if seed_only && must_abandon(&me(local, BTreeSet::new()), &set, &answers(&hellos)) {
                tracing::warn!(
                    "cluster {} can never have a majority, because founders gave it up. Starting again with an empty state",
                    set.cluster()
                );
                let abandoned = local.change_identity(|identity| {
                    identity.refuse(set.cluster());
                    identity.membership = Membership::None;
                });
                return abandoned.map_or_else(Exit::failed, |()| Exit::StartAfresh);
            }
        }
    }
}

/// True of a node on the wrong directory, or with the wrong PEERS: most of its peer URLs
/// lead to members of another, living cluster. A single such peer is the one at fault.
fn another_cluster(cluster: ClusterId, hellos: &Hellos) -> Option<String> {
    let foreign = heard(hellos).filter_map(|(url, hello)| {
        let theirs = hello.answer.begun.as_ref()?.cluster;
        // Without a leader it may be a founding set that is about to be abandoned.
        (theirs != cluster && hello.leader.is_some()).then_some((url, hello, theirs))
    });
    let foreign: Vec<_> = foreign.collect();
    let (url, hello, theirs) = foreign.first()?;
    if foreign.len() * 2 <= hellos.len() {
        tracing::warn!(
            "{url} is {} of another cluster, {theirs}: check its DATA_DIR and PEERS",
            hello.answer.name
        );
        return None;
    }
    Some(format!(
        "this directory belongs to cluster {cluster}, but {url} is {} of cluster {theirs}: set PEERS to the nodes of this node's own cluster, or start with another DATA_DIR to join the other cluster",
        hello.answer.name
    ))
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
        SettleIn,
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
            Way::SettleIn => node.shared.bootstrap.settle_in(ClusterId(1), MemberId(2)).await,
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
        for way in [Way::Begin, Way::SettleIn] {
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
