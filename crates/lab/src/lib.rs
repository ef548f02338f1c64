//! The lab: lessons on a cluster with real faults, and a checker that reports the consequences.
//!
//! A lesson ([`lessons`]) says what to look at, what to break, and what must happen then. [`player`] plays its steps,
//! and [`explain`] says what their results mean. Meanwhile, [`workload`] writes and reads, and checks the responses.
//!
//! `bellwether up --lab` runs both for its web page ([`Lab`]). `bellwether lab` (`cli::commands::lab`) starts a
//! separate [`cluster`] for each lesson, and can [`record`] the lesson. The faults are in the nodes
//! (`session::lab`), and their requests in the HTTP API (`lab`).
//!
//! [`grader`] breaks a student's own node instead, from outside.

mod campaign;
pub mod cluster;
mod election;
pub mod explain;
pub mod grader;
pub mod player;
pub mod record;
mod roles;
mod two_leaders;
pub mod workload;

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use bellwether_base::env::supervisor::{Done, Reply};
use bellwether_base::types::ElectionPolicy;
use bellwether_client::Client;
use serde_json::json;
use tokio::sync::{Mutex, oneshot, watch};
use tokio::task::JoinSet;

use self::election::ElectionSwitch;
use self::lessons::{Lesson, LessonStep};
use self::player::{Explained, Player};
use self::roles::RoleResolver;
use self::two_leaders::Comparison;
use self::workload::Workload;

pub use bellwether_lessons as lessons;

/// The parts that `up --lab` runs in addition to its nodes.
pub struct Lab {
    player: Arc<Mutex<PlayerState>>,
    roles: RoleResolver,
    election: Arc<ElectionSwitch>,
    other_cluster: watch::Receiver<Option<Comparison>>,
    workload: Workload,
    _workload_tasks: JoinSet<()>,
}

/// The number of steps whose results are remembered. A client repeats its request for up to a minute.
const MAX_CACHED_RESULTS: usize = 16;

struct PlayerState {
    player: Player,
    /// The last steps as clients requested them, and their results, newest first.
    played: VecDeque<(String, Explained)>,
}

/// A request of the web page.
enum Command {
    Step(LessonStep),
    /// Switches to the election policy of a lesson, or back to the cluster's own.
    Election(Option<Lesson>),
}

impl Command {
    fn parse(what: &str) -> Option<Self> {
        let mut parts = what.split('/');
        match (parts.next()?, parts.next()?) {
            ("election", "own") => Some(Self::Election(None)),
            ("election", lesson) => Some(Self::Election(Some(Lesson::named(lesson)?))),
            (lesson, number) => {
                let place = number.parse::<usize>().ok()?.checked_sub(1)?;
                Lesson::named(lesson)?.steps.into_iter().nth(place).map(Self::Step)
            }
        }
    }
}

impl Lab {
    /// `socket` is the control socket of the `up` that runs the nodes, and `election` their policy.
    pub fn start(socket: &Path, client: Client, election: ElectionPolicy) -> Self {
        let (workload, working) = Workload::start(client.clone());
        let election = Arc::new(ElectionSwitch::new(socket.to_owned(), client.clone(), election));
        let player = Player::new(socket.to_owned(), client, workload.clone());
        let (roles, other_cluster) = (player.roles(), player.comparison());
        let player = Arc::new(Mutex::new(PlayerState { player, played: VecDeque::new() }));
        Self { player, roles, election, other_cluster, workload, _workload_tasks: working }
    }

    /// The flags of `bellwether serve` that the current lesson needs, each followed by its value.
    pub fn serve_flags(&self) -> Vec<String> {
        self.election.flags()
    }

    /// Plays one step of a lesson. For example, `2-leader-fails/2/17` is the second step of that lesson, in
    /// attempt 17. `election/7-bully/18` switches to the election policy of that lesson, and `election/own/19`
    /// switches back. Steps run one at a time, and each attempt runs once.
    pub fn play(&self, what: &str, reply: oneshot::Sender<Reply>) {
        let Some(order) = Command::parse(what) else {
            return drop(reply.send(Err(format!("unknown step {what}"))));
        };
        let (player, election, what) = (self.player.clone(), self.election.clone(), what.to_owned());
        tokio::spawn(async move {
            let mut playing = player.lock().await;
            let known =
                playing.played.iter().find(|(known, _)| *known == what).map(|(_, played)| played.clone());
            let played = match known {
                Some(played) => played,
                None => {
                    let played = match order {
                        Command::Step(step) => playing.player.play(&step).await,
                        Command::Election(lesson) => election.switch(lesson.as_ref()).await,
                    };
                    playing.played.push_front((what, played.clone()));
                    playing.played.truncate(MAX_CACHED_RESULTS);
                    played
                }
            };

            let done = played.map(|events| Done {
                events: events.iter().map(|event| json!(event)).collect(),
                text: player::lines(events).join("\n"),
                ..Done::default()
            });
            // The client may have disconnected.
            let _ = reply.send(done);
        });
    }

    /// Says what a step such as `2-leader-fails/2` would do now, with the names of the nodes.
    pub fn label(&self, what: &str, reply: oneshot::Sender<Reply>) {
        let Some(Command::Step(step)) = Command::parse(what) else {
            return drop(reply.send(Err(format!("unknown step {what}"))));
        };
        let roles = self.roles.clone();
        tokio::spawn(async move {
            // The client may have disconnected.
            let _ = reply.send(Ok(roles.label(&step).await.into()));
        });
    }

    /// The findings of the checker, the acknowledgement level of the workload's writes, and the second cluster of the
    /// experiment with two leaders.
    pub fn findings(&self) -> Done {
        let mut findings = serde_json::to_value(self.workload.findings()).unwrap_or_default();
        findings["ack"] = self.workload.ack().into();
        findings["otherCluster"] = json!(*self.other_cluster.borrow());
        Done { findings, ..Done::default() }
    }
}
