//! A campaign in which an operator does the wrong things to three voters and a learner, under a supervisor that
//! starts every node again that ends. It is the arbiter's exhaustive test, at random and with real processes.
//!
//! After each action, the nodes that acknowledge writes must share one history, and a quorum that the action has not
//! touched must go on. In the end, the operator follows the advice, and must get one working cluster.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::repeat;
use crate::storage::disk_rollback::roll_back_disk;
use crate::support::advice::{choices, is_one_cluster, paste, wait_one_cluster};
use crate::support::{Cluster, Request, Rng, WAIT_TIMEOUT, bellwether, copy_dir, eventually, run_ok};

const NODES: [usize; 4] = [0, 1, 2, 3];
const VOTERS: &[usize] = &[0, 1, 2];
const LEARNER: usize = 3;
const ACTIONS: usize = 4;
/// The time for which the supervisor runs between two checks by the operator: a start, a comparison and an election.
const STEP_INTERVAL: Duration = Duration::from_secs(2);
/// More steps than any advice needs, although some are taken before the nodes have finished the last one.
const MAX_ADVICE: usize = 25;

#[derive(Clone, Copy, Debug)]
enum Action {
    Switch,
    Wipe,
    Restore,
    Recover,
    RollBack(usize),
    Reconfigure,
    Remove,
}

struct Site {
    cluster: Cluster,
    rng: Rng,
    is_on: [bool; 4],
    /// The node to join. Without one, the first node has no `PEERS` if the cluster has grown, and all others do.
    joins: [Option<usize>; 4],
    has_grown: bool,
    backup: PathBuf,
    /// A copy of each directory, made while its node was stopped, and another while it ran.
    copies: [Vec<PathBuf>; 2],
    writes: usize,
}

impl Site {
    async fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let has_grown = rng.below(2) == 0;
        let join = has_grown.then_some(0);
        let cluster = Cluster::new(NODES.len(), &[]);
        let backup = cluster.data_dir(0).with_file_name("backup.db");
        let (is_on, joins) = ([true; 4], [None, join, join, Some(0)]);
        let mut site =
            Self { cluster, rng, is_on, joins, has_grown, backup, copies: Default::default(), writes: 0 };

        VOTERS.iter().for_each(|i| site.spawn(*i));
        wait_one_cluster(&site.cluster, VOTERS).await;
        let add = format!("/v1/members?learner=true&url={}", site.cluster.url(LEARNER));
        site.cluster.ask_until(0, Request::post(&add, ""), 200).await;
        site.spawn(LEARNER);

