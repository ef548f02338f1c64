//! Finds members of one cluster whose histories have forked, because a directory was rolled back to an earlier state.
//!
//! Such a node has forgotten votes and acknowledgements, so Raft cannot be trusted between it and a *witness*, a
//! member that knows of its later state. Neither can terms decide, because each branch counts its own. Instead:
//!
//! - If the cluster works without the copy, the copy stops permanently, and rejoins with an empty directory.
//! - If the copy already works in a quorum, or a quorum was rolled back and only learners know better, the quorum
//!   continues. It *overrules* the witness, which is left behind with its data.
//! - Otherwise the copy is fenced off from consensus, until more members answer or an operator chooses.
//!
//! Snapshots of running nodes may leave no witness. Then the node with the newest one finds that a quorum lacks entries
//! which it has applied, and is left behind, too.

use std::collections::{BTreeMap, BTreeSet};

use bellwether_base::proto::data::{Fence, Witness};
use bellwether_base::types::MemberId;

use super::planted::{PlantedBug, is_planted};
use super::{Overlap, Report, State};

pub(crate) enum History {
    /// This node may take part in consensus, although these members take it for a copy.
    Current {
        overrules: BTreeSet<MemberId>,
    },
    Forked(Fence),
    /// The cluster works without this copy. The string is the proof that it is one.
    Superseded(String),
    Removed,
}

/// `members` are the other nodes of this cluster that have responded, and `fence` is the last decision.
pub(crate) fn evaluate(
    me: &Report,
    members: &[&Report],
    fence: Option<&Fence>,
    refusals: &BTreeMap<MemberId, String>,
) -> History {
    // The proof fades as the other branch grows, so this decision is never revised.
    if let Some(fence) = fence.filter(|fence| fence.is_left_behind) {
        return History::Forked(fence.clone());
    }
    let overruling = members.iter().filter(|it| it.stance.overrules.contains(&me.member));
    let overruling: Vec<Witness> =
        overruling.filter_map(|it| Some(witness(it, objection(me, it)?))).collect();
    if !overruling.is_empty() {
        return History::Forked(Fence { is_left_behind: true, witnesses: overruling });
    }
    if members.iter().any(|leader| has_removed(leader, me)) {
        return History::Removed;
    }
    if let Some(witnesses) = quorum_with_other_history(me, members) {
        return History::Forked(Fence { is_left_behind: true, witnesses });
    }

    let (overruled, witnesses): (Vec<_>, Vec<_>) =
        witnesses(me, members, fence, refusals).into_iter().partition(|it| is_overruled(it, me, members));
    let Some(first) = witnesses.first() else { return History::Current { overrules: ids(&overruled) } };
    if is_planted(PlantedBug::AnyWitnessWins) {
        return History::Superseded(first.why.clone());
    }

    let working = members.iter().find(|leader| works_without(me, leader, members, &witnesses));
    let voting_witnesses = witnesses.iter().filter(|it| it.is_voter).count();
    let continues = match me.leader.filter(|_| me.stance.state == State::Serving) {
        Some(leader) if ids(&witnesses).contains(&leader) => false,
        Some(leader) if working.is_some_and(|it| it.member == leader) => false,
        Some(leader) => followers(leader, members).max(me.majority()) > voting_witnesses,
        None => working.is_none() && voting_witnesses == 0 && is_quorum_rolled_back(me, members),
    };
    match (continues, working) {
        (true, _) => History::Current { overrules: &ids(&overruled) | &ids(&witnesses) },
        (false, Some(_)) => History::Superseded(first.why.clone()),
        (false, None) => History::Forked(Fence { is_left_behind: false, witnesses }),
    }
}

/// The members whose logs prove that the cluster continues without entries that this node has applied, or is about to.
fn quorum_with_other_history(me: &Report, members: &[&Report]) -> Option<Vec<Witness>> {
    // A member that this node knows to be a copy starts no history while this node objects.
    let differs = |it: &&Report| it.overlap != Overlap::SameHistory && objection(me, it).is_none();
    let others: Vec<&Report> = members.iter().copied().filter(differs).collect();
    let has_continued = others.iter().any(|it| it.overlap == Overlap::Contradicts && it.leader.is_some());

    // Each quorum has every committed entry, but the voters of a change that is not applied yet may be none.
    let voters = others.iter().filter(|it| me.voters.contains(&it.member)).count();
    let may_continue = me.is_membership_committed && voters >= me.majority();

    let is_left_behind = (has_continued || may_continue) && me.leader.is_none();
    let explain = |it: &&Report| {
        let why = format!(
            "{} lacks log entries that {} has applied: the directories of a majority were put back to older ones",
            it.name, me.name
        );
        witness(it, why)
    };
    (is_left_behind && !is_planted(PlantedBug::LogsIgnored)).then(|| others.iter().map(explain).collect())
}

/// The proof that `suspect` runs on an older copy of its directory, if `witness` has one.
pub(crate) fn objection(witness: &Report, suspect: &Report) -> Option<String> {
    let known = witness.boots.get(&suspect.member)?;
    let boot = suspect.boots.get(&suspect.member)?;
    // The suspect may have restarted since its report.
    if known.run == boot.run || known.has_ancestor(boot.run) {
        return None;
    }

    let name = &witness.name;
    let starts = known.run.starts;
    if !boot.descends_from(known.run) {
        return Some(format!(
            "{name} knows of a start of {} that its data directory lacks (number {starts}): this directory is a copy, or was put back to an older one",
            suspect.name
        ));
    }
    (boot.has_lost_entries_of(known) && !is_planted(PlantedBug::AppliedIgnored)).then(|| {
        format!(
            "the log of {} ends at entry {}, but it acknowledged entry {} to {name}: this directory is a copy that was made while the node ran, or its disk lost synced data",
            suspect.name, boot.log_end.unwrap_or_default(), known.applied
        )
    })
}

