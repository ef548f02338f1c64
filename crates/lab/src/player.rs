//! Plays the steps of a lesson in a running laboratory: causes the step's faults, sends its requests, and
//! waits for the expected results.

use std::path::PathBuf;
use std::time::Duration;

use bellwether_base::env::supervisor::{self, NodeAction, NodeProcess, ProcessState};
use bellwether_client::{Ack, Client, NodeStatus};
use http::Method;
use tokio::time::{Instant, sleep};

use crate::lessons::{Act, Expect, LessonStep, OtherCluster, Request};
use crate::two_leaders::TwoLeaders;
use crate::workload::Workload;

/// The time to wait for an expected result. It is longer than an election on a busy machine, and longer than two
/// rounds of the workload.
const PATIENCE: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(50);
/// Part of the reply to a write that changed nothing.
const NOT_APPLIED: &str = r#""outcome":"not_applied""#;

/// The state of a lesson.
pub struct Player {
    /// The control socket of the `up` that runs the nodes.
    socket: PathBuf,
    /// Connects to all nodes.
    client: Client,
    workload: Workload,
    /// The name of the node that led before the last fault.
    old_leader: Option<String>,
    /// The second cluster, which runs only while a lesson needs it.
    two_leaders: Option<TwoLeaders>,
    /// The last request, with the status and text of its answer.
    last_request: Option<(Request, u16, String)>,
}

/// The events of a step, one per line, or the reason why it did not have an expected result.
pub type Played = Result<Vec<String>, String>;

/// Repeats a look until it finds something. Returns `None` if that takes too long.
async fn found_in_time<T, F: Future<Output = Option<T>>>(look: impl Fn() -> F) -> Option<T> {
    let until = Instant::now() + PATIENCE;
    loop {
        match look().await {
            None if Instant::now() < until => sleep(LOOK).await,
            found => return found,
        }
    }
}

impl Player {
    pub fn new(socket: PathBuf, client: Client, workload: Workload) -> Self {
        Self { socket, client, workload, old_leader: None, two_leaders: None, last_request: None }
    }

    pub async fn play(&mut self, step: &LessonStep) -> Played {
        let mut trace = Vec::new();
        for act in &step.acts {
            trace.push(self.act(act).await?);
        }
        for expect in &step.expect {
            trace.extend(self.wait_for(expect).await?);
        }
        Ok(trace)
    }

    async fn act(&mut self, act: &Act) -> Result<String, String> {
        match act {
            Act::Kill(node) => self.control(NodeAction::Kill, node).await,
            Act::Stop(node) => self.control(NodeAction::Stop, node).await,
            Act::Start(node) => self.control(NodeAction::Start, node).await,
            Act::Pause(node) => self.control(NodeAction::Pause, node).await,
            Act::Resume(node) => self.control(NodeAction::Resume, node).await,
            Act::Wipe(node) => self.control(NodeAction::Wipe, node).await,
            Act::Isolate(node) => self.isolate(node).await,
            Act::DelayMs(delay) => self.delay(*delay).await,
            Act::Heal(_) => self.heal().await,
            Act::Request(request) => self.request_until_applied(request).await,
            Act::WorkloadAck(ack) => self.set_ack(ack).await,
            Act::OtherCluster(change) => self.change_other_cluster(*change).await,
        }
    }

    /// Asks `up` to change a node's process.
    async fn control(&mut self, action: NodeAction, node: &str) -> Result<String, String> {
        let begins = matches!(action, NodeAction::Start | NodeAction::Resume);
        if begins && self.processes().await?.iter().all(|node| node.state == ProcessState::Running) {
            // The user was faster, with the buttons of the nodes.
            return Ok("All nodes are running".to_owned());
        }
        let node = self.find(node).await?;
        if !begins {
            self.note_leader().await;
        }
        let request = supervisor::Request::new(action, node);
        let reply = supervisor::ask(&self.socket, &request).await;
        reply.map_err(|error| format!("`bellwether up` does not answer: {error}"))?.map(|done| done.text)
    }

    async fn note_leader(&mut self) {
        if let Some(leader) = self.leader().await {
            self.old_leader = Some(leader.node_id);
        }
    }

    /// The nodes that answer, with their URLs.
    async fn nodes(&self) -> Vec<(String, NodeStatus)> {
        self.client.status().await.into_iter().filter_map(|(url, status)| Some((url, status.ok()?))).collect()
    }

    /// The leader in the newest term. An older leader may not know yet that it has been replaced.
    async fn leader(&self) -> Option<NodeStatus> {
        let nodes = self.nodes().await.into_iter().map(|(_, status)| status);
        nodes.filter(NodeStatus::leads).max_by_key(|status| status.term)
    }

