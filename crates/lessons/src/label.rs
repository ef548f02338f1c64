//! Says what a step will do, in the few words of a button: *Kill node-1, then read city at node-2*.
//!
//! A lesson refers to nodes by their roles, such as `leader`. The caller supplies the names of the nodes that have
//! these roles before the step, and a role without a name stays in the label: *Kill the leader*.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{Act, LessonStep, OtherCluster, Request};

const ROLES: [&str; 5] = ["leader", "old leader", "follower", "other follower", "dead node"];

impl LessonStep {
    /// The nodes whose names the label needs, by their roles before the step.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.acts_with_roles().filter_map(|(_, role)| role)
    }

    /// `names` maps roles to node names. The label is empty if the step does nothing.
    pub fn label(&self, names: &BTreeMap<&str, String>) -> String {
        let name_of = |role: &str| match names.get(role) {
            Some(name) => name.clone(),
            None if role == "other cluster" => "the second cluster".to_owned(),
            None if ROLES.contains(&role) => format!("the {role}"),
            None => role.to_owned(),
        };
        let acts = self.acts_with_roles().map(|(act, role)| act.describe(&name_of(role.unwrap_or_default())));

        let mut label = acts.collect::<Vec<_>>().join(", then ");
        if let Some(first) = label.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        label
    }

    /// Each act, with the role that its node has before the step.
    fn acts_with_roles(&self) -> impl Iterator<Item = (&Act, Option<&str>)> {
        let mut is_after_fault = false;
        self.acts.iter().map(move |act| {
            // A fault turns the current leader into the old leader of the acts that follow.
            let role =
                act.node().map(|node| if is_after_fault && node == "old leader" { "leader" } else { node });
            is_after_fault |= act.is_fault();
            (act, role)
        })
    }
}

impl Act {
    fn node(&self) -> Option<&str> {
        match self {
            Self::Kill(node)
            | Self::Stop(node)
            | Self::Start(node)
            | Self::Pause(node)
            | Self::Resume(node)
            | Self::Wipe(node)
            | Self::Isolate(node)
            | Self::Request(Request { node, .. }) => Some(node),
            Self::Campaign(nodes) if nodes.len() == 1 => Some(&nodes[0]),
            Self::Campaign(_)
            | Self::DelayMs(_)
            | Self::Heal(_)
            | Self::WorkloadAck(_)
            | Self::OtherCluster(_) => None,
        }
    }

    /// Whether the act harms a node or cuts it off.
    pub fn is_fault(&self) -> bool {
        match self {
            Self::Kill(_) | Self::Stop(_) | Self::Pause(_) | Self::Wipe(_) | Self::Isolate(_) => true,
            Self::Request(request) => request.is_fault(),
            _ => false,
        }
    }

    fn describe(&self, node: &str) -> String {
        match self {
            Self::Kill(_) => format!("kill {node}"),
            Self::Stop(_) => format!("stop {node}"),
            Self::Start(_) => format!("start {node}"),
            Self::Pause(_) => format!("pause {node}"),
            Self::Resume(_) => format!("resume {node}"),
            Self::Wipe(_) => format!("wipe {node}"),
            Self::Isolate(_) => format!("isolate {node}"),
            Self::Campaign(nodes) if nodes.len() == 1 => format!("let {node} ask for votes"),
            Self::Campaign(nodes) => format!("let {} nodes ask for votes at once", nodes.len()),
            Self::DelayMs(ms) => format!("delay all log entries by {ms} ms"),
            Self::Heal(_) => "heal all links".to_owned(),
            Self::Request(request) => request.describe(node),
            Self::WorkloadAck(ack) if ack == "none" => "let the clients rest".to_owned(),
            Self::WorkloadAck(ack) => format!("let the clients write with ack={ack}"),
            Self::OtherCluster(OtherCluster::Start) => "start a second cluster".to_owned(),
            Self::OtherCluster(OtherCluster::Disconnect) => "disconnect the clusters".to_owned(),
            Self::OtherCluster(OtherCluster::Connect) => "connect the clusters".to_owned(),
            Self::OtherCluster(OtherCluster::End) => "stop the second cluster".to_owned(),
        }
    }
}

impl Request {
    /// Whether the request injects a fault, after which the current leader is the `old leader`.
    pub fn is_fault(&self) -> bool {
        self.path.starts_with("/v1/lab/")
    }

    fn describe(&self, node: &str) -> String {
        let (route, query) = self.path.split_once('?').unwrap_or((&self.path, ""));
        let parameter =
            |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        let body: Value = serde_json::from_str(&self.body).unwrap_or_default();

        match (self.method.as_str(), route.strip_prefix("/key/")) {
            ("GET", Some(key)) if parameter("consistency") == Some("local") => {
                format!("read {key} locally at {node}")
            }
            ("GET", Some(key)) => format!("read {key} at {node}"),
            ("DELETE", Some(key)) => format!("delete {key}"),
            (_, Some(key)) => {
                let value = body.as_str().unwrap_or(&self.body);
                // Writes normally go to the leader, so only another node is worth a mention.
                let place = if self.node == "leader" { String::new() } else { format!(" at {node}") };
                let option = |name| Some(format!(" with {name}={}", parameter(name)?));
                let options: String = ["ack", "ttl"].into_iter().filter_map(option).collect();
                format!("write {key} = {value}{place}{options}")
            }
            (method, None) => match route {
                "/v1/leader" => format!("make {} the leader", parameter("to").unwrap_or("another node")),
                "/v1/lab/disk" => format!("let the disk of {node} fail"),
                "/v1/lab/clock" if body["aheadMs"] == 0 => format!("set the clock of {node} right"),
                "/v1/lab/clock" => format!("set the clock of {node} ahead"),
                _ => format!("send {method} {route} to {node}"),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Lesson;

    fn label(acts: &str, names: &[(&str, &str)]) -> String {
        let lesson = Lesson::parse(&format!("title = 'a'\nabout = 'b'\n[[step]]\nsay = 'c'\ndo = [{acts}]"));
        let names: BTreeMap<&str, String> =
            names.iter().map(|&(role, name)| (role, name.to_owned())).collect();
        lesson.expect("a lesson").steps[0].label(&names)
    }

    #[test]
    fn a_role_without_a_name_stays_in_the_label() {
        assert_eq!(label("{kill = 'leader'}", &[("leader", "node-2")]), "Kill node-2");
        assert_eq!(label("{kill = 'leader'}, {start = 'node-3'}", &[]), "Kill the leader, then start node-3");
        assert_eq!(label("", &[]), "");
    }

    #[test]
    fn a_fault_changes_the_old_leader_within_a_step() {
        let names = [("leader", "node-2"), ("old leader", "node-1")];
        let write =
            "{request = {node = 'old leader', method = 'PUT', path = '/key/a?ack=leader', body = '1'}}";
        assert_eq!(label(write, &names), "Write a = 1 at node-1 with ack=leader");
        assert_eq!(
            label(&format!("{{isolate = 'leader'}}, {write}"), &names),
            "Isolate node-2, then write a = 1 at node-2 with ack=leader"
        );
    }
}
