//! Chooses the name, port and directory of each node.
//!
//! The first `up` writes them to `cluster.json`, and every later one reads them from there, because the
//! members of a cluster are known by their names and addresses.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use bellwether_base::env::FileLock;
use bellwether_base::env::target::Target;
use clap::{Args, Command, FromArgMatches};
use serde::{Deserialize, Serialize};

use super::Up;
use crate::cli::Failure;
use crate::cli::connect::context::Context;
use crate::cli::local::{certificates, control, settings};
use crate::cli::ui::help;
use bellwether_base::env::etcd_around;
use bellwether_base::types::ElectionPolicy;
use bellwether_config::{Source, WrittenSettings};
use bellwether_node::{WRITES_LOG_TARGET, has_node};

/// Limit of nodes. More voters do not make a local cluster safer, and each one takes memory and a port.
pub(crate) const MAX_NODES: u16 = 15;
const DEFAULT_NODES: u16 = 3;
const DEFAULT_PORT: u16 = 4001;
/// The directory with the certificates, below the cluster's directory.
const TLS_DIR: &str = "tls";

/// The content of `cluster.json`. Node N is `node-N`, on the Nth port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ClusterLayout {
    /// The number of initial members.
    nodes: u16,
    port: u16,
    #[serde(default)]
    tls: bool,
    /// The number of nodes that were added later.
    #[serde(default)]
    added: u16,
    /// The numbers of the nodes that have left.
    #[serde(default)]
    removed: Vec<u16>,
}

impl ClusterLayout {
    fn numbers(&self) -> impl Iterator<Item = u16> {
        (1..=self.nodes + self.added).filter(|number| !self.removed.contains(number))
    }

    /// `check_port` finds ranges that go past the last port: ports saturate, so the second node on port 65535
    /// finds it in use.
    fn port_of(&self, number: u16) -> u16 {
        self.port.saturating_add(number - 1)
    }

    fn url(&self, port: u16) -> String {
        format!("{}://127.0.0.1:{port}", if self.tls { "https" } else { "http" })
    }
}

/// The name, address, directory and command of one node.
#[derive(Clone, Debug)]
pub(crate) struct NodeSpec {
    pub name: String,
    pub port: u16,
    pub url: String,
    pub data_dir: PathBuf,
    /// The program and its arguments. The settings that `up` chooses are environment variables. They override
    /// the shell's settings, and flags after `--` override them.
    pub program: PathBuf,
    pub args: Vec<OsString>,
    pub env: Vec<(&'static str, OsString)>,
    /// The shell's variables that the node does not inherit.
    pub hidden_env: Vec<OsString>,
}

impl NodeSpec {
    /// This node with more flags, each followed by its value. They replace the user's flags of the same names.
    pub(crate) fn with_flags(&self, flags: &[String]) -> Self {
        let is_replaced = |name: &str| flags.iter().step_by(2).any(|flag| flag == name);
        let (mut args, mut given) = (Vec::new(), self.args.iter());
        while let Some(arg) = given.next() {
            let text = arg.to_string_lossy();
            if is_replaced(&text) {
                given.next();
            } else if !text.split_once('=').is_some_and(|(name, _)| is_replaced(name)) {
                args.push(arg.clone());
            }
        }
        args.extend(flags.iter().map(OsString::from));
        Self { args, ..self.clone() }
    }
}

/// A cluster that is ready to start. Holds the directory's lock.
#[derive(Debug)]
pub(crate) struct Plan {
    pub dir: PathBuf,
    pub nodes: Vec<NodeSpec>,
    /// The CA of the nodes' certificates, if they speak TLS.
    pub ca: Option<PathBuf>,
    /// Says whether the directory already had a cluster.
    pub resumed: bool,
    /// Says whether log lines show their time.
    pub shows_time: bool,
    /// The election policy that the user has chosen for the nodes.
    pub election: ElectionPolicy,
    layout: ClusterLayout,
    pub up: Up,
    log: LogOptions,
    /// The kernel releases the lock when this process ends, however it ends.
    _lock: FileLock,
}

impl Plan {
    pub(crate) fn make(up: &Up) -> Result<Self, Failure> {
        let (mut log, election) = check_serve_flags(&up.serve_flags, up.election, &up.hidden_env)?;
        // The lab's clients write all the time, and their lines would push all others off the screen.
        log.logs_writes &= !up.lab && !up.is_scripted();
        let dir = up.data_dir.clone();
        std::fs::create_dir_all(&dir).map_err(|error| in_dir(&dir, "cannot be created", &error))?;
        let dir = dir.canonicalize().map_err(|error| in_dir(&up.data_dir, "cannot be found", &error))?;
        if has_node(&dir) {
            let command = settings::serve_command(&WrittenSettings::default(), &dir);
            let failure = Failure::usage(format!("{} has the data of a single node", dir.display()));
            return Err(
                failure.hint(format!("start that node with `{command}`, or choose another --data-dir"))
            );
        }
        if has_node(&dir.join("bellwether"))
            || etcd_around(&dir.join(name_of(1))).is_ok_and(|it| it.is_some())
        {
            return Err(in_dir(&dir, "cannot be used", &"it is a data directory of etcd"));
        }
        let lock = lock(&dir)?;
        let known = read_layout(&dir)?;
        let mut layout = choose(known.as_ref(), up.nodes, up.port)?;
        if known.is_none() {
            check_nodes_fit(&dir, &layout)?;
        }
        layout.tls |= up.tls;
        let (nodes, ca) = prepare_nodes(&layout, &dir, up, &log)?;
        nodes.iter().try_for_each(check_port)?;
        if known.as_ref() != Some(&layout) {
            write_layout(&dir, &layout)?;
        }
        let (resumed, shows_time) = (known.is_some(), log.shows_time);
        Ok(Self { dir, nodes, ca, resumed, shows_time, election, layout, up: up.clone(), log, _lock: lock })
    }

