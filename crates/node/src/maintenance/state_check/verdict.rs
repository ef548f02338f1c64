//! Decides whether this node's state is right: a pure function of the hashes of all members.
//!
//! Every node evaluates only its own state, and all use the same rule:
//!
//! - If a majority of the voters has the same hash, that hash is right, even if the leader has
//!   another one.
//! - If no majority has the same hash, or too few voters can be asked, the leader that proposed the
//!   comparison is trusted. Two different states cannot both be right, so a node that differs from
//!   the leader must stop serving.
//!
//! Example: node-1 leads and has hash A, node-2 and node-3 have hash B. Node-1 raises the alarm. If
//! node-3 is down, there is no majority for A or B, and node-2 raises the alarm.

use std::collections::BTreeMap;

use bellwether_base::types::{MemberId, MemberName};
use bellwether_store::StateHash;

/// One member's response about its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    pub id: MemberId,
    pub name: MemberName,
    pub voter: bool,
    pub status: HashStatus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HashStatus {
    Hash(StateHash),
    /// The member has not answered yet.
    Pending,
    /// The member will never answer: it joined later, or does not compare states.
    Unavailable,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// A majority has the same state as this node, and no member is known to differ.
    Agrees,
    /// A majority has the same state as this node; these members differ.
    OthersDiffer(Vec<MemberName>),
    /// These members are a majority, and their state differs from this node's.
    Differs(Vec<MemberName>),
    /// There is no majority, and the leader's state differs from this node's.
    DiffersFromLeader(MemberName),
    /// There is no majority, and these members differ from this node. The leader, as far as known,
    /// does not.
    Disputed(Vec<MemberName>),
    /// There is no majority, and no known response differs from this node's state.
    NoAnswer,
}

impl Verdict {
    /// The value of the metric's label.
    pub(crate) fn as_str(&self) -> &'static str {
        match self {
            Verdict::Agrees => "agrees",
            Verdict::OthersDiffer(_) => "others_differ",
            Verdict::Differs(_) => "differs",
            Verdict::DiffersFromLeader(_) => "differs_from_leader",
            Verdict::Disputed(_) => "disputed",
            Verdict::NoAnswer => "no_answer",
        }
    }

    /// Whether further responses can only add names, but not change the verdict.
    pub(crate) fn is_final(&self) -> bool {
        matches!(self, Verdict::Agrees | Verdict::OthersDiffer(_) | Verdict::Differs(_))
    }
}

/// Returns the verdict on the member whose hash is `mine`. `reports` has all members, including that one. `leader`
/// proposed the comparison.
pub(crate) fn compare_hashes(mine: StateHash, leader: MemberId, reports: &[Report]) -> Verdict {
    let holding = |wanted: &dyn Fn(StateHash) -> bool| -> Vec<MemberName> {
        let holders =
            reports.iter().filter(|report| matches!(report.status, HashStatus::Hash(hash) if wanted(hash)));
        holders.map(|report| report.name.clone()).collect()
    };
    let others = holding(&|hash| hash != mine);
    let leader = reports.iter().find(|report| report.id == leader);
    match majority(reports) {
        Some(right) if right != mine => Verdict::Differs(holding(&|hash| hash == right)),
        Some(_) if others.is_empty() => Verdict::Agrees,
        Some(_) => Verdict::OthersDiffer(others),
        None if others.is_empty() => Verdict::NoAnswer,
        None => match leader {
            Some(leader) if others.contains(&leader.name) => Verdict::DiffersFromLeader(leader.name.clone()),
            _ => Verdict::Disputed(others),
        },
    }
}