    /// Returns the name of a node to which a lesson refers, such as a follower or the old leader.
    async fn find(&self, node: &str) -> Result<String, String> {
        let old = || self.old_leader.clone().ok_or_else(|| "there was no earlier leader".to_owned());
        let follower = async |place: usize| {
            let mut nodes = self.nodes().await;
            nodes.sort_by(|a, b| a.1.node_id.cmp(&b.1.node_id));
            let followers = nodes.into_iter().filter(|(_, status)| !status.leads());
            let name = followers.map(|(_, status)| status.node_id).nth(place);
            name.ok_or_else(|| "there are not enough followers".to_owned())
        };
        match node {
            // After a fault, it takes a moment until there is one.
            "leader" => found_in_time(|| self.leader())
                .await
                .map(|leader| leader.node_id)
                .ok_or_else(|| "there is no leader".to_owned()),
            "old leader" => old(),
            "dead node" => self.dead_node().await,
            "follower" => follower(0).await,
            "other follower" => follower(1).await,
            name => Ok(name.to_owned()),
        }
    }

    async fn processes(&self) -> Result<Vec<NodeProcess>, String> {
        let request = supervisor::Request::new(NodeAction::List, String::new());
        Ok(supervisor::ask(&self.socket, &request).await.map_err(|error| error.to_string())??.nodes)
    }

    async fn dead_node(&self) -> Result<String, String> {
        let dead = self.processes().await?.into_iter().find(|node| node.state == ProcessState::Ended);
        dead.map(|node| node.node_id).ok_or_else(|| "all nodes are running".to_owned())
    }

    /// Returns the URL of a node. Waits for a node that has just started.
    async fn url_of(&self, node: &str) -> Result<String, String> {
        let name = &self.find(node).await?;
        let look =
            || async move { self.nodes().await.into_iter().find(|(_, status)| status.node_id == *name) };
        let found = found_in_time(look).await;
        found.map(|(url, _)| url).ok_or_else(|| format!("{name} does not answer"))
    }

