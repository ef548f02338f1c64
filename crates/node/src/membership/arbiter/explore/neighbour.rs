//! A second cluster with the same names takes over the address of a node that is down.
//!
//! Each sequence of actions runs three times: with both clusters, and with each of them alone. A cluster must have the
//! same serving nodes, members and keys as it has alone.

use bellwether_base::proto::data::{Rival, Yield};

use super::model::{Directory, Machine, NODES, Settings, Site};
use super::{
    Archive, GROWN, OperatorAction, PLANTED, PODS, PlantedBug, Verdict, WITH_PEERS, perform, remove, set_up,
    write,
};

/// The machines of both clusters. The last one of `second` was a member of `first`.
#[derive(Clone, Copy, Debug)]
struct Layout {
    first: &'static [usize; 3],
    second: &'static [usize; 3],
}

const LAYOUTS: [Layout; 2] =
    [Layout { first: &[0, 1, 3], second: &[4, 5, 2] }, Layout { first: &[1, 2, 3], second: &[5, 6, 0] }];

#[derive(Clone, Copy, Debug)]
enum Origin {
    New,
    Grown,
    RestoredEverywhere,
    RestoredAndGrown,
}

/// The sites with both clusters, with the first one alone, and with the second one alone.
type Sites = [Site; 3];

/// The second cluster is not started yet.
fn prepare(
    settings: [Settings; NODES],
    layout: Layout,
    origin: Origin,
    is_removed: bool,
) -> (Sites, Archive) {
    let (mut site, archive) = set_up(settings);
    let [founder, _, taken] = *layout.second;
    if is_removed {
        remove(&mut site, taken);
    }

    let unused =
        Machine { dir: Directory::default(), settings: Settings::Alone, is_on: false, process: None };
    site.machines.resize(NODES + 3, unused.clone());
    for node in *layout.second {
        let settings = match origin {
            Origin::New | Origin::RestoredEverywhere => Settings::PeersOf(*layout.second),
            _ if node == founder => Settings::Alone,
            _ => Settings::Join(founder),
        };
        site.machines[node] = Machine { settings, ..unused.clone() };
        if matches!(
            (origin, node == founder),
            (Origin::RestoredEverywhere, _) | (Origin::RestoredAndGrown, true)
        ) {
            site.machines[node].dir = site.restored(node, &archive.backups[0]);
        }
    }

    let mut second = site.clone();
    layout.first.iter().for_each(|node| second.machines[*node] = unused.clone());
    ([site.clone(), site, second], archive)
}

fn actions(site: &Site, Layout { first, second }: Layout) -> Vec<OperatorAction> {
    use OperatorAction::{Restart, Switch, Wipe};
    let mut actions = vec![
        Switch(second),
        Switch(&second[2..]),
        Switch(&second[..2]),
        Restart(second),
        Wipe(&second[2..]),
        Switch(first),
        Switch(&first[..1]),
        Restart(first),
    ];
    // An empty node whose own settings tell it to join whatever is at that address does so.
    let settings = site.machines[first[1]].settings;
    if settings != Settings::Join(second[2]) && settings != Settings::Pod {
        actions.push(Wipe(&first[1..2]));
    }
    actions
}

/// For each node: whether it serves, its members, the number of its keys, and whether it has exited.
fn outcome(site: &Site, nodes: &[usize; 3]) -> [(bool, Vec<usize>, usize, bool); 3] {
    nodes.map(|node| {
        let dir = &site.machines[node].dir;
        let mut members = Vec::from_iter(dir.members().iter().map(|it| it.node));
        members.sort_unstable();
        (site.acknowledges(node).is_some(), members, dir.writes().len(), dir.has_ended)
    })
}

fn check([both, first, second]: &Sites, layout: Layout) -> Verdict {
    both.violation.clone().map_or(Ok(()), Err)?;
    for (alone, nodes) in [(first, layout.first), (second, layout.second)] {
        let (found, expected) = (outcome(both, nodes), outcome(alone, nodes));
        if found != expected {
            return Err(format!("a neighbour has changed {nodes:?} from {expected:?} to {found:?}"));
        }
    }

    let pair = [layout.first[0], layout.second[2]];
    let must_warn = super::names(both, pair[0], pair[1]) && pair.iter().all(|it| both.state(*it).is_some());
    let warns = |node: &usize| both.machines[*node].process.as_ref().is_some_and(|it| it.conflict.is_some());
    if must_warn && !pair.iter().all(warns) { Err(format!("{pair:?} do not both warn")) } else { Ok(()) }
}

