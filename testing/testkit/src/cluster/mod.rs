//! A cluster of real processes on this machine, which end when it is dropped.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tokio_rustls::TlsConnector;

use super::certs::Certs;
use super::http::{Failure, Reply, Request};
use super::process::{Process, tail};
use super::{PATIENCE, eventually, free_ports};

struct Node {
    name: String,
    port: AtomicU16,
    process: Mutex<Option<Process>>,
}

/// The nodes are numbered from 0, so `node-1` is number 0.
pub struct Cluster {
    nodes: Vec<Node>,
    /// Settings that all nodes share, in addition to those with their names and addresses.
    env: Vec<(String, String)>,
    /// The limit of open files for each process, if the test sets one.
    max_files: Option<u64>,
    /// With TLS: the certificates of the nodes, and the client of this test.
    tls: Option<(Certs, TlsConnector)>,
    dir: TempDir,
}

impl Cluster {
    /// Prepares directories and ports without starting a node.
    pub fn new(size: usize, env: &[(&str, &str)]) -> Self {
        let count = size.try_into().expect("a small cluster");
        let nodes = free_ports(count).into_iter().enumerate();
        let nodes = nodes
            .map(|(i, port)| Node {
                name: format!("node-{}", i + 1),
                port: port.into(),
                process: Mutex::new(None),
            })
            .collect();
        let env = env.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        Self {
            nodes,
            env,
            max_files: None,
            tls: None,
            dir: tempfile::tempdir().expect("a temporary directory"),
        }
    }

    /// Limits the open files of each process.
    pub fn with_max_files(mut self, files: u64) -> Self {
        self.max_files = Some(files);
        self
    }

    /// Turns on TLS. The test shows the nodes this certificate.
    pub fn with_tls(mut self, certs: Certs, shows: Option<&str>) -> Self {
        let client = certs.client(shows);
        self.tls = Some((certs, client));
        self
    }

    pub fn certs(&self) -> &Certs {
        &self.tls.as_ref().expect("a cluster that speaks TLS").0
    }

    /// Starts a cluster, and waits until all nodes know the leader.
    pub async fn started(size: usize, env: &[(&str, &str)]) -> Self {
        let cluster = Self::new(size, env);
        cluster.start_all().await;
        cluster.wait_leader().await;
        cluster
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn name(&self, i: usize) -> &str {
        &self.nodes[i].name
    }

    pub fn port(&self, i: usize) -> u16 {
        self.nodes[i].port.load(Ordering::Relaxed)
    }

    /// The process id of a running node.
    pub fn pid(&self, i: usize) -> u32 {
        self.process(i).as_ref().expect("a started node").id()
    }

    /// Gives a stopped node another port. The node uses it from its next start on, and the other nodes find
    /// it in their `PEERS` when they start again.
    pub fn move_to_another_port(&self, i: usize) {
        assert!(!self.runs(i), "{} must be stopped first", self.name(i));
        self.nodes[i].port.store(free_ports(1)[0], Ordering::Relaxed);
    }

    pub fn ports(&self) -> Vec<u16> {
        (0..self.len()).map(|i| self.port(i)).collect()
    }

    pub fn url(&self, i: usize) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{}", self.port(i))
    }

    pub fn data_dir(&self, i: usize) -> PathBuf {
        self.dir.path().join(&self.nodes[i].name)
    }

