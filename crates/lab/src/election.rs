//! Switches the election policy of a running lab, so that all lessons work on one cluster.
//!
//! A node reads its settings only when it starts. So the switch is a rolling restart with the lesson's flags,
//! which is also how an operator would change the policy. The data stays, and a majority runs at all times.

use std::path::PathBuf;

use bellwether_base::env::supervisor::NodeAction;
use bellwether_base::types::ElectionPolicy;
use bellwether_client::Client;
use parking_lot::Mutex;

use crate::lessons::Lesson;
use crate::player::{Explained, ask_up};

pub(crate) struct ElectionSwitch {
    /// The control socket of the `up` that runs the nodes.
    socket: PathBuf,
    client: Client,
    /// The policy with which the user started the cluster.
    own: ElectionPolicy,
    state: Mutex<SwitchState>,
}

#[derive(Default)]
struct SwitchState {
    /// The lesson's flags of `bellwether serve`. Empty under the cluster's own policy.
    flags: Vec<String>,
    /// True from a change of `flags` until all nodes have restarted with them.
    is_pending: bool,
}

impl ElectionSwitch {
    pub(crate) fn new(socket: PathBuf, client: Client, own: ElectionPolicy) -> Self {
        Self { socket, client, own, state: Mutex::default() }
    }

    pub(crate) fn flags(&self) -> Vec<String> {
        self.state.lock().flags.clone()
    }

    /// Changes to the policy for which a lesson is written, or without a lesson back to the cluster's own.
    pub(crate) async fn switch(&self, lesson: Option<&Lesson>) -> Explained {
        let own = self.own.as_str();
        let policy = lesson.map_or(own, |lesson| lesson.election().unwrap_or(ElectionPolicy::Raft.as_str()));
        let flags = match lesson {
            Some(lesson) if policy != own => lesson.serve_flags(policy),
            _ => Vec::new(),
        };
        {
            let mut state = self.state.lock();
            if state.flags == flags && !state.is_pending {
                return Ok(Vec::new());
            }
            *state = SwitchState { flags, is_pending: true };
        }

        // The leader goes last, so that the leadership moves as seldom as possible.
        let statuses = self.client.status().await;
        let leads = |url: &str| {
            statuses.iter().any(|(at, status)| at == url && status.as_ref().is_ok_and(|it| it.leads()))
        };
        let mut nodes = ask_up(&self.socket, NodeAction::List, String::new()).await?.nodes;
        nodes.sort_by_key(|node| leads(&node.url));
        for node in nodes {
            ask_up(&self.socket, NodeAction::Restart, node.node_id).await?;
        }

        self.state.lock().is_pending = false;
        Ok(vec![
            format!("The nodes were restarted, one at a time, with the election policy {policy}.").into(),
        ])
    }
}