    async fn isolate(&mut self, node: &str) -> Result<String, String> {
        let (name, url) = (self.find(node).await?, self.url_of(node).await?);
        self.note_leader().await;
        let others = self.nodes().await.into_iter().map(|(_, status)| status.node_id);
        for other in others.filter(|other| *other != name) {
            self.put(&url, &other, r#"{"send":{"cut":true},"receive":{"cut":true}}"#).await?;
        }
        Ok(format!("{name} is cut off from the others"))
    }

    async fn delay(&self, delay_ms: u64) -> Result<String, String> {
        let nodes = self.nodes().await;
        for (url, from) in &nodes {
            for (_, to) in nodes.iter().filter(|(_, to)| to.node_id != from.node_id) {
                self.put(url, &to.node_id, &format!(r#"{{"send":{{"delayMs":{delay_ms}}}}}"#)).await?;
            }
        }
        Ok(format!("Log entries take {delay_ms} ms longer between all nodes"))
    }

    /// Sets the faults of messages between the node at `url` and another node.
    async fn put(&self, url: &str, peer: &str, rules: &str) -> Result<(), String> {
        let path = format!("/v1/lab/network/{peer}");
        let reply = self.client.exchange(url, Method::PUT, &path, rules.to_owned()).await;
        let (status, text) = reply.map_err(|error| error.to_string())?;
        if status == 200 { Ok(()) } else { Err(text) }
    }

    async fn heal(&self) -> Result<String, String> {
        for (url, _) in self.nodes().await {
            let reply = self.client.exchange(&url, Method::DELETE, "/v1/lab/network", String::new()).await;
            reply.map_err(|error| error.to_string())?;
        }
        Ok("All links are healed".to_owned())
    }

    /// Sends a request. The leader may have changed a moment ago, so a write that it refuses is repeated.
    async fn request_until_applied(&mut self, request: &Request) -> Result<String, String> {
        let until = Instant::now() + PATIENCE;
        loop {
            let line = self.request(request).await?;
            if request.node != "leader" || !line.contains(NOT_APPLIED) || Instant::now() >= until {
                return Ok(line);
            }
            sleep(LOOK).await;
        }
    }

    async fn request(&mut self, request: &Request) -> Result<String, String> {
        let Request { node, method, path, body } = request;
        if path.starts_with("/v1/lab/") {
            self.note_leader().await;
        }
        let (name, url) = match &self.two_leaders {
            Some(other) if node == "other cluster" => (node.clone(), other.url()),
            _ => (self.find(node).await?, self.url_of(node).await?),
        };
        let kind = Method::from_bytes(method.as_bytes()).map_err(|error| format!("{method:?}: {error}"))?;
        let reply = self.client.exchange(&url, kind, path, body.clone()).await;
        let (status, text) = reply.map_err(|error| error.to_string())?;
        let sent = if body.is_empty() { String::new() } else { format!(" {body}") };
        let line = format!("{method} {path}{sent} at {name}: {status} {text}");
        self.last_request = Some((request.clone(), status, text));
        Ok(line)
    }

    async fn change_other_cluster(&mut self, change: OtherCluster) -> Result<String, String> {
        let done = match (change, &self.two_leaders) {
            (OtherCluster::Start, _) => {
                self.end_other_cluster().await;
                self.two_leaders = Some(TwoLeaders::start(self.client.clone(), PATIENCE).await?);
                "The second cluster is running"
            }
            (OtherCluster::End, None) => "There is no second cluster",
            (_, None) => return Err("the second cluster is not running".to_owned()),
            (OtherCluster::Disconnect, Some(other)) => {
                other.connect(false);
                "The clusters no longer exchange their writes"
            }
            (OtherCluster::Connect, Some(other)) => {
                other.connect(true);
                "The clusters exchange their writes"
            }
            (OtherCluster::End, Some(_)) => {
                self.end_other_cluster().await;
                "The second cluster has ended"
            }
        };
        Ok(done.to_owned())
    }

    async fn end_other_cluster(&mut self) {
        if let Some(other) = self.two_leaders.take() {
            other.end().await;
        }
    }

    async fn set_ack(&self, ack: &str) -> Result<String, String> {
        let chosen = match ack {
            "leader" => Ack::Leader,
            "quorum" => Ack::Quorum,
            "all" => Ack::All,
            "none" => {
                self.workload.rest().await;
                return Ok("The clients rest".to_owned());
            }
            _ => return Err(format!("{ack:?} is invalid; use leader, quorum, all or none")),
        };
        self.workload.set_ack(chosen);
        Ok(format!("The clients write with ack={ack}"))
    }

    /// Returns the expected result. If the last request had to be repeated, its last reply comes first, because
    /// the trace has only the first reply until then.
    async fn wait_for(&mut self, expect: &Expect) -> Played {
        let until = Instant::now() + PATIENCE;
        let mut repeated = None;
        loop {
            let why = match self.look_for(expect).await {
                Ok(line) => return Ok(repeated.into_iter().chain([line]).collect()),
                Err(why) => why,
            };
            if Instant::now() >= until {
                return Err(format!(
                    "the step did not have the expected result within {} s: {why}",
                    PATIENCE.as_secs()
                ));
            }
            sleep(LOOK).await;
            if matches!(expect, Expect::Status(_) | Expect::Reply(_)) {
                match self.last_request.clone() {
                    // Reads are repeated, because their answer changes with the cluster. So are writes that a node
                    // refused, for example because the leader has just changed.
                    Some((request, _, text)) if request.method == "GET" || text.contains(NOT_APPLIED) => {
                        repeated = Some(self.request(&request).await?);
                    }
                    _ => return Err(why),
                }
            }
        }
    }

    async fn look_for(&self, expect: &Expect) -> Result<String, String> {
        let last = self.last_request.as_ref();
        let (status, text) = last.map_or((0, ""), |(_, status, text)| (*status, text.as_str()));
        match expect {
            Expect::Status(wanted) if status == *wanted => Ok(format!("The status is {wanted}, as expected")),
            Expect::Status(wanted) => Err(format!("the status is {status}, not {wanted}: {text}")),
            Expect::Reply(part) if text.contains(part) => {
                Ok(format!("The reply contains {part}, as expected"))
            }
            Expect::Reply(part) => Err(format!("the reply does not contain {part}: {text}")),
            Expect::Verdict(wanted) => self.verdict(wanted),
            Expect::Leader(wanted) => self.leadership(wanted).await,
        }
    }

    async fn leadership(&self, wanted: &str) -> Result<String, String> {
        let leader = self.leader().await;
        let name = leader.as_ref().map(|leader| leader.node_id.clone());
        let is_there = match wanted {
            "nobody" => name.is_none(),
            "another" => name.is_some() && name != self.old_leader,
            "leader" => name.is_some(),
            node => name == Some(self.find(node).await?),
        };
        match leader {
            Some(leader) if is_there => Ok(format!("{} leads term {}", leader.node_id, leader.term)),
            None if is_there => Ok("There is no leader".to_owned()),
            Some(leader) => Err(format!("{} leads", leader.node_id)),
            None => Err("there is no leader".to_owned()),
        }
    }

    fn verdict(&self, wanted: &str) -> Result<String, String> {
        let findings = self.workload.findings();
        match (wanted, &findings.violation) {
            ("broken", Some(violation)) => {
                Ok(format!("The checker found a contradiction at {}: {}", violation.key, violation.why))
            }
            ("broken", None) => Err("every history was linearizable".to_owned()),
            (_, Some(violation)) => Err(format!("a contradiction at {}: {}", violation.key, violation.why)),
            (_, None) if findings.rounds == 0 => Err("the checker has not finished a round yet".to_owned()),
            (_, None) => Ok(format!(
                "No acknowledged write is lost, and every read is linearizable: {} operations in {} round{}",
                findings.operations,
                findings.rounds,
                if findings.rounds == 1 { "" } else { "s" }
            )),
        }
    }
}
