//! Gives a cluster a past, by the steps of the operations guide.

use std::collections::BTreeMap;
use std::process::Output;

use serde_json::json;

use crate::support::{
    Cluster, LONGER_ELECTION_TIMEOUT, Request, Rng, WAIT_TIMEOUT, as_user, bellwether, eventually,
    output_text,
};

const MAX_STEPS: usize = 10;

pub type Settings = BTreeMap<String, String>;

/// Machines are never used again, so the addresses of retired ones stay silent.
pub struct Aged {
    pub cluster: Cluster,
    /// The settings that the operator has written down for each present member.
    pub settings: BTreeMap<usize, Settings>,
    pub rng: Rng,
    unused: std::ops::Range<usize>,
}

impl Aged {
    /// Three founders with authentication, and the key `a`.
    pub async fn founded(seed: u64) -> Self {
        println!("TEST_SEED={seed}");
        let cluster = Cluster::new(3 + MAX_STEPS, &[LONGER_ELECTION_TIMEOUT]);
        let founders = cluster.urls()[..3].join(",");
        let mut aged =
            Self { unused: 0..cluster.len(), cluster, settings: BTreeMap::new(), rng: Rng::new(seed) };
        for _ in 0..3 {
            aged.add_machine("PEERS", &founders).await;
        }
        aged.wait_whole().await;

        aged.cluster.put(0, "/key/a?forward=true", "1").await.expect(200);
        for (call, body) in [
            ("user/add", json!({"name": "root", "password": "root"})),
            ("user/grant", json!({"user": "root", "role": "root"})),
            ("enable", json!({})),
        ] {
            aged.cluster.post(0, &format!("/v3/auth/{call}"), &body.to_string()).await.expect(200);
        }
        aged
    }

    pub async fn age(&mut self) {
        for _ in 0..5 + self.rng.below(MAX_STEPS - 4) {
            let (any, size) = (self.any_member(), self.settings.len());
            match self.rng.below(5) {
                0 if size < 5 => self.grow().await,
                1 if size > 3 => self.remove(any).await,
                2 => self.replace(any).await,
                3 => self.replace(self.members()[0]).await,
                _ => self.relocate(any).await,
            }
        }
    }

    pub async fn grow(&mut self) {
        let through = self.any_member();
        self.add_machine("JOIN", &self.cluster.url(through)).await;
        self.wait_whole().await;
    }

    pub async fn remove(&mut self, i: usize) {
        self.change(&["member", "remove", self.cluster.name(i)]).await;
        self.retire(i).await;
    }

    pub async fn replace(&mut self, i: usize) {
        self.change(&["member", "replace", self.cluster.name(i), &self.cluster.url(self.unused.start)]).await;
        self.add_machine("JOIN", &self.cluster.url(self.members()[0])).await;
        self.retire(i).await;
    }

    pub async fn relocate(&mut self, i: usize) {
        println!("move {}", self.cluster.name(i));
        self.cluster.stop(i).await;
        self.cluster.move_to_another_port(i);
        self.set(i, "PORT", &self.cluster.port(i).to_string());
        self.set(i, "ADVERTISE_URL", &self.cluster.url(i));
        self.start(i, None).await;
        self.wait_whole().await;
    }

    async fn retire(&mut self, i: usize) {
        self.settings.remove(&i);
        self.wait_whole().await;
        self.cluster.kill9(i);
    }

    async fn add_machine(&mut self, setting: &str, urls: &str) {
        let i = self.unused.next().expect("a machine for each step");
        println!("start {} with {setting}={urls}", self.cluster.name(i));
        self.settings.insert(i, self.cluster.env_alone(i).into_iter().collect());
        self.set(i, "ADVERTISE_URL", &self.cluster.url(i));
        self.set(i, setting, urls);
        self.start(i, None).await;
    }

    /// The leader refuses a change until the last one is complete, and all voters respond.
    async fn change(&self, command: &[&str]) {
        println!("{}", command.join(" "));
        let output = eventually(WAIT_TIMEOUT, || async {
            let output = self.run(command);
            if output.status.success() { Ok(output_text(&output)) } else { Err(output_text(&output)) }
        });
        assert!(output.await.contains("`--join "));
    }

    pub fn set(&mut self, i: usize, name: &str, value: &str) {
        self.settings.get_mut(&i).expect("a member").insert(name.to_owned(), value.to_owned());
    }

    pub fn members(&self) -> Vec<usize> {
        self.settings.keys().copied().collect()
    }

    pub fn any_member(&mut self) -> usize {
        self.members()[self.rng.below(self.settings.len())]
    }

    pub fn urls(&self) -> String {
        Vec::from_iter(self.settings.keys().map(|i| self.cluster.url(*i))).join(",")
    }

    /// `join` counts only for this start.
    pub async fn start(&self, i: usize, join: Option<&str>) {
        let mut settings = self.settings[&i].clone();
        settings.extend(join.map(|urls| ("JOIN".to_owned(), urls.to_owned())));
        self.cluster.start_with(i, &Vec::from_iter(settings)).await;
    }

    pub fn run(&self, command: &[&str]) -> Output {
        bellwether(&[command, &["--user=root:root", "--endpoint", &self.urls()]].concat())
    }

    /// Runs a command with the settings of this member.
    pub fn run_on(&self, i: usize, command: &[&str]) -> String {
        let variables = self.settings[&i].iter().map(|(name, value)| (format!("BELLWETHER_{name}"), value));
        let output = crate::support::bare_command().envs(variables).args(command).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        output_text(&output)
    }

    /// Waits until all members are ready, and each lists exactly them, at their present addresses.
    pub async fn wait_whole(&self) {
        let mut expected = Vec::from_iter(self.settings.keys().map(|i| self.cluster.url(*i)));
        expected.sort();
        eventually(WAIT_TIMEOUT, || async {
            self.cluster.leader_among(&self.members()).await?;
            for i in self.members() {
                let reply = self.cluster.send(i, as_user(Request::get("/v1/members"), "root")).await;
                let reply = reply.map_err(|failure| failure.to_string())?.json();
                let members = reply["members"].as_array().into_iter().flatten();
                let mut urls = Vec::from_iter(members.filter_map(|member| member["url"].as_str()));
                urls.sort_unstable();
                if urls != expected {
                    return Err(format!("{} lists {reply}", self.cluster.name(i)));
                }
            }
            Ok(())
        })
        .await;
    }
}
