//! Plays the steps of a lesson in a running lab: causes the step's faults, sends its requests, and waits for the
//! expected results.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bellwether_base::env::supervisor::{self, Done, NodeAction, ProcessState};
use bellwether_client::internal::NodeStatus;
use bellwether_client::{Ack, Client};
use http::Method;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::explain::{self, Event, Exchange, Leadership};
use crate::lessons::{Act, Expect, LessonStep, OtherCluster, Request};
use crate::roles::RoleResolver;
use crate::two_leaders::{Comparison, TwoLeaders};
use crate::workload::Workload;

/// The time to wait for an expected result. It is longer than an election on a busy machine, and longer than two
/// rounds of the workload.
const EXPECT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The state of a lesson.
pub struct Player {
    /// The control socket of the `up` that runs the nodes.
    socket: PathBuf,
    /// Connects to all nodes.
    client: Client,
    workload: Workload,
    roles: RoleResolver,
    /// The second cluster, which runs only while a lesson needs it.
    two_leaders: Option<TwoLeaders>,
    comparison: watch::Sender<Option<Comparison>>,
    /// The last leader that a step has seen. It stays while no node leads.
    last_leadership: Option<Leadership>,
    last_exchange: Option<Exchange>,
    /// Whether the checker's contradiction is older than the last fault, which therefore has not caused it.
    was_broken_before: bool,
}

/// The events of a step, or the reason why it did not have an expected result.
pub type Explained = Result<Vec<Event>, String>;

/// Each request and its response follow the sentence that explains them.
pub(crate) fn lines(events: Vec<Event>) -> Vec<String> {
    events.into_iter().flat_map(|event| [Some(event.text), event.exchange]).flatten().collect()
}

/// Sends a request to the `bellwether up` that listens on this control socket.
pub(crate) async fn ask_up(socket: &Path, action: NodeAction, node: String) -> Result<Done, String> {
    let reply = supervisor::ask(socket, &supervisor::Request::new(action, node)).await;
    reply.map_err(|error| format!("`bellwether up` does not answer: {error}"))?
}

/// Polls `probe` until it returns a value. Returns `None` after [`EXPECT_TIMEOUT`].
async fn poll_until_found<T, F: Future<Output = Option<T>>>(probe: impl Fn() -> F) -> Option<T> {
    let until = Instant::now() + EXPECT_TIMEOUT;
    loop {
        match probe().await {
            None if Instant::now() < until => sleep(POLL_INTERVAL).await,
            found => return found,
        }
    }
}

impl Player {
    pub fn new(socket: PathBuf, client: Client, workload: Workload) -> Self {
        Self {
            roles: RoleResolver::new(&socket, client.clone()),
            socket,
            client,
            workload,
            two_leaders: None,
            comparison: watch::Sender::default(),
            last_leadership: None,
            last_exchange: None,
            was_broken_before: false,
        }
    }

    /// The state of the experiment with two leaders, which can be read while a step runs.
    pub(crate) fn comparison(&self) -> watch::Receiver<Option<Comparison>> {
        self.comparison.subscribe()
    }

    /// The roles of the nodes, which can be read while a step runs.
    pub(crate) fn roles(&self) -> RoleResolver {
        self.roles.clone()
    }

    pub async fn play(&mut self, step: &LessonStep) -> Explained {
        // The leader may have changed since the last step, and such an election is not a result of this one.
        let reports_leader = step.expect.iter().any(|expect| matches!(expect, Expect::Leader(_)));
        let before = match reports_leader && !step.acts.is_empty() {
            true => self.leadership().await.or_else(|| self.last_leadership.clone()),
            false => None,
        };

        let mut events = Vec::new();
        for act in &step.acts {
            events.push(self.act(act).await?);
        }

        let began = Instant::now();
        for expect in &step.expect {
            let is_retried = self.wait_for(expect).await?;
            match expect {
                Expect::Leader(_) => {
                    let is_led = !matches!(expect, Expect::Leader(who) if who == "nobody");
                    let now = self.last_leadership.as_ref().filter(|_| is_led);
                    events.push(explain::leadership(before.as_ref(), now).into());
                }
                Expect::Verdict(wanted) => events.push(self.verdict(wanted)?.into()),
                Expect::Status(_) | Expect::Reply(_) if is_retried => {
                    self.replace_last_response(&mut events, began.elapsed())
                }
                Expect::Status(_) | Expect::Reply(_) => {}
            }
        }
        Ok(events)
    }