    pub fn log_path(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("{name}.log"))
    }

    /// Whether the node's log contains this text.
    pub fn told(&self, i: usize, what: &str) -> bool {
        let log = std::fs::read_to_string(self.log_path(self.name(i)));
        log.expect("a started node has a log").contains(what)
    }

    /// The environment of one node, as in the course chapter. A test may change it before it starts a node.
    pub fn env_of(&self, i: usize) -> Vec<(String, String)> {
        let peers: Vec<_> = (0..self.len()).filter(|j| *j != i).map(|j| self.url(j)).collect();
        let own = [
            ("NODE_ID", self.name(i).to_owned()),
            ("PORT", self.port(i).to_string()),
            ("PEERS", peers.join(",")),
            ("DATA_DIR", self.data_dir(i).display().to_string()),
            ("LISTEN", "127.0.0.1".to_owned()),
            // Other tests and a compiler may run on the same machine, and a stall must not look like a lost
            // leader. Tests of failover do not measure time.
            ("ELECTION_TIMEOUT_MS", "1000".to_owned()),
        ];
        let own = own.into_iter().map(|(name, value)| (name.to_owned(), value));
        let tls = self.tls.iter().flat_map(|(certs, _)| certs.env_of(self.name(i)));
        own.chain(tls).chain(self.env.iter().cloned()).collect()
    }

    /// The environment of a node that founds its own cluster.
    pub fn env_alone(&self, i: usize) -> Vec<(String, String)> {
        let mut env = self.env_of(i);
        env.retain(|(name, _)| name != "PEERS");
        env
    }

    /// The environment of a node that joins the cluster of another node.
    pub fn env_to_join(&self, i: usize, member: usize) -> Vec<(String, String)> {
        let mut env = self.env_alone(i);
        env.push(("JOIN".to_owned(), self.url(member)));
        env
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
        let (env, log) = (self.env_of(i), self.log_path(self.name(i)));
        *self.process(i) = Some(Process::start_by(Command::new(program), &env, &log));
        self.wait_answer(i).await;
    }

    /// Starts a node without waiting for an answer.
    pub fn spawn(&self, i: usize) {
        self.spawn_with(i, &self.env_of(i));
    }

    pub fn spawn_with(&self, i: usize, env: &[(String, String)]) {
        *self.process(i) = Some(Process::start(env, &self.log_path(self.name(i))));
    }

    pub async fn start_with(&self, i: usize, env: &[(String, String)]) {
        let log = self.log_path(self.name(i));
        *self.process(i) = Some(match self.max_files {
            None => Process::start(env, &log),
            Some(files) => Process::start_with_few_files(files, env, &log),
        });
        self.wait_answer(i).await;
    }

    /// Waits until a started node answers. Panics if the node has ended.
    pub async fn wait_answer(&self, i: usize) {
        eventually(PATIENCE, || async {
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
        let process = Process::start(env, &self.log_path(self.name(i)));
        *self.process(i) = Some(process);
        eventually(PATIENCE, || async {
            if let Some(status) = self.process(i).as_mut().and_then(Process::exited) {
                return Ok(Err(status.code()));
            }
            self.has_opened(i).await.map(Ok)
        })
        .await
    }

    pub fn kill9(&self, i: usize) {
        if let Some(mut process) = self.process(i).take() {
            process.kill9();
        }
    }

    /// Sends SIGTERM to the node. [`Cluster::wait_exit`] waits for its end.
    pub fn term(&self, i: usize) {
        self.signal(i, Signal::TERM);
    }

    pub fn pause(&self, i: usize) {
        self.signal(i, Signal::STOP);
        // The signal stops each thread when it next returns from the kernel.
        while !is_stopped(self.pid(i)) {
            std::thread::yield_now();
        }
    }

    pub fn resume(&self, i: usize) {
        self.signal(i, Signal::CONT);
    }

    /// Waits until a node ends by itself, and returns its exit code.
    pub async fn wait_exit(&self, i: usize) -> Option<i32> {
        let process = self.process(i).take();
        process.expect("a started node").wait(PATIENCE).await.code()
    }

    /// Deletes the directory of a stopped node.
    pub fn wipe(&self, i: usize) {
        assert!(!self.runs(i), "{} must be stopped first", self.name(i));
        std::fs::remove_dir_all(self.data_dir(i)).expect("a node's directory can be removed");
    }

    pub fn runs(&self, i: usize) -> bool {
        self.process(i).as_mut().is_some_and(|p| !p.paused && p.exited().is_none())
    }

    pub async fn send(&self, i: usize, request: Request) -> Result<Reply, Failure> {
        request.send_over(self.port(i), self.tls.as_ref().map(|(_, client)| client)).await
    }

    /// Sends a request that must be answered, with any status.
    pub async fn ask(&self, i: usize, request: Request) -> Reply {
        let told = format!("{request:?}");
        let reply = self.send(i, request).await;
        reply.unwrap_or_else(|e| panic!("{} did not answer {told}: {e}", self.name(i)))
    }

    pub async fn get(&self, i: usize, target: &str) -> Reply {
        self.ask(i, Request::get(target)).await
    }

    pub async fn put(&self, i: usize, target: &str, body: &str) -> Reply {
        self.ask(i, Request::put(target, body.to_owned())).await
    }

    pub async fn delete(&self, i: usize, target: &str) -> Reply {
        self.ask(i, Request::delete(target)).await
    }

    pub async fn status(&self, i: usize) -> Result<Value, String> {
        let request = Request::get("/status").timeout(Duration::from_secs(2));
        let reply = self.send(i, request).await.map_err(|e| e.to_string())?;
        serde_json::from_slice(&reply.body).map_err(|e| format!("{e}: {}", reply.text()))
    }

    /// Waits until all running nodes are ready and agree on one leader, and returns the leader.
    pub async fn wait_leader(&self) -> usize {
        eventually(PATIENCE, || self.agreed_leader()).await
    }

    /// Waits until the running nodes agree on a leader other than `old`.
    pub async fn wait_leader_other_than(&self, old: usize) -> usize {
        eventually(PATIENCE, || async {
            let leader = self.agreed_leader().await?;
            if leader == old { Err(format!("{} still leads", self.name(old))) } else { Ok(leader) }
        })
        .await
    }

    /// Waits until these nodes agree on a leader, whatever the others say.
    pub async fn wait_leader_among(&self, nodes: &[usize]) -> usize {
        eventually(PATIENCE, || self.leader_among(nodes)).await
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
        eventually(PATIENCE, || async {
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

    fn signal(&self, i: usize, signal: Signal) {
        self.process(i).as_mut().expect("a started node").signal(signal);
    }

    fn process(&self, i: usize) -> MutexGuard<'_, Option<Process>> {
        self.nodes[i].process.lock().expect("no test panics while it holds a process")
    }
}

impl Drop for Cluster {
    /// The processes end when they are dropped. After a failed test, this prints the ends of their logs.
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (i, node) in self.nodes.iter().enumerate() {
                eprintln!("--- {} on port {}\n{}", node.name, self.port(i), tail(&self.log_path(&node.name)));
            }
        }
    }
}

/// True if no thread of a process runs any more.
fn is_stopped(pid: u32) -> bool {
    let mut threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("a process").flatten();
    threads.all(|thread| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with(['T', 't', 'Z', 'X']))
    })
}
