//! The states in which every promise must hold, and a [`Scenario`] that holds a real node in each.
//!
//! A promise is one function, from which [`in_every_state`](crate::in_every_state) makes a test for each state:
//!
//! ```no_run
//! # use bellwether_testkit::states::{NODE, Scenario, State};
//! async fn a_write_survives(state: State) {
//!     let Some(scenario) = Scenario::start(state, &[]).await else { return };
//!     scenario.cluster().put(NODE, "/key/a?forward=true", "1").await.expect(200);
//!     scenario.enter().await; // From here on, NODE is in that state.
//!     scenario.leave().await; // All three nodes are healthy voters again.
//!     scenario.cluster().get(NODE, "/key/a?consistency=linearizable").await.expect(200);
//! }
//! bellwether_testkit::in_every_state!(a_write_survives);
//! ```
//!
//! A new state needs a variant, a line in that macro, and an arm in `enter`, `sign` and `leave`. `steps` has the
//! actions that they share. A test that turns authentication on must give root the password `root`.

mod steps;

use std::path::PathBuf;

use serde_json::json;

use crate::{Cluster, ProxiedCluster, Request, Route, SmallDisk, WAIT_TIMEOUT, eventually, skip};

pub use steps::as_root;

/// The node that is held in the state. It is a follower when the state begins.
pub const NODE: usize = 2;
pub const OTHERS: [usize; 2] = [0, 1];

const DISK_BYTES: u64 = 64 << 20;
/// A disk is out of space with half of this reserve left, and one that is completely full would stop the node.
const RESERVE_BYTES: u64 = 24 << 20;
const SLOW_FSYNC_MS: u64 = 300;
const ELECTION_TIMEOUT_MS: u64 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Healthy,
    /// Its directory is empty, and its peers do not answer.
    Searching,
    /// It was accepted with an empty directory, and still receives the log.
    Joining,
    ReceivingSnapshot,
    /// It fetches a database to replace its corrupt one.
    Repairing,
    /// It was killed and restarted, and has not heard the leader since.
    Behind,
    /// It was restored from a backup, and serves alone.
    Restored,
    Learner,
    CutOff,
    WithoutQuorum,
    /// It was restored from a backup, while the others have gone on.
    InConflict,
    /// It was removed from the cluster, and has not learned that yet.
    Removed,
    /// It leads, and looks for a successor before it stops. The node itself ends this state after a few seconds.
    Stopping,
    OutOfSpace,
    /// All three disks are slow, so the quorum is, too.
    SlowDisk,
    /// The others run the program in `TEST_PREVIOUS_RELEASE`, and one of them leads.
    BesidePreviousRelease,
}

