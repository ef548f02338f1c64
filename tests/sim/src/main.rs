//! `sim`: runs histories, and repeats a history that has failed.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use bellwether_base::env::planted::Bug;
use bellwether_sim::drills;
use bellwether_sim::history::{self, Report};
use bellwether_sim::placement;
use bellwether_sim::plan::{self, BootstrapFault, Plan};
use clap::{Parser, Subcommand, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};

/// Runs real nodes under simulated time, network and disk
#[derive(Parser)]
struct Arguments {
    /// The seed, which decides everything that happens
    #[arg(long, global = true, default_value_t = 1)]
    seed: u64,
    /// The number of histories, with this seed and the next ones
    #[arg(long, global = true, default_value_t = 1)]
    histories: u64,
    /// The simulated seconds in which a campaign has faults
    #[arg(long, global = true, default_value_t = 20)]
    seconds: u64,
    /// Write every event to this file. With several histories, only those of the last one
    #[arg(long, global = true, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Slow each simulated millisecond down by this many real microseconds, which must not change
    /// the trace
    #[arg(long, global = true, default_value_t = 0)]
    waste: u64,
    /// Print only the histories that fail, and a progress bar
    #[arg(long, global = true)]
    quiet: bool,
    #[command(subcommand)]
    scenario: Option<Scenario>,
}

#[derive(Clone, Subcommand)]
enum Scenario {
    /// Random faults under a random workload (the default)
    Campaign,
    /// A campaign on disks that report syncs that did not happen. It should fail
    LyingDisks,
    /// A calm cluster that loses its leader, and must replace it in time
    Outage,
    /// Priorities, RTTs and a few faults, after which the leadership must settle in a good place
    Placement,
    /// A cluster bootstrap with faults
    Founding {
        #[arg(long, value_enum)]
        kind: BootstrapFault,
    },
    /// A cluster bootstrap with a power cut of one node at an exact step of its disk
    PowerCut {
        /// The node, from 0 to 2
        #[arg(long)]
        node: usize,
        /// The number of disk operations before the power cut
        #[arg(long)]
        after: u64,
        /// The disk is also lost
        #[arg(long)]
        wipe: bool,
    },
    /// A plan that provokes a planted bug. It should fail
    Drill {
        #[arg(value_enum)]
        bug: Bug,
        /// Run the plan without the bug
        #[arg(long)]
        sound: bool,
    },
    /// Search for every planted bug. --histories is the number of seeds for each bug
    Bugs,
}

impl Scenario {
    fn plan(&self, seed: u64, length: Duration) -> Plan {
        match *self {
            Scenario::Campaign | Scenario::Bugs => plan::campaign(seed, length),
            Scenario::LyingDisks => plan::lying_campaign(seed, length),
            Scenario::Outage => plan::outage(seed),
            Scenario::Placement => placement::plan(seed),
            Scenario::Founding { kind } => plan::bootstrap(seed, kind),
            Scenario::PowerCut { node, after, wipe } => plan::bootstrap_power_cut(seed, node, after, wipe),
            Scenario::Drill { bug, sound } => drills::plan(seed, bug, sound),
        }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let passed = match &arguments.scenario {
        Some(Scenario::Bugs) => search_for_bugs(&arguments),
        scenario => run(&arguments, &scenario.clone().unwrap_or(Scenario::Campaign)),
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(arguments: &Arguments, scenario: &Scenario) -> bool {
    let began = Instant::now();
    let bar = if arguments.quiet { progress(arguments.histories) } else { ProgressBar::hidden() };
    let mut simulated = Duration::ZERO;
    let mut failed = 0;
    for seed in arguments.seed..arguments.seed.saturating_add(arguments.histories) {
        let mut plan = scenario.plan(seed, Duration::from_secs(arguments.seconds));
        plan.waste = Duration::from_micros(arguments.waste);
        let report = history::run(plan, arguments.trace.clone());
        print_report(&bar, arguments.quiet, &report);
        simulated += report.simulated;
        failed += u64::from(!report.failures.is_empty());
        bar.inc(1);
    }
    bar.finish_and_clear();
    println!(
        "{} histories, {failed} failed; {:.0} simulated seconds in {:.1} s",
        arguments.histories,
        simulated.as_secs_f64(),
        began.elapsed().as_secs_f64()
    );
    failed == 0
}

fn print_report(bar: &ProgressBar, quiet: bool, report: &Report) {
    if !quiet || !report.failures.is_empty() {
        bar.suspend(|| println!("{report}"));
    }
}

fn search_for_bugs(arguments: &Arguments) -> bool {
    let last = arguments.seed.saturating_add(arguments.histories.saturating_sub(1));
    let mut missed = 0;
    for bug in Bug::value_variants() {
        let name = plan::name(*bug);
        match drills::is_noticed(*bug, arguments.seed..=last) {
            Ok(report) => println!("{name}: seed {}: {}", report.seed, report.failures[0]),
            Err(why) => {
                missed += 1;
                println!("{name}: FAILED: {why}");
            }
        }
    }
    println!("{} bugs, {missed} missed", Bug::value_variants().len());
    missed == 0
}

fn progress(histories: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{wide_bar} {pos}/{len} histories, {eta} left");
    ProgressBar::new(histories).with_style(style.expect("a valid template"))
}
