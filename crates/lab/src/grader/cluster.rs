//! The processes of the student's nodes: how the grader starts, kills and freezes them. `requests` is their client.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

use bellwether_base::env::open_files;
use futures::future::try_join_all;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::http::connect;
use super::network::Network;
use super::output::{KILLED, Log, Output};
use super::process::{Process, explain_end, explain_spawn};
use super::stages::{Flaw, Graded};
use super::timeline::{Phase, Timeline};
use super::workdir::{Directories, Workspace};
use super::{Program, excerpt, name, shortage};
use crate::cluster::{BLOCK, reserve_block};

/// The time between two checks of the processes, or of a port that is not open yet.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The time for the last output of a process to pass through its pipe.
pub(crate) const OUTPUT_DELAY: Duration = Duration::from_millis(200);
/// A command such as `go run` or `cargo run` first compiles the node.
const START_TIMEOUT: Duration = Duration::from_secs(180);
/// The time between two searches for a port on which a node listens instead of its own. A search is slow.
const WRONG_PORT_INTERVAL: Duration = Duration::from_secs(4);
/// The ports of the course's chapters and of common web frameworks.
const USUAL_PORTS: [u16; 6] = [4000, 4001, 3000, 5000, 8000, 8080];
const MAX_GUESSED_PORTS: usize = 10;

pub(crate) const LINE_CHARS: usize = 200;

#[derive(Default)]
struct Node {
    process: RefCell<Option<Process>>,
    started_at: Cell<Duration>,
    port: u16,
    /// The open ports of the links that lead to this node.
    relays: RefCell<Vec<AbortOnDropHandle<()>>>,
    output: Output,
    /// True once it has opened its port, which shows that the program compiles.
    has_listened: Cell<bool>,
}

pub(crate) struct Cluster<'a> {
    pub program: &'a Program,
    // The processes must end before their directories are removed, and fields are dropped in their order.
    nodes: Vec<Node>,
    directories: Directories,
    pub network: Network,
    _reservation: TcpListener,
    timeline: Timeline,
    /// A failure of the grader itself, for which the student is not to blame.
    pub own_error: RefCell<Option<io::Error>>,
    /// The longest time that the nodes have taken to replace a leader that was killed.
    pub failover: Cell<Option<Duration>>,
    /// The nodes have agreed on a leader at least once.
    pub has_agreed: Cell<bool>,
}

impl<'a> Cluster<'a> {
    /// The nodes get the ports from `first_port` on, or else free ones.
    pub(crate) fn new(
        size: usize,
        program: &'a Program,
        workspace: &Workspace,
        first_port: Option<u16>,
    ) -> io::Result<Self> {
        // Each node has a port, and so has each link.
        assert!(size * size < BLOCK.into(), "{size} nodes need more ports than a block has");
        // A link that is cut holds each connection until its sender gives up.
        open_files::raise_limit();
        let (block, _reservation) = reserve_block()?;
        let ports: Vec<u16> = (first_port.unwrap_or(block)..).take(size).collect();

        let timeline = Timeline::new();
        Ok(Self {
            program,
            nodes: ports.iter().map(|port| Node { port: *port, ..Node::default() }).collect(),
            directories: workspace.add_cluster(size)?,
            network: Network::new(&ports, block + size as u16, &timeline),
            _reservation,
            timeline,
            own_error: RefCell::default(),
            failover: Cell::default(),
            has_agreed: Cell::new(false),
        })
    }

