//! Two clusters with the same names and secret, of which one has an outdated address that leads to the other.

use serde_json::{Value, json};

use crate::support::advice::wait_unready;
use crate::support::{Cluster, Request, WAIT_TIMEOUT, bellwether, eventually, output_text, run_ok};

pub const PRODUCTION: [usize; 2] = [0, 1];
/// The last machine was production's node-3.
pub const STAGING: [usize; 3] = [3, 4, 2];

/// Five machines. Production has lost its third one.
pub struct Site {
    pub machines: Cluster,
    /// Whether the nodes of staging join its first one, instead of having `PEERS`.
    has_grown: bool,
}

impl Site {
    /// Staging is not started yet.
    pub async fn new(is_restored: bool, has_grown: bool) -> Self {
        let site = Self { machines: Cluster::new(5, &[]), has_grown };
        let machines = &site.machines;
        (0..3).for_each(|i| site.spawn_as(i, i, "PEERS", &[0, 1, 2]));
        site.write(2, "owner", "production").await;
        let backup = machines.data_dir(0).with_file_name("backup.db").display().to_string();
        run_ok(&["snapshot", "save", &backup, "--endpoint", &machines.url(0)]);
        machines.kill9(2);
        machines.wipe(2);

        for (name, i) in
            STAGING.into_iter().enumerate().filter(|(name, _)| is_restored && (*name == 0 || !has_grown))
        {
            let dir = format!("--data-dir={}", machines.data_dir(i).display());
            let port = format!("--port={}", machines.port(i));
            run_ok(&["snapshot", "restore", &backup, &dir, &port, "--node-id", machines.name(name)]);
        }
        site
    }

    /// Starts machine `i` with the name of machine `name`, and with the other `peers` in this setting.
    fn spawn_as(&self, i: usize, name: usize, setting: &str, peers: &[usize]) {
        let urls = Vec::from_iter(peers.iter().filter(|it| **it != i).map(|it| self.machines.url(*it)));
        let mut env = self.machines.env_alone(i);
        env.push(("NODE_ID".to_owned(), self.machines.name(name).to_owned()));
        env.push((setting.to_owned(), urls.join(",")));
        self.machines.spawn_with(i, &env);
    }

    pub fn spawn(&self, i: usize) {
        match STAGING.iter().position(|it| *it == i) {
            Some(name) if self.has_grown => self.spawn_as(i, name, "JOIN", &STAGING[..1]),
            Some(name) => self.spawn_as(i, name, "PEERS", &STAGING),
            None => self.spawn_as(i, i, "PEERS", &[0, 1, 2]),
        }
    }

    pub async fn write(&self, i: usize, key: &str, value: &str) {
        let request = Request::put(format!("/key/{key}?forward=true"), json!(value).to_string());
        self.machines.send_until(i, request, 200).await;
    }

    /// Waits until these nodes serve as one cluster of three voters, with this value of the key `owner`.
    pub async fn expect_whole(&self, nodes: &[usize], owner: &str) {
        self.wait_voters(nodes).await;
        for i in nodes.iter().copied() {
            self.write(i, "probe", owner).await;
            let read =
                self.machines.send_until(i, Request::get("/key/owner?consistency=linearizable"), 200).await;
            assert_eq!(read.json()["value"], owner, "on machine {i}");
        }
    }

    pub async fn wait_voters(&self, nodes: &[usize]) {
        let are_three = |all: &Vec<Value>| all.len() == 3 && all.iter().all(|it| it["voter"] == true);
        for i in nodes.iter().copied() {
            self.machines.wait_status(i, |status| status["members"].as_array().is_some_and(are_three)).await;
        }
    }

