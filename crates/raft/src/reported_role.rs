//! The role that a node reports.
//!
//! openraft still says *leader* on a node that is cut off. So the reported role depends on the age of the
//! last acknowledgement by a quorum, and on the leaders from which the node has heard since its start. It is
//! a pure function of these facts.

use std::time::Duration;

use bellwether_base::types::{MemberId, Role};

/// The state of the engine and the last messages.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    pub me: MemberId,
    /// True if the engine believes that it leads.
    pub engine_leads: bool,
    /// True if this node has a vote.
    pub voter: bool,
    /// True if this node is the only voter, and therefore needs no acknowledgement.
    pub alone: bool,
    /// On a leader: the time since the last acknowledgement by a quorum.
    pub quorum_acked_ago: Option<Duration>,
    /// The leader of the current term, and the time since its last message.
    pub heard: Option<(MemberId, Duration)>,
    /// The last leader, if its process has ended and this node knows no later one.
    pub gone_leader: Option<MemberId>,
    /// The time since the last message of any leader, or since the start.
    pub silent_for: Duration,
    /// True if this node's disk leaves a write unfinished. It cannot store a vote, so it is no candidate.
    pub disk_stalled: bool,
    /// The time for which a leader's message counts.
    pub lease: Duration,
    /// The time for which a quorum's acknowledgement counts. It is longer than the lease, so that a leader
    /// whose disk stalls for a moment does not refuse requests.
    pub quorum_timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportedRole {
    pub role: Role,
    pub leader: Option<MemberId>,
}

impl ReportedRole {
    pub fn of(facts: &Facts) -> Self {
        debug_assert!(facts.voter || !facts.alone, "a node that decides alone has a vote");
        if facts.engine_leads {
            let acknowledged = facts.quorum_acked_ago.is_some_and(|age| age <= facts.quorum_timeout);
            return match facts.alone || acknowledged {
                true => Self { role: Role::Leader, leader: Some(facts.me) },
                false => Self { role: Role::Candidate, leader: None },
            };
        }
        match facts.heard {
            Some((leader, ago)) if ago <= facts.lease => Self { role: Role::Follower, leader: Some(leader) },
            _ if facts.disk_stalled => Self { role: Role::Follower, leader: None },
            _ if facts.voter && (facts.gone_leader.is_some() || facts.silent_for > facts.lease) => {
                Self { role: Role::Candidate, leader: None }
            }
            _ => Self { role: Role::Follower, leader: None },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(300);
    const QUORUM_TIMEOUT: Duration = Duration::from_millis(400);
    const LONG: Duration = Duration::from_secs(9);
    const SHORT: Duration = Duration::from_millis(20);

    fn facts() -> Facts {
        Facts {
            me: MemberId(1),
            engine_leads: false,
            voter: true,
            alone: false,
            quorum_acked_ago: None,
            heard: None,
            gone_leader: None,
            silent_for: SHORT,
            disk_stalled: false,
            lease: LEASE,
            quorum_timeout: QUORUM_TIMEOUT,
        }
    }

    fn said(facts: Facts) -> (Role, Option<u64>) {
        let reported = ReportedRole::of(&facts);
        (reported.role, reported.leader.map(|id| id.0))
    }

    #[test]
    fn a_leader_is_one_only_while_a_quorum_acknowledges_it() {
        let leading = Facts { engine_leads: true, ..facts() };
        assert_eq!(said(Facts { quorum_acked_ago: Some(SHORT), ..leading }), (Role::Leader, Some(1)));
        assert_eq!(
            said(Facts { quorum_acked_ago: Some(QUORUM_TIMEOUT), ..leading }),
            (Role::Leader, Some(1))
        );
        assert_eq!(said(Facts { quorum_acked_ago: Some(LONG), ..leading }), (Role::Candidate, None));
        // No quorum has acknowledged the new leader yet.
        assert_eq!(said(leading), (Role::Candidate, None));
        assert_eq!(said(Facts { alone: true, ..leading }), (Role::Leader, Some(1)));
    }

    #[test]
    fn a_follower_names_only_a_leader_that_it_heard_lately() {
        let heard = |ago| Facts { heard: Some((MemberId(2), ago)), silent_for: ago, ..facts() };
        assert_eq!(said(heard(SHORT)), (Role::Follower, Some(2)));
        assert_eq!(said(heard(LONG)), (Role::Candidate, None));
        assert_eq!(said(Facts { gone_leader: Some(MemberId(2)), ..facts() }), (Role::Candidate, None));
        // A node that has just started waits for a message of the leader.
        assert_eq!(said(facts()), (Role::Follower, None));
        assert_eq!(said(Facts { disk_stalled: true, ..heard(LONG) }), (Role::Follower, None));
        // A learner never campaigns.
        assert_eq!(said(Facts { voter: false, silent_for: LONG, ..facts() }), (Role::Follower, None));
    }
}
