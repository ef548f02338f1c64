//! Starts the clusters, runs the requested number of sequences, and reports the differences.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bellwether_testkit::Cluster;
use clap::ValueEnum;
use indicatif::{ProgressBar, ProgressStyle};

use super::alter::Alteration;
use super::coverage::EXPECTED_ERRORS;
use super::generate::sequence;
use super::op::Sequence;
use super::pair::{Difference, Pair, Verdict};
use super::shrink::{shrink, shrink_within};
use super::side::Side;
use crate::cluster::Programs;

/// Limit of attempts for a sequence that was disturbed by an election or a busy machine.
const TRIES: usize = 4;
/// After this many failures, further ones would say the same.
const MOST_FAILURES: u64 = 8;
/// After this many sequences, every expected error must have occurred.
const LONG_RUN: u64 = 1_500;
/// Limit of sequences in which a fault must be noticed.
const ALTERED_SEQUENCES: u64 = 200;
/// The pause between two attempts, which is about the time of an election.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub struct Diff {
    /// The number of sequences, with this seed and the next ones
    #[arg(long, default_value_t = 200)]
    sequences: u64,

    /// The seed that decides all requests
    #[arg(long, default_value_t = 1)]
    seed: u64,

    /// Send only these operations of the sequence
    #[arg(long, value_delimiter = ',', value_name = "PLACES")]
    only: Vec<usize>,

    /// Leave out requests whose kind begins with one of these, such as `lease` or `watch`
    #[arg(long, value_delimiter = ',', value_name = "KINDS")]
    without: Vec<String>,

    /// The system to compare with etcd
    #[arg(long, value_enum, default_value = "bellwether")]
    tested: Tested,

    /// Plant a fault in the answers of the tested system
    #[arg(long, value_enum)]
    alter: Option<Alteration>,

    /// Stop after this number of different sequences
    #[arg(long, default_value_t = MOST_FAILURES)]
    failures: u64,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Tested {
    Bellwether,
    /// Another etcd with one member, which should not differ. With three members it would: if a
    /// read fails in a transaction after a write, the member that was asked undoes the write,
    /// and the others keep it
    Etcd,
}

/// Both clusters, and the connections to them.
struct Stage {
    pair: Pair,
    tested: Tested,
    clusters: Vec<Cluster>,
}

impl Stage {
    async fn set(programs: &Programs, tested: Tested) -> Result<Self> {
        let reference = programs.start_etcd(1, "etcd").await?;
        let cluster = match tested {
            Tested::Bellwether => programs.start_bellwether().await?,
            Tested::Etcd => programs.start_etcd(1, "tested-etcd").await?,
        };
        let pair = Pair::new(Side::connect(&cluster.urls()).await?, Side::connect(&reference.urls()).await?);
        Ok(Self { pair, tested, clusters: vec![cluster, reference] })
    }

    /// Replaces the clusters by new ones.
    async fn reset(&mut self, programs: &Programs) -> Result<()> {
        // The old clusters must be dropped first, because their end also removes the directories, which have
        // the same names.
        self.clusters.clear();
        let mut fresh = Self::set(programs, self.tested).await?;
        fresh.pair.alteration = self.pair.alteration;
        std::mem::swap(&mut fresh.pair.coverage, &mut self.pair.coverage);
        *self = fresh;
        Ok(())
    }

    /// Runs a sequence, and repeats it if it was disturbed.
    async fn play(&mut self, sequence: &Sequence) -> Result<Verdict> {
        let mut verdict = self.pair.run(sequence).await?;
        for _ in 1..TRIES {
            let Verdict::Disturbed(why) = &verdict else { break };
            self.clusters.iter().try_for_each(Cluster::check).with_context(|| format!("after {why}"))?;
            eprintln!("seed {} is played again: {why}", sequence.seed);
            tokio::time::sleep(PAUSE).await;
            verdict = self.pair.run(sequence).await?;
        }
        Ok(verdict)
    }
}

impl Diff {
    /// Returns whether all sequences gave equal answers.
    pub async fn run(&self, programs: &Programs) -> Result<bool> {
        let began = Instant::now();
        let mut stage = Stage::set(programs, self.tested).await?;
        stage.pair.alteration = self.alter;
        let bar = progress(self.sequences);
        let (mut played, mut failed) = (0, 0);
        for seed in self.seed..self.seed.saturating_add(self.sequences) {
            let sequence = self.chosen(sequence(seed));
            let verdict = stage.play(&sequence).await.with_context(|| format!("seed {seed}"))?;
            played += 1;
            bar.inc(1);
            if let Some(report) = self.report(&mut stage, programs, &sequence, verdict).await? {
                failed += 1;
                bar.suspend(|| println!("{report}\n"));
            }
            if failed >= self.failures {
                break;
            }
        }
        bar.finish_and_clear();
        print!("{}", stage.pair.coverage);
        let unmet = self.unmet(&stage.pair, played);
        println!("diff: {played} sequences, {failed} differ, in {:.0} s", began.elapsed().as_secs_f64());
        Ok(failed == 0 && unmet == 0)
    }

