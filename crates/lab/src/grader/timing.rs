//! Notices that the nodes' election timeout is not the one from which the grader's waits follow.

use std::time::Duration;

use super::cluster::Cluster;
use super::{Part, Stage};

/// Random timeouts may be twice the nominal one, and the grader sees a leader a little late.
const SLACK: Duration = Duration::from_millis(300);

/// The times that the nodes have taken for their elections, in all stages so far.
pub(crate) struct Elections {
    assumed_timeout: Duration,
    /// Each took at least and at most this long.
    times: Vec<(Duration, Duration)>,
    /// The last cluster has begun no election for longer than any timeout that fits the assumed one.
    has_waited_in_vain: bool,
}

impl Elections {
    pub(crate) fn new(assumed_timeout: Duration) -> Self {
        Self { assumed_timeout, times: Vec::new(), has_waited_in_vain: false }
    }

    pub(crate) fn observe(&mut self, cluster: &Cluster<'_>) {
        let timeline = cluster.timeline();
        let is_waiting = |node| timeline.last_status(node).is_none_or(|status| !status.has_campaigned());
        let has_waited =
            timeline.first_status().is_some_and(|up| timeline.now() - up > self.longest_election());
        self.has_waited_in_vain = has_waited && cluster.all().into_iter().all(is_waiting);

        // A timer begins between the start of the cluster and its node's first response.
        let first = timeline
            .first_status()
            .zip(timeline.first_election())
            .map(|(up, led)| (led.saturating_sub(up), led));
        // A node that is alone need not wait, so only its slowness means something.
        let first = first.filter(|(least, _)| cluster.size() > 1 || *least > self.longest_election());
        self.times.extend(first.into_iter().chain(cluster.failover.get().map(|time| (time, time))));
    }

    fn longest_election(&self) -> Duration {
        self.assumed_timeout * 2 + SLACK
    }

    /// A sentence that names `--timeout`, if a wrong one may explain the result of this stage.
    pub(crate) fn doubt(&self, stage: &Stage) -> Option<String> {
        let timeout = self.assumed_timeout;
        let (fastest, slowest) =
            (self.times.iter().map(|it| it.0).min(), self.times.iter().map(|it| it.1).max());
        let seen = match fastest.zip(slowest) {
            None if self.has_waited_in_vain => String::new(),
            Some((time, _)) if time > self.longest_election() => {
                format!("Your nodes needed at least {time:.1?} for an election. ")
            }
            // The stages of the course chapter only take longer if the grader waits too long.
            Some((_, time)) if time < timeout / 2 && stage.part != Part::Chapter => {
                format!("Your nodes needed at most {time:.1?} for an election. ")
            }
            _ => return None,
        };
        Some(format!(
            "{seen}The grader assumes that your shortest election timeout is {timeout:?}: pass any other with --timeout."
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::super::STAGES;
    use super::*;

    #[test]
    fn only_elections_that_all_contradict_the_timeout_raise_a_doubt() {
        let [chapter, raft] = [&STAGES[3], &STAGES[19]];
        for (times_ms, stage, words) in [
            (&[1200, 1900][..], raft, None),
            (&[1200, 9000], raft, None),
            (&[6100, 7000], chapter, Some("at least 6.1s")),
            (&[100, 200], raft, Some("at most 200.0ms")),
            (&[100, 200], chapter, None),
            (&[], chapter, None),
        ] {
            let mut elections = Elections::new(Duration::from_secs(1));
            elections.times =
                times_ms.iter().map(|ms| Duration::from_millis(*ms)).map(|time| (time, time)).collect();
            let doubt = elections.doubt(stage);
            assert_eq!(doubt.is_some(), words.is_some(), "{times_ms:?}: {doubt:?}");
            assert!(doubt.zip(words).is_none_or(|(doubt, words)| doubt.contains(words)), "{times_ms:?}");
        }
    }
}
