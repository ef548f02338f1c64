//! Runs the program from `bench/client`.

use std::io::{BufRead, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::de::DeserializeOwned;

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

impl Client<'_> {
    fn command(&self, urls: &[String], workload: &str) -> Command {
        let protocol = if self.kind == Kind::ZooKeeper { "zookeeper" } else { "etcd" };
        let mut command = Command::new(self.program);
        command.args(["-protocol", protocol, "-endpoints", &urls.join(","), "-workload", workload]);
        command.arg(format!("-keys={}", self.keys));
        command
    }

    /// Creates the keys.
    pub fn fill(&self, urls: &[String]) -> Result<()> {
        let status = self.command(urls, "fill").status().context("starting the client")?;
        ensure!(status.success(), "the client could not create the keys: {status}");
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
