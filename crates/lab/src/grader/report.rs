//! The result of a grading, and its forms for programs: JSON, JUnit XML and Gradescope's `results.json`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::page::{self, escape};
use super::stages::{Flaw, Part, Stage};
use super::{Options, name};

const SKIPPED: &str = "an earlier stage has failed";

#[derive(Debug)]
pub struct Report {
    /// True if every stage that counts has passed.
    pub passed: bool,
    pub command: Vec<String>,
    pub seed: u64,
    pub stages: Vec<StageReport>,
}

/// The two groups of stages that reports have always named. [`Part`] divides them further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// What the chapter and its exercises ask for
    Basic,
    /// Also: Raft's safety
    Raft,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Passed,
    Failed,
    /// An earlier stage has failed in a way that would fail this one too.
    Skipped,
}

#[derive(Debug, Serialize)]
pub struct StageReport {
    pub number: usize,
    pub name: &'static str,
    pub title: &'static str,
    pub level: Level,
    pub part: Part,
    /// False for an extra, which affects neither the score nor `passed`.
    pub counts: bool,
    pub outcome: Outcome,
    /// True if the stage passed, but the nodes never reached the scenario that it tests.
    #[serde(rename = "untested")]
    pub is_untested: bool,
    pub seconds: f64,
    pub finding: Option<Finding>,
    /// The space-time diagram, as HTML.
    #[serde(skip)]
    pub(super) diagram: String,
}

/// The reason why a stage has failed. The requests and the logs contain the student's text.
#[derive(Debug, Serialize)]
pub struct Finding {
    pub expected: String,
    pub happened: String,
    pub requests: Vec<String>,
    /// The last lines of each node that is involved.
    pub logs: BTreeMap<String, Vec<String>>,
    pub hint: String,
    /// The section of the course chapter, or of the Raft paper.
    pub section: &'static str,
}

impl Finding {
    pub(super) fn new(stage: &Stage, flaw: Flaw, cluster: &Cluster<'_>) -> Self {
        let Flaw { expected, happened, hint, evidence, nodes, .. } = flaw;
        let requests = evidence.iter().map(ToString::to_string).collect();
        let logs = nodes.into_iter().map(|node| (name(node), cluster.last_lines(node))).collect();
        Self { expected, happened, requests, logs, hint, section: stage.section }
    }

    /// The requests and the logs, each paragraph after an empty line.
    pub(super) fn details(&self) -> String {
        let mut text = String::new();
        if !self.requests.is_empty() {
            text += &format!("\nRequests:\n  {}\n", self.requests.join("\n  "));
        }
        for (node, lines) in &self.logs {
            text += &match lines.is_empty() {
                true => format!("\n{node} printed nothing.\n"),
                false => format!("\nLast lines of {node}:\n  {}\n", lines.join("\n  ")),
            };
        }
        text
    }
}

/// Several lines, without a line end after the last one.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Expected: {}\nHappened: {}", self.expected, self.happened)?;
        write!(f, "{}\nHint: {}\nChapter: {}", self.details(), self.hint, self.section)
    }
}

impl StageReport {
    /// The remark on a stage that [`StageReport::is_untested`].
    pub const UNTESTED: &str =
        "The grader could not get these nodes into this situation, so the pass shows little.";

    pub(super) fn passed(stage: &Stage, options: &Options, time: Duration, diagram: String) -> Self {
        let seconds = (time.as_secs_f64() * 1000.0).round() / 1000.0;
        Self { outcome: Outcome::Passed, seconds, diagram, ..Self::skipped(stage, options) }
    }

    pub(super) fn skipped(stage: &Stage, options: &Options) -> Self {
        Self {
            number: stage.number(),
            name: stage.name,
            title: stage.title,
            level: if stage.part == Part::Raft { Level::Raft } else { Level::Basic },
            part: stage.part,
            counts: stage.part != Part::Extra || options.requires_extras,
            outcome: Outcome::Skipped,
            is_untested: false,
            seconds: 0.0,
            finding: None,
            diagram: String::new(),
        }
    }

    /// Whether it has failed, and that fails the grading.
    pub fn is_failure(&self) -> bool {
        self.counts && self.outcome == Outcome::Failed
    }

