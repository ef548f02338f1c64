//! Campaigns of one kind of fault on three nodes.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use bellwether_testkit::Coordinators;
use serde_json::json;

use super::{CLIENTS, repeat};
use crate::storage::disk_faults;
use crate::storage::disk_rollback::{FENCED, keep_copy, roll_back_disk};
use crate::support::advice::wait_unready;
use crate::support::{
    Cluster, Lab, Observer, Rng, Settings, SmallDisk, WAIT_TIMEOUT, Workload, cut, eventually, others, slow,
};

const ROUNDS_PER_EPISODE: usize = 4;
/// The number of writes that must succeed between two faults, so that every round tests something.
const WRITES_PER_ROUND: u64 = 40;
/// Fewer writes, because a client that chose the paused node waits for its response.
const WRITES_DURING_PAUSE: u64 = 10;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Pause,
    Partition,
    PutBack,
    FullDisk,
    Move,
    Members,
}

/// A cluster under load, and its faults.
struct Episode {
    lab: Lab,
    /// Empty unless the fault needs small disks.
    disks: Vec<SmallDisk>,
    workload: Workload,
    coordinators: Coordinators,
    observer: Observer,
    rng: Rng,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/run faults"]
async fn nothing_is_lost_when_nodes_are_killed() {
    campaign(Fault::Kill, "when_nodes_are_killed").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/run faults"]
async fn nothing_is_lost_when_nodes_are_paused() {
    campaign(Fault::Pause, "when_nodes_are_paused").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/run faults"]
async fn nothing_is_lost_when_the_network_is_cut() {
    campaign(Fault::Partition, "when_the_network_is_cut").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/run faults"]
async fn nothing_is_lost_when_disks_are_rolled_back() {
    campaign(Fault::PutBack, "when_disks_are_rolled_back").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/run faults"]
async fn nothing_is_lost_when_disks_are_full() {
    campaign(Fault::FullDisk, "when_disks_are_full").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/run faults"]
async fn nothing_is_lost_when_nodes_move() {
    campaign(Fault::Move, "when_nodes_move").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/run faults"]
async fn nothing_is_lost_when_members_are_replaced() {
    campaign(Fault::Members, "when_members_are_replaced").await;
}

async fn campaign(fault: Fault, test: &str) {
    repeat(test, async |seed| {
        let mut episode = Episode::begin(fault, seed).await?;
        for _ in 0..ROUNDS_PER_EPISODE {
            episode.workload.wait_progress(WRITES_PER_ROUND).await;
            episode.inject(fault).await;
        }
        Some(episode.verify().await)
    })
    .await;
}

impl Episode {
    /// Returns `None` if small disks cannot be mounted.
    async fn begin(fault: Fault, seed: u64) -> Option<Self> {
        let (lab, disks) = match fault {
            Fault::FullDisk => {
                let disk_faults::SmallDiskCluster { disks, cluster } =
                    disk_faults::SmallDiskCluster::started(&disk_faults::SMALL).await?;
                (Lab { cluster }, disks)
            }
            // One campaign has the timing that users get.
            Fault::Kill => {
                let cluster = Cluster::with_defaults(3);
                cluster.start_all().await;
                cluster.wait_leader().await;
                (Lab { cluster: Arc::new(cluster) }, Vec::new())
            }
            _ => (Lab::started().await, Vec::new()),
        };
        let observer = Observer::start(&lab.cluster.ports());
        let workload = Workload::start(&lab.cluster, Settings { seed, clients: CLIENTS });
        let coordinators = Coordinators::start(&lab.cluster, seed);
        Some(Self { lab, disks, workload, coordinators, observer, rng: Rng::new(seed) })
    }

    async fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::Kill => self.kill().await,
            Fault::Pause => self.pause().await,
            Fault::Partition => self.partition().await,
            Fault::PutBack => self.roll_back_disk().await,
            Fault::FullDisk => self.fill_disk().await,
            Fault::Move => self.move_nodes().await,
            Fault::Members => self.replace_member().await,
        }
        self.cluster().wait_leader().await;
    }

    /// Checks the history. Returns the number of operations.
    async fn verify(self) -> usize {
        let history = self.workload.finish().await;
        self.coordinators.finish().await;
        self.observer.expect_one_leader_per_term();
        self.lab.cluster.wait_equal_hashes().await;
        history.len()
    }

    fn cluster(&self) -> Arc<Cluster> {
        self.lab.cluster.clone()
    }

    async fn serves(&self) {
        self.workload.wait_progress(WRITES_PER_ROUND).await;
    }

    fn one_in(&mut self, n: usize) -> bool {
        self.rng.below(n) == 0
    }

    /// Chooses a node. In half of the cases, it is the leader.
    async fn victim(&mut self) -> usize {
        match self.one_in(2) {
            true => self.cluster().wait_leader().await,
            false => self.rng.below(3),
        }
    }

    async fn kill(&mut self) {
        let cluster = self.cluster();
        let first = self.victim().await;
        cluster.kill9(first);
        // Sometimes a second node is killed, so that there is no quorum.
        if self.one_in(4) {
            let second = (first + 1 + self.rng.below(2)) % 3;
            cluster.kill9(second);
            cluster.start(second).await;
        } else {
            self.serves().await;
        }
        cluster.start(first).await;
    }

    async fn pause(&mut self) {
        let cluster = self.cluster();
        let victim = self.victim().await;
        if self.one_in(2) {
            cluster.pause(victim);
            self.workload.wait_progress(WRITES_DURING_PAUSE).await;
            cluster.resume(victim);
            return;
        }
        // Repeated pauses that are too short to lose the leadership. The node believes that it leads the
        // whole time.
        for _ in 0..20 {
            cluster.pause(victim);
            tokio::time::sleep(Duration::from_millis(self.rng.next() % 120)).await;
            cluster.resume(victim);
            tokio::time::sleep(Duration::from_millis(self.rng.next() % 40)).await;
        }
    }

    async fn partition(&mut self) {
        let victim = self.victim().await;
        let peers = others(victim);
        let rules = match self.rng.below(4) {
            0 => json!({"send": {"cut": true}}),
            1 => json!({"receive": {"cut": true}}),
            2 => slow(200),
            _ => cut(),
        };
        // Cuts one link, or both, which separates the node from all others.
        let links = 1 + self.rng.below(2);
        for peer in &peers[..links] {
            self.lab.set_faults(victim, *peer, rules.clone()).await;
        }
        self.serves().await;
        self.lab.heal().await;
    }

    /// Replaces a node's disk by an older copy. The only node that it can ask was down during the last
    /// writes.
    async fn roll_back_disk(&mut self) {
        let cluster = self.cluster();
        let victim = self.victim().await;
        let [witness, other] = others(victim);
        cluster.term(victim);
        cluster.wait_exit(victim).await;
        let copy = keep_copy(&cluster, victim);
        cluster.start(victim).await;
        cluster.wait_leader().await;
        if self.one_in(2) {
            cluster.kill9(witness);
        }
        self.serves().await;
        roll_back_disk(&cluster, victim, &copy);
        fs::remove_dir_all(copy).expect("a copy of our own");
        cluster.kill9(other);
        if !cluster.runs(witness) {
            cluster.start(witness).await;
        }
        cluster.spawn(victim);
        // The copy stays out of consensus, and ends once the cluster works without it.
        wait_unready(&cluster, victim, FENCED).await;
        cluster.start(other).await;
        assert_eq!(cluster.wait_exit(victim).await, Some(1), "an older copy was taken for the node");
        cluster.wipe(victim);
        cluster.start(victim).await;
    }

    /// Fills a disk. With less free space than its reserve, the node accepts no more writes. On a completely
    /// full disk, the node stops.
    async fn fill_disk(&mut self) {
        let cluster = self.cluster();
        let victim = self.victim().await;
        let to_its_end = self.one_in(2);
        self.disks[victim].fill(if to_its_end { 0 } else { disk_faults::RESERVE_BYTES / 2 });
        self.serves().await;
        self.disks[victim].make_room();
        if to_its_end {
            cluster.kill9(victim);
            cluster.start(victim).await;
        }
    }

    /// Restarts one node, or all of them, on other ports.
    async fn move_nodes(&mut self) {
        let cluster = self.cluster();
        let first = self.victim().await;
        let moved = if self.one_in(3) { vec![0, 1, 2] } else { vec![first] };
        for i in &moved {
            cluster.kill9(*i);
            cluster.move_to_another_port(*i);
            self.observer.watch(cluster.port(*i));
        }
        for i in &moved {
            cluster.start(*i).await;
        }
    }

    /// Removes a member, which returns as a new member with an empty disk. Sometimes another node is killed while the
    /// new one catches up, so there is no quorum for a moment.
    async fn replace_member(&mut self) {
        let cluster = self.cluster();
        let victim = self.victim().await;
        let [first, second] = others(victim);
        // The leader refuses as long as the others have not answered it.
        eventually(WAIT_TIMEOUT, || async {
            let reply = cluster.delete(first, &format!("/v1/members/{}", cluster.name(victim))).await;
            if reply.status == 409 { Err(reply.text()) } else { Ok(reply) }
        })
        .await
        .expect(200);
        assert_eq!(cluster.wait_exit(victim).await, Some(1), "a removed member ends");
        cluster.wipe(victim);
        self.serves().await;
        cluster.spawn_with(victim, &cluster.env_to_join(victim, first));
        if self.one_in(2) {
            cluster.kill9(second);
            cluster.start(second).await;
        }
    }
}