/// Returns the hash that more than half of the voters have.
fn majority(reports: &[Report]) -> Option<StateHash> {
    let voters = reports.iter().filter(|report| report.voter);
    let mut counts: BTreeMap<StateHash, usize> = BTreeMap::new();
    for report in voters.clone() {
        if let HashStatus::Hash(hash) = report.status {
            *counts.entry(hash).or_default() += 1;
        }
    }
    let needed = voters.count() / 2 + 1;
    counts.into_iter().find(|(_, count)| *count >= needed).map(|(hash, _)| hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: HashStatus = HashStatus::Hash([1; 32]);
    const BAD: HashStatus = HashStatus::Hash([2; 32]);
    const OTHER: HashStatus = HashStatus::Hash([3; 32]);

    fn name(id: usize) -> MemberName {
        MemberName::parse(&format!("node-{id}")).expect("a name")
    }

    /// The verdict of each node that has a hash. Node 1 proposed the comparison.
    fn verdicts(statuses: &[HashStatus], learners: &[usize]) -> Vec<Verdict> {
        let report = |(i, status): (usize, &HashStatus)| Report {
            id: MemberId(i as u64 + 1),
            name: name(i + 1),
            voter: !learners.contains(&(i + 1)),
            status: *status,
        };
        let reports: Vec<Report> = statuses.iter().enumerate().map(report).collect();
        let own = statuses.iter().filter_map(|status| match status {
            HashStatus::Hash(hash) => Some(*hash),
            _ => None,
        });
        own.map(|mine| compare_hashes(mine, MemberId(1), &reports)).collect()
    }

    #[test]
    fn the_minority_is_wrong_whoever_leads() {
        assert_eq!(verdicts(&[GOOD; 3], &[]), [Verdict::Agrees, Verdict::Agrees, Verdict::Agrees]);
        let others_differ = Verdict::OthersDiffer(vec![name(2)]);
        let alarm = Verdict::Differs(vec![name(1), name(3)]);
        assert_eq!(verdicts(&[GOOD, BAD, GOOD], &[]), [others_differ.clone(), alarm, others_differ]);
        let others_differ = Verdict::OthersDiffer(vec![name(1)]);
        let alarm = Verdict::Differs(vec![name(2), name(3)]);
        assert_eq!(verdicts(&[BAD, GOOD, GOOD], &[]), [alarm, others_differ.clone(), others_differ]);
    }

    #[test]
    fn a_majority_needs_nobody_else() {
        for missing in [HashStatus::Pending, HashStatus::Unavailable] {
            assert_eq!(verdicts(&[GOOD, missing, GOOD], &[]), [Verdict::Agrees, Verdict::Agrees]);
        }
        assert!(Verdict::Agrees.is_final() && !Verdict::NoAnswer.is_final());
    }

    #[test]
    fn without_a_majority_the_leader_is_trusted() {
        let two = verdicts(&[GOOD, BAD], &[]);
        assert_eq!(two, [Verdict::Disputed(vec![name(2)]), Verdict::DiffersFromLeader(name(1))]);
        let one_down = verdicts(&[GOOD, BAD, HashStatus::Pending], &[]);
        assert_eq!(one_down, two);
        // All three states differ.
        let all = verdicts(&[GOOD, BAD, OTHER], &[]);
        assert_eq!(all[0], Verdict::Disputed(vec![name(2), name(3)]));
        assert_eq!(all[1..], [Verdict::DiffersFromLeader(name(1)), Verdict::DiffersFromLeader(name(1))]);
        // The leader does not answer, so no member is trusted and no member stops.
        let leaderless = verdicts(&[HashStatus::Pending, GOOD, BAD], &[]);
        assert_eq!(leaderless, [Verdict::Disputed(vec![name(3)]), Verdict::Disputed(vec![name(2)])]);
    }

    #[test]
    fn without_responses_only_a_single_voter_has_a_verdict() {
        assert_eq!(verdicts(&[GOOD, HashStatus::Pending, HashStatus::Pending], &[]), [Verdict::NoAnswer]);
        assert_eq!(verdicts(&[GOOD], &[]), [Verdict::Agrees], "alone it is the majority");
    }

    #[test]
    fn learners_are_checked_but_do_not_count_towards_a_majority() {
        let results = verdicts(&[GOOD, GOOD, GOOD, BAD], &[4]);
        assert_eq!(results[3], Verdict::Differs(vec![name(1), name(2), name(3)]));
        assert_eq!(verdicts(&[GOOD, BAD, BAD], &[2, 3])[0], Verdict::OthersDiffer(vec![name(2), name(3)]));
    }
}
