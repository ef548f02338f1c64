//! The variants of the example Raft node in `variants.toml`: each classic bug fails its stage with its hint, and each
//! correct variant passes everything.

use std::collections::BTreeMap;
use std::sync::Mutex;

use serde::Deserialize;
use serde_json::Value;

use super::{RUN, changed, grader_with};
use crate::support::repository::read;

const EXAMPLE: &str = "examples/raft/node.py";
const TIMEOUT: &str = "0.5";
/// The variant on which most implementations build.
const USUAL: &str = "pre-vote-and-quorum-check";

#[derive(Deserialize)]
struct Variants {
    correct: BTreeMap<String, Variant>,
    bug: BTreeMap<String, Variant>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Variant {
    stage: String,
    hint: String,
    /// Correct variants whose changes come first.
    with: Vec<String>,
    /// The bug has no effect on the usual variant.
    needs_paper: bool,
    /// In seconds, if it is not the usual one.
    timeout: Option<String>,
    changes: Vec<(String, String)>,
}

impl Variants {
    fn read() -> Self {
        toml::from_str(&read("tests/it/course/grade/variants.toml")).expect("the variants")
    }

    fn apply(&self, variant: &Variant, source: String) -> String {
        let source = variant.with.iter().fold(source, |source, base| self.apply(&self.correct[base], source));
        let changes: Vec<(&str, &str)> = variant.changes.iter().map(|(old, new)| (&**old, &**new)).collect();
        changed(source, &changes)
    }

    /// Returns the report, and the page.
    fn grade(&self, variant: &Variant, flags: &[&str]) -> (Value, String) {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("node.py"), self.apply(variant, read(EXAMPLE))).expect("written");
        let flags = [flags, &["--output", "json", "--record", "grade.html"]].concat();
        let timeout = variant.timeout.as_deref().unwrap_or(TIMEOUT);
        let output =
            grader_with(timeout, dir.path(), &flags, &["python3", "node.py"]).output().expect("it runs");

        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        assert_eq!(output.status.success(), report["passed"] == true, "{report:#}");
        (report, std::fs::read_to_string(dir.path().join("grade.html")).expect("a page"))
    }

    fn passes(&self, variant: &Variant, flags: &[&str]) -> Result<(), String> {
        let (report, _) = self.grade(variant, flags);
        let stages = report["stages"].as_array().expect("stages");
        let failed = stages.iter().find(|stage| stage["counts"] == true && stage["outcome"] != "passed");
        failed.map_or(Ok(()), |stage| Err(format!("{stage:#}")))
    }

    fn is_caught(&self, bug: &Variant) -> Result<(), String> {
        let (report, page) = self.grade(bug, &["--stage", &bug.stage]);
        let stage = &report["stages"][0];
        let is_named = stage["finding"]["hint"].as_str().is_some_and(|hint| hint.contains(&bug.hint));
        assert!(!page.contains("\\u000d"), "a tooltip has the end of a header");
        if is_named { Ok(()) } else { Err(format!("{stage:#}")) }
    }
}

pub type Job<'a> = (String, Box<dyn Fn() -> Result<(), String> + Sync + 'a>);

/// Runs each job so often, several at a time, because a grading mostly waits. Returns the failures of each.
pub fn run_all(jobs: &[Job<'_>], runs: usize, at_once: usize) -> BTreeMap<String, Vec<String>> {
    let queue = Mutex::new((0..runs as u64).flat_map(|run| jobs.iter().map(move |job| (run, job))));
    let failures =
        Mutex::new(jobs.iter().map(|(name, _)| (name.clone(), Vec::new())).collect::<BTreeMap<_, _>>());
    let next = || queue.lock().expect("no job has panicked").next();
    std::thread::scope(|scope| {
        for _ in 0..at_once {
            scope.spawn(|| {
                while let Some((run, (name, job))) = next() {
                    RUN.set(run);
                    let failure = job().err();
                    failures
                        .lock()
                        .expect("no job has panicked")
                        .get_mut(name)
                        .expect("listed")
                        .extend(failure);
                }
            });
        }
    });
    failures.into_inner().expect("no job has panicked")
}

fn bug_jobs<'a>(variants: &'a Variants, base: Option<&str>) -> Vec<Job<'a>> {
    let fits = |bug: &Variant| base != Some(USUAL) || (!bug.needs_paper && bug.with.is_empty());
    let job = |(name, bug): (&String, &Variant)| -> Job<'a> {
        let with = bug.with.iter().cloned().chain(base.map(str::to_owned)).collect();
        let bug = Variant { with, ..bug.clone() };
        let name = base.map_or(name.clone(), |base| format!("{name}, with {base}"));
        (name, Box::new(move || variants.is_caught(&bug)))
    };
    variants.bug.iter().filter(|(_, bug)| fits(bug)).map(job).collect()
}

