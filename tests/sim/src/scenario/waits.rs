//! Lets simulated time pass until the cluster is in some state.

use std::time::Duration;

use bellwether_testkit::{Reply, Request};
use serde_json::Value;

use super::{Cluster, WAIT_TIMEOUT};
use crate::observer::equal_hashes;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Cluster {
    /// Repeats `attempt` until it succeeds. At the deadline, panics with its last error.
    #[track_caller]
    pub fn eventually<T>(&self, mut attempt: impl FnMut() -> Result<T, String>) -> T {
        let end = self.now() + WAIT_TIMEOUT;
        loop {
            match attempt() {
                Ok(value) => return value,
                Err(why) => assert!(self.now() < end, "not within {WAIT_TIMEOUT:?}: {why}"),
            }
            self.sleep(POLL_INTERVAL);
        }
    }

    #[track_caller]
    pub fn wait_until(&self, what: &str, mut holds: impl FnMut() -> bool) {
        self.eventually(|| if holds() { Ok(()) } else { Err(format!("waiting until {what}")) });
    }

    /// Repeats a request until the reply has this status.
    #[track_caller]
    pub fn ask_until(&self, i: usize, request: Request, status: u16) -> Reply {
        self.eventually(|| {
            let reply = self.ask(i, request.clone());
            if reply.status == status {
                Ok(reply)
            } else {
                Err(format!("{}: {}", reply.status, reply.text()))
            }
        })
    }

    #[track_caller]
    pub fn wait_logged(&self, i: usize, what: &str) {
        self.wait_until(&format!("{} logs {what:?}", self.name(i)), || self.has_logged(i, what));
    }

    pub fn status(&self, i: usize) -> Result<Value, String> {
        self.send(i, Request::get("/status")).map(|reply| reply.json()).map_err(|failure| failure.to_string())
    }

    #[track_caller]
    pub fn wait_status(&self, i: usize, holds: impl Fn(&Value) -> bool) {
        self.eventually(|| {
            let status = self.status(i)?;
            if holds(&status) { Ok(()) } else { Err(status.to_string()) }
        });
    }

    pub fn current_term(&self, i: usize) -> u64 {
        self.get(i, "/status").json()["term"].as_u64().expect("a number")
    }

    /// Waits until all running nodes are ready and agree on one leader, and returns the leader.
    #[track_caller]
    pub fn wait_leader(&self) -> usize {
        self.wait_leader_among(&self.running())
    }

    #[track_caller]
    pub fn wait_leader_other_than(&self, old: usize) -> usize {
        self.eventually(|| {
            let leader = self.leader_among(&self.running())?;
            if leader == old { Err(format!("{} still leads", self.name(old))) } else { Ok(leader) }
        })
    }

    /// Waits until these nodes agree on one of them as the leader, whatever the others say.
    #[track_caller]
    pub fn wait_leader_among(&self, nodes: &[usize]) -> usize {
        self.eventually(|| self.leader_among(nodes))
    }

    pub(super) fn running(&self) -> Vec<usize> {
        self.nodes().filter(|i| self.runs(*i)).collect()
    }

    fn leader_among(&self, nodes: &[usize]) -> Result<usize, String> {
        let statuses = nodes.iter().map(|i| self.status(*i)).collect::<Result<Vec<_>, _>>()?;
        let leader = statuses.iter().position(|status| status["role"] == "leader").map(|at| nodes[at]);
        let agreed = leader.filter(|leader| {
            statuses.iter().all(|status| status["leaderId"] == self.name(*leader))
                && nodes.iter().all(|i| self.get(*i, "/readyz").status == 200)
        });
        agreed.ok_or_else(|| format!("no leader all agree on: {}", Value::from(statuses)))
    }

    /// Expects one leader on which all nodes agree, a successful write, and equal states.
    #[track_caller]
    pub fn expect_healthy(&self) {
        self.put(self.wait_leader(), "/key/after", "1").expect(200);
        self.eventually(|| self.spawn(equal_hashes(self.nodes().len())).wait());
    }
}
