//! The steps of a test on a cluster of Bellwether. Each step panics if it fails, and the dropped cluster then
//! prints the logs of its nodes.

use std::path::Path;
use std::time::Duration;

use bellwether_base::env::platform;
use rustix::process::Signal;
use serde_json::Value;

use super::Cluster;
use crate::process::{Process, tail, wait_until_logged};
use crate::{Certs, Failure, Reply, Request, WAIT_TIMEOUT, eventually};

impl Cluster {
    /// Starts a cluster, and waits until all nodes know the leader.
    pub async fn started(size: usize, env: &[(&str, &str)]) -> Self {
        let cluster = Self::new(size, env);
        cluster.start_all().await;
        cluster.wait_leader().await;
        cluster
    }

    /// Like [`Cluster::started`], with TLS and new certificates.
    pub async fn started_with_tls(size: usize, env: &[(&str, &str)]) -> Self {
        let cluster = Self::new(size, env).with_tls(Certs::make(), None);
        cluster.start_all().await;
        cluster.wait_leader().await;
        cluster
    }

    /// Starts a node without peers, and waits until it leads its own cluster.
    pub async fn start_alone(&self, i: usize) {
        self.start_with(i, &self.env_alone(i)).await;
        self.wait_leader().await;
    }

    pub async fn start_all(&self) {
        for i in 0..self.len() {
            self.start(i).await;
        }
    }

    /// Starts a node and waits until it answers.
    pub async fn start(&self, i: usize) {
        self.start_with(i, &self.env_of(i)).await;
    }

    /// Starts a node with the program of another version.
    pub async fn start_version(&self, i: usize, program: &Path) {
        self.start_version_with(i, program, &self.env_of(i)).await;
    }

    pub async fn start_version_with(&self, i: usize, program: &Path, env: &[(String, String)]) {
        self.spawn_version(i, program, env);
        self.wait_responding(i).await;
    }

    /// Like [`Cluster::start_version_with`], without waiting for a response.
    pub fn spawn_version(&self, i: usize, program: &Path, env: &[(String, String)]) {
        self.launch_by(i, self.command(program, env)).expect("the other version starts");
    }

    /// Starts a node without waiting for a response.
    pub fn spawn(&self, i: usize) {
        self.spawn_with(i, &self.env_of(i));
    }

    pub fn spawn_with(&self, i: usize, env: &[(String, String)]) {
        self.launch_by(i, self.command(&self.program, env)).expect("the binary under test starts");
    }

    pub async fn start_with(&self, i: usize, env: &[(String, String)]) {
        self.spawn_with(i, env);
        self.wait_responding(i).await;
    }

    /// Waits until a started node responds. Panics if the node has ended.
    pub async fn wait_responding(&self, i: usize) {
        eventually(WAIT_TIMEOUT, || async {
            if let Some(status) = self.process(i).as_mut().and_then(Process::exited) {
                panic!("{} ended with {status}:\n{}", self.name(i), tail(&self.log_path(self.name(i))));
            }
            self.has_opened(i).await
        })
        .await;
    }

    /// Fails until the node has read its data. Health checks succeed before that.
    async fn has_opened(&self, i: usize) -> Result<(), String> {
        let answer = self.send(i, Request::get("/status")).await;
        let reply = answer.map_err(|error| format!("{} does not answer: {error}", self.name(i)))?;
        if reply.text().contains("still reads its data") { Err(reply.text()) } else { Ok(()) }
    }

    /// Starts a node that may refuse to run. Returns its exit code if it has ended.
    pub async fn try_start(&self, i: usize) -> Result<(), Option<i32>> {
        self.try_start_with(i, &self.env_of(i)).await
    }

    pub async fn try_start_with(&self, i: usize, env: &[(String, String)]) -> Result<(), Option<i32>> {
        self.spawn_with(i, env);
        eventually(WAIT_TIMEOUT, || async {
            if let Some(status) = self.process(i).as_mut().and_then(Process::exited) {
                return Ok(Err(status.code()));
            }
            self.has_opened(i).await.map(Ok)
        })
        .await
    }

    /// Sends SIGTERM to the node. [`Cluster::wait_exit`] waits for its end.
    pub fn term(&self, i: usize) {
        self.send_signal(i, Signal::TERM);
    }

    /// Stops a node with SIGTERM, and expects a clean exit.
    pub async fn stop(&self, i: usize) {
        self.term(i);
        assert_eq!(self.wait_exit(i).await, Some(0), "{} stops cleanly", self.name(i));
    }