/// Prints a row for each job, and fails if one has more than so many failures.
pub fn expect_at_most(allowed: usize, runs: usize, failures: &BTreeMap<String, Vec<String>>) {
    for (name, failed) in failures {
        println!("{name}: {} of {runs}", runs - failed.len());
        failed.iter().for_each(|why| println!("{why}"));
    }
    assert!(failures.values().all(|failed| failed.len() <= allowed));
}

#[test]
fn every_variant_applies_to_the_example() {
    let variants = Variants::read();
    assert!(variants.bug.len() >= 12 && variants.correct.len() >= 5);
    for bug in variants.bug.values() {
        assert_ne!(variants.apply(bug, read(EXAMPLE)), read(EXAMPLE));
    }
    variants.correct.values().for_each(|variant| drop(variants.apply(variant, read(EXAMPLE))));
}

/// The grader's goal is 19 of 20 runs, so a second miss would be no accident. A stage that calls itself untested is no
/// miss, because it misleads nobody, and a machine that stalls spoils all gradings of that moment.
#[test]
#[ignore = "twenty gradings: .ci/full long"]
fn each_classic_bug_fails_its_stage_with_its_hint() {
    let variants = Variants::read();
    let mut jobs = bug_jobs(&variants, None);
    let failures = run_all(&jobs, 1, 4);
    let is_miss = |stage: &&String| serde_json::from_str::<Value>(stage).expect("JSON")["untested"] == false;
    assert!(failures.values().flatten().filter(is_miss).count() <= 1, "{failures:#?}");

    jobs.retain(|(name, _)| !failures[name].is_empty());
    expect_at_most(0, 1, &run_all(&jobs, 1, 1));
}

/// The delays are those of a busy machine: longer than the grader's fixed waits, and shorter than the node's timeout.
#[test]
#[ignore = "long timeouts: .ci/full long"]
fn a_slow_node_does_not_hide_its_bug() {
    const HANDLER: &str = "    def answer(self) -> None:\n";
    let variants = Variants::read();
    let job = |(name, condition, seconds): (&str, &str, f64)| -> Job<'_> {
        let mut bug = Variant { timeout: Some("3".to_owned()), ..variants.bug[name].clone() };
        let delay = format!("{HANDLER}        time.sleep({seconds} if {condition} else 0)\n");
        bug.changes.push((HANDLER.to_owned(), delay));
        let variants = &variants;
        (name.to_owned(), Box::new(move || variants.is_caught(&bug)))
    };
    let jobs = [
        ("forgets-its-own-vote", "self.path == '/raft/vote'", 0.6),
        ("match-index-from-the-log", "self.command != 'POST'", 0.2),
    ];
    expect_at_most(0, 1, &run_all(&jobs.map(job), 1, jobs.len()));
}

#[test]
#[ignore = "a whole grading: .ci/run slow"]
fn raft_as_in_its_paper_passes_without_data_dir_and_without_pre_votes() {
    let variants = Variants::read();
    let halves = ["1,2,3,4,5,6,7,8", "10,11,12,13,14,15", "16,17,18,19,20", "21,22,23"];
    let job = |stages: &'static str| -> Job<'_> {
        let passes = || variants.passes(&variants.correct["working-directory"], &["--stage", stages]);
        (stages.to_owned(), Box::new(passes))
    };
    expect_at_most(0, 1, &run_all(&halves.map(job), 1, halves.len()));
}

/// The table in the guide.
#[test]
#[ignore = "an hour: .ci/full grader"]
fn twenty_gradings_of_each_variant_on_a_busy_machine() {
    const RUNS: usize = 20;
    const AT_ONCE: usize = 10;
    let variants = Variants::read();
    let bugs: Vec<Job<'_>> = [None, Some(USUAL), Some("short-wait")]
        .into_iter()
        .flat_map(|base| bug_jobs(&variants, base))
        .collect();
    let misses = run_all(&bugs, RUNS, AT_ONCE);

    let correct = variants.correct.iter().map(|(name, variant)| -> Job<'_> {
        (name.clone(), Box::new(|| variants.passes(variant, &["--level", "raft"])))
    });
    expect_at_most(0, RUNS, &run_all(&correct.collect::<Vec<_>>(), RUNS, AT_ONCE));
    expect_at_most(1, RUNS, &misses);
}
