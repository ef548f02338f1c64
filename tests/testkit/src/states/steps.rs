//! The actions by which a [`Scenario`] enters and leaves its state.

use std::process::Command;

use serde_json::{Value, json};

use super::{NODE, OTHERS, Scenario};
use crate::{Request, Rng, Route, WAIT_TIMEOUT, eventually, program};

/// At this rate, the ballast takes over a minute, while heartbeats and small writes still pass.
const THIN_BYTES_PER_SECOND: f64 = 32_000.0;
const BALLAST_KEYS: usize = 32;
const BALLAST_KEY_BYTES: usize = 64 << 10;

/// Adds the login of root with the password `root`, which a node ignores while authentication is off.
pub fn as_root(request: Request) -> Request {
    request.header("authorization", "Basic cm9vdDpyb290")
}

impl Scenario {
    /// Repeats an operator's request until it succeeds.
    pub(super) async fn operate(&self, i: usize, request: Request) {
        self.cluster().send_until(i, as_root(request), 200).await;
    }

    pub(super) async fn make_follower(&self) {
        while self.cluster().wait_leader().await == NODE {
            self.cluster().ask(NODE, as_root(Request::post("/v1/leader", ""))).await;
        }
        // The state begins with everything that the test has written.
        self.operate(NODE, Request::get("/v1/keys?limit=1&consistency=linearizable")).await;
    }

    pub(super) fn spawn(&self, i: usize) {
        self.cluster().spawn_with(i, &self.nodes.env_of(i));
    }

    pub(super) fn wipe(&self, i: usize) {
        self.cluster().kill9(i);
        self.cluster().wipe(i);
    }

    pub(super) fn pause_others(&self) {
        OTHERS.into_iter().for_each(|i| self.cluster().pause(i));
    }

    pub(super) fn resume_others(&self) {
        OTHERS.into_iter().for_each(|i| self.cluster().resume(i));
    }

    pub(super) async fn write_on_others(&self) {
        self.operate(OTHERS[0], Request::put("/key/scenario/missed?forward=true", "1")).await;
    }

    /// Writes data that cannot be compressed, so that a transfer over a throttled link lasts.
    pub(super) async fn add_ballast(&self) {
        let mut rng = Rng::new(1);
        for key in 0..BALLAST_KEYS {
            let value: Vec<u8> = (0..BALLAST_KEY_BYTES).map(|_| rng.below(256) as u8).collect();
            let put = Request::put(format!("/key/scenario/{key}?forward=true&ack=all"), value);
            self.operate(OTHERS[0], put.header("content-type", "application/octet-stream")).await;
        }
        for i in OTHERS {
            // This flushes the database.
            self.operate(i, Request::post("/v3/maintenance/defragment", "{}")).await;
        }
        // A short log can now be purged, which happens at its next snapshot.
        for _ in 0..BALLAST_KEYS {
            self.write_on_others().await;
        }
    }

    /// Throttles the links to these nodes, and to no others.
    pub(super) fn throttle(&self, nodes: &[usize]) {
        for (i, proxy) in self.nodes.proxies.iter().enumerate() {
            let bytes_per_second = nodes.contains(&i).then_some(THIN_BYTES_PER_SECOND);
            proxy.set(Route { bytes_per_second, limits_replies: true, ..Route::default() });
        }
    }

    /// The others drop the messages, so the fault outlasts a restart of the node.
    pub(super) async fn cut_off(&self, is_cut: bool) {
        let rules = json!({"send": {"cut": is_cut}, "receive": {"cut": is_cut}});
        for i in OTHERS {
            self.operate(i, Request::put("/v1/lab/network/node-3", rules.to_string())).await;
        }
    }

    pub(super) async fn set_disks(&self, fault: Value) {
        for i in 0..self.cluster().len() {
            self.operate(i, Request::put("/v1/lab/disk", fault.to_string())).await;
        }
    }

    pub(super) async fn remove(&self) {
        self.operate(OTHERS[0], Request::delete("/v1/members/node-3")).await;
    }

    pub(super) async fn add(&self, is_learner: bool) {
        self.cluster().wait_leader_among(&OTHERS).await;
        let url = self.nodes.proxies[NODE].url();
        self.operate(OTHERS[0], Request::post(format!("/v1/members?url={url}&learner={is_learner}"), ""))
            .await;

        let mut env = self.nodes.env_of(NODE);
        env.iter_mut().filter(|(name, _)| name == "PEERS").for_each(|(name, _)| *name = "JOIN".to_owned());
        self.cluster().spawn_with(NODE, &env);
    }

    /// Replaces the node's directory with a backup of the cluster.
    pub(super) async fn restore(&self) {
        let cluster = self.cluster();
        let backup = cluster.send_until(OTHERS[0], as_root(Request::get("/v1/snapshot")), 200).await;
        let file = cluster.data_dir(NODE).with_file_name("scenario.db");
        std::fs::write(&file, backup.body).expect("written");
        self.wipe(NODE);

        let mut restore = Command::new(program());
        restore
            .env_clear()
            .args(["snapshot", "restore"])
            .arg(file)
            .arg("--data-dir")
            .arg(cluster.data_dir(NODE));
        restore.args(["--node-id", cluster.name(NODE), "--advertise-url", &self.nodes.proxies[NODE].url()]);
        let output = restore.output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
    }

    /// Sends SIGTERM to the node while it leads, and finds no follower that could take over.
    pub(super) async fn stop_slowly(&self) {
        let cluster = self.cluster();
        while let leader @ ..NODE = cluster.wait_leader().await {
            cluster.ask(leader, as_root(Request::post("/v1/leader?to=node-3", ""))).await;
        }
        self.pause_others();
        cluster.term(NODE);
    }

    pub(super) async fn wait_healthy(&self) {
        let cluster = self.cluster();
        eventually(WAIT_TIMEOUT, || async {
            let leader = cluster.leader_among(&[0, 1, 2]).await?;
            let members = cluster.ask(leader, as_root(Request::get("/v1/members"))).await.json();
            let is_whole = members["members"].as_array().is_some_and(|all| all.len() == cluster.len());
            if is_whole { Ok(()) } else { Err(members.to_string()) }
        })
        .await;
    }
}