    pub fn pause(&self, i: usize) {
        self.send_signal(i, Signal::STOP);
        // The signal stops each thread when it next returns from the kernel.
        while !platform::is_stopped(self.pid(i)).expect("a process") {
            std::thread::yield_now();
        }
    }

    pub fn resume(&self, i: usize) {
        self.send_signal(i, Signal::CONT);
    }

    /// Waits until a node ends by itself, and returns its exit code.
    pub async fn wait_exit(&self, i: usize) -> Option<i32> {
        let process = self.process(i).take();
        process.expect("a started node").wait(WAIT_TIMEOUT).await.code()
    }

    /// Deletes the directory of a stopped node. It has none if it has not run since the last wipe.
    pub fn wipe(&self, i: usize) {
        assert!(!self.runs(i), "{} must be stopped first", self.name(i));
        if self.data_dir(i).exists() {
            std::fs::remove_dir_all(self.data_dir(i)).expect("a node's directory can be removed");
        }
    }

    /// The log of a node, across all its boots.
    pub fn log(&self, i: usize) -> String {
        self.pids().into_iter().for_each(wait_until_logged);
        std::fs::read_to_string(self.log_path(self.name(i))).expect("a started node has a log")
    }

    /// The logs of all nodes. A node's log is empty before its first start.
    pub fn logs(&self) -> Vec<String> {
        self.pids().into_iter().for_each(wait_until_logged);
        let log = |i| std::fs::read_to_string(self.log_path(self.name(i))).unwrap_or_default();
        (0..self.len()).map(log).collect()
    }

    /// Whether the node's log contains this string.
    pub fn has_logged(&self, i: usize, what: &str) -> bool {
        self.log(i).contains(what)
    }

    /// Waits until the node's log contains this string.
    #[track_caller]
    pub fn wait_logged(&self, i: usize, what: &str) -> impl Future<Output = ()> {
        eventually(WAIT_TIMEOUT, move || async move {
            if self.has_logged(i, what) {
                Ok(())
            } else {
                Err(format!("{} has not logged {what:?}", self.name(i)))
            }
        })
    }

    pub async fn send(&self, i: usize, request: Request) -> Result<Reply, Failure> {
        request.send_over(self.port(i), self.tls.as_ref().map(|(_, client)| client)).await
    }

    /// Sends a request that must be answered, with any status.
    pub async fn ask(&self, i: usize, request: Request) -> Reply {
        let description = format!("{request:?}");
        let reply = self.send(i, request).await;
        reply.unwrap_or_else(|e| panic!("{} did not answer {description}: {e}", self.name(i)))
    }

    /// Repeats a request until the reply has this status. Every attempt must be answered.
    #[track_caller]
    pub fn ask_until(&self, i: usize, request: Request, status: u16) -> impl Future<Output = Reply> {
        eventually(WAIT_TIMEOUT, move || {
            let asking = self.ask(i, request.clone());
            async move { expect_status(status, asking.await) }
        })
    }

    /// Repeats a request until the reply has this status, also while the node does not respond.
    #[track_caller]
    pub fn send_until(&self, i: usize, request: Request, status: u16) -> impl Future<Output = Reply> {
        eventually(WAIT_TIMEOUT, move || {
            let sending = self.send(i, request.clone());
            async move { expect_status(status, sending.await.map_err(|error| error.to_string())?) }
        })
    }

    /// Repeats a GET until the reply contains this string, and returns the reply's whole text.
    #[track_caller]
    pub fn wait_text(&self, i: usize, target: &str, text: &str) -> impl Future<Output = String> {
        eventually(WAIT_TIMEOUT, move || async move {
            let reply = self.get(i, target).await.text();
            if reply.contains(text) { Ok(reply) } else { Err(reply) }
        })
    }

    pub async fn get(&self, i: usize, target: &str) -> Reply {
        self.ask(i, Request::get(target)).await
    }

    pub async fn put(&self, i: usize, target: &str, body: &str) -> Reply {
        self.ask(i, Request::put(target, body.to_owned())).await
    }

    pub async fn post(&self, i: usize, target: &str, body: &str) -> Reply {
        self.ask(i, Request::post(target, body.to_owned())).await
    }

    pub async fn delete(&self, i: usize, target: &str) -> Reply {
        self.ask(i, Request::delete(target)).await
    }

