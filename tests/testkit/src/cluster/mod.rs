//! A cluster of real processes on this machine, of Bellwether or of another program, such as [`etcd`].
//!
//! A [`Cluster`] owns its processes and its directory. When it is dropped, the processes are killed and the
//! data is deleted. This file starts and signals processes, and returns errors, because a benchmark's release
//! build would abort on a panic and leave its servers running. The methods in [`checked`] are for tests: they
//! wait for the effect of each step, and panic if it does not come.

mod checked;
mod disks;
mod etcd;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};

use anyhow::{Context, Result, bail};
use parking_lot::{Mutex, MutexGuard};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio_rustls::TlsConnector;

use crate::process::{Process, serve, tail};
use crate::{Certs, Volume, empty_dir, free_ports, program, temporary_dir};

pub use etcd::etcd_version;

/// The usual number of nodes: the smallest cluster that tolerates the loss of a node.
pub const NODES: usize = 3;
/// The setting of tests. Other tests and a compiler may run on the same machine, and a stall must not look
/// like a lost leader. Tests of failover do not measure time.
const LONG_ELECTION_TIMEOUT: (&str, &str) = ("ELECTION_TIMEOUT_MS", "1000");
/// Each new node preallocates a segment of its log. At the default size, one run of the tests would write 80 GB.
const SMALL_SEGMENTS: (&str, &str) = ("LOG_SEGMENT_BYTES", "2097152");
/// Without a secret, a cluster refuses to turn authentication on.
pub const SECRET: (&str, &str) =
    ("CLUSTER_SECRET_FILE", concat!(env!("CARGO_MANIFEST_DIR"), "/cluster-secret"));
/// Takes the secret away, as in the course chapter.
pub const NO_SECRET: (&str, &str) = (SECRET.0, "");

/// Gives the command line of one node of another program.
type CommandOf = dyn Fn(&Cluster, usize) -> Result<Command> + Send + Sync;

struct Node {
    name: String,
    port: AtomicU16,
    process: Mutex<Option<Process>>,
}

/// The nodes are numbered from 0, so `node-1` is number 0.
pub struct Cluster {
    /// Declared before `volumes` and `dir`, so that the processes end before their data is deleted.
    nodes: Vec<Node>,
    program: PathBuf,
    /// Set if the program is not Bellwether.
    other: Option<Box<CommandOf>>,
    /// Settings that all nodes share, in addition to those with their names and addresses.
    env: Vec<(String, String)>,
    /// The limit of open files for each process, if the test sets one.
    max_files: Option<u64>,
    /// With TLS: the certificates of the nodes, and the client of this test.
    tls: Option<(Certs, TlsConnector)>,
    /// One for each node, or none.
    volumes: Vec<Volume>,
    dir: TempDir,
}

impl Cluster {
    /// Prepares a test's cluster of the program under test, without starting a node.
    pub fn new(size: usize, env: &[(&str, &str)]) -> Self {
        let env = [&[LONG_ELECTION_TIMEOUT, SMALL_SEGMENTS, SECRET], env].concat();
        Self::prepare(program(), temporary_dir(), (0..size).map(node_name).collect(), &env)
    }

    /// Like [`Cluster::new`], but with the settings that users get.
    pub fn with_defaults(size: usize) -> Self {
        Self::prepare(program(), temporary_dir(), (0..size).map(node_name).collect(), &[])
    }

    /// Prepares three nodes of this program in `dir`, with their defaults except for `env`.
    pub fn bellwether(program: &Path, dir: &Path, env: &[(&str, &str)]) -> Result<Self> {
        Ok(Self::prepare(program.to_owned(), empty_dir(dir)?, (0..NODES).map(node_name).collect(), env))
    }

    /// Prepares nodes of another program in `dir`, with these names.
    pub fn other(
        program: &Path,
        dir: &Path,
        names: Vec<String>,
        command_of: impl Fn(&Self, usize) -> Result<Command> + Send + Sync + 'static,
    ) -> Result<Self> {
        let mut cluster = Self::prepare(program.to_owned(), empty_dir(dir)?, names, &[]);
        cluster.other = Some(Box::new(command_of));
        Ok(cluster)
    }

    fn prepare(program: PathBuf, dir: TempDir, names: Vec<String>, env: &[(&str, &str)]) -> Self {
        let ports = free_ports(names.len().try_into().expect("a small cluster"));
        let node = |(name, port): (String, u16)| Node { name, port: port.into(), process: Mutex::new(None) };
        let nodes = names.into_iter().zip(ports).map(node).collect();
        let env = env.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        Self { nodes, program, other: None, env, max_files: None, tls: None, volumes: Vec::new(), dir }
    }

    /// Limits the open files of each process.
    pub fn with_max_files(mut self, files: u64) -> Self {
        self.max_files = Some(files);
        self
    }