    fn junit(&self) -> String {
        let inside = match (&self.finding, self.outcome) {
            (Some(finding), _) if self.counts => {
                format!(
                    "<failure message=\"{}\">{}</failure>",
                    escape(&finding.happened),
                    escape(&finding.to_string())
                )
            }
            (Some(finding), _) => format!("<skipped message=\"an extra: {}\"/>", escape(&finding.happened)),
            (None, Outcome::Skipped) => format!("<skipped message=\"{SKIPPED}\"/>"),
            (None, _) => String::new(),
        };
        let level = if self.level == Level::Basic { "basic" } else { "raft" };
        format!(
            "<testcase classname=\"{level}\" name=\"{}\" time=\"{:.3}\">{inside}</testcase>\n",
            self.name, self.seconds
        )
    }

    fn gradescope(&self) -> Value {
        let has_passed = self.outcome == Outcome::Passed;
        let output = match (&self.finding, self.outcome) {
            (Some(finding), _) => finding.to_string(),
            (None, Outcome::Skipped) => format!("Skipped, because {SKIPPED}."),
            (None, _) if self.is_untested => Self::UNTESTED.to_owned(),
            (None, _) => String::new(),
        };
        json!({
            "number": self.number.to_string(),
            "name": format!("{}: {}{}", self.name, self.title, if self.counts { "" } else { " (extra)" }),
            "score": u8::from(self.counts && has_passed),
            "max_score": u8::from(self.counts),
            "status": if has_passed { "passed" } else { "failed" },
            // Gradescope would otherwise choose, and the student's text must not become markup.
            "name_format": "text",
            "output_format": "text",
            "output": output,
        })
    }
}

impl Report {
    pub(super) fn new(options: &Options, stages: Vec<StageReport>) -> Self {
        let command =
            options.program.command.iter().map(|word| word.to_string_lossy().into_owned()).collect();
        let mut report = Self { passed: false, command, seed: options.seed, stages };
        report.passed = report.max_score() > 0 && report.score() == report.max_score();
        report
    }

    /// One point for each stage that counts, and has passed.
    pub fn score(&self) -> usize {
        self.stages.iter().filter(|stage| stage.counts && stage.outcome == Outcome::Passed).count()
    }

    pub fn max_score(&self) -> usize {
        self.stages.iter().filter(|stage| stage.counts).count()
    }

    pub fn seconds(&self) -> f64 {
        self.stages.iter().map(|stage| stage.seconds).sum()
    }

    /// One self-contained web page with a diagram of each stage.
    pub fn page(&self) -> String {
        page::page(self)
    }

    pub fn junit(&self) -> String {
        let tests = self.stages.len();
        let failures = self.stages.iter().filter(|stage| stage.is_failure()).count();
        let skipped = self.stages.iter().filter(|stage| stage.outcome != Outcome::Passed).count() - failures;
        let cases: String = self.stages.iter().map(StageReport::junit).collect();
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n<testsuite name=\"bellwether lab grade\" tests=\"{tests}\" failures=\"{failures}\" errors=\"0\" skipped=\"{skipped}\" time=\"{:.3}\">\n{cases}</testsuite>\n</testsuites>\n",
            self.seconds()
        )
    }

    /// The contents of `results.json`.
    pub fn gradescope(&self) -> String {
        let results = json!({
            "score": self.score(),
            "execution_time": self.seconds().round() as u64,
            "output": format!("Passed {} of {} stages, with seed {}.", self.score(), self.max_score(), self.seed),
            "output_format": "text",
            "tests": self.stages.iter().map(StageReport::gradescope).collect::<Vec<_>>(),
        });
        format!("{results}\n")
    }
}

impl Serialize for Report {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct WithScore<'a> {
            passed: bool,
            score: usize,
            max_score: usize,
            command: &'a [String],
            seed: u64,
            stages: &'a [StageReport],
        }
        let Self { passed, command, seed, stages } = self;
        WithScore {
            passed: *passed,
            score: self.score(),
            max_score: self.max_score(),
            command,
            seed: *seed,
            stages,
        }
        .serialize(serializer)
    }
}
