//! Runs a few histories of each kind. The command line can run any number.
//!
//! Without optimisation a history takes ten times as long. So most of these tests are ignored there, and
//! `just sim-test` runs all of them in an optimised build.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bellwether_base::env::planted::Bug;
use bellwether_sim::drills;
use bellwether_sim::history::{self, Report};
use bellwether_sim::placement;
use bellwether_sim::plan::{self, BootstrapFault, Plan};
use clap::ValueEnum;

/// The simulated time of a campaign's faults. It has about fifteen faults.
const CAMPAIGN: Duration = Duration::from_secs(20);
/// Enough seeds for every kind of fault, although distant nodes spend half of a campaign on their bootstrap.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=64;
/// The seeds among which one must reveal a planted bug.
const DRILL_SEEDS: std::ops::RangeInclusive<u64> = 1..=20;

#[track_caller]
fn pass(plan: Plan) -> Report {
    let report = history::run(plan, None);
    println!("{report}");
    assert!(report.failures.is_empty(), "{report}");
    report
}

/// The number of faults of each kind, over all reports.
fn fired(reports: &[Report]) -> BTreeMap<&'static str, u64> {
    let mut sum = BTreeMap::new();
    for (kind, times) in reports.iter().flat_map(|report| &report.fired) {
        *sum.entry(*kind).or_default() += times;
    }
    sum
}

/// The first outage whose nodes are as far apart as they may be.
fn far_outage() -> Plan {
    let is_far = |plan: &Plan| plan.environment.round_trip() >= Duration::from_millis(299);
    (1..).map(plan::outage).find(is_far).expect("a tenth of the seeds")
}

#[test]
fn some_histories_pass() {
    let campaigns = (1..=2).map(|seed| plan::campaign(seed, CAMPAIGN));
    let plans = campaigns.chain([plan::bootstrap(1, BootstrapFault::Kill), far_outage()]);

    // A history runs on one thread.
    let threads: Vec<_> = plans.map(|plan| std::thread::spawn(|| pass(plan).files)).collect();
    check_page(&threads.into_iter().flat_map(|thread| thread.join().expect("it passes")).collect());
}

/// The table in `docs/internals/format.md` has every file that nodes make. There, `*` stands for any text.
fn check_page(files: &BTreeSet<String>) {
    let page = include_str!("../../../docs/internals/format.md");
    let (_, table) = page.split_once("## Directory\n\n").expect("the table of all files");
    let cells = table.lines().take_while(|line| !line.is_empty()).filter_map(|row| row.split('|').nth(1));
    let known: Vec<&str> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    let is_known = |file: &str| {
        known.iter().any(|name| match name.split_once('*') {
            Some((start, end)) => file.starts_with(start) && file.ends_with(end),
            None => *name == file,
        })
    };
    let missing: Vec<&String> = files.iter().filter(|file| !is_known(file)).collect();
    assert!(missing.is_empty(), "docs/internals/format.md lacks {missing:?}");
    assert!(files.contains("state.redb"), "no node created its database: {files:?}");
}