    /// Turns on TLS. The test presents the certificate `identity` to the nodes.
    pub fn with_tls(mut self, certs: Certs, identity: Option<&str>) -> Self {
        let client = certs.client(identity);
        self.tls = Some((certs, client));
        self
    }

    pub fn certs(&self) -> &Certs {
        &self.tls.as_ref().expect("a cluster that speaks TLS").0
    }

    #[expect(clippy::len_without_is_empty, reason = "a cluster is never empty")]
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

    /// The process ids of all started nodes.
    pub fn pids(&self) -> Vec<u32> {
        (0..self.len()).filter_map(|i| self.process(i).as_ref().map(Process::id)).collect()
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
        self.url_at(self.port(i))
    }

    pub fn urls(&self) -> Vec<String> {
        (0..self.len()).map(|i| self.url(i)).collect()
    }

    fn url_at(&self, port: u16) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{port}")
    }

    pub fn data_dir(&self, i: usize) -> PathBuf {
        self.dir.path().join(&self.nodes[i].name)
    }

    pub fn log_path(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("{name}.log"))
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
        ];
        let own = own.into_iter().map(|(name, value)| (name.to_owned(), value));
        let tls = self.tls.iter().flat_map(|(certs, _)| certs.env_of(self.name(i)));
        own.chain(tls).chain(self.env.iter().cloned()).collect()
    }

    /// The environment of a node that bootstraps its own cluster.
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

    pub fn launch_all(&self) -> Result<()> {
        (0..self.len()).try_for_each(|i| self.launch(i))
    }

    /// Starts the process of a node, for the first time or again, without waiting for a response.
    pub fn launch(&self, i: usize) -> Result<()> {
        let command = match &self.other {
            Some(command_of) => command_of(self, i)?,
            None => self.command(&self.program, &self.env_of(i)),
        };
        self.launch_by(i, command)
    }

    fn command(&self, program: &Path, env: &[(String, String)]) -> Command {
        let Some(files) = self.max_files else { return serve(Command::new(program), env) };
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("ulimit -n {files} && exec \"$0\" \"$@\"")]).arg(program);
        serve(shell, env)
    }

    fn launch_by(&self, i: usize, command: Command) -> Result<()> {
        // An earlier process would still hold the port and the directory.
        self.kill9(i);
        *self.process(i) = Some(Process::spawn(command, &self.log_path(self.name(i)))?);
        Ok(())
    }

    /// Kills a node, and waits for its end.
    pub fn kill9(&self, i: usize) {
        *self.process(i) = None;
    }

    /// Sends a signal to a node without waiting for its effect.
    pub fn signal(&self, i: usize, signal: Signal) -> Result<()> {
        let mut process = self.process(i);
        let process = process.as_mut().context("the server to signal doesn't run")?;
        process.signal(signal).context("signalling a server")
    }

    /// Waits for the end of a node after a signal, however long that takes.
    pub async fn wait_end(&self, i: usize) {
        let process = self.process(i).take();
        if let Some(mut process) = process {
            process.end().await;
        }
    }

    /// Whether the process of a node exists and is not paused.
    pub fn runs(&self, i: usize) -> bool {
        self.process(i).as_mut().is_some_and(|p| !p.paused && p.exited().is_none())
    }

    /// Fails if a node has ended by itself, and shows the end of its log.
    pub fn check(&self) -> Result<()> {
        for i in 0..self.len() {
            if let Some(status) = self.process(i).as_mut().and_then(Process::exited) {
                let log = tail(&self.log_path(self.name(i)));
                let last = log.lines().last().unwrap_or("(no output)");
                bail!("{} ended: {status}; its last words: {last}", self.program.display());
            }
        }
        Ok(())
    }

    fn process(&self, i: usize) -> MutexGuard<'_, Option<Process>> {
        self.nodes[i].process.lock()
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

pub(crate) fn node_name(i: usize) -> String {
    format!("node-{}", i + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(script: &str) -> Cluster {
        let cluster = Cluster::new(1, &[]);
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", script]);
        cluster.launch_by(0, shell).expect("starts");
        cluster
    }

    #[test]
    fn nothing_is_left_of_a_cluster() {
        let cluster = running("exec sleep 600");
        cluster.check().expect("runs");
        let (pid, dir) = (cluster.pid(0), cluster.dir.path().to_owned());
        drop(cluster);
        assert!(!dir.exists() && bellwether_base::env::platform::usage(pid).is_none());
    }

    #[test]
    fn a_server_that_exited_is_reported_with_its_last_log_line() {
        let cluster = running("echo port in use; exit 3");
        let error = loop {
            match cluster.check() {
                Ok(()) => std::thread::yield_now(),
                Err(error) => break error.to_string(),
            }
        };
        assert!(error.contains("port in use") && error.contains('3'), "{error}");
    }
}
