//! Joins the facts of all members into one view of the cluster.
//!
//! Members may disagree, for example in a partition. The leader of the newest term then decides which nodes are
//! members and which of them are reachable. Without a leader, the node with the newest term has the list of members.

use crate::facts::{Attempt, Facts, Latency, Member, Refusal, Survey};
use crate::rules::{disk, lag, process};
use crate::words;

/// A latency that is measured over fewer operations may be noise.
const MIN_OPERATIONS: u64 = 3;

pub(crate) struct Cluster<'a> {
    pub survey: &'a Survey,
    /// The nodes that have reported, each once.
    pub nodes: Vec<&'a Facts>,
    /// Nodes whose cluster id differs from that of the first ready node.
    pub foreign_nodes: Vec<&'a Facts>,
    pub leader: Option<&'a Facts>,
    pub members: &'a [Member],
    flags: &'a [String],
}

/// The latency in milliseconds, if it was measured over enough operations.
pub(crate) fn measured(latency: Option<Latency>) -> Option<f64> {
    latency.filter(|latency| latency.count >= MIN_OPERATIONS).map(|latency| latency.ms)
}

impl<'a> Cluster<'a> {
    pub(crate) fn of(survey: &'a Survey, flags: &'a [String]) -> Self {
        // Prefer the cluster id of a ready node, because a node that serves no clients may have the wrong one.
        let serving = survey.facts.iter().filter(|facts| facts.not_ready.is_none());
        let id = serving.chain(&survey.facts).find_map(|facts| facts.cluster_id.as_ref());
        let (mut nodes, foreign_nodes): (Vec<_>, _) = survey
            .facts
            .iter()
            .partition(|facts| facts.cluster_id.is_none() || facts.cluster_id.as_ref() == id);
        nodes.sort_by_key(|facts| (&facts.node_id, &facts.member_id));
        nodes.dedup_by(|a, b| (&a.node_id, &a.member_id) == (&b.node_id, &b.member_id));

        let leader = nodes.iter().copied().filter(|facts| facts.leads()).max_by_key(|facts| facts.term);
        let newest = leader.or_else(|| nodes.iter().copied().max_by_key(|facts| facts.term));
        let members = newest.map_or(&[][..], |facts| &facts.members);
        Self { survey, nodes, foreign_nodes, leader, members, flags }
    }