/// Makes a module with a test of this `async fn(State)` for each state. An attribute before the function is for all
/// states but the last, which takes the one after it.
#[macro_export]
macro_rules! in_every_state {
    ($promise:ident) => {
        $crate::in_every_state!($promise;
            #[ignore = "needs an earlier release: .ci/full upgrade, last release"]
        );
    };
    ($(#[$each:meta])? $promise:ident; #[$previous:meta]) => {
        $crate::in_every_state!($promise:
            $(#[$each])? healthy Healthy,
            $(#[$each])? searching Searching,
            $(#[$each])? joining Joining,
            $(#[$each])? receiving_a_snapshot ReceivingSnapshot,
            $(#[$each])? repairing Repairing,
            $(#[$each])? behind Behind,
            $(#[$each])? restored Restored,
            $(#[$each])? learner Learner,
            $(#[$each])? cut_off CutOff,
            $(#[$each])? without_quorum WithoutQuorum,
            $(#[$each])? in_conflict InConflict,
            $(#[$each])? removed Removed,
            $(#[$each])? stopping Stopping,
            $(#[$each])? out_of_space OutOfSpace,
            $(#[$each])? slow_disk SlowDisk,
            #[$previous]
            beside_the_previous_release BesidePreviousRelease
        );
    };
    ($promise:ident: $($(#[$attribute:meta])* $name:ident $state:ident),+) => {
        mod $promise {$(
            #[tokio::test(flavor = "multi_thread")]
            $(#[$attribute])*
            async fn $name() {
                super::$promise($crate::states::State::$state).await;
            }
        )+}
    };
}

impl State {
    /// Whether the other two nodes go on accepting writes.
    pub fn others_serve(self) -> bool {
        !matches!(
            self,
            Self::Searching | Self::Restored | Self::WithoutQuorum | Self::Removed | Self::Stopping
        )
    }
}

/// A cluster of three, whose [`NODE`] enters one state and leaves it again.
pub struct Scenario {
    state: State,
    nodes: ProxiedCluster,
    disk: Option<SmallDisk>,
}

impl Scenario {
    /// Starts a healthy cluster. `None`: this machine cannot reach the state, which has been reported as a skip.
    pub async fn start(state: State, env: &[(&str, &str)]) -> Option<Self> {
        let reserve = RESERVE_BYTES.to_string();
        let needed: &[_] = match state {
            State::ReceivingSnapshot => &[("LOG_KEEP_ENTRIES", "5"), ("SNAPSHOT_EVERY_ENTRIES", "10")],
            State::OutOfSpace => &[("MIN_FREE_BYTES", &reserve)],
            _ => &[],
        };
        let cluster = Cluster::new(3, &[&[("LAB", "true")], needed, env].concat());

        let disk =
            (state == State::OutOfSpace).then(|| SmallDisk::mount(&cluster.data_dir(NODE), DISK_BYTES));
        let disk = disk.transpose().inspect_err(|why| skip(why)).ok()?;

        let nodes = ProxiedCluster::new(cluster, Route::default(), Some(ELECTION_TIMEOUT_MS)).await;
        for i in 0..nodes.cluster.len() {
            match state {
                State::BesidePreviousRelease => {
                    let program =
                        std::env::var_os("TEST_PREVIOUS_RELEASE").expect("tests/deployment/upgrade names it");
                    nodes.cluster.start_version_with(i, &PathBuf::from(program), &nodes.env_of(i)).await;
                }
                _ => nodes.start_node(i).await,
            }
        }
        nodes.cluster.wait_leader().await;
        Some(Self { state, nodes, disk })
    }

    pub fn cluster(&self) -> &Cluster {
        &self.nodes.cluster
    }

    /// Returns when [`NODE`] shows that it is in the state.
    pub async fn enter(&self) {
        let cluster = self.cluster();
        self.make_follower().await;
        match self.state {
            State::Healthy => {}
            State::Searching => {
                self.wipe(NODE);
                self.pause_others();
                self.spawn(NODE);
            }
            State::Joining | State::ReceivingSnapshot => {
                self.add_ballast().await;
                self.wipe(NODE);
                self.throttle(&[NODE]);
                self.spawn(NODE);
            }
            State::Repairing => {
                self.add_ballast().await;
                cluster.stop(NODE).await;
                std::fs::write(cluster.data_dir(NODE).join("state.redb"), [0x55; 8192]).expect("written");
                self.throttle(&OTHERS);
                self.spawn(NODE);
            }
            State::Behind => {
                cluster.kill9(NODE);
                self.cut_off(true).await;
                self.write_on_others().await;
                self.spawn(NODE);
            }
            State::Restored => {
                self.restore().await;
                OTHERS.into_iter().for_each(|i| self.wipe(i));
                self.spawn(NODE);
            }
            State::Learner => {
                self.wipe(NODE);
                self.remove().await;
                self.add(true).await;
            }
            State::CutOff => self.cut_off(true).await,
            State::WithoutQuorum => OTHERS.into_iter().for_each(|i| cluster.kill9(i)),
            State::InConflict => {
                self.restore().await;
                self.write_on_others().await;
                self.spawn(NODE);
            }
            State::Removed => {
                cluster.kill9(NODE);
                self.remove().await;
                self.pause_others();
                self.spawn(NODE);
            }
            State::Stopping => self.stop_slowly().await,
            State::OutOfSpace => self.disk.as_ref().expect("mounted").fill(RESERVE_BYTES / 2),
            State::SlowDisk => self.set_disks(json!({"fail": "slow", "delayMs": SLOW_FSYNC_MS})).await,
            State::BesidePreviousRelease => {
                cluster.stop(NODE).await;
                self.spawn(NODE);
            }
        }
        self.expect_in_state().await;
    }

    /// A request, and a part of its response by which the node shows its state.
    fn sign(&self) -> (&'static str, &'static str) {
        match self.state {
            State::Healthy | State::BesidePreviousRelease => ("/status", r#""ready":true"#),
            State::Searching => ("/readyz", "waiting for"),
            State::Joining => ("/readyz", "not a voter yet"),
            State::ReceivingSnapshot => ("/readyz", "receives its data from the leader: "),
            State::Repairing => ("/readyz", "repairs it"),
            State::Behind | State::CutOff | State::WithoutQuorum | State::Removed => ("/readyz", "no quorum"),
            State::Restored => ("/readyz", "serves alone"),
            State::Learner => ("/readyz", "member promote"),
            State::InConflict => ("/readyz", "different clusters"),
            State::Stopping => ("/readyz", "stopping"),
            State::OutOfSpace => ("/readyz", "MIN_FREE_BYTES"),
            State::SlowDisk => ("/v1/lab/disk", "slow"),
        }
    }

    async fn expect_in_state(&self) {
        let (target, sign) = self.sign();
        eventually(WAIT_TIMEOUT, || async {
            let reply = self.cluster().send(NODE, as_root(Request::get(target))).await;
            let text = reply.map_err(|error| error.to_string())?.text();
            if text.contains(sign) { Ok(()) } else { Err(format!("not {:?}: {text}", self.state)) }
        })
        .await;
    }

    /// Checks that the state has lasted, and ends it. Returns when the cluster is healthy.
    pub async fn leave(&self) {
        let cluster = self.cluster();
        if self.state != State::Stopping {
            self.expect_in_state().await;
        }
        match self.state {
            State::Healthy => {}
            State::Searching => self.resume_others(),
            State::Joining | State::ReceivingSnapshot | State::Repairing => self.throttle(&[]),
            State::Behind | State::CutOff => self.cut_off(false).await,
            State::Restored | State::WithoutQuorum => OTHERS.into_iter().for_each(|i| self.spawn(i)),
            State::Learner => {
                self.operate(OTHERS[0], Request::put("/v1/members/node-3?voter=true", "")).await
            }
            State::InConflict => self.operate(NODE, Request::post("/v1/resolve?keep=node-1", "")).await,
            State::Removed => {
                self.resume_others();
                assert_eq!(cluster.wait_exit(NODE).await, Some(1), "a removed node stops");
                self.wipe(NODE);
                self.add(false).await;
            }
            State::Stopping => {
                self.resume_others();
                assert_eq!(cluster.wait_exit(NODE).await, Some(0), "it stops cleanly");
                self.spawn(NODE);
            }
            State::OutOfSpace => self.disk.as_ref().expect("mounted").make_room(),
            State::SlowDisk => self.set_disks(json!({"fail": null})).await,
            State::BesidePreviousRelease => {
                for i in OTHERS {
                    cluster.stop(i).await;
                    self.nodes.start_node(i).await;
                    cluster.wait_leader().await;
                }
            }
        }
        self.wait_healthy().await;
    }
}