    /// Whether the lab is enabled, which lets anybody inject faults into the cluster.
    pub(crate) fn has_lab(&self) -> bool {
        self.up.lab
    }

    /// Adds a node, which will join the others.
    pub(crate) fn add(&mut self) -> Result<NodeSpec, Failure> {
        let layout = ClusterLayout { added: self.layout.added + 1, ..self.layout.clone() };
        let (mut nodes, _) = prepare_nodes(&layout, &self.dir, &self.up, &self.log)?;
        let node = nodes.pop().expect("the one that was added is the last");
        check_port(&node)?;
        write_layout(&self.dir, &layout)?;
        self.layout = layout;
        Ok(node)
    }

    /// Removes a node that is no longer a member, so that it is not started again.
    pub(crate) fn forget(&mut self, name: &str) -> Result<(), Failure> {
        let number = self.layout.numbers().find(|number| name_of(*number) == name);
        self.layout.removed.extend(number);
        write_layout(&self.dir, &self.layout)
    }
}

fn name_of(number: u16) -> String {
    format!("node-{number}")
}

/// Returns all nodes, and the path of their CA's certificate if they speak TLS.
fn prepare_nodes(
    layout: &ClusterLayout,
    dir: &Path,
    up: &Up,
    log: &LogOptions,
) -> Result<(Vec<NodeSpec>, Option<PathBuf>), Failure> {
    let program = std::env::current_exe()
        .map_err(|error| Failure::error(format!("cannot find the path of this program: {error}")))?;
    let mut nodes = specs(layout, dir, &program, up);
    nodes.iter_mut().for_each(|node| node.env.extend(log.env()));
    let ca = layout.tls.then(|| enable_tls(dir, &mut nodes)).transpose()?;
    Ok((nodes, ca))
}

/// Gives every node its certificates, and writes a context for the command line that names their CA. Returns
/// the path of the CA's certificate.
fn enable_tls(dir: &Path, nodes: &mut [NodeSpec]) -> Result<PathBuf, Failure> {
    let tls = dir.join(TLS_DIR);
    let names: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();
    certificates::make(&tls, &names, &[], &[])?;
    for node in &mut *nodes {
        let file = |ending: &str| tls.join(format!("{}{ending}", node.name)).into();
        let files = [
            ("BELLWETHER_CERT_FILE", file(".crt")),
            ("BELLWETHER_KEY_FILE", file(".key")),
            ("BELLWETHER_PEER_CERT_FILE", file(".peer.crt")),
            ("BELLWETHER_PEER_KEY_FILE", file(".peer.key")),
            ("BELLWETHER_PEER_TRUSTED_CA_FILE", tls.join("peer-ca.crt").into()),
        ];
        node.env.extend(files);
    }
    let endpoints = nodes.iter().map(|node| node.url.clone()).collect();
    let ca = Path::new(TLS_DIR).join("ca.crt");
    Context { endpoints, cacert: Some(ca.clone()), ..Context::default() }.write("up", dir)?;
    Ok(dir.join(ca))
}

fn in_dir(dir: &Path, what: &str, error: &dyn std::fmt::Display) -> Failure {
    Failure::error(format!("{} {what}: {error}", dir.display())).hint("choose another --data-dir")
}

fn lock(dir: &Path) -> Result<FileLock, Failure> {
    let path = dir.join("up.lock");
    let lock = File::create(&path).map_err(|error| in_dir(&path, "cannot be created", &error))?;
    match FileLock::exclusive(lock) {
        Ok(lock) => Ok(lock),
        Err(TryLockError::WouldBlock) => {
            let message = format!("another `bellwether up` is running in {}", dir.display());
            Err(Failure::error(message).hint("stop it with Ctrl-C, or choose another --data-dir and --port"))
        }
        Err(TryLockError::Error(error)) => Err(in_dir(&path, "cannot be locked", &error)),
    }
}

fn read_layout(dir: &Path) -> Result<Option<ClusterLayout>, Failure> {
    let path = dir.join("cluster.json");
    let text = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        other => other.map_err(|error| in_dir(&path, "cannot be read", &error))?,
    };
    serde_json::from_slice(&text).map(Some).map_err(|error| in_dir(&path, "is corrupt", &error))
}

