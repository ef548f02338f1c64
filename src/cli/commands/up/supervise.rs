//! The loop that knows the state of every node and changes it.
//!
//! Events come from four sources: processes that exit, requests from another terminal, a new leader, and signals. The
//! loop handles one event at a time, so no lock is needed.

use std::cell::Cell;
use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use bellwether_client::internal::Admin;
use bellwether_client::{Client, Tls};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::child::{self, NodeCommand, NodeExit};
use super::event_log::{Hints, Terminal, example_commands};
use super::plan::{NodeSpec, Plan};
use super::script::Script;
use super::watch::{self, LeaderInfo};
use crate::cli::local::control::{self, ControlRequest, DEFAULT_DIR};
use crate::cli::ui::output;
use crate::cli::{Failure, cannot};
use bellwether_base::env::supervisor::{Done, NodeAction, NodeProcess, ProcessState, Reply};
use bellwether_lab::Lab;

/// How long a start or a restart waits for the node. Without a majority it will not be ready.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Takes the log when standard output is for a program. Its last lines explain a failure.
const LOG_FILE: &str = "up.log";
const LAST_LINES: usize = 20;

/// One node, and its process if it runs.
struct Slot {
    spec: NodeSpec,
    /// `Some` while the process runs.
    commands: Option<mpsc::UnboundedSender<NodeCommand>>,
    paused: bool,
    /// The end of the process was requested, so it is no failure.
    expected: bool,
    /// The node has left the cluster.
    removed: bool,
    /// Start the node again when its process has ended.
    restart: bool,
    /// Delete the node's data before the restart.
    wipe: bool,
    /// The clients that wait for the end of the process, or for its restart.
    waiting: Vec<oneshot::Sender<Reply>>,
}

impl Slot {
    fn new(spec: NodeSpec) -> Self {
        Self {
            spec,
            commands: None,
            paused: false,
            expected: false,
            removed: false,
            restart: false,
            wipe: false,
            waiting: Vec::new(),
        }
    }

    fn process(&self) -> NodeProcess {
        let state = match (&self.commands, self.paused) {
            (None, _) => ProcessState::Ended,
            (Some(_), true) => ProcessState::Paused,
            (Some(_), false) => ProcessState::Running,
        };
        NodeProcess { node_id: self.spec.name.clone(), url: self.spec.url.clone(), state }
    }
}

struct Supervisor {
    plan: Plan,
    client: Client,
    terminal: Terminal,
    slots: Vec<Slot>,
    ended: mpsc::UnboundedSender<NodeExit>,
    /// Says whether the examples have been printed.
    has_printed_examples: bool,
    hints: Hints,
    lab: Option<Lab>,
}

/// Starts the cluster and runs it until a signal, until the command of `--run` has ended, or until all nodes have
/// ended by themselves.
pub(crate) async fn run(plan: Plan) -> Result<(), Failure> {
    let log = plan.up.is_scripted().then(|| plan.dir.join(LOG_FILE));
    let file = log.as_ref().map(|log| File::create(log).map_err(cannot("create", log))).transpose()?;
    let (terminal, printing) = Terminal::new(plan.shows_time, file);
    let printing = tokio::spawn(printing);
    let outcome = supervise(plan, &terminal).await;
    terminal.close();
    // The caller prints a failure after the last line of the cluster.
    let _ = printing.await;

    if let (Some(log), Err(failure)) = (log, &outcome)
        && failure.exit_of_child().is_none()
    {
        let text = std::fs::read_to_string(log).unwrap_or_default();
        text.lines().skip(text.lines().count().saturating_sub(LAST_LINES)).for_each(output::note);
    }
    outcome
}

