//! A student's own cluster, which a web page shows and breaks.
//!
//! The page asks for the whole `state` several times a second, and sends an `Action` for each button. `server` has
//! the HTTP around both.

mod server;
mod state;

use std::ffi::OsString;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use tokio::net::TcpListener;

use super::call::{Call, Request};
use super::cluster::Cluster;
use super::network::Rule;
use super::stages::Flaw;
use super::workdir::Workspace;
use super::{Finding, Program, STAGES, build, name, shortage};
use crate::cluster::check_free;

pub const NODES: u16 = 3;
/// A longer delay is a cut.
const MAX_DELAY: Duration = Duration::from_secs(60);
const MAX_KEY_CHARS: usize = 64;

/// Looks up a file of the web console by its path.
pub type Files = fn(&str) -> Option<&'static [u8]>;

/// Runs three nodes on the ports from `first_port` on, and the page on the next one, until the future is dropped.
/// `on_ready` is called when all listen. Returns only if the nodes do not start, with the reason.
/// `build` is a command that builds the program before each start.
pub async fn run(
    build: Option<&[OsString]>,
    program: &Program,
    first_port: u16,
    files: Files,
    on_ready: impl FnOnce(),
) -> io::Result<Finding> {
    let page_port = first_port + NODES;
    (first_port..=page_port).try_for_each(check_free)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, page_port)).await?;
    if let Some(command) = build
        && let Err(finding) = build::run(command, None).await?
    {
        return Ok(*finding);
    }
    let workspace = Workspace::of_current_directory()?;
    let cluster = Cluster::new(NODES.into(), program, &workspace, Some(first_port))?;

    let started = tokio::select! { biased;
        node = cluster.until_crash() => Err(cluster.explain_crash(node).await),
        started = cluster.start_all() => started,
    };
    if let Err(flaw) = started {
        let own_error = cluster.own_error.take().or(shortage::take());
        return own_error.map_or_else(|| Ok(Finding::new(&STAGES[0], &flaw, &cluster)), Err);
    }

    on_ready();
    let live =
        Live { cluster: &cluster, workspace: &workspace, build, starting: tokio::sync::Mutex::default() };
    tokio::select! { biased;
        never = cluster.watch_roles() => match never {},
        never = server::serve(&live, &listener, files) => match never {},
    }
}

/// Nodes are numbered from 0.
#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case", rename_all_fields = "camelCase", deny_unknown_fields)]
enum Action {
    Kill {
        node: usize,
    },
    /// Starts the present version of the program. Also restarts a node that is running.
    Restart {
        node: usize,
    },
    Pause {
        node: usize,
    },
    Resume {
        node: usize,
    },
    Isolate {
        node: usize,
    },
    Link {
        from: usize,
        to: usize,
        cut: bool,
        delay_ms: u64,
    },
    /// Ends all faults of links and processes.
    Heal {},
    Write {
        node: usize,
        key: String,
        value: String,
    },
    /// Reads the key at every node.
    Read {
        key: String,
    },
}

struct Live<'a> {
    cluster: &'a Cluster<'a>,
    workspace: &'a Workspace,
    build: Option<&'a [OsString]>,
    /// Held while a node starts, so that a double click starts it once.
    starting: tokio::sync::Mutex<()>,
}

impl Live<'_> {
    /// Returns a line for each request that the action has sent.
    async fn perform(&self, action: Action) -> Result<Vec<String>, String> {
        let cluster = self.cluster;
        match action {
            Action::Kill { node } => cluster.kill(self.node(node)?),
            Action::Restart { node } => {
                let node = self.node(node)?;
                self.restart(|other| other == node).await?;
            }
            Action::Pause { node } => cluster.freeze(self.node(node)?),
            Action::Resume { node } => cluster.thaw(self.node(node)?),
            Action::Isolate { node } => {
                let node = self.node(node)?;
                let links =
                    cluster.network.links().iter().filter(|link| link.from == node || link.to == node);
                links.for_each(|link| link.change(|rule| rule.is_cut = true));
            }
            Action::Link { from, to, cut, delay_ms } => {
                let delay = Duration::from_millis(delay_ms);
                if self.node(from)? == self.node(to)? || delay > MAX_DELAY {
                    return Err(format!("a link joins two nodes, and its delay is at most {MAX_DELAY:?}"));
                }
                cluster.network.link(from, to).change(|rule| *rule = Rule { delay, ..Rule::cut_if(cut) });
            }
            Action::Heal {} => self.heal().await?,
            Action::Write { node, key, value } => {
                let body = serde_json::from_str(&value).unwrap_or(Value::from(value)).to_string();
                let write = cluster.ask(self.node(node)?, Request::Put { key: checked(key)?, body }).await;
                return Ok(vec![describe(&write)]);
            }
            Action::Read { key } => {
                let reads = cluster.poll(&cluster.all(), &Request::Read(checked(key)?)).await;
                return Ok(reads.iter().map(describe).collect());
            }
        }
        Ok(Vec::new())
    }

    fn node(&self, node: usize) -> Result<usize, String> {
        if node < self.cluster.size() { Ok(node) } else { Err(format!("there is no node number {node}")) }
    }

    async fn restart(&self, is_chosen: impl Fn(usize) -> bool) -> Result<(), String> {
        let _starting = self.starting.lock().await;
        // Only now, because an earlier click may have started them.
        let nodes: Vec<usize> = self.cluster.all().into_iter().filter(|node| is_chosen(*node)).collect();
        if nodes.is_empty() {
            return Ok(());
        }

        if let Some(command) = self.build
            && let Err(finding) = build::run(command, None).await.map_err(|error| error.to_string())?
        {
            return Err(format!("the build did not succeed: {}\n{}", finding.happened, finding.details()));
        }

        for node in nodes {
            if self.cluster.runs(node) {
                self.cluster.kill(node);
            }
            let refreshed = self.cluster.refresh_files(self.workspace, node);
            refreshed.map_err(|error| format!("cannot copy your files: {error}"))?;
            self.cluster.spawn(node).await.map_err(|flaw: Box<Flaw>| flaw.happened)?;
        }
        Ok(())
    }

    async fn heal(&self) -> Result<(), String> {
        let cluster = self.cluster;
        cluster.network.heal();
        cluster.all().into_iter().for_each(|node| cluster.thaw(node));
        self.restart(|node| !cluster.runs(node) || cluster.exit_status(node).is_some()).await
    }
}

/// Many students' nodes do not decode a path, so a key must need no encoding.
fn checked(key: String) -> Result<String, String> {
    let is_plain = key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    match is_plain && (1..=MAX_KEY_CHARS).contains(&key.len()) {
        true => Ok(key),
        false => Err(format!("a key has 1 to {MAX_KEY_CHARS} letters, digits, hyphens or underscores")),
    }
}

fn describe(call: &Call) -> String {
    format!("{} at {}: {}", call.line, name(call.node), call.summary())
}
