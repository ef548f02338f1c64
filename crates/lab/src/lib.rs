//! The laboratory: lessons on a cluster with real faults, and a checker that reports the consequences.
//!
//! A lesson ([`lessons`]) says what to look at, what to break, and what must happen then. [`player`] plays its
//! steps. Meanwhile, [`workload`] writes and reads, and judges the answers.
//!
//! `bellwether up --lab` runs both for its web page ([`Laboratory`]). `bellwether lab` (`cli::lab`) starts a
//! separate [`cluster`] for each lesson, and can [`record`] the lesson. The faults are in the nodes
//! (`node::session::lab`), and their requests in `api::http::lab`.

pub mod cluster;
pub mod lessons;
pub mod player;
pub mod record;
mod two_leaders;
pub mod workload;

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use bellwether_base::env::supervisor::{Done, Reply};
use bellwether_client::Client;
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinSet;

use self::lessons::Lesson;
use self::player::{Played, Player};
use self::workload::Workload;

/// The parts that `up --lab` runs in addition to its nodes.
pub struct Laboratory {
    player: Arc<Mutex<Playing>>,
    workload: Workload,
    _working: JoinSet<()>,
}

/// The number of steps whose results are remembered. A client repeats its request for up to a minute.
const REMEMBERED: usize = 16;

struct Playing {
    player: Player,
    /// The last steps as clients requested them, and their results, newest first.
    played: VecDeque<(String, Played)>,
}

impl Laboratory {
    /// `socket` is the control socket of the `up` that runs the nodes.
    pub fn start(socket: &Path, client: Client) -> Self {
        let (workload, working) = Workload::start(client.clone());
        let player = Player::new(socket.to_owned(), client, workload.clone());
        let player = Arc::new(Mutex::new(Playing { player, played: VecDeque::new() }));
        Self { player, workload, _working: working }
    }

    /// Plays one step of a lesson. For example, `2-leader-fails/2/17` is the second step of that lesson, in
    /// attempt 17. Steps run one at a time, and each attempt runs once.
    pub fn play(&self, what: &str, reply: oneshot::Sender<Reply>) {
        let mut parts = what.split('/');
        let mut find_step = || {
            let lesson = Lesson::named(parts.next()?)?;
            let place = parts.next()?.parse::<usize>().ok()?.checked_sub(1)?;
            lesson.steps.into_iter().nth(place)
        };
        let Some(step) = find_step() else {
            return drop(reply.send(Err(format!("unknown step {what}"))));
        };
        let (player, what) = (self.player.clone(), what.to_owned());
        tokio::spawn(async move {
            let mut playing = player.lock().await;
            let known =
                playing.played.iter().find(|(known, _)| *known == what).map(|(_, played)| played.clone());
            let played = match known {
                Some(played) => played,
                None => {
                    let played = playing.player.play(&step).await;
                    playing.played.push_front((what, played.clone()));
                    playing.played.truncate(REMEMBERED);
                    played
                }
            };
            // The client may have disconnected.
            let _ = reply.send(played.map(|trace| trace.join("\n").into()));
        });
    }

    /// The findings of the checker, and when the writes that it judges are acknowledged.
    pub fn findings(&self) -> Done {
        let mut findings = serde_json::to_value(self.workload.findings()).unwrap_or_default();
        findings["ack"] = self.workload.ack().into();
        Done { findings, ..Done::default() }
    }
}