async fn supervise(plan: Plan, terminal: &Terminal) -> Result<(), Failure> {
    let listener = control::open(&plan.dir)?;
    let mut stop = Stop::new().map_err(|error| Failure::error(format!("cannot handle signals: {error}")))?;
    let client = Client::with(
        plan.nodes.iter().map(|node| &node.url),
        None,
        &Tls { ca: plan.ca.clone(), ..Tls::default() },
    )?;
    announce(&plan, terminal);
    let (ended, mut ends) = mpsc::unbounded_channel();
    let (request_sender, mut requests) = mpsc::unbounded_channel();
    let (leader_changes, mut leaders) = mpsc::unbounded_channel();
    let (dir, up, script) = (plan.dir.clone(), plan.up.clone(), Script::of(&plan));
    let mut supervisor = Supervisor::new(plan, client.clone(), ended, terminal.clone());
    supervisor.start_all()?;
    tokio::spawn(control::serve(listener, request_sender));
    tokio::spawn(watch::run(client.clone(), leader_changes));

    let is_awaited = Cell::new(up.is_scripted());
    let mut script = Box::pin(script.run(client, || is_awaited.set(false)));
    let outcome = loop {
        tokio::select! {
            biased;
            // The command of `--run` gets the signal, and may need the cluster to clean up.
            () = stop.asked(), if up.run.is_none() => break Ok(()),
            outcome = &mut script, if up.is_scripted() => break outcome,
            Some(end) = ends.recv() => {
                let name = supervisor.slots[end.index].spec.name.clone();
                supervisor.on_end(end);
                if is_awaited.get() || supervisor.is_lost() {
                    let what = match is_awaited.get() {
                        true => format!("{name} has ended before the cluster was ready"),
                        false => "all nodes have ended".to_owned(),
                    };
                    break Err(Failure::error(what).hint("the last log lines above show the reason"));
                }
            }
            Some(request) = requests.recv() => supervisor.on_request(request).await,
            Some(leads) = leaders.recv() => supervisor.on_leader(&leads),
        }
    };
    drop(script);

    if up.temporary {
        supervisor.stop_all(NodeCommand::Kill, &mut ends, &mut stop).await;
        terminal.say("Stopped. The temporary data is deleted.");
    } else {
        terminal.say("Stopping all nodes (press Ctrl-C again to kill them)");
        supervisor.stop_all(NodeCommand::Stop, &mut ends, &mut stop).await;
        terminal.say(&format!("Stopped. The data is in {}; the next `up` continues with it.", dir.display()));
    }
    outcome
}

/// The path relative to the current directory, if it is below it.
fn relative_path(path: &Path) -> String {
    let here = std::env::current_dir().ok();
    here.and_then(|here| path.strip_prefix(here).ok()).unwrap_or(path).display().to_string()
}

fn announce(plan: &Plan, terminal: &Terminal) {
    let (count, verb) = (plan.nodes.len(), if plan.resumed { "Continuing with" } else { "Starting" });
    let ports: Vec<String> = plan.nodes.iter().map(|node| node.port.to_string()).collect();
    let nodes = if count == 1 { "node" } else { "nodes" };
    terminal.say(&format!(
        "{verb} {count} {nodes} on ports {}; data in {}",
        ports.join(", "),
        plan.dir.display()
    ));
}

/// SIGINT and SIGTERM, which have the same effect.
struct Stop {
    interrupt: Signal,
    terminate: Signal,
}