    pub(crate) fn facts_of(&self, member: &Member) -> Option<&'a Facts> {
        self.nodes.iter().copied().find(|facts| facts.is(member))
    }

    /// The member as each of the other nodes sees it.
    pub(crate) fn views_of(&self, member: &Member) -> impl Iterator<Item = &'a Member> {
        let others = self.nodes.iter().copied().filter(|facts| facts.node_id != member.node_id);
        others.filter_map(|facts| facts.view_of(member))
    }

    /// One member as another one sees it.
    pub(crate) fn link(&self, from: &Member, to: &Member) -> Option<&'a Member> {
        self.facts_of(from)?.view_of(to)
    }

    /// Whether `from` says that `to` does not answer.
    pub(crate) fn cannot_reach(&self, from: &Member, to: &Member) -> bool {
        self.link(from, to).is_some_and(|seen| seen.silent)
    }

    /// Whether a node with the member's name runs without the member's data: it has started on an empty directory,
    /// and may already have joined again as a learner.
    pub(crate) fn is_wiped(&self, member: &Member) -> bool {
        if self.facts_of(member).is_some() {
            return false;
        }
        let has_replaced_it = |facts: &&Facts| {
            // A rejoined node is listed under both its old and its new incarnation for a while.
            let is_another_voter = self.members.iter().any(|other| facts.is(other) && other.voter);
            facts.node_id == member.node_id && !is_another_voter
        };
        let has_rejoined = self.members.iter().any(|other| {
            other.node_id == member.node_id && member.voter && !other.voter && self.is_reachable(other)
        });
        let refuses_without_data =
            self.views_of(member).any(|seen| seen.silent && seen.refusal == Some(Refusal::NoData));
        self.nodes.iter().any(has_replaced_it) || has_rejoined || refuses_without_data
    }

    fn is_reachable(&self, member: &Member) -> bool {
        match self.leader {
            Some(_) => !member.silent,
            None => self.views_of(member).any(|seen| !seen.silent),
        }
    }

    /// Whether the member answers neither the client nor any other member, not even with a refusal.
    pub(crate) fn is_down(&self, member: &Member) -> bool {
        let refuses =
            |seen: &Member| matches!(seen.refusal, Some(Refusal::OtherSecret | Refusal::Certificate));
        let runs =
            self.facts_of(member).is_some() || self.is_wiped(member) || self.views_of(member).any(refuses);
        !self.is_reachable(member) && !runs
    }

    /// Whether the member has a fault of its own that keeps it from answering the others.
    pub(crate) fn is_stuck(&self, member: &Member) -> bool {
        let is_stuck = |facts| disk::hangs(facts) || process::is_core_stuck(facts);
        self.is_down(member) || self.is_wiped(member) || self.facts_of(member).is_some_and(is_stuck)
    }

    pub(crate) fn voters(&self) -> usize {
        self.members.iter().filter(|member| member.voter).count()
    }

    pub(crate) fn majority(&self) -> usize {
        self.voters() / 2 + 1
    }

    /// Whether the member could help to commit a write now.
    pub(crate) fn is_working(&self, member: &Member) -> bool {
        let is_left_behind = match self.leader {
            Some(_) => member.silent || lag::is_behind(member),
            None => self.views_of(member).next().is_some() && !self.is_reachable(member),
        };
        let has_stopped = self.facts_of(member).is_some_and(|facts| facts.has_stopped_applying);
        !self.is_stuck(member) && !is_left_behind && !has_stopped
    }

    pub(crate) fn working_voters(&self) -> usize {
        self.members.iter().filter(|member| member.voter && self.is_working(member)).count()
    }

    /// A leader that the client cannot ask counts, too, if a follower knows it.
    pub(crate) fn has_quorum(&self) -> bool {
        self.nodes.iter().any(|facts| facts.leader_id.is_some()) && self.working_voters() >= self.majority()
    }

    pub(crate) fn failures_tolerated(&self) -> Option<usize> {
        let is_safe = self.has_quorum() && !self.has_partial_partition();
        let spare = if is_safe { self.working_voters() - self.majority() } else { 0 };
        (!self.members.is_empty()).then_some(spare)
    }

    /// Whether a failure could leave a majority of two voters that cannot reach each other. In a larger majority, a
    /// third member can lead both of them.
    fn has_partial_partition(&self) -> bool {
        let working = || self.members.iter().filter(|member| member.voter && self.is_working(member));
        self.majority() == 2 && working().any(|from| working().any(|to| self.cannot_reach(from, to)))
    }

    /// The highest latency of this kind on any node.
    pub(crate) fn slowest(&self, latency: impl Fn(&Facts) -> Option<Latency>) -> Option<f64> {
        self.nodes.iter().filter_map(|facts| measured(latency(facts))).max_by(f64::total_cmp)
    }

    /// The number of recent timeouts, if there are too many to be noise.
    pub(crate) fn timeouts(&self) -> Option<u64> {
        let timeouts = self.nodes.iter().map(|facts| facts.timeouts).fold(0, u64::saturating_add);
        (timeouts >= MIN_OPERATIONS).then_some(timeouts)
    }

    /// The effect on clients, with which the evidence for a cause of slow writes begins.
    pub(crate) fn describe_symptoms(&self) -> Option<String> {
        let writes = self.slowest(|facts| facts.writes).map(|ms| format!("Writes take {}.", words::time(ms)));
        let timeouts = self.timeouts().map(|count| format!("{count} requests timed out in ten seconds."));
        Some(words::sentences([writes, timeouts])).filter(|text| !text.is_empty())
    }

    /// The leader's test commit, if it has made one.
    pub(crate) fn probed_commit(&self) -> Option<&'a Attempt> {
        self.leader?.probe.as_ref()?.commit.as_ref()
    }

    /// The longest round trip between two members.
    pub(crate) fn max_rtt_ms(&self) -> f64 {
        let links = self.nodes.iter().flat_map(|facts| &facts.members);
        links.filter_map(|member| member.round_trip_ms).fold(0.0, f64::max)
    }

    pub(crate) fn backup_age_seconds(&self) -> Option<u64> {
        self.nodes.iter().filter_map(|facts| facts.backup_age_seconds).min()
    }

    /// Like [`Cluster::command`], with these endpoints instead of the client's.
    pub(crate) fn command_at(&self, command: &str, urls: &[&str]) -> String {
        let mut flags = self.flags.to_vec();
        if let Some(at) = flags.iter().position(|flag| flag == "--endpoint") {
            flags.drain(at..flags.len().min(at + 2));
        }
        let flags = flags.iter().map(|flag| format!(" {}", words::shell_quote(flag)));
        format!(
            "bellwether {command} --endpoint {}{}",
            words::shell_quote(&urls.join(",")),
            flags.collect::<String>()
        )
    }

    /// A `bellwether` command for this cluster.
    pub(crate) fn command(&self, command: &str) -> String {
        let flags = self.flags.iter().map(|flag| format!(" {}", words::shell_quote(flag)));
        format!("bellwether {command}{}", flags.collect::<String>())
    }
}