/// Refuses a directory that has lost `cluster.json`, unless the new file describes the nodes in it. With other
/// nodes, some data would be left out, or empty nodes would take the place of members.
fn check_nodes_fit(dir: &Path, layout: &ClusterLayout) -> Result<(), Failure> {
    let entries = std::fs::read_dir(dir).map_err(|error| in_dir(dir, "cannot be read", &error))?;
    let nodes = entries.flatten().filter(|entry| has_node(&entry.path()));
    let found: BTreeSet<u16> =
        nodes.filter_map(|node| node.file_name().to_str()?.strip_prefix("node-")?.parse().ok()).collect();
    let Some(last) = found.last().filter(|_| !layout.numbers().eq(found.iter().copied())) else {
        return Ok(());
    };
    let names: Vec<String> = found.iter().copied().map(name_of).collect();
    let message =
        format!("{} has the data of {}, but cluster.json is missing", dir.display(), names.join(", "));
    Err(Failure::error(message).hint(match usize::from(*last) == found.len() {
        true => format!("put that file back, or continue with these nodes: add --nodes {last}"),
        false => bellwether_base::advice::PUT_BACK_OR_SALVAGE.to_owned(),
    }))
}

fn write_layout(dir: &Path, layout: &ClusterLayout) -> Result<(), Failure> {
    let path = dir.join("cluster.json");
    let text = serde_json::json!(layout).to_string();
    Target::open(&path)
        .and_then(|target| target.write(text.as_bytes()))
        .map_err(|error| in_dir(&path, "cannot be written", &error))
}

/// Keeps the layout of an existing cluster. Refuses a request for a different one.
fn choose(
    known: Option<&ClusterLayout>,
    nodes: Option<u16>,
    port: Option<u16>,
) -> Result<ClusterLayout, Failure> {
    let Some(known) = known else {
        let (nodes, port) = (nodes.unwrap_or(DEFAULT_NODES), port.unwrap_or(DEFAULT_PORT));
        return Ok(ClusterLayout { nodes, port, ..ClusterLayout::default() });
    };
    let asked = (nodes.unwrap_or(known.nodes), port.unwrap_or(known.port));
    if asked == (known.nodes, known.port) {
        return Ok(known.clone());
    }
    let message = format!(
        "this directory contains a cluster of {} nodes from port {}, not {} nodes from port {}",
        known.nodes, known.port, asked.0, asked.1
    );
    Err(Failure::usage(message)
        .hint("omit --nodes and --port to continue with it, or choose another --data-dir"))
}