fn walk(sites: &Sites, archive: &Archive, layout: Layout, depth: usize) -> Verdict {
    for act in actions(&sites[0], layout) {
        let mut next = sites.clone();
        let alone = if layout.first.contains(&act.nodes()[0]) { 1 } else { 2 };
        for (index, site) in next.iter_mut().enumerate() {
            if [0, alone].contains(&index) {
                perform(site, archive, act);
            }
            site.run_until_stable();
            write(site);
        }

        let walked = check(&next, layout)
            .and_then(|()| if depth > 1 { walk(&next, archive, layout, depth - 1) } else { Ok(()) });
        walked.map_err(|why| format!("{act:?}, {why}"))?;
    }
    Ok(())
}

fn explore(depth: usize) -> Verdict {
    for settings in [WITH_PEERS, GROWN, PODS] {
        for origin in [Origin::New, Origin::Grown, Origin::RestoredEverywhere, Origin::RestoredAndGrown] {
            for (layout, is_removed) in LAYOUTS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
                let (sites, archive) = prepare(settings, layout, origin, is_removed);
                let walked = walk(&sites, &archive, layout, depth);
                walked.map_err(|why| {
                    format!("{why}, with {settings:?}, {origin:?}, {layout:?}, {is_removed}")
                })?;
            }
        }
    }
    Ok(())
}

#[test]
fn a_neighbour_changes_nothing_in_two_actions() {
    assert_eq!(explore(2), Ok(()));
}

#[test]
#[ignore = "long: .ci/full long"]
fn a_neighbour_changes_nothing_in_three_actions() {
    assert_eq!(explore(3), Ok(()));
}

#[test]
fn a_neighbour_that_does_harm_is_detected() {
    for bug in [PlantedBug::OneSideSuffices, PlantedBug::CallerBeatsSettings] {
        PLANTED.set(Some(bug));
        let found = explore(2);
        PLANTED.set(None);
        assert!(
            found.as_ref().is_err_and(|why| why.contains("a neighbour has changed")),
            "{bug:?}: {found:?}"
        );
    }
}

#[test]
fn a_yield_of_0_5_0_stands_only_if_its_winner_confirms_it() {
    for (is_rival, is_running) in [(false, false), (false, true), (true, true)] {
        let layout = LAYOUTS[0];
        let ([mut site, ..], _) = prepare(WITH_PEERS, layout, Origin::RestoredEverywhere, false);
        site.machines[2].is_on = is_running;
        if is_rival {
            site.machines[2].settings = Settings::Peers;
        }

        let (cluster, _) = site.machines[2].dir.ids.expect("it is restored");
        let nodes = vec![Rival { name: "n2".to_owned(), url: "u2".to_owned(), called_as: 0 }];
        let record = Yield { cluster: cluster.0, nodes, ..Yield::default() };
        for node in layout.first {
            site.machines[*node].dir.record.yields = Some(record.clone());
            site.machines[*node].process = None;
        }
        site.run_until_stable();
        assert_eq!(site.acknowledges(0).is_none(), is_rival, "{is_running}");
        assert_eq!(site.machines[0].dir.record.yields.is_some(), is_rival);
    }
}

/// The founder of the second cluster has no `PEERS`, and is at the address of the first one's.
const IN_PLACE: Layout = Layout { first: &[1, 2, 3], second: &[0, 5, 6] };

fn in_place(is_removed: bool) -> (Site, Archive) {
    let ([mut site, ..], archive) = prepare(GROWN, LAYOUTS[1], Origin::Grown, is_removed);
    site.machines[0].dir = site.restored(0, &archive.backups[0]);
    for node in *IN_PLACE.second {
        site.machines[node].settings = if node == 0 { Settings::Alone } else { Settings::Join(0) };
    }
    (site, archive)
}

#[test]
fn an_old_cluster_stays_out_when_the_restored_one_grows_and_is_upgraded() {
    use OperatorAction::{Configure, Restart, Switch};
    let (mut site, archive) = in_place(false);
    let Layout { first, second } = IN_PLACE;
    let settings = Configure(Settings::PeersOf(*second), &[0]);
    for act in [Switch(first), Switch(&[0]), Switch(first), Switch(&[5, 6]), Restart(first), settings] {
        if act == Restart(first) {
            let records = site.machines.iter_mut().flat_map(|it| &mut it.dir.record.yields);
            records.for_each(|as_in_0_5_0| (as_in_0_5_0.is_mutual, as_in_0_5_0.stood_in) = (false, false));
        }
        perform(&mut site, &archive, act);
        site.run_until_stable();
        write(&mut site);
        assert_eq!(site.acknowledges(1), None, "after {act:?}");
    }
    assert!(second.iter().all(|node| site.acknowledges(*node).is_some()));
}

#[test]
fn an_old_join_list_draws_in_no_restore_of_the_same_backup() {
    let (mut site, _) = in_place(true);
    let Directory { backup, ids, .. } = site.machines[0].dir;
    IN_PLACE.first.iter().for_each(|node| site.machines[*node].dir.backup = backup);
    site.machines[0].is_on = true;
    site.run_until_stable();
    assert!(site.machines[0].dir.ids == ids && site.acknowledges(1).is_some());
}
