//! A cluster that exists for the duration of one lesson.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use rand::RngExt;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::process::{Child, Command};

/// The range is below the ports of outgoing connections, because such a connection could take a port before
/// the node does.
const PORTS: Range<u16> = 22_000..32_000;
/// The ports of three nodes and their six links, and one that reserves them.
pub const BLOCK: u16 = 10;
/// The time to wait for the end of the cluster, because nodes drain before they stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// The file with the output of the cluster.
const LOG: &str = "log";
const DATA_DIR: &str = "cluster";

/// A process of `bellwether up` whose nodes have `--lab`, with its own directory.
pub struct Cluster {
    process: Child,
    dir: TempDir,
    pub urls: Vec<String>,
}

impl Cluster {
    /// Starts `nodes` nodes on successive ports, which begin with `port` or are chosen at random. `flags` are
    /// flags of `bellwether up`.
    pub fn start(nodes: u16, port: Option<u16>, flags: &[String]) -> io::Result<Self> {
        let dir = tempfile::tempdir()?;
        let port = port.unwrap_or_else(|| free_ports(nodes));
        // On a shared machine, the lesson would otherwise break the cluster that already uses these ports.
        (port..port + nodes).try_for_each(check_free)?;
        let log = File::create(dir.path().join(LOG))?;
        let process = Command::new(std::env::current_exe()?)
            .args(["up", "--nodes", &nodes.to_string(), "--port", &port.to_string(), "--data-dir"])
            .arg(dir.path().join(DATA_DIR))
            .args(flags)
            // The flag goes to the nodes. `up --lab` would start a workload of its own, too.
            .args(if flags.iter().any(|flag| flag == "--") { &["--lab"][..] } else { &["--", "--lab"] })
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        let urls = (port..port + nodes).map(|port| format!("http://127.0.0.1:{port}")).collect();
        Ok(Self { process, dir, urls })
    }

    /// The data directory of its `bellwether up`.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.path().join(DATA_DIR)
    }

    /// The last lines of the cluster's output.
    pub fn log(&self) -> String {
        let log = fs::read_to_string(self.dir.path().join(LOG)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }

    pub async fn stop(mut self) {
        let pid = self.process.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        if let Some(pid) = pid {
            // Fails if the process has just ended.
            let _ = kill_process(pid, Signal::TERM);
        }
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.process.wait()).await;
    }
}

/// Finds `count` free ports in a row, and returns the first.
fn free_ports(count: u16) -> u16 {
    loop {
        let first = rand::rng().random_range(PORTS);
        if (first..first + count).try_for_each(check_free).is_ok() {
            return first;
        }
    }
}

/// Finds a block of [`BLOCK`] free ports, and returns the first. As long as the listener on its last port lives, no
/// other process takes that block, even while the other ports are closed.
pub fn reserve_block() -> io::Result<(u16, TcpListener)> {
    let blocks = PORTS.len() as u16 / BLOCK;
    let start = rand::rng().random_range(0..blocks);
    let reserve = |block: u16| {
        let first = PORTS.start + (start + block) % blocks * BLOCK;
        let holder = TcpListener::bind((Ipv4Addr::LOCALHOST, first + BLOCK - 1)).ok()?;
        (first..first + BLOCK - 1).try_for_each(check_free).ok().map(|()| (first, holder))
    };
    (0..blocks).find_map(reserve).ok_or_else(|| io::Error::other(format!("no ports are free in {PORTS:?}")))
}

pub(crate) fn check_free(port: u16) -> io::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    listener.map(drop).map_err(|error| io::Error::new(error.kind(), format!("port {port}: {error}")))
}