fn specs(layout: &ClusterLayout, dir: &Path, program: &Path, up: &Up) -> Vec<NodeSpec> {
    let spec = |number: u16| {
        let (name, port) = (name_of(number), layout.port_of(number));
        let others = layout.numbers().filter(|other| *other != number);
        let others = others.map(|other| layout.url(layout.port_of(other))).collect::<Vec<_>>().join(",");
        let is_initial_member = number <= layout.nodes;
        let (peers, join) = if is_initial_member { (others, String::new()) } else { (String::new(), others) };
        let mut env: Vec<(&'static str, OsString)> = vec![
            ("BELLWETHER_NODE_ID", name.clone().into()),
            ("BELLWETHER_PORT", port.to_string().into()),
            ("BELLWETHER_PEERS", peers.into()),
            ("BELLWETHER_JOIN", join.into()),
            ("BELLWETHER_DATA_DIR", dir.join(&name).into()),
            // Only this machine can reach a local cluster. `-- --listen 0.0.0.0` opens it to others.
            ("BELLWETHER_LISTEN", "127.0.0.1".into()),
            // The first node creates this file.
            ("BELLWETHER_CLUSTER_SECRET_FILE", dir.join("secret").into()),
            // Clears a setting of the shell that cannot be right for all nodes.
            ("BELLWETHER_ADVERTISE_URL", "".into()),
        ];
        env.extend(up.election.map(|election| ("BELLWETHER_ELECTION", election.as_str().into())));
        env.extend(up.lab.then(|| ("BELLWETHER_LAB", "true".into())));
        env.extend(up.node_env.iter().cloned());
        let control = dir.join(control::SOCKET);
        let own = ["serve", "--exit-with-stdin", "--control"].map(OsString::from);
        let own = own.into_iter().chain([control.into()]);
        let args = own.chain(up.serve_flags.iter().map(OsString::from)).collect();
        let data_dir = dir.join(&name);
        NodeSpec {
            name,
            port,
            url: layout.url(port),
            data_dir,
            program: program.to_owned(),
            args,
            env,
            hidden_env: up.hidden_env.clone(),
        }
    };
    layout.numbers().map(spec).collect()
}

/// Checks the port before any node starts, because the error can say more at this point.
fn check_port(node: &NodeSpec) -> Result<(), Failure> {
    match TcpListener::bind((Ipv4Addr::LOCALHOST, node.port)) {
        Ok(_) => Ok(()),
        Err(error) => {
            let message = format!("cannot use port {} for {}: {error}", node.port, node.name);
            Err(Failure::error(message).hint("stop the process that uses the port, or start a cluster on other ports with its own directory: bellwether up --port 5001 --data-dir ./bellwether-data/cluster-5001"))
        }
    }
}

/// Settings that differ from node to node. `up` chooses them.
const PER_NODE_SETTINGS: [&str; 6] = ["node-id", "port", "peers", "join", "data-dir", "advertise-url"];

/// The settings for the nodes' logs that the user has chosen.
#[derive(Debug)]
struct LogOptions {
    shows_time: bool,
    /// False if the user has set a log level.
    logs_writes: bool,
}

impl LogOptions {
    /// Each line carries its time, by which `up` sorts the lines. By default, the nodes log each write, as in
    /// the course chapter.
    fn env(&self) -> impl Iterator<Item = (&'static str, OsString)> + use<> {
        let level = self
            .logs_writes
            .then(|| ("BELLWETHER_LOG_LEVEL", format!("info,{WRITES_LOG_TARGET}=debug").into()));
        [("BELLWETHER_LOG_TIME", "true".into())].into_iter().chain(level)
    }
}

