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
pub(crate) struct Conflicts {
    pub present: Option<Conflict>,
    /// The time at which it is logged, unless its sides change.
    log_at: Option<Instant>,
    /// Earlier conflicts with other sides, each with the time of its end.
    ended: Vec<(Instant, Conflict)>,
    /// The log has a conflict, but not yet its end.
    is_open_in_log: bool,
}

impl Conflicts {
    /// Takes the result of a round of the node `me`. The statistics of a serving side change in every round.
    pub(crate) fn update(&mut self, me: &str, conflict: Option<Conflict>) {
        let now = Instant::now();
        let before = std::mem::replace(&mut self.present, conflict);
        if before.as_ref().map(outline) != self.present.as_ref().map(outline) {
            self.ended.retain(|(at, _)| now < *at + CHOICE_TIMEOUT);
            self.ended.extend(before.map(|ended| (now, ended)));
            self.log_at = Some(now + LOG_AFTER);
        }

        match &self.present {
            None if std::mem::take(&mut self.is_open_in_log) => tracing::info!("The conflict is over"),
            Some(conflict) if self.log_at.take_if(|at| now >= *at).is_some() => {
                match conflict.describe_neighbours(me) {
                    Some(warning) => tracing::warn!("{warning} `bellwether doctor` says how to end that"),
                    None => tracing::warn!("Conflict: {}: {conflict}. {CHOOSE_A_HISTORY}", conflict.cause()),
                }
                self.is_open_in_log = true;
            }
            _ => {}
        }
    }

    /// The last conflict in which this node has heard from `node`, or else the `newest`. A neighbour counts only in
    /// that one, because this cluster may have regained its quorum.
    pub(crate) fn about(&self, node: &str, newest: Option<Conflict>) -> Option<Conflict> {
        let ended = self.ended.iter().rev().filter(|(at, _)| at.elapsed() < CHOICE_TIMEOUT);
        let earlier = self.present.iter().chain(ended.map(|(_, conflict)| conflict));
        let recent = newest.iter().chain(earlier.filter(|it| !it.is_between_neighbours()));
        let heard = recent.filter(|it| it.find(node).is_ok_and(|(side, _)| !side.is_silent));
        heard.chain(&newest).find(|conflict| conflict.is_resolvable()).cloned()
    }
}

fn outline(conflict: &Conflict) -> Vec<(String, bool, bool, bool)> {
    conflict.sides.iter().map(|it| (it.names(), it.is_serving, it.is_silent, it.is_unrelated)).collect()
}

#[cfg(test)]
mod tests {
    use bellwether_doctor::{Neighbour, Side, SideNode};

    use super::*;

    fn against(other: &str) -> Option<Conflict> {
        let nodes =
            ["me", other].map(|name| vec![SideNode { node_id: name.to_owned(), ..SideNode::default() }]);
        Some(Conflict { sides: nodes.map(|nodes| Side { nodes, ..Side::default() }).into() })
    }

    #[tokio::test(start_paused = true)]
    async fn a_choice_outlasts_its_conflict_for_a_while() {
        let mut conflicts = Conflicts::default();
        [against("a"), against("b"), None].into_iter().for_each(|it| conflicts.update("me", it));
        assert_eq!((conflicts.about("a", None), conflicts.about("me", None)), (against("a"), against("b")));
        tokio::time::advance(CHOICE_TIMEOUT).await;
        assert_eq!(conflicts.about("a", None), None);
    }

    #[tokio::test]
    async fn a_choice_for_a_neighbour_ends_with_its_conflict() {
        let (mut conflicts, mut stranded) = (Conflicts::default(), against("a"));
        stranded.as_mut().expect("a conflict").sides[1].neighbour = Some(Neighbour::Named);
        conflicts.update("me", stranded.clone());
        assert_eq!(conflicts.about("a", stranded.clone()), stranded);
        assert_eq!(conflicts.about("a", None), None);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_conflict_is_logged() {
        let mut conflicts = Conflicts::default();
        for (other, is_logged) in [("a", false), ("b", false), ("b", true)] {
            conflicts.update("me", against(other));
            assert_eq!(conflicts.is_open_in_log, is_logged);
            tokio::time::advance(LOG_AFTER).await;
        }
    }
}