    /// Waits until `doctor` at machine `i` warns about the address of machine `shared`, and offers no choice.
    async fn wait_warning(&self, i: usize, shared: usize) {
        eventually(WAIT_TIMEOUT, || async {
            let report = output_text(&bellwether(&["doctor", "--endpoint", &self.machines.url(i)]));
            let warns = report.contains("from one cluster to another")
                && report.contains(&format!(":{}", self.machines.port(shared)));
            if warns && !report.contains(" resolve ") { Ok(()) } else { Err(report) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_or_restored_cluster_takes_over_the_address_of_a_dead_member() {
    for (is_restored, has_grown) in [(false, false), (true, false), (false, true)] {
        let site = Site::new(is_restored, has_grown).await;
        site.spawn(2);
        site.machines.wait_logged(2, "separate cluster").await;
        [3, 4].into_iter().for_each(|i| site.spawn(i));
        site.wait_voters(&STAGING).await;
        site.write(2, "owner", "staging").await;
        site.wait_warning(0, 2).await;
        site.wait_warning(3, 2).await;
        let choice =
            bellwether(&["resolve", "--keep=node-3", "--endpoint", &site.machines.urls()[..2].join(",")]);
        assert!(output_text(&choice).contains("no node reports a conflict"), "{choice:?}");
        site.machines.post(0, "/v1/resolve?keep=node-3", "").await.expect(400);
        let advice = output_text(&bellwether(&["status", "--endpoint", &site.machines.url(3)]));
        assert!(advice.contains("Change nothing here") && !advice.contains("remove --endpoint"), "{advice}");
        assert!(!site.machines.get(0, "/metrics").await.text().contains("bellwether_conflict_keys{"));

        PRODUCTION.into_iter().for_each(|i| site.machines.kill9(i));
        PRODUCTION.into_iter().for_each(|i| site.spawn(i));
        site.expect_whole(&PRODUCTION, "production").await;
        site.expect_whole(&STAGING, "staging").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_join_list_leads_to_a_larger_cluster() {
    let site = Site::new(false, false).await;
    for i in PRODUCTION {
        site.machines.kill9(i);
        site.spawn_as(i, i, "JOIN", &STAGING);
    }
    STAGING.into_iter().for_each(|i| site.spawn(i));
    site.write(3, "owner", "staging").await;

    site.wait_warning(0, 4).await;
    site.expect_whole(&PRODUCTION, "production").await;
    site.expect_whole(&STAGING, "staging").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_held_hands_over() {
    let site = Site { machines: Cluster::new(7, &[]), has_grown: false };
    (0..3).for_each(|i| site.spawn_as(i, i, "PEERS", &[0, 1, 2]));
    (3..7).for_each(|i| site.spawn_as(i, i, "PEERS", &[3, 4, 5, 6]));
    site.write(0, "owner", "small").await;
    site.write(3, "owner", "large").await;

    // Only these two nodes name each other.
    for (i, other) in [(0, 6), (6, 0)] {
        let leader = site.machines.wait_leader_among(&[0, 1, 2]).await;
        site.machines.send_until(leader, Request::post("/v1/leader?to=node-1", ""), 200).await;
        site.machines.kill9(i);
        site.spawn_as(i, i, "PEERS", &[other]);
    }
    wait_unready(&site.machines, 0, "different clusters").await;
    site.expect_whole(&[1, 2], "small").await;
    assert!(!bellwether(&["doctor", "--endpoint", &site.machines.url(1)]).status.success());

    // The first advice, which sets no data aside.
    site.machines.kill9(6);
    site.spawn_as(6, 6, "PEERS", &[3, 4, 5]);
    site.expect_whole(&[0], "small").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_node_that_was_removed_and_emptied_starts_no_second_cluster() {
    let site = Site { machines: Cluster::new(5, &[]), has_grown: true };
    let machines = &site.machines;
    STAGING.into_iter().for_each(|i| site.spawn(i));
    site.wait_voters(&STAGING).await;
    site.write(3, "owner", "staging").await;
    run_ok(&["member", "remove", "node-1", "--endpoint", &machines.url(4)]);
    machines.kill9(3);
    machines.wipe(3);

    site.spawn(3);
    wait_unready(machines, 3, "node-").await;
    machines.post(3, "/v1/locks/a?ttl=5s", "").await.expect(503);
    site.write(4, "owner", "staging").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stand_ins_are_found_however_they_spell_each_other() {
    let machines = Cluster::started(5, &[]).await;
    machines.send_until(2, Request::put("/key/a?forward=true", "1"), 200).await;
    let backup = machines.data_dir(0).with_file_name("backup.db").display().to_string();
    run_ok(&["snapshot", "save", &backup, "--endpoint", &machines.url(2)]);

    for is_restored in [false, true] {
        (0..2).for_each(|i| machines.kill9(i));
        for i in 0..2 {
            machines.wipe(i);
            if is_restored {
                let dir = format!("--data-dir={}", machines.data_dir(i).display());
                let port = format!("--port={}", machines.port(i));
                run_ok(&["snapshot", "restore", &backup, &dir, &port, "--node-id", machines.name(i)]);
            }
            let mut env = machines.env_alone(i);
            env.push(("PEERS".to_owned(), format!("http://localhost:{}", machines.port(1 - i))));
            machines.spawn_with(i, &env);
            let reason = match (is_restored, i) {
                (true, _) => "different clusters",
                (false, 0) => "waiting: the cluster of",
                // It may agree to bootstrap before it is called, and then waits for the first node.
                (false, _) => "had this address",
            };
            wait_unready(&machines, i, reason).await;
        }
        machines.put(0, "/key/a?forward=true", "2").await.expect(503);
        machines.send_until(2, Request::put("/key/a?forward=true", "3"), 200).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_added_node_whose_join_is_down_does_not_take_its_own_cluster_for_a_neighbour() {
    let site = Site::new(false, false).await;
    let machines = &site.machines;
    site.write(0, "owner", "production").await;
    run_ok(&["member", "add", &machines.url(3), "--learner", "--endpoint", &machines.url(0)]);
    site.spawn_as(3, 3, "JOIN", &[2]);

    // The reason is logged after a second, in which the cluster has called.
    machines.wait_logged(3, "waiting for a cluster to join at").await;
    let reason = machines.get(3, "/readyz").await.text().to_owned();
    assert!(!reason.contains("had this address"), "{reason}");
}