    pub(crate) fn size(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn all(&self) -> Vec<usize> {
        (0..self.size()).collect()
    }

    pub(crate) fn others(&self, node: usize) -> Vec<usize> {
        (0..self.size()).filter(|other| *other != node).collect()
    }

    pub(crate) fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    pub(crate) fn port(&self, node: usize) -> u16 {
        self.nodes[node].port
    }

    /// The lines of its output that best explain its state.
    pub(crate) fn last_lines(&self, node: usize) -> Vec<String> {
        let Node { output, has_listened, .. } = &self.nodes[node];
        let lines = match self.exit_status(node) {
            Some(_) => output.lines_of_failure(has_listened.get()),
            None => output.last_lines(),
        };
        let mirror = self.mirror(node);
        lines.iter().map(|line| excerpt(&line.replace(&mirror, "."), LINE_CHARS)).collect()
    }

    /// The output of each node from this time of the timeline on.
    pub(crate) fn logs_since(&self, since: Duration) -> Vec<Log> {
        self.all().into_iter().map(|node| self.log_since(node, since)).collect()
    }

    pub(crate) fn log_since(&self, node: usize, since: Duration) -> Log {
        let mut log = self.nodes[node].output.log(self.timeline.origin(), since);
        let mirror = self.mirror(node);
        log.lines.iter_mut().for_each(|(_, line)| *line = line.replace(&mirror, "."));
        log
    }

    /// The path that output should not show, because the student knows the files by those in the original directory.
    fn mirror(&self, node: usize) -> String {
        self.directories.work(node).display().to_string()
    }

    /// The student's files that a node has changed or deleted in its mirror.
    pub(crate) fn changed_files(&self) -> BTreeSet<PathBuf> {
        self.directories.changed_files()
    }

    /// The student's files that a node has read, and that may be its state.
    pub(crate) fn read_data_files(&self) -> BTreeSet<PathBuf> {
        self.directories.read_data_files()
    }

    /// Gives a node that is down the present version of the student's files.
    pub(crate) fn refresh_files(&self, workspace: &Workspace, node: usize) -> io::Result<()> {
        assert!(!self.runs(node), "a running node may be reading them");
        workspace.refresh(&self.directories, node)
    }

    /// Whether any node has opened its port.
    pub(crate) fn has_started(&self) -> bool {
        self.nodes.iter().any(|node| node.has_listened.get())
    }

    /// Whether the grader has started the node, and not killed it since.
    pub(crate) fn runs(&self, node: usize) -> bool {
        self.nodes[node].process.borrow().is_some()
    }

    /// The time on the timeline at which the node's latest process was started.
    pub(crate) fn started_at(&self, node: usize) -> Duration {
        self.nodes[node].started_at.get()
    }

    pub(crate) fn is_frozen(&self, node: usize) -> bool {
        self.nodes[node].process.borrow().as_ref().is_some_and(Process::is_frozen)
    }

    /// Present if the node has exited by itself.
    pub(crate) fn exit_status(&self, node: usize) -> Option<ExitStatus> {
        self.nodes[node].process.borrow().as_ref()?.ended()
    }

    /// Ends the stage with an error of the grader.
    pub(crate) fn give_up(&self, error: io::Error) -> Box<Flaw> {
        let flaw = Flaw::new("the grader works", error.to_string(), "");
        self.own_error.replace(Some(error));
        flaw
    }

    /// Starts the nodes that do not run, and waits until they listen.
    pub(crate) async fn start_all(&self) -> Graded {
        let down = self.all().into_iter().filter(|node| !self.runs(*node));
        try_join_all(down.map(|node| self.start(node))).await.map(drop)
    }

    pub(crate) async fn start(&self, node: usize) -> Graded {
        let this = &self.nodes[node];
        let starting = async {
            self.spawn(node).await?;
            self.until_listening(node).await
        };
        starting.await.map_err(|flaw| flaw.fatal_if(!this.has_listened.get()))?;
        this.has_listened.set(true);
        Ok(())
    }

    pub(crate) async fn spawn(&self, node: usize) -> Graded {
        let this = &self.nodes[node];
        assert!(!self.runs(node), "a node is started once");
        self.timeline.note_fault(format!("{} starts", name(node)));
        self.timeline.note_phase(node, Phase::Started);

        // The relays of the node's previous process hold their ports until their tasks have ended.
        drop(futures::future::join_all(this.relays.take()).await);
        // The node may send messages as soon as it listens, and must then be reachable for the response.
        for link in self.network.links().iter().filter(|link| link.to == node) {
            let relay = link.open().await.map_err(|error| self.give_up(error))?;
            this.relays.borrow_mut().push(relay);
        }

        let command = &self.program.command;
        let started =
            Process::start(command, &self.directories.work(node), &self.environment(node), &this.output);
        let process = started.map_err(|error| {
            shortage::note(&error);
            let program = command[0].to_string_lossy();
            Flaw::new(
                "the command starts",
                format!("cannot run {program}: {error}"),
                explain_spawn(&program, &error),
            )
        })?;
        this.process.replace(Some(process));
        this.started_at.set(self.timeline.now());
        Ok(())
    }

    async fn until_listening(&self, node: usize) -> Graded {
        let this = &self.nodes[node];
        let expected = format!("{} accepts connections on port {}", name(node), this.port);
        let began = Instant::now();
        let mut next_search = began + WRONG_PORT_INTERVAL;

        while connect(this.port).await.is_err() {
            if Instant::now() >= next_search {
                if let Some(port) = self.wrong_port(node).await {
                    let hint = "It listens on the wrong port or address. Read the variable PORT, which differs for each node, and listen on 127.0.0.1 or 0.0.0.0.";
                    let happened = format!("it listens elsewhere, on port {port}");
                    return Err(Flaw::new(expected, happened, hint).about(node));
                }
                next_search = Instant::now() + WRONG_PORT_INTERVAL;
            }
            if began.elapsed() > START_TIMEOUT {
                let happened = format!("it runs, but nothing listens there after {START_TIMEOUT:?}");
                let hint = "Check that it starts its server, on the port in the variable PORT. If it takes that long to compile, build it before the grading.";
                return Err(Flaw::new(expected, happened, hint).about(node));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// A port on which the node serves where the grader does not look. A debugger or a build daemon may have others.
    async fn wrong_port(&self, node: usize) -> Option<u16> {
        let this = &self.nodes[node];
        let search = this.process.borrow().as_ref()?.listening_ports();
        // A search that cannot start is left to the next one.
        let ports = search.await.ok()?;
        let Some(ports) = ports else { return self.guess_wrong_port(node).await };
        for port in ports {
            let is_wrong = match port == this.port {
                true => connect(port).await.is_err(),
                false => self.serves_status(port).await,
            };
            if is_wrong {
                return Some(port);
            }
        }
        None
    }

    /// Tries the numbers that the node has printed, and the usual ports.
    async fn guess_wrong_port(&self, node: usize) -> Option<u16> {
        let output = self.nodes[node].output.text();
        let numbers = output.rsplit(|c: char| !c.is_ascii_digit()).filter_map(|it| it.parse().ok());
        let printed = numbers.filter(|port| *port >= 1024).take(MAX_GUESSED_PORTS);
        for port in printed.chain(USUAL_PORTS) {
            if !self.serves_status(port).await {
                continue;
            }
            // A peer, or a node that the student has started by hand, goes on answering.
            self.with_process(node, Process::freeze);
            let is_its = !self.serves_status(port).await;
            self.with_process(node, Process::thaw);
            if is_its && connect(self.port(node)).await.is_err() && self.serves_status(port).await {
                return Some(port);
            }
        }
        None
    }

    fn environment(&self, node: usize) -> Vec<(&'static str, OsString)> {
        let Program { api, election, timeout, .. } = self.program;
        let links = self.network.links().iter().filter(|link| link.from == node);
        let peers: Vec<(usize, u16)> = links.map(|link| (link.to, link.port)).collect();
        let names: Vec<String> = peers.iter().map(|(peer, _)| name(*peer)).collect();

        let texts = [
            ("NODE_ID", api.node_id(node)),
            ("PORT", self.port(node).to_string()),
            ("GRADER_TIMEOUT_MS", timeout.as_millis().to_string()),
            // Python would keep its last lines in a buffer, and a proxy for the web would get the peers' messages.
            ("PYTHONUNBUFFERED", "1".to_owned()),
            ("no_proxy", "127.0.0.1".to_owned()),
            ("NO_PROXY", "127.0.0.1".to_owned()),
            // `bellwether serve` would otherwise find a way around a link that is cut.
            ("BELLWETHER_PEER_IDS", names.join(",")),
            ("BELLWETHER_ELECTION", election.as_str().to_owned()),
            // The stages look at each node's own copy with a plain read, as the course chapter does.
            ("BELLWETHER_CONSISTENCY", "local".to_owned()),
        ];
        let texts = texts.into_iter().chain(api.peers(&peers)).map(|(name, text)| (name, text.into()));
        texts.chain([("DATA_DIR", self.directories.data(node).into())]).collect()
    }

    /// Returns when a node has ended by itself.
    pub(crate) async fn until_crash(&self) -> usize {
        loop {
            if let Some(node) = self.all().into_iter().find(|node| self.exit_status(*node).is_some()) {
                return node;
            }
            sleep(POLL_INTERVAL * 5).await;
        }
    }

    pub(crate) async fn explain_crash(&self, node: usize) -> Box<Flaw> {
        let status = self.exit_status(node).expect("it has ended");
        self.timeline.note_fault(format!("{} ends by itself", name(node)));
        self.timeline.note_phase(node, Phase::Down);
        sleep(OUTPUT_DELAY).await;

        let Node { output, has_listened, .. } = &self.nodes[node];
        let hint = explain_end(status, &output.text(), has_listened.get());
        let flaw = Flaw::new(format!("{} keeps running", name(node)), format!("it ended ({status})"), hint);
        flaw.about(node).fatal_if(!has_listened.get())
    }

    /// Kills a node as a crash would.
    pub(crate) fn kill(&self, node: usize) {
        let this = &self.nodes[node];
        drop(this.process.take());
        this.relays.borrow().iter().for_each(AbortOnDropHandle::abort);
        this.output.add(format!("\n{KILLED}\n").as_bytes());
        self.timeline.note_fault(format!("{} is killed", name(node)));
        self.timeline.note_phase(node, Phase::Down);
    }

    pub(crate) fn freeze(&self, node: usize) {
        self.with_process(node, Process::freeze);
        if self.is_frozen(node) {
            self.timeline.note_phase(node, Phase::Frozen);
        }
    }

    pub(crate) fn thaw(&self, node: usize) {
        if self.is_frozen(node) {
            let role =
                self.timeline.last_status(node).and_then(|status| status.parsed.role.zip(status.term()));
            self.timeline
                .note_phase(node, role.map_or(Phase::Started, |(role, term)| Phase::Running { role, term }));
        }
        self.with_process(node, Process::thaw);
    }

    /// Does nothing if the node is down.
    fn with_process(&self, node: usize, action: fn(&mut Process)) {
        if let Some(process) = &mut *self.nodes[node].process.borrow_mut() {
            action(process);
        }
    }
}
