//! The procedures of the recovery guide, on clusters whose members have moved, joined and left.

mod past;

use self::past::Aged;
use crate::support::advice::wait_unready;
use crate::support::{Request, WAIT_TIMEOUT, as_user, bellwether, copy_dir, eventually, output_text, seed};

/// The URLs of the last `--join` that this text advises.
fn advised_join(text: &str) -> String {
    let (_, rest) = text.rsplit_once("--join ").unwrap_or_else(|| panic!("no advice in {text}"));
    rest.split('`').next().expect("a first part").trim_matches('\'').to_owned()
}

impl Aged {
    /// One cluster has the data, takes no anonymous write, and gives a lock to one client.
    async fn expect_recovered(&self, procedure: &str) {
        println!("after the {procedure}");
        self.expect_closed().await;
        self.wait_whole().await;
        self.expect_closed().await;
        for (turn, i) in self.members().into_iter().enumerate() {
            self.cluster
                .ask(i, as_user(Request::get("/key/a?consistency=linearizable"), "root"))
                .await
                .expect(200);
            let lock = as_user(Request::post(format!("/v1/locks/{procedure}?ttl=1h"), ""), "root");
            self.cluster.ask(i, lock).await.expect(if turn == 0 { 200 } else { 409 });
        }
    }

    async fn expect_closed(&self) {
        for i in self.members() {
            let reply =
                self.cluster.send(i, Request::put("/key/anonymous?forward=true&timeout=100ms", "1")).await;
            assert!(!reply.is_ok_and(|reply| reply.status == 200), "{} is open", self.cluster.name(i));
        }
    }

    /// The advice of the finding whose title begins like this.
    fn advice(&self, title: &str) -> Result<String, String> {
        let output = self.run(&["doctor", "--json"]);
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let mut findings = report["findings"].as_array().into_iter().flatten();
        let found = findings.find(|it| it["title"].as_str().is_some_and(|it| it.starts_with(title)));
        found.and_then(|it| Some(it["advice"].as_str()?.to_owned())).ok_or_else(|| output_text(&output))
    }

    async fn lose_disk(&self, i: usize) {
        self.cluster.stop(i).await;
        self.cluster.wipe(i);
    }

    /// A supervisor starts the node with its settings, and `serve --check` has said whether they suffice.
    async fn rejoin(&self, i: usize) {
        let is_lost = self.run_on(i, &["serve", "--check"]).contains("would not find its cluster");
        self.lose_disk(i).await;
        self.start(i, None).await;
        if is_lost {
            wait_unready(&self.cluster, i, "waiting").await;
            let title = format!("{} has lost its data, and has not rejoined", self.cluster.name(i));
            let advice = eventually(WAIT_TIMEOUT, || async { self.advice(&title) }).await;
            self.start(i, Some(&advised_join(&advice))).await;
        }
        self.expect_recovered("rejoin").await;
    }

    async fn repair(&self, i: usize) {
        self.cluster.stop(i).await;
        std::fs::write(self.cluster.data_dir(i).join("state.redb"), [7; 8192]).expect("written");
        self.start(i, None).await;
        self.expect_recovered("repair").await;
    }

    /// Saves a backup, and then loses all disks.
    async fn lose_all_but_a_backup(&self) -> String {
        let backup = self.cluster.data_dir(0).with_file_name("backup.db").display().to_string();
        assert!(self.run(&["snapshot", "save", &backup]).status.success());
        for i in self.members() {
            self.cluster.kill9(i);
            self.cluster.wipe(i);
        }
        backup
    }

    /// The others start first, which gives them the time to form a cluster of their own.
    async fn start_around(&self, first: usize, printed: &str) {
        let printed = printed.lines().rfind(|line| line.starts_with("Start")).expect("the last step");
        assert_eq!(printed.matches("--join").count(), 1, "{printed}");
        for i in self.members().into_iter().filter(|i| *i != first) {
            self.start(i, Some(&advised_join(printed))).await;
        }
        self.expect_closed().await;
        self.start(first, None).await;
    }

    async fn restore(&self, first: usize) {
        let backup = self.lose_all_but_a_backup().await;
        self.start_around(first, &self.run_on(first, &["snapshot", "restore", &backup])).await;
        self.expect_recovered("restore").await;
    }

    async fn restore_on_all(&self) {
        let backup = self.lose_all_but_a_backup().await;
        for i in self.members() {
            self.run_on(i, &["snapshot", "restore", &backup]);
            self.start(i, None).await;
        }
        self.expect_recovered("restores").await;
    }

