//! The student's nodes and their links: how the grader starts them, breaks them and asks them.

use std::cell::{Cell, RefCell};
use std::ffi::OsString;
use std::io;
use std::net::TcpListener;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::Duration;

use futures::future::join_all;
use http::Method;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::http::{connect, exchange};
use super::process::{Output, Process, explain_end, explain_spawn};
use super::relay::{Link, Rule};
use super::stages::{Flaw, Graded, Stage};
use super::timeline::{Call, Timeline};
use super::{Audience, Options, name};
use crate::cluster::{BLOCK, reserve_block};

/// The time between two looks at the processes, or at a port that is not open yet.
const LOOK: Duration = Duration::from_millis(20);
/// The time for the last output of a process to pass through its pipe.
const LAST_WORDS: Duration = Duration::from_millis(200);
/// A server with one thread may first wait a second for each of two peers.
const REPLY_TIMEOUT: Duration = Duration::from_secs(4);
/// The time for a write at a node that is cut off. Its server may wait for each peer in turn, and for earlier requests,
/// and a late acknowledgement counts like any other.
const CUT_OFF_TIMEOUT: Duration = Duration::from_secs(20);
/// The least time for a start or an election, whatever the timeout. An interpreter may need it on a busy machine.
const LEAST_PATIENCE: Duration = Duration::from_secs(8);

#[derive(Default)]
struct Node {
    process: RefCell<Option<Process>>,
    /// The open ports of the links that lead to this node.
    relays: RefCell<Vec<AbortOnDropHandle<()>>>,
    output: Output,
    /// True once it has opened its port, which shows that the program compiles.
    has_listened: Cell<bool>,
}

pub struct Cluster<'a> {
    pub options: &'a Options,
    audience: &'a dyn Audience,
    stage: Cell<Stage>,
    // The processes must end before their directory is removed, and fields are dropped in their order.
    nodes: Vec<Node>,
    dir: TempDir,
    first_port: u16,
    _reservation: TcpListener,
    links: Vec<Link>,
    timeline: Timeline,
    rng: RefCell<SmallRng>,
    /// A failure of the grader itself, for which the student is not to blame.
    own_error: RefCell<Option<io::Error>>,
    /// The longest time that the nodes have taken to replace a leader that was killed.
    pub failover: Cell<Option<Duration>>,
}

impl<'a> Cluster<'a> {
    pub fn new(size: usize, options: &'a Options, audience: &'a dyn Audience) -> io::Result<Self> {
        // Each node has a port, and so has each link.
        assert!(size * size < BLOCK.into(), "{size} nodes need more ports than a block has");
        let ((first_port, _reservation), timeline) = (reserve_block()?, Timeline::new());
        let pairs =
            (0..size).flat_map(|from| (0..size).map(move |to| (from, to))).filter(|(from, to)| from != to);
        let links = pairs.zip(first_port + size as u16..).map(|((from, to), port)| {
            let (target, rule) = (first_port + to as u16, watch::Sender::new(Rule::default()));
            Link { from, to, port, target, rule, timeline: timeline.clone() }
        });

        Ok(Self {
            options,
            audience,
            stage: Cell::new(Stage::Routes),
            nodes: (0..size).map(|_| Node::default()).collect(),
            dir: tempfile::Builder::new().prefix("bellwether-grade-").tempdir()?,
            first_port,
            _reservation,
            links: links.collect(),
            timeline,
            rng: RefCell::new(SmallRng::seed_from_u64(options.seed)),
            own_error: RefCell::default(),
            failover: Cell::default(),
        })
    }

    /// Runs a stage once. It also fails if a node ends by itself.
    pub async fn attempt(&self, stage: Stage) -> io::Result<Graded> {
        self.stage.set(stage);
        self.timeline.take();
        self.set_rules(|_| Rule::default());
        // A stage then draws the same numbers when it runs alone.
        *self.rng.borrow_mut() = SmallRng::seed_from_u64(self.options.seed ^ stage.number() as u64);

        // A crash and the failure of the request that has caused it come at about the same time, in either order.
        let (mut running, mut crash) = (pin!(stage.run(self)), pin!(self.crash()));
        let (crash, flaw) = tokio::select! { biased;
            crash = &mut crash => (crash, timeout(LAST_WORDS, running).await.ok().and_then(Result::err)),
            graded = &mut running => match graded {
                Ok(()) => return Ok(Ok(())),
                Err(flaw) => match timeout(LAST_WORDS, crash).await {
                    Ok(crash) => (crash, Some(flaw)),
                    Err(_) => return self.own_error.take().map_or(Ok(Err(flaw)), Err),
                },
            },
        };
        Ok(Err(self.explain_crash(crash).await.shown_by(flaw.iter().flat_map(|flaw| &flaw.evidence))))
    }

    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    pub fn all(&self) -> Vec<usize> {
        (0..self.size()).collect()
    }