/// Reports invalid settings once, instead of once per node. Also returns the nodes' election policy: that of
/// `flags`, or else `election`, or else that of the shell.
fn check_serve_flags(
    flags: &[String],
    election: Option<ElectionPolicy>,
    hidden_env: &[OsString],
) -> Result<(LogOptions, ElectionPolicy), Failure> {
    let command = WrittenSettings::augment_args(Command::new("bellwether up --").no_binary_name(true));
    let matches = command.try_get_matches_from(flags).map_err(|error| help::print(&error))?;
    let mut written = WrittenSettings::from_arg_matches(&matches).map_err(|error| help::print(&error))?;
    for flag in PER_NODE_SETTINGS {
        if written.source(flag) == Some(&Source::Flag) {
            return Err(Failure::usage(format!("--{flag} must differ between the nodes, so `up` sets it"))
                .hint("write --port and --data-dir before the `--`: they are flags of `up`, too"));
        }
    }
    settings::complete_without(&mut written, hidden_env);
    PER_NODE_SETTINGS.iter().for_each(|flag| written.forget(flag));
    let logs_writes = written.source("log-level").is_none();
    let election = election.filter(|_| written.source("election") != Some(&Source::Flag));
    let (given, _) = written.resolve().map_err(Failure::usage)?;
    Ok((LogOptions { shows_time: given.log.log_time, logs_writes }, election.unwrap_or(given.election)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Exit, parse};

    fn three() -> ClusterLayout {
        ClusterLayout { nodes: 3, port: 4001, ..ClusterLayout::default() }
    }

    fn up(dir: &Path, args: &[&str]) -> Up {
        let dir = dir.to_str().expect("utf-8");
        parse(&[&["--data-dir", dir], args].concat()).expect("parses")
    }

    #[test]
    fn a_second_up_keeps_the_layout_of_the_first() {
        let known = ClusterLayout { nodes: 5, port: 4101, added: 1, ..ClusterLayout::default() };
        assert_eq!(choose(Some(&known), None, None).expect("kept"), known);
        assert_eq!(choose(Some(&known), Some(5), None).expect("the same"), known);
        assert_eq!(choose(Some(&known), Some(3), None).expect_err("another").exit(), Exit::Usage);
        assert_eq!(choose(Some(&known), None, Some(1)).expect_err("another").exit(), Exit::Usage);
        assert_eq!(choose(None, None, None).expect("new"), three());
    }

    #[test]
    fn the_layout_is_persisted_and_the_directory_is_locked() {
        let dir = tempfile::tempdir().expect("a directory");
        assert_eq!(read_layout(dir.path()).expect("none yet"), None);
        write_layout(dir.path(), &three()).expect("written");
        assert_eq!(read_layout(dir.path()).expect("there"), Some(three()));
        let held = lock(dir.path()).expect("free");
        let refused = lock(dir.path()).expect_err("held");
        assert!(format!("{refused:?}").contains("another `bellwether up`"));
        drop(held);
        lock(dir.path()).expect("free again");
    }

    #[test]
    fn nodes_are_each_others_peers() {
        let dir = tempfile::tempdir().expect("a directory");
        let up = up(dir.path(), &["--election", "lowest-id", "--", "--ack", "all"]);
        let layout = ClusterLayout { port: 9001, ..three() };
        let nodes = specs(&layout, dir.path(), Path::new("x"), &up);
        let env = |name: &str| {
            let found = nodes[1].env.iter().find(|(variable, _)| *variable == name);
            found.map(|(_, value)| value.to_string_lossy().into_owned()).expect(name)
        };
        assert_eq!(env("BELLWETHER_NODE_ID"), "node-2");
        assert_eq!(env("BELLWETHER_PEERS"), "http://127.0.0.1:9001,http://127.0.0.1:9003");
        assert_eq!(env("BELLWETHER_ELECTION"), "lowest-id");
        assert!(nodes[1].args.iter().any(|arg| arg == "--ack"));
    }

    #[test]
    fn the_flags_of_a_lesson_replace_those_of_the_user() {
        let dir = tempfile::tempdir().expect("a directory");
        let up = up(dir.path(), &["--", "--election=raft", "--ack", "all", "--heartbeat-ms", "20"]);
        let lesson = ["--election", "highest-id", "--heartbeat-ms", "250"].map(str::to_owned);
        let node = specs(&three(), dir.path(), Path::new("x"), &up)[0].with_flags(&lesson);
        assert_eq!(node.args[4..], ["--ack", "all", "--election", "highest-id", "--heartbeat-ms", "250"]);
    }

    #[test]
    fn added_nodes_join_and_removed_nodes_are_omitted() {
        let dir = tempfile::tempdir().expect("a directory");
        let up = up(dir.path(), &[]);
        let layout = ClusterLayout { added: 2, removed: vec![1, 4], ..three() };
        let nodes = specs(&layout, dir.path(), Path::new("x"), &up);
        let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
        assert_eq!(names, ["node-2", "node-3", "node-5"]);
        let joins = |node: &NodeSpec| {
            node.env.iter().any(|(name, value)| *name == "BELLWETHER_JOIN" && !value.is_empty())
        };
        assert_eq!(nodes.iter().map(joins).collect::<Vec<_>>(), [false, false, true]);
        assert_eq!(nodes[2].port, 4005);
    }

    #[test]
    fn a_port_in_use_is_an_error_with_a_fix() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let port = taken.local_addr().expect("bound").port();
        let spec = NodeSpec {
            name: "node-1".into(),
            port,
            url: String::new(),
            data_dir: PathBuf::new(),
            program: "x".into(),
            args: vec![],
            env: vec![],
            hidden_env: vec![],
        };
        assert!(format!("{:?}", check_port(&spec).expect_err("in use")).contains("--port"));
    }

    #[test]
    fn per_node_flags_are_refused() {
        for flag in ["--node-id=a", "--port=1", "--peers=http://a:1", "--data-dir=x"] {
            assert_eq!(check_serve_flags(&[flag.to_owned()], None, &[]).expect_err(flag).exit(), Exit::Usage);
        }
        check_serve_flags(&["--ack".to_owned(), "all".to_owned()], None, &[]).expect("fine");
        let failure =
            check_serve_flags(&["--heartbeat-ms=900".to_owned()], None, &[]).expect_err("above the timeout");
        assert_eq!(failure.exit(), Exit::Usage);
    }
}
