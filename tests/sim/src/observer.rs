//! The observer: it checks every node continuously. In the end, when everything is healed, it waits until the
//! cluster has converged, or reports what is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bellwether_testkit::Request;
use serde_json::Value;

use crate::cluster::{Failures, host};
use crate::http::send;
use crate::plan::Plan;
use crate::trace::{self, Leaders};
use crate::workload::Workload;

/// The time between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(400);

/// The log of a member, according to `/status`.
#[derive(Default)]
struct Log {
    /// The index of the last entry in the last reply.
    last: u64,
    /// The highest applied index in any reply.
    applied: u64,
}

pub struct Observer {
    nodes: usize,
    convergence_timeout: Duration,
    /// The node whose directory may be replaced by an older copy.
    rolled_back: Option<usize>,
    /// Members that reported themselves as the leader in `/status`, by term.
    leaders: BTreeMap<u64, BTreeSet<String>>,
    /// The names of those leaders, because a node that does not know the users yet hides its member id.
    leading_nodes: BTreeMap<u64, BTreeSet<String>>,
    logs: BTreeMap<String, Log>,
    /// Losses of entries that a member had applied, as text.
    losses: Vec<String>,
}

impl Observer {
    pub fn new(plan: &Plan) -> Self {
        let (leaders, leading_nodes, logs, losses) = Default::default();
        Self {
            nodes: plan.nodes(),
            convergence_timeout: plan.convergence_timeout,
            rolled_back: plan.rolled_back(),
            leaders,
            leading_nodes,
            logs,
            losses,
        }
    }

    /// Observes the nodes until the clients have ended, and then runs the final checks.
    pub async fn run(mut self, workload: Rc<Workload>, failures: Failures) {
        while !workload.is_stopped() {
            for node in 0..self.nodes {
                self.poll_status(node).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if let Err(why) = self.wait_for_convergence(&workload).await {
            failures.borrow_mut().push(why);
        }
        self.check_leaders(&failures);
        failures.borrow_mut().extend(self.losses);
    }

    async fn poll_status(&mut self, node: usize) -> Option<Value> {
        let reply = send(node, Request::get("/status?limit=0"), RESPONSE_TIMEOUT).await.ok()?;
        let status = reply.json_or_null();
        if status["role"] == "leader" {
            let term = status["term"].as_u64()?;
            self.leaders.entry(term).or_default().extend(status["memberId"].as_str().map(str::to_owned));
            self.leading_nodes.entry(term).or_default().insert(status["nodeId"].to_string());
        }
        self.check_log(node, &status);
        Some(status)
    }

    /// Checks that a member does not lose an entry that it had applied, not even in a crash.
    fn check_log(&mut self, node: usize, status: &Value) {
        let (member, last) = (status["memberId"].as_str(), status["lastLogIndex"].as_u64());
        // A node that starts does not know them yet.
        let (Some(member), Some(last)) = (member, last) else { return };
        // An older copy naturally has a shorter log, which is an error only once the node is ready.
        if self.rolled_back == Some(node) && status["ready"] != true {
            return;
        }
        let log = self.logs.entry(member.to_owned()).or_default();
        // The applied index may be newer than the last index of the same reply.
        if last < log.last && last < log.applied {
            let why =
                format!("the log of {} ends at {last}, after it had applied {}", host(node), log.applied);
            self.losses.push(why);
        }
        log.last = last;
        log.applied = log.applied.max(status["appliedIndex"].as_u64().unwrap_or_default());
    }

    /// Waits until the cluster has converged: one leader, all voters, equal states, every key readable, and new
    /// writes accepted through every node.
    async fn wait_for_convergence(&mut self, workload: &Workload) -> Result<(), String> {
        let deadline = tokio::time::Instant::now() + self.convergence_timeout;
        loop {
            let seen = match self.check_converged().await {
                Ok(()) => self.read_everything(workload).await,
                other => other,
            };
            match seen {
                Ok(()) => return Ok(()),
                Err(why) if tokio::time::Instant::now() > deadline => {
                    return Err(format!(
                        "not converged {:?} after everything was healed: {why}",
                        self.convergence_timeout
                    ));
                }
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn read_everything(&self, workload: &Workload) -> Result<(), String> {
        for node in 0..self.nodes {
            workload.read_everything(node).await?;
            workload.write_once(node).await?;
        }
        Ok(())
    }

    async fn check_converged(&mut self) -> Result<(), String> {
        let mut statuses = Vec::new();
        for node in 0..self.nodes {
            let status =
                self.poll_status(node).await.ok_or_else(|| format!("{} does not answer", host(node)))?;
            check_status(&status, self.nodes)?;
            statuses.push(status);
        }
        let leaders = statuses.iter().filter(|status| status["role"] == "leader").count();
        if leaders != 1 {
            return Err(format!("{leaders} nodes lead"));
        }
        for field in ["term", "leaderId", "clusterId"] {
            if statuses.iter().any(|status| status[field] != statuses[0][field]) {
                return Err(format!("the nodes differ in {field}"));
            }
        }
        equal_hashes(self.nodes).await
    }

    /// Checks that each term had only one leader, over the whole history and both sources.
    fn check_leaders(&self, failures: &Failures) {
        let Leaders { by_term, .. } = trace::leaders();
        if by_term.is_empty() {
            failures.borrow_mut().push("no node's log said that it became leader".to_owned());
        }
        for (source, by_term) in
            [("logged", &by_term), ("in /status", &self.leaders), ("by name", &self.leading_nodes)]
        {
            for (term, leaders) in by_term.iter().filter(|(_, leaders)| leaders.len() > 1) {
                failures
                    .borrow_mut()
                    .push(format!("term {term} had several leaders ({source}): {leaders:?}"));
            }
        }
    }
}

fn check_status(status: &Value, nodes: usize) -> Result<(), String> {
    let name = &status["nodeId"];
    if status["ready"] != true {
        return Err(format!("{name} is not ready: {}", status["notReady"]));
    }
    let members = status["members"].as_array().map(Vec::as_slice).unwrap_or_default();
    let voters = members.iter().filter(|member| member["voter"] == true).count();
    if (voters, members.len()) != (nodes, nodes) {
        return Err(format!("{name} sees {voters} voters among {} members", members.len()));
    }
    Ok(())
}

pub(crate) async fn equal_hashes(nodes: usize) -> Result<(), String> {
    let mut hashes = Vec::new();
    for node in 0..nodes {
        let reply = send(node, Request::get("/v1/state-hash"), RESPONSE_TIMEOUT).await;
        let reply = reply.map_err(|why| format!("no hash from {}: {why:?}", host(node)))?;
        if reply.status != 200 {
            return Err(format!("no hash from {}: {}", host(node), reply.text()));
        }
        hashes.push(reply.text());
    }
    match hashes.iter().all(|hash| *hash == hashes[0]) {
        true => Ok(()),
        false => Err(format!("the states differ: {}", hashes.join(" "))),
    }
}