    pub fn others(&self, node: usize) -> Vec<usize> {
        (0..self.size()).filter(|other| *other != node).collect()
    }

    pub fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    pub fn last_lines(&self, node: usize) -> Vec<String> {
        self.nodes[node].output.last_lines()
    }

    pub fn runs(&self, node: usize) -> bool {
        self.nodes[node].process.borrow().is_some()
    }

    /// A number below `limit`, which the seed decides.
    pub fn draw(&self, limit: usize) -> usize {
        self.rng.borrow_mut().random_range(0..limit)
    }

    /// The time for anything that must happen eventually. Random timeouts may be twice the nominal one, and a split
    /// vote needs two of them.
    pub fn patience(&self) -> Duration {
        (self.options.timeout * 5).max(LEAST_PATIENCE)
    }

    pub fn waits(&self, what: &str) {
        self.audience.waits(self.stage.get(), what);
    }

    fn port(&self, node: usize) -> u16 {
        self.first_port + node as u16
    }
}

/// The processes.
impl Cluster<'_> {
    /// Starts the nodes that do not run, and waits until they listen.
    pub async fn start_all(&self) -> Graded {
        let down = self.all().into_iter().filter(|node| !self.runs(*node));
        join_all(down.map(|node| self.start(node))).await.into_iter().collect()
    }

    async fn start(&self, node: usize) -> Graded {
        let (port, this) = (self.port(node), &self.nodes[node]);
        self.waits(&format!("{} to listen on its PORT", name(node)));
        self.timeline.note_fault(format!("{} starts", name(node)));
        // The relays of its last run hold their ports until their tasks have ended.
        drop(join_all(this.relays.take()).await);
        // The node may speak as soon as it listens, and must then be reachable for the answer.
        for link in self.links.iter().filter(|link| link.to == node) {
            let relay = link.open().await.map_err(|error| self.give_up(error))?;
            this.relays.borrow_mut().push(relay);
        }

        let env = self.environment(node).map_err(|error| self.give_up(error))?;
        let process = Process::start(&self.options.command, &env, &this.output).map_err(|error| {
            let program = self.options.command[0].to_string_lossy();
            Flaw::new(
                "the command starts",
                format!("cannot run {program}: {error}"),
                explain_spawn(&program, &error),
            )
        })?;
        this.process.replace(Some(process));

        let deadline = Instant::now() + self.patience();
        while connect(port).await.is_err() {
            if Instant::now() > deadline {
                let expected = format!("{} accepts connections on port {port}", name(node));
                let happened = format!("it runs, but nothing listens there after {:.0?}", self.patience());
                let hint = "It probably listens on the wrong port. Read the variable PORT, which differs for each node, and listen on 127.0.0.1 or 0.0.0.0. If it is only slow to start, build it before the grading, or raise --timeout.";
                return Err(Flaw::new(expected, happened, hint).about(node));
            }
            sleep(LOOK).await;
        }

        this.has_listened.set(true);
        Ok(())
    }

    fn environment(&self, node: usize) -> io::Result<Vec<(&'static str, OsString)>> {
        let links = || self.links.iter().filter(move |link| link.from == node);
        let urls: Vec<String> = links().map(|link| format!("http://127.0.0.1:{}", link.port)).collect();
        let names: Vec<String> = links().map(|link| name(link.to)).collect();
        let data_dir = self.dir.path().join(name(node));
        std::fs::create_dir_all(&data_dir)?;

        let texts = [
            ("NODE_ID", name(node)),
            ("PORT", self.port(node).to_string()),
            ("PEERS", urls.join(",")),
            ("PEER_IDS", names.join(",")),
            // Python would keep its last lines in a buffer, and a proxy for the web would get the peers' messages.
            ("PYTHONUNBUFFERED", "1".to_owned()),
            ("no_proxy", "127.0.0.1".to_owned()),
            ("NO_PROXY", "127.0.0.1".to_owned()),
            // `bellwether serve` would otherwise find a way around a link that is cut.
            ("BELLWETHER_PEER_IDS", names.join(",")),
            ("BELLWETHER_ELECTION", self.options.election.as_str().to_owned()),
        ];
        let texts = texts.into_iter().map(|(name, text)| (name, text.into()));
        Ok(texts.chain([("DATA_DIR", data_dir.into())]).collect())
    }

    /// Ends the stage with an error of the grader.
    pub fn give_up(&self, error: io::Error) -> Box<Flaw> {
        let flaw = Flaw::new("the grader works", error.to_string(), "");
        self.own_error.replace(Some(error));
        flaw
    }

    /// Returns when a node has ended by itself.
    async fn crash(&self) -> (usize, ExitStatus) {
        let ended = |node: usize| Some((node, self.nodes[node].process.borrow().as_ref()?.ended()?));
        loop {
            if let Some(crash) = self.all().into_iter().find_map(ended) {
                return crash;
            }
            sleep(LOOK).await;
        }
    }

    async fn explain_crash(&self, (node, status): (usize, ExitStatus)) -> Box<Flaw> {
        self.timeline.note_fault(format!("{} ends by itself", name(node)));
        sleep(LAST_WORDS).await;
        let Node { output, has_listened, .. } = &self.nodes[node];
        let hint = explain_end(status, &output.text(), has_listened.get());
        Flaw::new(format!("{} keeps running", name(node)), format!("it ended ({status})"), hint).about(node)
    }

    /// Kills a node as a crash would.
    pub fn kill(&self, node: usize) {
        let this = &self.nodes[node];
        drop(this.process.take());
        this.relays.borrow().iter().for_each(AbortOnDropHandle::abort);
        this.output.add(b"\n[killed by the grader]\n");
        self.timeline.note_fault(format!("{} is killed", name(node)));
    }

    /// Freezes a node, or lets it go on.
    pub fn pause(&self, node: usize, is_paused: bool) {
        let (signal, text) = if is_paused { (Signal::STOP, "is frozen") } else { (Signal::CONT, "goes on") };
        self.nodes[node].process.borrow().iter().for_each(|process| process.signal(signal));
        self.timeline.note_fault(format!("{} {text}", name(node)));
    }
}

