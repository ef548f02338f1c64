//! Runs the program from `bench/client`.

use std::io::{BufRead, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context, Result, ensure};
use bellwether_load::probe::process::CpuTime;
use bellwether_testkit::{Cluster, NODES};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::compare::system::Kind;

/// The program, and the arguments that all its runs on one system share.
pub struct Client<'a> {
    pub program: &'a Path,
    pub kind: Kind,
    pub keys: u64,
}

/// A run whose warm-up is over. It is killed when it is dropped.
pub struct Run {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Measured {
    pub per_second: f64,
    /// The CPU time of all nodes for one request.
    pub cpu_us: f64,
    pub median_us: f64,
    pub p99_us: f64,
    /// The flushes of the disk for one request and node, if the kernel counts them.
    pub flushes: Option<f64>,
}

/// The last line of the client.
#[derive(Deserialize)]
pub struct ClientSummary {
    seconds: f64,
    pub requests: f64,
    median_us: f64,
    p99_us: f64,
    errors: u64,
    first_error: Option<String>,
}

impl Client<'_> {
    fn command(&self, urls: &[String], workload: &str) -> Command {
        let protocol = if self.kind == Kind::ZooKeeper { "zookeeper" } else { "etcd" };
        let mut command = Command::new(self.program);
        command.args(["-protocol", protocol, "-endpoints", &urls.join(","), "-workload", workload]);
        command.args([format!("-keys={}", self.keys), format!("-gateway={}", self.kind == Kind::Etcd)]);
        command
    }

    /// Creates the keys, with a workload such as `fill`.
    pub fn fill(&self, urls: &[String], workload: &str) -> Result<()> {
        self.prepare(urls, workload, &[])
    }

    /// Runs a workload that measures nothing.
    pub fn prepare(&self, urls: &[String], workload: &str, flags: &[String]) -> Result<()> {
        let status = self.command(urls, workload).args(flags).status().context("starting the client")?;
        ensure!(status.success(), "the client has failed at {workload}: {status}");
        Ok(())
    }

    /// Returns when the warm-up is over.
    pub fn start(&self, urls: &[String], workload: &str, flags: &[String]) -> Result<Run> {
        let mut command = self.command(urls, workload);
        let started = command.args(flags).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = started.context("starting the client")?;
        let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();

        let mut run = Run { child, lines };
        run.lines.next().context("the client ended in its warm-up")??;
        Ok(run)
    }
}

impl Run {
    /// Fails if the client has ended.
    pub fn check(&mut self) -> Result<()> {
        let status = self.child.try_wait()?;
        ensure!(status.is_none(), "the client has ended early: {status:?}");
        Ok(())
    }

    /// Waits for the end of the window.
    pub fn measure(mut self, cluster: &Cluster) -> Result<Measured> {
        let pids = &cluster.pids();
        let flushes_before = cluster.flushes();
        let before = CpuTime::of(pids)?;
        let ClientSummary { seconds, requests, median_us, p99_us, .. } = self.counted()?;
        let cpu = CpuTime::of(pids)?.since(&before);
        Ok(Measured {
            per_second: requests / seconds,
            cpu_us: cpu.as_secs_f64() * 1e6 / requests,
            median_us,
            p99_us,
            flushes: cluster.flushes_since(flushes_before).map(|all| all / NODES as f64 / requests),
        })
    }

    /// Waits for the end of the window. Fails if a request has failed.
    pub fn counted(&mut self) -> Result<ClientSummary> {
        let counted: ClientSummary = self.result()?;
        let (errors, first) = (counted.errors, counted.first_error.as_deref().unwrap_or_default());
        ensure!(errors == 0, "{errors} errors, such as: {first}");
        Ok(counted)
    }

    /// Ends an outage, or waits for the end of any other workload's window.
    pub fn result<T: DeserializeOwned>(&mut self) -> Result<T> {
        drop(self.child.stdin.take());
        let last = self.lines.next().context("the client ended without a result")??;
        Ok(serde_json::from_str(&last)?)
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}