    /// Replaces the first response to a retried request with the last one. Earlier responses only show that the
    /// lesson was faster than the cluster.
    fn replace_last_response(&self, events: &mut Vec<Event>, waited: Duration) {
        let Some(event) = self.last_exchange.as_ref().map(|exchange| exchange.event(waited)) else { return };
        match events.iter_mut().rfind(|event| event.exchange.is_some()) {
            Some(first) => *first = event,
            None => events.push(event),
        }
    }

    async fn act(&mut self, act: &Act) -> Result<Event, String> {
        if act.is_fault() {
            self.was_broken_before = self.workload.findings().violation.is_some();
        }
        let text = match act {
            Act::Kill(node) => self.control(NodeAction::Kill, node).await,
            Act::Stop(node) => self.control(NodeAction::Stop, node).await,
            Act::Start(node) => self.control(NodeAction::Start, node).await,
            Act::Pause(node) => self.control(NodeAction::Pause, node).await,
            Act::Resume(node) => self.control(NodeAction::Resume, node).await,
            Act::Wipe(node) => self.control(NodeAction::Wipe, node).await,
            Act::Isolate(node) => self.isolate(node).await,
            Act::Campaign(roles) => self.campaign(roles).await,
            Act::DelayMs(delay) => self.delay(*delay).await,
            Act::Heal(_) => self.heal().await,
            Act::Request(request) => return self.request_until_applied(request).await,
            Act::WorkloadAck(ack) => self.set_ack(ack).await,
            Act::OtherCluster(change) => return self.change_other_cluster(*change).await,
        };
        text.map(Event::from)
    }

    /// Asks `up` to change a node's process.
    async fn control(&self, action: NodeAction, node: &str) -> Result<String, String> {
        let begins = matches!(action, NodeAction::Start | NodeAction::Resume);
        if begins && self.roles.processes().await?.iter().all(|node| node.state == ProcessState::Running) {
            // The user was faster, with the buttons of the nodes.
            return Ok("All nodes are already running.".to_owned());
        }
        let node = self.find(node).await?;
        if !begins {
            self.roles.note_leader().await;
        }
        ask_up(&self.socket, action, node.clone()).await?;
        let what = match action {
            NodeAction::Kill => "was killed, without any warning to the others",
            NodeAction::Stop => "has shut down",
            NodeAction::Pause => "is frozen: its connections stay open, but it answers nothing",
            NodeAction::Resume => "runs again",
            NodeAction::Wipe => "lost its data, and was started again",
            _ => "was started with the data on its disk",
        };
        Ok(format!("{node} {what}."))
    }

    /// The current leader, which is also remembered for the time when no node leads.
    async fn leadership(&mut self) -> Option<Leadership> {
        let NodeStatus { node_id: node, term, .. } = self.roles.leader().await?;
        Some(self.last_leadership.insert(Leadership { node, term }).clone())
    }

    /// Returns the name of a node to which a lesson refers, such as a follower or the old leader.
    async fn find(&self, node: &str) -> Result<String, String> {
        if node != "leader" {
            return self.roles.find(node).await;
        }
        // After a fault, it takes a moment until there is one.
        let leader = poll_until_found(|| self.roles.leader()).await;
        leader.map(|leader| leader.node_id).ok_or_else(|| "there is no leader".to_owned())
    }

    /// Returns the URL of a node. Waits for a node that has just started.
    async fn url_of(&self, node: &str) -> Result<String, String> {
        let name = &self.find(node).await?;
        let probe = || async move {
            self.roles.nodes().await.into_iter().find(|(_, status)| status.node_id == *name)
        };
        let found = poll_until_found(probe).await;
        found.map(|(url, _)| url).ok_or_else(|| format!("{name} does not answer"))
    }

