//! Finds the nodes that have the roles of a lesson, such as `leader`, `follower` or `old leader`.
//!
//! The player resolves roles when it acts, and the web console does so for the label of the next step. Both use this
//! module, so a button that says *Kill node-2* names the node that the step would kill at that moment.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bellwether_base::env::supervisor::{self, NodeAction, NodeProcess, ProcessState};
use bellwether_client::Client;
use bellwether_client::internal::NodeStatus;
use parking_lot::Mutex;

use crate::lessons::LessonStep;

/// All clones share the old leader, so a label needs no lock on the player and never delays a step.
#[derive(Clone)]
pub(crate) struct RoleResolver {
    /// The control socket of the `up` that runs the nodes.
    socket: PathBuf,
    client: Client,
    /// The name of the node that led before the last fault.
    old_leader: Arc<Mutex<Option<String>>>,
}

impl RoleResolver {
    pub(crate) fn new(socket: &Path, client: Client) -> Self {
        Self { socket: socket.to_owned(), client, old_leader: Arc::default() }
    }

    /// Says what the step would do now.
    pub(crate) async fn label(&self, step: &LessonStep) -> String {
        let roles: BTreeSet<&str> = step.roles().filter(|role| *role != "other cluster").collect();
        let mut names = BTreeMap::new();
        for role in roles {
            if let Ok(name) = self.find(role).await {
                names.insert(role, name);
            }
        }
        step.label(&names)
    }

    /// Returns the name of the node that has this role now. Anything but a role is already a name.
    pub(crate) async fn find(&self, role: &str) -> Result<String, String> {
        let (name, otherwise) = match role {
            "leader" => (self.leader().await.map(|leader| leader.node_id), "there is no leader"),
            "old leader" => (self.old_leader(), "there was no earlier leader"),
            "dead node" => (self.dead_node().await?, "all nodes are running"),
            "follower" => (self.follower(0).await, "there are not enough followers"),
            "other follower" => (self.follower(1).await, "there are not enough followers"),
            name => return Ok(name.to_owned()),
        };
        name.ok_or_else(|| otherwise.to_owned())
    }

    /// Remembers the current leader as the old leader. The player calls this before each fault.
    pub(crate) async fn note_leader(&self) {
        if let Some(leader) = self.leader().await {
            *self.old_leader.lock() = Some(leader.node_id);
        }
    }

    pub(crate) fn old_leader(&self) -> Option<String> {
        self.old_leader.lock().clone()
    }

    /// The nodes that answer, with their URLs.
    pub(crate) async fn nodes(&self) -> Vec<(String, NodeStatus)> {
        self.client.status().await.into_iter().filter_map(|(url, status)| Some((url, status.ok()?))).collect()
    }

    /// The leader in the newest term. An older leader may not know yet that it has been replaced.
    pub(crate) async fn leader(&self) -> Option<NodeStatus> {
        let nodes = self.nodes().await.into_iter().map(|(_, status)| status);
        nodes.filter(NodeStatus::leads).max_by_key(|status| status.term)
    }

    pub(crate) async fn processes(&self) -> Result<Vec<NodeProcess>, String> {
        let request = supervisor::Request::new(NodeAction::List, String::new());
        Ok(supervisor::ask(&self.socket, &request).await.map_err(|error| error.to_string())??.nodes)
    }

    /// The follower at this position, sorted by name.
    async fn follower(&self, place: usize) -> Option<String> {
        let followers = self.nodes().await.into_iter().filter(|(_, status)| !status.leads());
        let names: BTreeSet<String> = followers.map(|(_, status)| status.node_id).collect();
        names.into_iter().nth(place)
    }

    async fn dead_node(&self) -> Result<Option<String>, String> {
        let dead = self.processes().await?.into_iter().find(|node| node.state == ProcessState::Ended);
        Ok(dead.map(|node| node.node_id))
    }
}