/// The links.
impl Cluster<'_> {
    fn set_rules(&self, rule: impl Fn(&Link) -> Rule) {
        self.links.iter().for_each(|link| _ = link.rule.send_replace(rule(link)));
    }

    /// Cuts the links between a node and all others. Clients still reach it.
    pub fn isolate(&self, node: usize) {
        self.set_rules(|link| Rule { is_cut: link.from == node || link.to == node, ..Rule::default() });
        self.timeline.note_fault(format!("{} is cut off from the other nodes", name(node)));
    }

    pub fn heal(&self) {
        self.set_rules(|_| Rule::default());
        self.timeline.note_fault("all links work again".to_owned());
    }

    pub fn delay(&self, delay: Duration) {
        self.set_rules(|_| Rule { delay, ..Rule::default() });
        self.timeline.note_fault(format!("messages take {} ms", delay.as_millis()));
    }
}

/// The requests. Those that the grader repeats while it waits are left out of the timeline.
impl Cluster<'_> {
    pub async fn call_quietly(
        &self,
        client: usize,
        node: usize,
        method: Method,
        path: &str,
        body: &str,
    ) -> Call {
        Call { client, ..self.call_within(REPLY_TIMEOUT, node, method, path, body).await }
    }

    /// Writes at a node that is cut off.
    pub async fn write_behind_cut(&self, node: usize, key: &str, body: &str) -> Call {
        self.call_within(CUT_OFF_TIMEOUT, node, Method::PUT, &format!("/key/{key}"), body).await
    }

    async fn call_within(
        &self,
        limit: Duration,
        node: usize,
        method: Method,
        path: &str,
        body: &str,
    ) -> Call {
        let began = self.timeline.now();
        let reply = timeout(limit, exchange(self.port(node), method.clone(), path, body)).await;
        let reply = reply.unwrap_or_else(|_| Err(format!("timed out after {limit:?}")));

        let json =
            reply.as_ref().ok().and_then(|(_, body)| serde_json::from_str(body).ok()).unwrap_or_default();
        let (path, body, ended) = (path.to_owned(), body.to_owned(), self.timeline.now());
        Call { client: 0, node, method, path, body, began, ended, reply, json }
    }

    pub async fn call(&self, node: usize, method: Method, key: &str, body: &str) -> Call {
        let call = self.call_quietly(0, node, method, &format!("/key/{key}"), body).await;
        self.timeline.note_call(&call);
        call
    }

    /// Asks these nodes for a path at the same time.
    pub async fn poll(&self, nodes: &[usize], path: &str) -> Vec<Call> {
        join_all(nodes.iter().map(|node| self.call_quietly(0, *node, Method::GET, path, ""))).await
    }
}
