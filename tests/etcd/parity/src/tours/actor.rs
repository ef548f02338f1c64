//! Runs the lines of a tour against one cluster, as a user would in a shell.

use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use super::plain::Plain;
use super::script::ShellLine;

/// The time after which a line of a tour counts as hanging.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two checks whether the line has ended.
const PAUSE: Duration = Duration::from_millis(10);

pub struct Actor {
    /// The directory with the tour's etcdctl.
    bin: PathBuf,
    endpoints: String,
    base: i64,
    /// The directory with the certificates. Empty without TLS.
    certificates: PathBuf,
    plain: Plain,
}

impl Actor {
    pub fn new(bin: PathBuf, urls: &[String], base: i64, certificates: &Path) -> Result<Self> {
        let (endpoints, certificates) = (urls.join(","), certificates.to_owned());
        Ok(Self { bin, endpoints, base, certificates, plain: Plain::new()? })
    }

    /// Runs a line, and returns its output in a form that can be compared.
    pub async fn run(&mut self, step: &ShellLine) -> Result<String> {
        let mut child = self.spawn(&step.line)?;
        let group = child.id().and_then(|id| Pid::from_raw(id as i32));
        let said = timeout(TIMEOUT, read_until(&mut child, step.until.as_deref())).await;
        let text = match said {
            Ok(said) => said.with_context(|| step.line.clone())?,
            Err(_) => format!("(hangs for {} s)\n", TIMEOUT.as_secs()),
        };
        if let Some(group) = group {
            end(&mut child, group).await?;
        }
        Ok(self.plain.plain(&text, step.any_order))
    }

    fn spawn(&self, line: &str) -> Result<Child> {
        let path = std::env::var("PATH").unwrap_or_default();
        let ids = self.plain.ids().iter().enumerate();
        Command::new("sh")
            .args(["-c", line])
            .env("PATH", format!("{}:{path}", self.bin.display()))
            .env("ETCDCTL_API", "3")
            .env("ETCDCTL_ENDPOINTS", &self.endpoints)
            .env("BARE", self.endpoints.replace("http://", "").replace("https://", ""))
            .env("CERTS", &self.certificates)
            .env("ENDPOINT", self.endpoints.split(',').next().unwrap_or_default())
            .env("BASE", self.base.to_string())
            .envs(ids.map(|(at, id)| (format!("ID{}", at + 1), format!("{id:x}"))))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // A line may start several programs, and all of them must end together.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .context("starting sh")
    }
}

/// Ends the remaining programs, and waits until a client has given up its lock or its leadership. Programs
/// that a shell started in the background ignore interrupts, so they get SIGTERM.
async fn end(child: &mut Child, group: Pid) -> Result<()> {
    let end = Instant::now() + TIMEOUT;
    // If the group cannot be signalled, it has no more processes.
    let mut sent = kill_process_group(group, Signal::TERM);
    while sent.is_ok() {
        sleep(PAUSE).await;
        child.try_wait()?;
        sent = test_kill_process_group(group);
        if Instant::now() > end {
            sent = kill_process_group(group, Signal::KILL);
        }
    }
    Ok(())
}

/// Returns the output until its end, or until a line contains the expected text.
async fn read_until(child: &mut Child, until: Option<&str>) -> Result<String> {
    let mut out = BufReader::new(child.stdout.take().context("its output")?);
    let mut errors = child.stderr.take().context("its errors")?;
    let mut said = String::new();
    if let Some(text) = until {
        let mut line = String::new();
        while out.read_line(&mut line).await? > 0 {
            said.push_str(&line);
            if line.contains(text) {
                return Ok(said);
            }
            line.clear();
        }
    }
    let mut complaint = String::new();
    tokio::try_join!(out.read_to_string(&mut said), errors.read_to_string(&mut complaint))?;
    let status = child.wait().await?;
    Ok(format!("{said}{complaint}{}", ending(status)))
}

fn ending(status: ExitStatus) -> String {
    match status.code() {
        Some(0) => String::new(),
        Some(code) => format!("(exit {code})\n"),
        None => "(killed)\n".to_owned(),
    }
}