/// A seed gives the same history even on a machine that is several times slower, because nothing may depend on
/// real time.
#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes: .ci/full simulation")]
fn one_seed_is_one_history() {
    for seed in [1, 11] {
        let once = pass(plan::campaign(seed, CAMPAIGN));
        let again = pass(Plan { waste: Duration::from_micros(200), ..plan::campaign(seed, CAMPAIGN) });
        assert_eq!(once.fingerprint, again.fingerprint, "{}", once.reproduce());
        let other = pass(plan::campaign(seed + 100, CAMPAIGN));
        assert_ne!(once.fingerprint.hash, other.fingerprint.hash, "the seed must matter");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes: .ci/full simulation")]
fn random_faults_leave_a_linearizable_history_and_a_whole_cluster() {
    let reports: Vec<Report> = SEEDS.map(|seed| pass(plan::campaign(seed, CAMPAIGN))).collect();
    let fired = fired(&reports);
    for kind in [
        "partition",
        "cut",
        "mute",
        "deaf",
        "hold",
        "spoil",
        "message lost",
        "message doubled",
        "message overtaken",
        "message delayed",
        "heal",
        "pause",
        "suspend",
        "crash",
        "wipe",
        "power cut at a step",
        "stop",
        "restart",
        "skew",
        "upgrade",
        "member added",
        "member removed",
        "join interrupted",
        "permission revoked",
        "compaction",
        "compaction for memory",
        "database rotted",
        "other file rotted",
        "read failed",
        "directory deleted",
        "rolled back",
        "cloned",
        "supervisor",
        "moved aside",
    ]
    .into_iter()
    .chain(bellwether_testkit::coordination::KINDS)
    {
        assert!(fired.get(kind).is_some_and(|times| *times > 0), "no {kind} was ever injected: {fired:?}");
    }
    for nodes in [3, 5] {
        assert!(reports.iter().any(|report| report.nodes == nodes), "no cluster had {nodes} nodes");
    }
    let lost: u64 = reports.iter().map(|report| report.disk.lost_writes).sum();
    let torn: u64 = reports.iter().map(|report| report.disk.torn_writes).sum();
    assert!(lost > 0 && torn > 0, "the crashes cost nothing: {lost} writes lost, {torn} torn");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes: .ci/full simulation")]
fn the_first_rank_leads_and_is_replaced_in_time_on_any_network() {
    let round_trips: Vec<Duration> =
        (1..=60).map(|seed| pass(plan::outage(seed)).environment.round_trip()).collect();
    for range_ms in [0..1, 1..10, 10..100, 100..301] {
        assert!(round_trips.iter().any(|it| range_ms.contains(&it.as_millis())), "none in {range_ms:?} ms");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes: .ci/full simulation")]
fn the_leadership_settles_where_it_serves_best() {
    let plans = || (1..).map(placement::plan);
    let must_move_by_rtt = |plan: &Plan| {
        let is_calm =
            plan.faults.iter().all(|(_, fault)| matches!(fault, plan::Fault::Heal | plan::Fault::Restart));
        is_calm && plan.priorities.is_empty() && placement::is_clearly_better(plan, 1, 0)
    };
    let far_first = plans().find(must_move_by_rtt).expect("some seed");
    plans().take(24).chain([far_first.clone()]).for_each(|plan| drop(pass(plan)));

    // The counter-test.
    let failures = history::run(Plan { ignores_rtt: true, ..far_first }, None).failures;
    assert!(failures.iter().any(|why| why.starts_with("n1 leads instead of")), "{failures:?}");
}

/// The counter-test: without durable syncs, the same histories must not pass.
#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes: .ci/full simulation")]
fn disks_that_lie_are_noticed() {
    let noticed = (1..=10).any(|seed| {
        let report = history::run(plan::lying_campaign(seed, CAMPAIGN), None);
        !report.failures.is_empty()
    });
    assert!(noticed, "lost writes went unnoticed");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes: .ci/full simulation")]
fn a_disrupted_bootstrap_ends_in_one_cluster() {
    for &kind in BootstrapFault::value_variants() {
        let reports: Vec<Report> = (1..=6).map(|seed| pass(plan::bootstrap(seed, kind))).collect();
        let fired = fired(&reports);
        let expected = match kind {
            BootstrapFault::Order => continue,
            BootstrapFault::Kill => "crash",
            BootstrapFault::Wipe
            | BootstrapFault::Storm
            | BootstrapFault::LateFollower
            | BootstrapFault::LateLeader => "wipe",
        };
        assert!(fired.get(expected).is_some_and(|times| *times > 0), "no {expected}: {fired:?}");
    }
}

/// Testing every step of the disk would take minutes, which the command line can do.
#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes: .ci/full simulation")]
fn the_power_may_fail_at_any_step_of_the_bootstrap() {
    for (seed, after) in (0..40).step_by(4).enumerate() {
        let wipe = seed % 2 == 1;
        let report = pass(plan::bootstrap_power_cut(seed as u64, seed % plan::NODES, after, wipe));
        assert_eq!(report.fired.get("power cut at a step"), Some(&1), "{}", report.reproduce());
    }
}

/// Tests the checks themselves: every planted bug fails with some seed, and that seed passes without the bug.
#[test]
#[cfg_attr(debug_assertions, ignore = "takes minutes: .ci/full simulation")]
fn every_planted_bug_is_noticed() {
    let missed: Vec<String> = Bug::value_variants()
        .iter()
        .filter_map(|bug| match drills::is_noticed(*bug, DRILL_SEEDS) {
            Ok(report) => {
                println!("{bug:?}, seed {}: {}", report.seed, report.failures[0]);
                None
            }
            Err(why) => Some(why),
        })
        .collect();
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}