impl Stop {
    fn new() -> std::io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    async fn asked(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

impl Supervisor {
    fn new(plan: Plan, client: Client, ended: mpsc::UnboundedSender<NodeExit>, terminal: Terminal) -> Self {
        let default = Path::new(DEFAULT_DIR).canonicalize().is_ok_and(|default| default == plan.dir);
        let data_dir = (!default).then(|| plan.dir.display().to_string());
        let hints = Hints { data_dir, ca: plan.ca.as_deref().map(relative_path) };
        let slots = plan.nodes.iter().cloned().map(Slot::new).collect();
        let lab = plan
            .has_lab()
            .then(|| Lab::start(&plan.dir.join(control::SOCKET), client.clone(), plan.election));
        Self { plan, client, terminal, slots, ended, has_printed_examples: false, hints, lab }
    }

    fn start_all(&mut self) -> Result<(), Failure> {
        (0..self.slots.len()).try_for_each(|index| self.start(index)).map_err(Failure::error)
    }

    fn start(&mut self, index: usize) -> Result<(), String> {
        let slot = &mut self.slots[index];
        let lesson_flags = self.lab.as_ref().map(Lab::serve_flags).unwrap_or_default();
        let started =
            child::start(index, &slot.spec.with_flags(&lesson_flags), self.ended.clone(), &self.terminal);
        let commands = started.map_err(|error| format!("cannot start {}: {error}", slot.spec.name))?;
        slot.commands = Some(commands);
        (slot.paused, slot.expected, slot.restart) = (false, false, false);
        Ok(())
    }

    fn on_end(&mut self, end: NodeExit) {
        let slot = &mut self.slots[end.index];
        slot.commands = None;
        let text = format!("{} {}", slot.spec.name, child::describe(&end.status));
        self.terminal.say_at(end.at, &text);
        let (waiting, restart) = (std::mem::take(&mut slot.waiting), slot.restart);
        let wipes = std::mem::take(&mut slot.wipe);
        let wiped = if wipes { wipe(&slot.spec) } else { Ok("") };
        let done = wiped.and_then(|wiped| match restart {
            true => self.start(end.index).map(|()| format!("{text}{wiped} and was started again")),
            false => Ok(text),
        });
        self.send_replies(waiting, end.index, done, restart && !wipes);
    }

    /// Replies at once, or when a started node is ready, so that the user's next command finds it serving.
    fn send_replies(
        &self,
        waiting: Vec<oneshot::Sender<Reply>>,
        index: usize,
        done: Result<String, String>,
        when_ready: bool,
    ) {
        let send = |reply: Reply| waiting.into_iter().for_each(|waiting| drop(waiting.send(reply.clone())));
        let text = match done {
            Ok(text) if when_ready => text,
            done => return send(done.map(Done::from)),
        };
        let (client, url) = (self.client.clone(), self.slots[index].spec.url.clone());
        tokio::spawn(async move {
            let text = match wait_until_ready(&client, &url).await {
                Some(why) => format!("{text}, but is {why}"),
                None => text,
            };
            send(Ok(text.into()));
        });
    }

    /// Whether no node runs, and at least one ended by itself, so that there is nothing left to supervise. If
    /// all nodes were stopped from another terminal, they may be started again.
    fn is_lost(&self) -> bool {
        self.slots.iter().all(|slot| slot.commands.is_none()) && self.slots.iter().any(|slot| !slot.expected)
    }

    async fn on_request(&mut self, ControlRequest { request, reply }: ControlRequest) {
        match request.action {
            NodeAction::Add => {
                let done = self.add();
                return self.send_replies(vec![reply], self.slots.len() - 1, done, request.awaits_ready);
            }
            NodeAction::List => return drop(reply.send(Ok(self.list()))),
            NodeAction::Play | NodeAction::Label | NodeAction::Judge => {
                let Some(lab) = &self.lab else {
                    return drop(reply.send(Err("this needs `bellwether up --lab`".to_owned())));
                };
                return match request.action {
                    NodeAction::Play => lab.play(&request.node, reply),
                    NodeAction::Label => lab.label(&request.node, reply),
                    _ => drop(reply.send(Ok(lab.findings()))),
                };
            }
            _ => {}
        }
        let there = |slot: &&Slot| !slot.removed;
        let Some(index) = self.slots.iter().position(|slot| there(&slot) && slot.spec.name == request.node)
        else {
            let names: Vec<&str> =
                self.slots.iter().filter(there).map(|slot| slot.spec.name.as_str()).collect();
            let text = format!("unknown node {}; the nodes are {}", request.node, names.join(", "));
            return drop(reply.send(Err(text)));
        };
        if request.action == NodeAction::Remove {
            return drop(reply.send(self.remove(index).await));
        }
        let slot = &mut self.slots[index];
        let name = slot.spec.name.clone();
        let done = match (request.action, &slot.commands) {
            (NodeAction::Wipe, None) => wipe(&slot.spec)
                .and_then(|_| self.start(index).map(|()| format!("{name} lost its data and was started"))),
            (NodeAction::Start | NodeAction::Restart, None) => {
                self.start(index).map(|()| format!("{name} was started"))
            }
            (NodeAction::Start, Some(_)) => Err(format!("{name} is already running")),
            (_, None) => Err(format!("{name} is not running; start it with `bellwether node start {name}`")),
            (NodeAction::Resume, Some(_)) if !slot.paused => Err(format!("{name} is not paused")),
            (NodeAction::Pause, Some(_)) if slot.paused => Err(format!("{name} is already paused")),
            (NodeAction::Pause | NodeAction::Resume, Some(commands)) => {
                let (command, word) = match request.action {
                    NodeAction::Pause => (NodeCommand::Pause, "paused"),
                    _ => (NodeCommand::Resume, "resumed"),
                };
                slot.paused = command == NodeCommand::Pause;
                send(commands, command);
                self.terminal.say(&format!("{name} {word}"));
                Ok(format!("{name} {word}"))
            }
            (action, Some(commands)) => {
                let is_sudden = matches!(action, NodeAction::Kill | NodeAction::Wipe);
                send(commands, if is_sudden { NodeCommand::Kill } else { NodeCommand::Stop });
                slot.expected = true;
                slot.restart = matches!(action, NodeAction::Restart | NodeAction::Wipe);
                slot.wipe = action == NodeAction::Wipe;
                return slot.waiting.push(reply);
            }
        };
        let when_ready = match request.action {
            // Without a majority, the user's next command is the one that starts another node.
            NodeAction::Start => request.awaits_ready && self.majority_runs(),
            action => action == NodeAction::Restart,
        };
        self.send_replies(vec![reply], index, done, when_ready);
    }

    fn majority_runs(&self) -> bool {
        let members = self.slots.iter().filter(|slot| !slot.removed);
        members.clone().filter(|slot| slot.commands.is_some() && !slot.paused).count() > members.count() / 2
    }

    /// All nodes that have not left the cluster.
    fn list(&self) -> Done {
        let nodes: Vec<NodeProcess> =
            self.slots.iter().filter(|slot| !slot.removed).map(Slot::process).collect();
        let line = |node: &NodeProcess| format!("{}  {:<7}  {}", node.node_id, node.state.as_str(), node.url);
        Done { text: nodes.iter().map(line).collect::<Vec<_>>().join("\n"), nodes, ..Done::default() }
    }

    fn add(&mut self) -> Result<String, String> {
        let spec = self.plan.add().map_err(|failure| failure.to_string())?;
        let (name, url) = (spec.name.clone(), spec.url.clone());
        self.slots.push(Slot::new(spec));
        self.start(self.slots.len() - 1)?;
        Ok(format!("{name} joins at {url}; `bellwether member list` shows when it votes"))
    }

    async fn remove(&mut self, index: usize) -> Reply {
        let name = self.slots[index].spec.name.clone();
        let removed = Admin::RemoveMember(&name).perform(&self.client).await;
        removed.map_err(|error| error.to_string())?;
        self.plan.forget(&name).map_err(|failure| failure.to_string())?;
        let slot = &mut self.slots[index];
        (slot.removed, slot.expected) = (true, true);
        if let Some(commands) = &slot.commands {
            send(commands, NodeCommand::Stop);
        }
        Ok(format!("{name} is no longer a member; its data is still there").into())
    }

    fn on_leader(&mut self, leads: &LeaderInfo) {
        let place = |slot: &Slot| (slot.spec.name.clone(), slot.spec.port);
        let Some(leader) = self.slots.iter().find(|slot| slot.spec.name == leads.name).map(place) else {
            return;
        };
        if self.has_printed_examples {
            let (name, port) = leader;
            let text =
                format!("{name} leads now (term {}): {}://localhost:{port}", leads.term, self.hints.scheme());
            return self.terminal.say(&text);
        }
        self.has_printed_examples = true;
        let follower =
            self.slots.iter().find(|slot| slot.commands.is_some() && slot.spec.name != leads.name).map(place);
        let follower = follower.as_ref().map(|(name, port)| (name.as_str(), *port));
        self.terminal.say(&format!("{} leads (term {}). In another terminal:", leader.0, leads.term));
        self.terminal.plain(&example_commands((&leader.0, leader.1), follower, &self.hints));
        let page = format!("{}://localhost:{}", self.hints.scheme(), leader.1);
        self.terminal.say(&match self.lab {
            Some(_) => format!("The lessons are at {page}/#lab"),
            None => format!("The web console is at {page}"),
        });
    }

    /// Sends every node the command, and waits for its exit. A further signal kills the remaining nodes.
    async fn stop_all(
        &mut self,
        command: NodeCommand,
        ends: &mut mpsc::UnboundedReceiver<NodeExit>,
        stop: &mut Stop,
    ) {
        self.send_to_all(command);
        while self.slots.iter().any(|slot| slot.commands.is_some()) {
            tokio::select! {
                biased;
                () = stop.asked() => self.send_to_all(NodeCommand::Kill),
                Some(end) = ends.recv() => {
                    self.slots[end.index].restart = false;
                    self.on_end(end);
                }
            }
        }
    }

    fn send_to_all(&self, command: NodeCommand) {
        self.slots
            .iter()
            .filter_map(|slot| slot.commands.as_ref())
            .for_each(|commands| send(commands, command));
    }
}

/// Waits until the node is ready. If this takes too long, returns the reason.
async fn wait_until_ready(client: &Client, url: &str) -> Option<String> {
    let end = Instant::now() + READY_TIMEOUT;
    loop {
        let why = match client.readiness_of(url).await {
            Ok(Ok(_)) => return None,
            Ok(Err(why)) => why,
            Err(error) => format!("not ready: {error}"),
        };
        if Instant::now() > end {
            return Some(why);
        }
        tokio::time::sleep(READY_POLL_INTERVAL).await;
    }
}

/// Deletes the data of a node whose process has ended.
fn wipe(spec: &NodeSpec) -> Result<&'static str, String> {
    match std::fs::remove_dir_all(&spec.data_dir) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(format!("cannot delete the data of {} in {}: {error}", spec.name, spec.data_dir.display()))
        }
        _ => Ok(", lost its data"),
    }
}

/// Sends a command. A process that has just exited takes no commands, and its exit will be reported.
fn send(commands: &mpsc::UnboundedSender<NodeCommand>, command: NodeCommand) {
    let _ = commands.send(command);
}