    pub async fn status(&self, i: usize) -> Result<Value, String> {
        let request = Request::get("/status").timeout(Duration::from_secs(2));
        let reply = self.send(i, request).await.map_err(|e| e.to_string())?;
        serde_json::from_slice(&reply.body).map_err(|e| format!("{e}: {}", reply.text()))
    }

    /// Waits until the node responds with a status that meets this condition.
    #[track_caller]
    pub fn wait_status(&self, i: usize, holds: impl Fn(&Value) -> bool + Copy) -> impl Future<Output = ()> {
        eventually(WAIT_TIMEOUT, move || async move {
            let status = self.status(i).await?;
            if holds(&status) { Ok(()) } else { Err(format!("{} says {status}", self.name(i))) }
        })
    }

    /// The Raft term of a node, which must answer.
    pub async fn current_term(&self, i: usize) -> u64 {
        self.status(i).await.expect("the node answers")["term"].as_u64().expect("a number")
    }

    /// Waits until all running nodes are ready and agree on one leader, and returns the leader.
    pub async fn wait_leader(&self) -> usize {
        eventually(WAIT_TIMEOUT, || self.agreed_leader()).await
    }

    /// Waits until the running nodes agree on a leader other than `old`.
    pub async fn wait_leader_other_than(&self, old: usize) -> usize {
        eventually(WAIT_TIMEOUT, || async {
            let leader = self.agreed_leader().await?;
            if leader == old { Err(format!("{} still leads", self.name(old))) } else { Ok(leader) }
        })
        .await
    }

    /// Waits until these nodes agree on a leader, whatever the others say.
    pub async fn wait_leader_among(&self, nodes: &[usize]) -> usize {
        eventually(WAIT_TIMEOUT, || self.leader_among(nodes)).await
    }

    async fn agreed_leader(&self) -> Result<usize, String> {
        let running: Vec<usize> = (0..self.len()).filter(|i| self.runs(*i)).collect();
        self.leader_among(&running).await
    }

    /// Returns the leader of these nodes. An error says why they are not all ready, or do not agree on one.
    pub async fn leader_among(&self, nodes: &[usize]) -> Result<usize, String> {
        let mut statuses = Vec::new();
        for i in nodes.iter().copied() {
            statuses.push((i, self.status(i).await, self.send(i, Request::get("/readyz")).await));
        }
        let leads = |(i, status, _): &(usize, Result<Value, String>, _)| {
            status.as_ref().is_ok_and(|s| s["role"] == "leader").then_some(*i)
        };
        let leaders: Vec<usize> = statuses.iter().filter_map(leads).collect();
        let agree = |leader: usize| {
            statuses.iter().all(|(_, status, ready)| {
                status.as_ref().is_ok_and(|s| s["leaderId"] == self.name(leader))
                    && ready.as_ref().is_ok_and(|r| r.status == 200)
            })
        };
        match leaders[..] {
            [leader] if agree(leader) => Ok(leader),
            _ => Err(format!("no leader all agree on: {statuses:#?}")),
        }
    }

    /// Waits until all running nodes have applied the same entries and have the same state.
    pub async fn wait_equal_hashes(&self) -> Value {
        eventually(WAIT_TIMEOUT, || async {
            let mut hashes = Vec::new();
            for i in (0..self.len()).filter(|i| self.runs(*i)) {
                let reply = self.send(i, Request::get("/v1/state-hash")).await;
                let reply = reply.map_err(|e| e.to_string())?;
                if reply.status != 200 {
                    return Err(format!("{}: {}", self.name(i), reply.text()));
                }
                hashes.push(reply.json());
            }
            let first = hashes.first().cloned().ok_or("no node runs")?;
            let equal = hashes.iter().all(|h| h["applied"] == first["applied"]);
            if !equal {
                return Err(format!("not applied alike: {hashes:?}"));
            }
            assert!(hashes.iter().all(|h| h["hash"] == first["hash"]), "replicas differ: {hashes:?}");
            Ok(first)
        })
        .await
    }

    fn send_signal(&self, i: usize, signal: Signal) {
        // The process may have ended by itself, which the checks of the test will notice.
        let _ = self.process(i).as_mut().expect("a started node").signal(signal);
    }
}

fn expect_status(status: u16, reply: Reply) -> Result<Reply, String> {
    if reply.status == status { Ok(reply) } else { Err(format!("{}: {}", reply.status, reply.text())) }
}