    async fn isolate(&self, node: &str) -> Result<String, String> {
        let (name, url) = (self.find(node).await?, self.url_of(node).await?);
        self.roles.note_leader().await;
        let others = self.roles.nodes().await.into_iter().map(|(_, status)| status.node_id);
        for other in others.filter(|other| *other != name) {
            self.put(&url, &other, r#"{"send":{"cut":true},"receive":{"cut":true}}"#).await?;
        }
        Ok(format!("{name} is cut off from the others."))
    }

    async fn campaign(&self, roles: &[String]) -> Result<String, String> {
        let mut candidates = Vec::new();
        for role in roles {
            candidates.push(self.find(role).await?);
        }
        crate::campaign::campaign(&self.client, &self.roles, &candidates).await
    }

    async fn delay(&self, delay_ms: u64) -> Result<String, String> {
        let nodes = self.roles.nodes().await;
        for (url, from) in &nodes {
            for (_, to) in nodes.iter().filter(|(_, to)| to.node_id != from.node_id) {
                self.put(url, &to.node_id, &format!(r#"{{"send":{{"delayMs":{delay_ms}}}}}"#)).await?;
            }
        }
        Ok(format!("Log entries take {delay_ms} ms longer between all nodes."))
    }

    /// Sets the faults of messages between the node at `url` and another node.
    async fn put(&self, url: &str, peer: &str, rules: &str) -> Result<(), String> {
        let path = format!("/v1/lab/network/{peer}");
        let reply = self.client.exchange(url, Method::PUT, &path, rules.to_owned()).await;
        let (status, text) = reply.map_err(|error| error.to_string())?;
        if status == 200 { Ok(()) } else { Err(text) }
    }

    async fn heal(&self) -> Result<String, String> {
        for (url, _) in self.roles.nodes().await {
            let reply = self.client.exchange(&url, Method::DELETE, "/v1/lab/network", String::new()).await;
            reply.map_err(|error| error.to_string())?;
        }
        Ok("All links are healed.".to_owned())
    }

    /// Sends a request. The leader may have changed a moment ago, so a write that it refuses is repeated.
    async fn request_until_applied(&mut self, request: &Request) -> Result<Event, String> {
        let until = Instant::now() + EXPECT_TIMEOUT;
        loop {
            let exchange = self.request(request).await?;
            if request.node != "leader" || !exchange.is_refused() || Instant::now() >= until {
                return Ok(exchange.event(Duration::ZERO));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn request(&mut self, request: &Request) -> Result<&Exchange, String> {
        let Request { node, method, path, body, checked } = request;
        if request.is_fault() {
            self.roles.note_leader().await;
        }
        let (name, url) = match &self.two_leaders {
            Some(other) if node == "other cluster" => ("the second cluster".to_owned(), other.url()),
            _ => (self.find(node).await?, self.url_of(node).await?),
        };
        let kind = Method::from_bytes(method.as_bytes()).map_err(|error| format!("{method:?}: {error}"))?;
        let reply = self.client.exchange(&url, kind, path, body.clone()).await;
        let (status, response) = reply.map_err(|error| error.to_string())?;
        let exchange = Exchange { request: request.clone(), node: name, status, response };
        if *checked {
            self.workload.check_exchange(&exchange);
        }
        Ok(self.last_exchange.insert(exchange))
    }

    async fn change_other_cluster(&mut self, change: OtherCluster) -> Result<Event, String> {
        let changed = |text: String| Event { text, exchange: None, other_cluster: Some(change) };
        let done = match (change, &self.two_leaders) {
            (OtherCluster::Start, _) => {
                self.end_other_cluster().await;
                let other =
                    TwoLeaders::start(self.client.clone(), EXPECT_TIMEOUT, self.comparison.clone()).await?;
                let url = self.two_leaders.insert(other).url();
                return Ok(changed(format!(
                    "The second cluster is running at {url}, with a leader of its own."
                )));
            }
            (OtherCluster::End, None) => return Ok("There is no second cluster.".to_owned().into()),
            (_, None) => return Err("the second cluster is not running".to_owned()),
            (OtherCluster::Disconnect, Some(other)) => {
                other.connect(false);
                "The clusters no longer exchange their writes."
            }
            (OtherCluster::Connect, Some(other)) => {
                other.connect(true);
                "The clusters exchange their writes."
            }
            (OtherCluster::End, Some(_)) => {
                self.end_other_cluster().await;
                "The second cluster has ended."
            }
        };
        Ok(changed(done.to_owned()))
    }

    async fn end_other_cluster(&mut self) {
        if let Some(other) = self.two_leaders.take() {
            other.end().await;
        }
    }

    async fn set_ack(&mut self, ack: &str) -> Result<String, String> {
        let chosen = match ack {
            "leader" => Ack::Leader,
            "quorum" => Ack::Quorum,
            "all" => Ack::All,
            "none" => {
                self.workload.rest().await;
                return Ok("The background clients rest.".to_owned());
            }
            _ => return Err(format!("{ack:?} is invalid; use leader, quorum, all or none")),
        };
        self.workload.set_ack(chosen);
        self.was_broken_before = false;
        Ok(format!("The background clients write with ack={ack}."))
    }

    /// Waits for an expected result. Returns whether the last request had to be retried for it.
    async fn wait_for(&mut self, expect: &Expect) -> Result<bool, String> {
        let until = Instant::now() + EXPECT_TIMEOUT;
        let mut is_retried = false;
        loop {
            let Err(why) = self.check_expectation(expect).await else { return Ok(is_retried) };
            if Instant::now() >= until {
                return Err(format!(
                    "the step did not have the expected result within {} s: {why}",
                    EXPECT_TIMEOUT.as_secs()
                ));
            }
            sleep(POLL_INTERVAL).await;
            if matches!(expect, Expect::Status(_) | Expect::Reply(_)) {
                // Reads are retried, because their response changes with the cluster. So are writes that a node
                // refused, for example because the leader has just changed.
                let last = self.last_exchange.clone();
                let last =
                    last.filter(|last| last.request.method == "GET" || last.is_refused()).ok_or(why)?;
                self.request(&last.request).await?;
                is_retried = true;
            }
        }
    }

    /// Returns the reason why the expected result is not there yet.
    async fn check_expectation(&mut self, expect: &Expect) -> Result<(), String> {
        let last = self.last_exchange.as_ref();
        let (status, text) = last.map_or((0, ""), |last| (last.status, last.response.as_str()));
        match expect {
            Expect::Status(wanted) if status == *wanted => Ok(()),
            Expect::Status(wanted) => Err(format!("the status is {status}, not {wanted}: {text}")),
            Expect::Reply(part) if text.contains(part) => Ok(()),
            Expect::Reply(part) => Err(format!("the reply does not contain {part}: {text}")),
            Expect::Verdict(wanted) => self.verdict(wanted).map(drop),
            Expect::Leader(wanted) => self.check_leader(wanted).await,
        }
    }

    async fn check_leader(&mut self, wanted: &str) -> Result<(), String> {
        let name = self.leadership().await.map(|leader| leader.node);
        let is_there = match wanted {
            "nobody" => name.is_none(),
            "another" => name.is_some() && name != self.roles.old_leader(),
            "leader" => name.is_some(),
            node => name == Some(self.find(node).await?),
        };
        match name {
            _ if is_there => Ok(()),
            Some(name) => Err(format!("{name} leads")),
            None => Err("there is no leader".to_owned()),
        }
    }

    fn verdict(&self, wanted: &str) -> Result<String, String> {
        let findings = self.workload.findings();
        match (wanted, &findings.violation) {
            ("broken", Some(violation)) if self.was_broken_before => {
                Err(format!("the contradiction at {} is older than the last fault", violation.key))
            }
            ("broken", Some(violation)) => {
                Ok(format!("The checker found a contradiction at {}: {}.", violation.key, violation.why))
            }
            ("broken", None) => Err("every history was linearizable".to_owned()),
            (_, Some(violation)) => Err(format!("a contradiction at {}: {}", violation.key, violation.why)),
            (_, None) if findings.rounds == 0 => Err("the checker has not finished a round yet".to_owned()),
            (_, None) => Ok(format!(
                "The checker has evaluated the background clients. No acknowledged write is lost, and every read is \
                 linearizable: {} operations in {} round{}.",
                findings.operations,
                findings.rounds,
                if findings.rounds == 1 { "" } else { "s" }
            )),
        }
    }
}