        for kind in 0..2 {
            for i in NODES {
                wait_one_cluster(&site.cluster, &NODES).await;
                site.write().await;
                site.copy(kind, i);
            }
        }
        wait_one_cluster(&site.cluster, &NODES).await;
        run_ok(&[
            "snapshot",
            "save",
            site.backup.to_str().expect("utf-8"),
            "--endpoint",
            &site.cluster.url(0),
        ]);
        site
    }

    fn copy(&mut self, kind: usize, i: usize) {
        let copy = self.cluster.data_dir(i).with_extension(format!("copy-{kind}"));
        if kind == 0 {
            self.cluster.kill9(i)
        } else {
            self.cluster.pause(i)
        }
        copy_dir(&self.cluster.data_dir(i), &copy);
        if kind == 0 {
            self.spawn(i)
        } else {
            self.cluster.resume(i)
        }
        self.copies[kind].push(copy);
    }

    fn spawn(&self, i: usize) {
        let mut env = match self.joins[i] {
            Some(member) => self.cluster.env_to_join(i, member),
            None => self.cluster.env_alone(i),
        };
        if self.joins[i].is_none() && !(i == 0 && self.has_grown) {
            let peers: Vec<String> =
                VOTERS.iter().filter(|peer| **peer != i).map(|it| self.cluster.url(*it)).collect();
            env.push(("PEERS".to_owned(), peers.join(",")));
        }
        self.cluster.spawn_with(i, &env);
    }

    async fn supervise(&self) {
        let began = Instant::now();
        while began.elapsed() < STEP_INTERVAL {
            NODES
                .into_iter()
                .filter(|i| self.is_on[*i] && !self.cluster.runs(*i))
                .for_each(|i| self.spawn(i));
            tokio::time::sleep(STEP_INTERVAL / 4).await;
        }
    }

    /// Writes a key through every node, and returns those that have acknowledged it, with their keys.
    async fn write(&mut self) -> Vec<(usize, String)> {
        let mut acknowledged = Vec::new();
        for i in NODES {
            self.writes += 1;
            let key = format!("/key/w{}", self.writes);
            let reply =
                self.cluster.send(i, Request::put(format!("{key}?forward=true&timeout=1s"), "1")).await;
            if reply.is_ok_and(|reply| reply.status == 200) {
                acknowledged.push((i, key));
            }
        }
        acknowledged
    }

    /// Whether each of two nodes names the other, or stands in for one of its members.
    async fn are_same_cluster(&self, a: usize, b: usize) -> bool {
        for (node, other) in [(a, b), (b, a)] {
            let has_peers = self.joins[node].is_none() && !(node == 0 && self.has_grown);
            let mut named = self.members(node).await;
            named.extend(self.joins[node].iter().chain(VOTERS.iter().filter(|_| has_peers)));
            let others = self.members(other).await;
            if !named.contains(&other) && !named.iter().chain([&node]).all(|it| others.contains(it)) {
                return false;
            }
        }
        true
    }

    async fn members(&self, of: usize) -> Vec<usize> {
        let status = self.cluster.status(of).await.unwrap_or_default();
        let members = status["members"].as_array().cloned().unwrap_or_default();
        NODES.into_iter().filter(|i| members.iter().any(|it| it["nodeId"] == self.cluster.name(*i))).collect()
    }

    async fn check_one_history(&mut self) -> Vec<usize> {
        let acknowledged = self.write().await;
        for ((a, key), (b, _)) in acknowledged.iter().flat_map(|a| acknowledged.iter().map(move |b| (a, b))) {
            let read = self.cluster.send(*b, Request::get(format!("{key}?consistency=linearizable"))).await;
            let is_missing = read.is_ok_and(|read| read.status == 404);
            assert!(
                !is_missing || !self.are_same_cluster(*a, *b).await,
                "nodes {a} and {b} acknowledge in two histories"
            );
        }
        acknowledged.into_iter().map(|(i, _)| i).collect()
    }

    /// Makes a new cluster's directory for a node with this command.
    fn replace_directory(&self, i: usize, command: &[&str]) -> bool {
        let new = self.cluster.data_dir(i).with_extension("new");
        let flags = [
            format!("--data-dir={}", new.display()),
            format!("--node-id={}", self.cluster.name(i)),
            format!("--port={}", self.cluster.port(i)),
        ];
        let is_done = bellwether(&[command, &flags.each_ref().map(String::as_str)].concat()).status.success();
        if is_done {
            self.cluster.wipe(i);
            std::fs::rename(new, self.cluster.data_dir(i)).expect("moved");
        }
        is_done
    }

    fn recover(&self, i: usize) -> bool {
        self.replace_directory(i, &["recover", self.cluster.data_dir(i).to_str().expect("utf-8"), "--apply"])
    }

    /// Returns the nodes that it has touched.
    fn act(&mut self) -> Vec<usize> {
        use Action::{Reconfigure, Recover, Remove, Restore, RollBack, Switch, Wipe};
        let actions = [Switch, Switch, Wipe, Restore, Recover, RollBack(0), RollBack(1), Reconfigure, Remove];
        let action = actions[self.rng.below(actions.len())];
        let nodes = match self.rng.below(4) {
            0 if !matches!(action, Remove) => VOTERS.to_vec(),
            1 if !matches!(action, Remove) => vec![1, 2],
            _ => vec![self.rng.below(4)],
        };
        println!("{action:?} {nodes:?}");

        nodes.iter().for_each(|i| self.cluster.kill9(*i));
        for i in nodes.iter().copied() {
            match action {
                Switch => self.is_on[i] = !self.is_on[i],
                Wipe => self.cluster.wipe(i),
                Restore => {
                    assert!(self.replace_directory(
                        i,
                        &["snapshot", "restore", self.backup.to_str().expect("utf-8")]
                    ));
                }
                Recover => drop(self.recover(i)),
                RollBack(kind) => roll_back_disk(&self.cluster, i, &self.copies[kind][i]),
                Reconfigure => {
                    self.joins[i] = self.joins[i].xor(Some((i + 1) % 3)).or((i == LEARNER).then_some(0))
                }
                Remove => {
                    let endpoint = self.cluster.url((i + 1) % 3);
                    bellwether(&["member", "remove", self.cluster.name(i), "--endpoint", &endpoint]);
                }
            }
        }
        nodes
    }

    async fn follow_advice(&mut self) {
        self.is_on = [true; 4];
        let mut idle = 0;
        for _ in 0..MAX_ADVICE {
            self.supervise().await;
            let working = self.check_one_history().await;
            if is_one_cluster(&self.cluster, &NODES).await.is_ok() {
                return;
            }

            let choices = choices(&self.cluster);
            idle = if choices.is_empty() { idle + 1 } else { 0 };
            if !choices.is_empty() {
                let choice = &choices[self.rng.below(choices.len())];
                println!("{}: {:?}", choice["command"], paste(choice));
            } else if idle % 3 == 0 {
                self.rejoin_or_recover(&working).await;
            }
        }
        panic!("the advice leads nowhere: {:?}", is_one_cluster(&self.cluster, &NODES).await);
    }

    /// The advice of nodes that have ended, or that wait for a majority which is lost.
    async fn rejoin_or_recover(&mut self, working: &[usize]) {
        println!("rejoin or recover, with {working:?}");
        let mut keeps = Vec::new();
        for i in working.iter().copied() {
            let ids = [self.cluster.status(working[0]).await, self.cluster.status(i).await];
            let [first, own] = ids.map(|status| status.unwrap_or_default()["clusterId"].clone());
            keeps.extend((first == own).then_some(i));
        }
        if keeps.is_empty() {
            NODES.into_iter().for_each(|i| self.cluster.kill9(i));
            keeps.push(NODES.into_iter().find(|i| self.recover(*i)).unwrap_or_else(|| {
                assert!(
                    self.replace_directory(0, &["snapshot", "restore", self.backup.to_str().expect("utf-8")])
                );
                0
            }));
        }
        for i in NODES.into_iter().filter(|i| !keeps.contains(i)) {
            self.cluster.kill9(i);
            self.cluster.wipe(i);
            self.joins[i] = Some(keeps[0]);
        }
    }
}

async fn episode(seed: u64) -> Option<usize> {
    let mut site = Site::new(seed).await;
    for _ in 0..ACTIONS {
        let was_whole = is_one_cluster(&site.cluster, &NODES).await.is_ok();
        let before = site.write().await;
        let touched = site.act();
        site.supervise().await;

        if let (true, [touched], Some((_, key))) = (was_whole, &touched[..], before.last()) {
            let read = Request::get(format!("{key}?consistency=linearizable"));
            eventually(WAIT_TIMEOUT, || async {
                let reply =
                    site.cluster.send((touched + 1) % 3, read.clone()).await.map_err(|it| it.to_string())?;
                if reply.status == 200 {
                    Ok(())
                } else {
                    Err(format!("a minority has stopped it: {}", reply.text()))
                }
            })
            .await;
        }
        site.check_one_history().await;
    }
    site.follow_advice().await;
    site.cluster.wait_equal_hashes().await;
    Some(site.writes)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/run faults"]
async fn whatever_an_operator_does_leaves_one_cluster() {
    repeat("whatever_an_operator_does", episode).await;
}