/// Whether a member that this node takes for a copy has not decided yet, and may be serving.
pub(crate) fn has_unfenced_copy(me: &Report, members: &[&Report]) -> bool {
    members.iter().any(|it| !it.is_fenced() && objection(me, it).is_some())
}

/// The members that take this node for a copy. A witness stays one when it is down, or has forgotten its proof.
fn witnesses(
    me: &Report,
    members: &[&Report],
    fence: Option<&Fence>,
    refusals: &BTreeMap<MemberId, String>,
) -> Vec<Witness> {
    let mut all: BTreeMap<u64, Witness> = BTreeMap::new();
    for (id, why) in refusals {
        let name = me.members.get(id).map_or_else(|| id.to_string(), ToString::to_string);
        all.insert(id.0, Witness { member: id.0, name, is_voter: me.voters.contains(id), why: why.clone() });
    }
    all.extend(fence.iter().flat_map(|fence| &fence.witnesses).map(|it| (it.member, it.clone())));

    for member in members {
        let known = all.get(&member.member.0).map(|it| it.why.clone());
        let proof = known.or_else(|| objection(member, me)).or_else(|| has_outgrown(member, me));
        if let Some(why) = proof.or_else(|| blocks_election(member, me, members)) {
            all.insert(member.member.0, witness(member, why));
        }
    }
    all.into_values().collect()
}

/// Nothing is committed without a sole voter. So if it lacks a committed entry, it is a copy from before its
/// cluster grew.
fn has_outgrown(member: &Report, me: &Report) -> Option<String> {
    let last = me.contents.last.map_or(0, |last| last.index);
    (me.is_voter() && me.voters.len() == 1 && member.contents.applied > last).then(|| {
        format!(
            "{} has log entries that {} lacks, although it was the only voter: this directory is a copy, or was put back to an older one",
            member.name, me.name
        )
    })
}

/// Two voters with different histories must not elect each other. While neither has a quorum, the one that has
/// applied less stays out.
fn blocks_election(member: &Report, me: &Report, members: &[&Report]) -> Option<String> {
    let is_ahead = (member.contents.applied, member.member) > (me.contents.applied, me.member);
    let is_healthy = |it: &&&Report| it.is_voter() && !it.is_fenced() && objection(me, it).is_none();
    let allies = members.iter().filter(is_healthy).filter(|it| it.overlap != Overlap::Contradicts).count();
    // A member that this node knows to be a copy is fenced by that objection, however much it has applied.
    let is_rival = member.is_voter() && objection(me, member).is_none();
    let is_blocked = member.overlap == Overlap::Contradicts && is_rival && is_ahead;
    (is_blocked && me.leader.is_none() && allies + 1 < me.majority() && !is_planted(PlantedBug::LogsIgnored))
        .then(|| {
            format!(
                "{} has applied other log entries than {}: a directory was put back to an older one",
                member.name, me.name
            )
        })
}

fn witness(member: &Report, why: String) -> Witness {
    Witness { member: member.member.0, name: member.name.to_string(), is_voter: member.is_voter(), why }
}

fn ids(witnesses: &[Witness]) -> BTreeSet<MemberId> {
    witnesses.iter().map(|it| MemberId(it.member)).collect()
}

/// Whether a quorum has already continued against this witness.
fn is_overruled(witness: &Witness, me: &Report, members: &[&Report]) -> bool {
    let id = MemberId(witness.member);
    let is_left_behind = members.iter().any(|it| it.member == id && it.stance.state == State::LeftBehind);
    is_left_behind || members.iter().chain([&me]).any(|it| it.stance.overrules.contains(&id))
}

/// The voters among `members` that name this leader.
fn followers(leader: MemberId, members: &[&Report]) -> usize {
    members.iter().filter(|it| it.is_voter() && it.leader == Some(leader)).count()
}

/// Whether `leader` has a quorum without this node, in the history of its witnesses.
fn works_without(me: &Report, leader: &Report, members: &[&Report], witnesses: &[Witness]) -> bool {
    if !leader.leads() || followers(leader.member, members) < leader.majority() {
        return false;
    }
    // A witness from another branch may hear a leader, but does not take its entries.
    let term = |node: &Report| node.contents.last.map(|last| last.term);
    let replicates = |it: &&&Report| it.is_voter() && it.leader == leader.leader && term(it) == term(leader);
    let has_witness = members.iter().filter(replicates).any(|it| ids(witnesses).contains(&it.member));

    // A node that is fenced has no part in that quorum, whoever has fenced it.
    has_witness || me.is_fenced()
}

/// Whether this node and other voters that are known to be rolled back are a quorum.
fn is_quorum_rolled_back(me: &Report, members: &[&Report]) -> bool {
    let rolled_back = members.iter().filter(|it| it.stance.state == State::RolledBack).chain([&me]);
    rolled_back.filter(|it| me.voters.contains(&it.member)).count() >= me.majority()
}

fn has_removed(leader: &Report, me: &Report) -> bool {
    // A leader on a copy from before this node joined does not list it either.
    let is_newer = leader.membership_index >= me.membership_index;
    leader.leads()
        && leader.is_membership_committed
        && !leader.members.contains_key(&me.member)
        && is_newer
        && objection(me, leader).is_none()
}