    fn chosen(&self, mut sequence: Sequence) -> Sequence {
        sequence.ops.retain(|(place, op)| {
            let left_out = self.without.iter().any(|kind| op.action.kind().starts_with(kind.as_str()));
            !left_out && (self.only.is_empty() || self.only.contains(place))
        });
        sequence
    }

    /// The report about a sequence, if there is something to report.
    async fn report(
        &self,
        stage: &mut Stage,
        programs: &Programs,
        sequence: &Sequence,
        verdict: Verdict,
    ) -> Result<Option<String>> {
        let first = match verdict {
            Verdict::Same => return Ok(None),
            Verdict::Disturbed(why) => {
                return Ok(Some(format!("seed {}: never came to its end: {why}", sequence.seed)));
            }
            Verdict::Differs(first) => first,
        };
        if !stage.pair.tested.agrees().await? {
            // From now on, every sequence on these clusters would differ.
            stage.reset(programs).await?;
            let differs = describe(sequence, &first);
            let command = reproduce(sequence);
            return Ok(Some(format!("ITS NODES HOLD DIFFERENT STATES NOW\n{differs}{command}")));
        }
        Ok(Some(match shrink(&mut stage.pair, sequence).await? {
            Some((small, difference)) => {
                let command = reproduce(&small);
                let (smaller, difference) = shrink_within(&mut stage.pair, small, difference).await?;
                format!("{}{command}", describe(&smaller, &difference))
            }
            None => {
                let command = reproduce(sequence);
                format!("not again when it was repeated:\n{}{command}", describe(sequence, &first))
            }
        }))
    }

    /// Counts expected errors that did not occur in a long run.
    fn unmet(&self, pair: &Pair, played: u64) -> usize {
        if played < LONG_RUN {
            return 0;
        }
        let unmet: Vec<_> = EXPECTED_ERRORS.iter().filter(|text| !pair.coverage.has_error(text)).collect();
        for text in &unmet {
            println!("this run never met: {text}");
        }
        unmet.len()
    }
}

fn describe(sequence: &Sequence, difference: &Difference) -> String {
    let ops: String = sequence.ops.iter().map(|(place, op)| format!("  {place:>3} {op}\n")).collect();
    format!("seed {}, in short:\n{ops}{difference}\n", sequence.seed)
}

/// The command that repeats this sequence.
fn reproduce(Sequence { seed, ops }: &Sequence) -> String {
    let places: Vec<String> = ops.iter().map(|(place, _)| place.to_string()).collect();
    let places = places.join(",");
    format!(
        "reproduce: target/debug/examples/bellwether-parity diff --seed {seed} --sequences 1 --only {places}"
    )
}

fn progress(sequences: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{pos}/{len} sequences, {per_sec}, {eta} to go");
    ProgressBar::new(sequences).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// Compares etcd with etcd, which must show no difference. Then puts each fault into one of them, which must
/// show one.
pub async fn self_test(programs: &Programs, sequences: u64) -> Result<bool> {
    let mut stage = Stage::set(programs, Tested::Etcd).await?;
    let mut passed = true;
    for seed in 1..=sequences {
        let verdict = stage.play(&sequence(seed)).await?;
        if !matches!(verdict, Verdict::Same) {
            println!("FAILED  etcd beside etcd, seed {seed}: {verdict:?}");
            passed = false;
        }
    }
    println!("etcd beside etcd: {sequences} sequences");
    for alteration in Alteration::value_variants() {
        stage.pair.alteration = Some(*alteration);
        let noticed = notice(&mut stage).await?;
        passed &= noticed.is_some();
        match noticed {
            Some(seed) => println!("ok      {alteration:?} is noticed, with seed {seed}"),
            None => println!("FAILED  {alteration:?} is not noticed"),
        }
    }
    Ok(passed)
}

/// The seed of the first sequence that shows a difference.
async fn notice(stage: &mut Stage) -> Result<Option<u64>> {
    for seed in 1..=ALTERED_SEQUENCES {
        if let Verdict::Differs(_) = stage.play(&sequence(seed)).await? {
            return Ok(Some(seed));
        }
    }
    Ok(None)
}
