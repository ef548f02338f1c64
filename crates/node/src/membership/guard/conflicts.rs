//! Remembers the conflicts of this node for its operator, and logs those that do not end by themselves.

use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::advice::CHOOSE_A_HISTORY;
use bellwether_doctor::Conflict;

/// Clusters without data of their own have merged by then, which needs no operator.
const LOG_AFTER: Duration = Duration::from_secs(2);
/// An operator's choice reaches the nodes one by one. It stays valid for this long after the first ones have changed
/// the conflict.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Conflicts {
    present: Option<ActiveConflict>,
    /// Earlier conflicts with other sides, each with the time of its end.
    ended: Vec<(Instant, Conflict)>,
    /// The log has a conflict, but not yet its end.
    is_open_in_log: bool,
}

struct ActiveConflict {
    conflict: Conflict,
    /// The time since which it has had these sides.
    since: Instant,
    is_logged: bool,
}

impl Conflicts {
    pub fn present(&self) -> Option<&Conflict> {
        self.present.as_ref().map(|present| &present.conflict)
    }

    /// Takes the result of a round. The statistics of a serving side change in every round.
    pub fn update(&mut self, conflict: Option<Conflict>) {
        let now = Instant::now();
        let has_other_sides =
            |present: &mut ActiveConflict| Some(outline(&present.conflict)) != conflict.as_ref().map(outline);
        self.ended.retain(|(at, _)| now < *at + CHOICE_TIMEOUT);
        self.ended.extend(self.present.take_if(has_other_sides).map(|ended| (now, ended.conflict)));

        let Some(conflict) = conflict else {
            if std::mem::take(&mut self.is_open_in_log) {
                tracing::info!("The conflict is over");
            }
            return;
        };
        let (since, was_logged) = self.present.as_ref().map_or((now, false), |it| (it.since, it.is_logged));
        let is_logged = now >= since + LOG_AFTER;
        if is_logged && !was_logged {
            tracing::warn!("Conflict: {}: {conflict}. {CHOOSE_A_HISTORY}", conflict.cause());
            self.is_open_in_log = true;
        }
        self.present = Some(ActiveConflict { conflict, since, is_logged });
    }

    /// The newest recent conflict in which this node has heard from `node`, or else the present one.
    pub fn about(&self, node: &str) -> Option<Conflict> {
        let ended = self.ended.iter().rev().filter(|(at, _)| at.elapsed() < CHOICE_TIMEOUT);
        let mut recent = self.present().into_iter().chain(ended.map(|(_, conflict)| conflict));
        let has_heard = |conflict: &&Conflict| conflict.find(node).is_ok_and(|(side, _)| !side.is_silent);
        recent.find(has_heard).or(self.present()).cloned()
    }
}

fn outline(conflict: &Conflict) -> Vec<(String, bool, bool)> {
    conflict.sides.iter().map(|side| (side.names(), side.is_serving, side.is_silent)).collect()
}
