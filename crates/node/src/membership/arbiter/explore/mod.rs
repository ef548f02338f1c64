//! Takes three voters and a learner through every short sequence of an operator's actions.
//!
//! After each action the nodes settle, the rules of `docs/reference/guarantees.md` are checked, and every leader
//! acknowledges a write. Then an operator follows the advice, once for each choice that it offers, and must end with
//! one working cluster. `model` has the nodes, and `neighbour` adds a second cluster.

mod consensus;
mod model;
mod neighbour;

use std::collections::BTreeSet;

use bellwether_doctor::{Conflict, Side};

use self::model::{Change, Directory, NODES, Settings, Site, node_of};
use super::State;
use super::planted::{PLANTED, PlantedBug};

const VOTERS: &[usize] = &[0, 1, 2];
const LEARNER: usize = 3;
/// More steps than any advice needs: one for each conflict, a recovery, and the return of each node.
const MAX_ADVICE: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Snapshot {
    /// Of all nodes, while they were stopped.
    Cold,
    /// Of one stopped node after the other.
    Staggered,
    /// Of running nodes, which have not restarted since.
    Live,
    /// Of one running node after the other, none of which had recorded how far the others were.
    Sequential,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OperatorAction {
    /// Stops these nodes, or starts them if the first one is stopped.
    Switch(&'static [usize]),
    Restart(&'static [usize]),
    Wipe(&'static [usize]),
    Restore(&'static [usize]),
    RestoreOtherBackup(&'static [usize]),
    Recover(&'static [usize]),
    RollBack(Snapshot, &'static [usize]),
    Configure(Settings, &'static [usize]),
    /// Removes these members, and stops their nodes.
    ScaleDown(&'static [usize]),
}

const ACTIONS: [OperatorAction; 28] = [
    OperatorAction::Switch(&[0]),
    OperatorAction::Switch(&[2]),
    OperatorAction::Switch(&[LEARNER]),
    OperatorAction::Switch(&[1, 2]),
    OperatorAction::Switch(&[1, 2, LEARNER]),
    OperatorAction::Restart(&[0, 1, 2, LEARNER]),
    OperatorAction::Wipe(&[0]),
    OperatorAction::Wipe(&[1]),
    OperatorAction::Wipe(VOTERS),
    OperatorAction::Restore(&[0]),
    OperatorAction::Restore(VOTERS),
    OperatorAction::RestoreOtherBackup(&[1]),
    OperatorAction::Recover(&[0]),
    OperatorAction::Recover(&[LEARNER]),
    OperatorAction::RollBack(Snapshot::Cold, &[0]),
    OperatorAction::RollBack(Snapshot::Cold, &[0, 1]),
    OperatorAction::RollBack(Snapshot::Cold, VOTERS),
    OperatorAction::RollBack(Snapshot::Staggered, VOTERS),
    OperatorAction::RollBack(Snapshot::Live, &[0]),
    OperatorAction::RollBack(Snapshot::Live, &[1]),
    OperatorAction::RollBack(Snapshot::Live, VOTERS),
    OperatorAction::RollBack(Snapshot::Sequential, &[0, 1, 2, LEARNER]),
    OperatorAction::Configure(Settings::Alone, &[0]),
    OperatorAction::Configure(Settings::Peers, VOTERS),
    OperatorAction::Configure(Settings::Join(0), &[1]),
    OperatorAction::Configure(Settings::Join(1), &[0]),
    OperatorAction::ScaleDown(&[2]),
    OperatorAction::ScaleDown(&[1, 2, LEARNER]),
];

impl OperatorAction {
    fn nodes(self) -> &'static [usize] {
        match self {
            OperatorAction::Switch(nodes)
            | OperatorAction::Restart(nodes)
            | OperatorAction::Wipe(nodes)
            | OperatorAction::Restore(nodes)
            | OperatorAction::RestoreOtherBackup(nodes)
            | OperatorAction::Recover(nodes)
            | OperatorAction::RollBack(_, nodes)
            | OperatorAction::Configure(_, nodes)
            | OperatorAction::ScaleDown(nodes) => nodes,
        }
    }
}

/// The snapshots and backups that the operator has kept.
struct Archive {
    snapshots: Vec<(Snapshot, Vec<Directory>)>,
    backups: [Vec<u64>; 2],
}

type Verdict = Result<(), String>;

fn write(site: &mut Site) {
    for leader in site.leaders() {
        let write = site.next();
        site.append(leader, Change::Write(write));
    }
    site.replicate();
}

fn restart(site: &mut Site, nodes: &[usize]) {
    nodes.iter().for_each(|node| site.machines[*node].process = None);
    site.run_until_stable();
    write(site);
}

/// A cluster with a past, in which the snapshots and backups were made.
fn set_up(settings: [Settings; NODES]) -> (Site, Archive) {
    let mut site = Site::new(settings);
    for node in 0..NODES {
        site.machines[node].is_on = true;
        restart(&mut site, &[]);
    }
    let directories =
        |site: &Site| site.machines.iter().map(|machine| machine.dir.clone()).collect::<Vec<_>>();
    let older_backup = site.machines[0].dir.writes();

    let cold = directories(&site);
    restart(&mut site, &[0, 1, 2, LEARNER]);
    let mut staggered = Vec::new();
    for node in 0..NODES {
        staggered.push(site.machines[node].dir.clone());
        restart(&mut site, &[node]);
    }
    let mut sequential = Vec::new();
    for node in 0..NODES {
        let mut dir = site.machines[node].dir.clone();
        dir.boots.values_mut().for_each(|boot| boot.applied = 0);
        sequential.push(dir);
        write(&mut site);
    }
    let live = directories(&site);
    let backup = site.machines[0].dir.writes();
    write(&mut site);

    assert!(is_one_cluster(&site), "{settings:?} makes no cluster");
    let snapshots = vec![
        (Snapshot::Cold, cold),
        (Snapshot::Staggered, staggered),
        (Snapshot::Live, live),
        (Snapshot::Sequential, sequential),
    ];
    (site, Archive { snapshots, backups: [backup, older_backup] })
}

fn perform(site: &mut Site, archive: &Archive, act: OperatorAction) {
    let is_on = site.machines[act.nodes()[0]].is_on;
    for node in act.nodes().iter().copied() {
        match act {
            OperatorAction::Switch(_) => site.machines[node].is_on = !is_on,
            OperatorAction::Restart(_) => {}
            OperatorAction::Wipe(_) => site.machines[node].dir = Directory::default(),
            OperatorAction::Restore(_) => site.machines[node].dir = site.restored(node, &archive.backups[0]),
            OperatorAction::RestoreOtherBackup(_) => {
                site.machines[node].dir = site.restored(node, &archive.backups[1])
            }
            OperatorAction::Recover(_) => {
                site.machines[node].dir = site.restored(node, &site.machines[node].dir.writes())
            }
            OperatorAction::RollBack(kind, _) => {
                let (_, snapshot) =
                    archive.snapshots.iter().find(|(taken, _)| *taken == kind).expect("it was taken");
                site.machines[node].dir = snapshot[node].clone();
            }
            OperatorAction::Configure(settings, _) => site.machines[node].settings = settings,
            OperatorAction::ScaleDown(_) => {
                remove(site, node);
                site.machines[node].is_on = false;
            }
        }
        site.machines[node].process = None;
    }
}

fn remove(site: &mut Site, node: usize) {
    let Some(leader) = site.acknowledges(node) else { return };
    let mut members = site.machines[leader].dir.members().to_vec();
    members.retain(|member| member.node != node);
    if members.iter().any(|member| member.is_voter) {
        site.append(leader, Change::Members(members));
        site.run_until_stable();
    }
}

fn is_one_cluster(site: &Site) -> bool {
    let is_healthy = |node: usize| {
        let has_no_conflict = site.machines[node].process.as_ref().is_some_and(|it| it.conflict.is_none());
        has_no_conflict && site.acknowledges(node).is_some()
    };
    site.leaders().len() == 1 && (0..NODES).all(is_healthy)
}

/// Whether the settings or the members of one node name the other.
fn names(site: &Site, node: usize, other: usize) -> bool {
    site.peers(node).contains(&other) || site.machines[node].dir.members().iter().any(|it| it.node == other)
}

/// Whether one node, and all that it names, are at the addresses of the other's members.
fn stands_in(site: &Site, node: usize, other: usize) -> bool {
    let mut own = site.nodes().filter(|it| *it == node || names(site, node, *it));
    own.all(|at| site.machines[other].dir.members().iter().any(|it| it.node == at))
}

/// The rules that hold in every settled state.
fn check_state(site: &Site) -> Verdict {
    site.violation.clone().map_or(Ok(()), Err)?;
    if let Some(node) = (0..NODES).find(|node| site.machines[*node].dir.is_in_alarm) {
        return Err(format!("n{node} follows a leader of another history"));
    }
    for (a, b) in (0..NODES).flat_map(|a| (0..NODES).map(move |b| (a, b))) {
        let Some(leader) = site.acknowledges(a) else { continue };
        let are_one = [(a, b), (b, a)].into_iter().all(|(x, y)| names(site, x, y) || stands_in(site, x, y));
        if are_one && site.acknowledges(b).is_some_and(|other| other != leader) {
            return Err(format!("n{a} and n{b} acknowledge writes in two histories"));
        }

        let (own, other) = (&site.machines[leader].dir, &site.machines[b].dir);
        let is_stranger = site.state(b).is_some() && other.ids.map(|ids| ids.0) != own.ids.map(|ids| ids.0);
        if are_one && is_stranger && own.writes().is_empty() && !other.writes().is_empty() {
            return Err(format!("the empty cluster of n{a} stands beside the data of n{b}"));
        }
    }
    Ok(())
}

/// The rules that compare the state after an action with the one before it.
fn check_change(before: &Site, after: &Site, act: OperatorAction) -> Verdict {
    let [leader] = before.leaders()[..] else { return Ok(()) };
    let dir = &before.machines[leader].dir;
    let last_write = *dir.writes().last().expect("each leader has written");
    let continues = |leader: &usize| after.machines[*leader].dir.writes().contains(&last_write);

    let voters: Vec<usize> = dir.members().iter().filter(|it| it.is_voter).map(|it| it.node).collect();
    let is_untouched = |node: &&usize| before.acknowledges(**node).is_some() && !act.nodes().contains(node);
    let untouched = voters.iter().filter(is_untouched).count();
    let is_minority = act.nodes().iter().filter(|node| **node != LEARNER).count() < untouched;
    if untouched > voters.len() / 2 && is_minority && !after.leaders().iter().any(continues) {
        return Err("a minority or a learner has stopped a quorum".to_owned());
    }

    if let OperatorAction::RollBack(_, [node]) = act {
        let is_member = after.machines[*node].dir.ids == before.machines[*node].dir.ids;
        let takes_part = after.machines[*node].process.as_ref().is_some_and(|it| it.is_cleared);
        let is_witnessed = is_member && untouched > 0 && before.acknowledges(*node).is_some();
        if is_witnessed && takes_part {
            return Err(format!("n{node} votes, although it has forgotten acknowledgements"));
        }
    }

    // Stopping the winner must not revive a cluster that has yielded to it.
    let is_loser = |node: &usize| {
        let is_own_member = before.machines[*node].dir.members().iter().any(|it| it.node == leader);
        before.state(*node) == Some(State::Held) && is_own_member && before.machines[*node].dir.ids != dir.ids
    };
    let stops = matches!(act, OperatorAction::Switch(nodes) if before.machines[nodes[0]].is_on);
    if stops && after.leaders().iter().filter(|it| !continues(it)).any(is_loser) {
        return Err("an old cluster has revived".to_owned());
    }
    Ok(())
}

/// Does what `doctor` and the logs say. `choice` selects among the sides of the first conflict. Returns their number.
fn follow_advice(mut site: Site, choice: usize) -> Result<usize, String> {
    site.machines.iter_mut().for_each(|machine| machine.is_on = true);
    let mut choices = None;
    for _ in 0..MAX_ADVICE {
        site.run_until_stable();
        check_state(&site)?;
        if is_one_cluster(&site) {
            return Ok(choices.unwrap_or(1));
        }

        let conflicts = site.machines.iter().filter_map(|it| it.process.as_ref()?.conflict.as_ref());
        let conflicts = conflicts.filter(|conflict| !conflict.is_between_neighbours());
        match (
            conflicts.max_by_key(|conflict| conflict.answering()).cloned(),
            site.leaders().first().copied(),
        ) {
            (Some(conflict), _) => {
                let sides: Vec<&Side> = conflict.choices().collect();
                let choice = if choices.is_none() { choice } else { 0 };
                choices.get_or_insert(sides.len());
                match sides.get(choice) {
                    Some(kept) => resolve(&mut site, &conflict, kept)?,
                    None => rejoin_others(&mut site),
                }
            }
            (None, Some(_)) => rejoin_others(&mut site),
            (None, None) => recover(&mut site),
        }
    }
    Err(format!("the advice leads nowhere, after choice {choice}"))
}

fn resolve(site: &mut Site, conflict: &Conflict, kept: &Side) -> Verdict {
    let keep = &kept.nodes[0].node_id;
    let writes: BTreeSet<u64> = site.machines.iter().flat_map(|machine| machine.dir.writes()).collect();
    let chosen = site.machines[node_of(keep)].dir.writes();
    let others = conflict.sides.iter().filter(|side| !side.is_silent && *side != kept);
    for side in [kept].into_iter().filter(|side| !side.is_serving).chain(others) {
        for node in &side.nodes {
            // A node that does not know the kept one refuses, and follows when the command is run again.
            let node = node_of(&node.node_id);
            if let Some(seen) = site.machines[node].process.as_ref().and_then(|it| it.conflict.clone()) {
                let known = seen.translate(kept).filter(|_| kept.has_quorum);
                let _ = site.resolve(node, &seen, known.as_ref().unwrap_or(keep), !kept.has_quorum);
            }
        }
    }
    site.run_until_stable();

    let dirs = site.machines.iter().map(|machine| &machine.dir);
    let on_disk: BTreeSet<u64> = dirs.flat_map(|dir| [dir.writes(), dir.kept.concat()].concat()).collect();
    if !writes.is_subset(&on_disk) {
        return Err("the choice has deleted data".to_owned());
    }
    match site.acknowledges(node_of(keep)).map(|leader| site.machines[leader].dir.writes()) {
        Some(served) if !served.starts_with(&chosen) => Err(format!("the data of {keep} was not kept")),
        _ => Ok(()),
    }
}

/// Nodes that have ended, are in alarm or wait for a cluster that is gone get an empty directory, and join.
fn rejoin_others(site: &mut Site) {
    let size = |leader: &usize| (0..NODES).filter(|node| site.acknowledges(*node) == Some(*leader)).count();
    let Some(leader) = site.leaders().into_iter().max_by_key(size) else { return recover(site) };
    for node in 0..NODES {
        if site.acknowledges(node) != Some(leader) {
            site.machines[node].dir = Directory::default();
            site.machines[node].settings = Settings::Join(leader);
            site.machines[node].process = None;
        }
    }
}

/// Makes a new cluster from the directory with the most data.
fn recover(site: &mut Site) {
    let dirs = site.machines.iter().map(|machine| &machine.dir);
    let writes = dirs.flat_map(|dir| dir.kept.iter().cloned().chain([dir.writes()])).max_by_key(Vec::len);
    for node in 0..NODES {
        site.machines[node].dir = Directory::default();
        site.machines[node].settings = if node == 0 { Settings::Alone } else { Settings::Join(0) };
        site.machines[node].process = None;
    }
    site.machines[0].dir = site.restored(0, &writes.unwrap_or_default());
}

/// Returns the state after an action, unless that breaks a rule.
fn attempt(site: &Site, archive: &Archive, act: OperatorAction) -> Result<Site, String> {
    let mut next = site.clone();
    perform(&mut next, archive, act);
    next.run_until_stable();
    check_state(&next)?;
    check_change(site, &next, act)?;

    write(&mut next);
    let choices = follow_advice(next.clone(), 0)?;
    (1..choices).try_for_each(|choice| follow_advice(next.clone(), choice).map(drop))?;
    Ok(next)
}

/// Returns the number of sequences that it has tried.
fn walk(
    site: &Site,
    archive: &Archive,
    path: &mut Vec<OperatorAction>,
    depth: usize,
) -> Result<usize, String> {
    let mut sequences = 0;
    for act in ACTIONS {
        path.push(act);
        let next = attempt(site, archive, act).map_err(|why| format!("{why}: {path:?}"))?;
        sequences += 1;
        if depth > 1 {
            sequences += walk(&next, archive, path, depth - 1)?;
        }
        path.pop();
    }
    Ok(sequences)
}

const WITH_PEERS: [Settings; NODES] = [Settings::Peers, Settings::Peers, Settings::Peers, Settings::Join(0)];
const GROWN: [Settings; NODES] = [Settings::Alone, Settings::Join(0), Settings::Join(0), Settings::Join(0)];
const PODS: [Settings; NODES] = [Settings::Pod, Settings::Pod, Settings::Pod, Settings::Join(0)];

fn explore(depth: usize) -> Result<usize, String> {
    let mut sequences = 0;
    for settings in [WITH_PEERS, GROWN, PODS] {
        let (site, archive) = set_up(settings);
        let walked = walk(&site, &archive, &mut Vec::new(), depth);
        sequences += walked.map_err(|why| format!("{why}, with {settings:?}"))?;
    }
    Ok(sequences)
}

#[test]
fn any_two_actions_of_an_operator_leave_one_cluster() {
    assert_eq!(explore(2), Ok(3 * (ACTIONS.len() + ACTIONS.len().pow(2))));
}

#[test]
#[ignore = "long: .ci/full long"]
fn any_three_actions_of_an_operator_leave_one_cluster() {
    assert_eq!(explore(3), Ok(3 * (ACTIONS.len() + ACTIONS.len().pow(2) + ACTIONS.len().pow(3))));
}

#[test]
fn every_planted_bug_of_the_arbiter_is_detected() {
    use OperatorAction::{Configure, Recover, Restore, RollBack, Switch, Wipe};
    const OTHERS: OperatorAction = Switch(&[1, 2, LEARNER]);
    const AROUND: OperatorAction = Switch(&[0, 2, LEARNER]);
    const REPLICA: OperatorAction = Switch(&[LEARNER]);
    let tie = [Wipe(VOTERS), Recover(&[LEARNER]), RollBack(Snapshot::Cold, &[0])];

    for (bug, settings, acts, says) in [
        (PlantedBug::TieIgnored, WITH_PEERS, &tie[..], "two histories"),
        (
            PlantedBug::WinnerDoesNotWait,
            WITH_PEERS,
            &[AROUND, Configure(Settings::Alone, &[1]), Wipe(&[1]), AROUND],
            "before its rival has stopped",
        ),
        (PlantedBug::YieldForgotten, GROWN, &[OTHERS, Restore(&[0]), OTHERS, Switch(&[0])], "revived"),
        (PlantedBug::CallersIgnored, GROWN, &[Wipe(&[0])], "two histories"),
        (PlantedBug::EmptinessIgnored, WITH_PEERS, &[Wipe(VOTERS), Switch(&[0])], "stands beside the data"),
        (
            PlantedBug::AnyWitnessWins,
            WITH_PEERS,
            &[REPLICA, RollBack(Snapshot::Cold, VOTERS), REPLICA],
            "stopped a quorum",
        ),
        (
            PlantedBug::AppliedIgnored,
            WITH_PEERS,
            &[Switch(&[0]), RollBack(Snapshot::Live, &[1])],
            "forgotten acknowledgements",
        ),
        (
            PlantedBug::LogsIgnored,
            WITH_PEERS,
            &[RollBack(Snapshot::Sequential, &[0, 1, 2, LEARNER])],
            "another history",
        ),
    ] {
        let (site, archive) = set_up(settings);
        let run = || acts.iter().try_fold(site.clone(), |site, act| attempt(&site, &archive, *act)).map(drop);
        assert_eq!(run(), Ok(()), "without {bug:?}");

        PLANTED.set(Some(bug));
        let found = run();
        PLANTED.set(None);
        assert!(found.as_ref().is_err_and(|why| why.contains(says)), "{bug:?}: {found:?}");
    }
}