    async fn recover(&self, survivor: usize) {
        let old = self.cluster.data_dir(survivor).with_extension("old");
        self.members().into_iter().for_each(|i| self.cluster.kill9(i));
        copy_dir(&self.cluster.data_dir(survivor), &old);
        self.members().into_iter().for_each(|i| self.cluster.wipe(i));

        let printed = self.run_on(survivor, &["recover", "--apply", &old.display().to_string()]);
        self.start_around(survivor, &printed).await;
        self.expect_recovered("recovery").await;
    }

    /// The node `lost` has no snapshot.
    async fn restore_disk_snapshots(&self, lost: usize) {
        let copy_of = |i| self.cluster.data_dir(i).with_extension("snapshot");
        self.members().into_iter().for_each(|i| self.cluster.kill9(i));
        for i in self.members() {
            copy_dir(&self.cluster.data_dir(i), &copy_of(i));
            self.start(i, None).await;
        }
        self.expect_recovered("snapshot").await;

        self.members().into_iter().for_each(|i| self.cluster.kill9(i));
        for i in self.members() {
            self.cluster.wipe(i);
            if i != lost {
                copy_dir(&copy_of(i), &self.cluster.data_dir(i));
            }
            self.start(i, Some(self.urls().as_str()).filter(|_| i == lost)).await;
        }
        // That lock is free again.
        self.expect_recovered("snapshot").await;
    }
}

async fn each_procedure(updates_settings: bool) {
    let mut aged = Aged::founded(seed()).await;
    aged.age().await;
    for i in aged.members().into_iter().filter(|_| updates_settings) {
        aged.set(i, "JOIN", &aged.urls());
        assert!(!aged.run_on(i, &["serve", "--check"]).contains("warning"));
    }

    let nodes: [usize; 5] = std::array::from_fn(|_| aged.any_member());
    aged.rejoin(nodes[0]).await;
    aged.repair(nodes[1]).await;
    aged.restore_disk_snapshots(nodes[2]).await;
    aged.recover(nodes[3]).await;
    aged.restore(nodes[4]).await;
    if updates_settings {
        aged.restore_on_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "many restarts: .ci/full long"]
async fn each_procedure_works_with_stale_settings() {
    each_procedure(false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "many restarts: .ci/full long"]
async fn each_procedure_works_with_updated_settings() {
    each_procedure(true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "many restarts: .ci/run slow"]
async fn a_restore_on_all_nodes_after_a_move_gives_one_cluster() {
    let mut aged = Aged::founded(1).await;
    aged.relocate(2).await;
    eventually(WAIT_TIMEOUT, || async { aged.advice("PEERS of node-1 is out of date") }).await;
    aged.restore_on_all().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "many restarts: .ci/run slow"]
async fn a_node_that_has_joined_through_a_retired_one_is_reported_and_passed_over() {
    let mut aged = Aged::founded(1).await;
    aged.replace(0).await;
    let advice =
        eventually(WAIT_TIMEOUT, || async { aged.advice("node-4 would not find its cluster") }).await;
    aged.cluster.stop(3).await;
    assert!(aged.run_on(3, &["serve", "--check"]).contains(&advice));
    assert!(!aged.run_on(3, &["serve", "--check", "--advertise-url=http://127.0.0.1:1"]).contains(&advice));

    aged.cluster.wipe(3);
    aged.start(3, None).await;
    let waiting_first = [3, 1, 2].map(|i| aged.cluster.url(i)).join(",");
    for command in ["user list", "role add reader", "auth status", "alarm list", "member list", "login"] {
        let flags = ["--user=root:root", "--endpoint", &waiting_first];
        let output = bellwether(&Vec::from_iter(command.split(' ').chain(flags)));
        assert!(output.status.success(), "{command}: {output:?}");
    }

    aged.start(3, Some(&advised_join(&advice))).await;
    aged.wait_whole().await;
    aged.rejoin(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_warns_of_a_running_peer_and_of_serving_alone() {
    let (cluster, dir) = (crate::support::Cluster::new(2, &[]), tempfile::tempdir().expect("a directory"));
    let backup = dir.path().join("backup.db").display().to_string();
    cluster.start_alone(0).await;
    cluster.put(0, "/key/a", "1").await.expect(200);
    assert!(bellwether(&["snapshot", "save", &backup, "--endpoint", &cluster.url(0)]).status.success());

    let env = cluster.env_to_join(1, 0);
    let mut restore = std::process::Command::new(env!("CARGO_BIN_EXE_bellwether"));
    let output = restore
        .args(["snapshot", "restore", &backup, "--join", &cluster.url(0)])
        .envs(env.clone())
        .output()
        .expect("it runs");
    assert!(crate::support::output_text(&output).contains("where a server is running"), "{output:?}");
    assert_eq!(output_text(&output).matches("--join").count(), 1, "{output:?}");

    cluster.stop(0).await;
    cluster.start_with(1, &env).await;
    cluster.wait_text(1, "/readyz", "with --join and the URL").await;
}
