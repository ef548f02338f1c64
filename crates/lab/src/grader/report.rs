//! The result of a grading, and its forms for programs: JSON, JUnit XML and Gradescope's `results.json`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::page::{self, escape};
use super::stages::{Flaw, Part, Stage};
use super::{Options, Rules, name};

/// The reason why a stage has not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Skip {
    EarlierFailure,
    TimeLimit,
    /// Its turn has not come, and never will if the grading has been stopped.
    Stopped,
}

impl Skip {
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::EarlierFailure => "an earlier stage has failed",
            Self::TimeLimit => "the time limit was over",
            Self::Stopped => "the grading was stopped before its end",
        }
    }
}

/// A sum of weights. It is written without the errors of binary fractions, and as an integer if it is whole.
#[derive(Clone, Copy, Debug)]
pub(super) struct Points(pub f64);

impl Points {
    fn rounded(self) -> f64 {
        // An empty sum is -0.0.
        (self.0 * 1e6).round().abs() / 1e6
    }
}

impl fmt::Display for Points {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rounded().fmt(f)
    }
}

impl Serialize for Points {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let points = self.rounded();
        if points.fract() == 0.0 {
            serializer.serialize_u64(points as u64)
        } else {
            serializer.serialize_f64(points)
        }
    }
}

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

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Passed,
    Failed,
    /// An earlier stage has failed in a way that would fail this one too, or the grading has ended before it.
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
    /// Its points, if it counts.
    pub(super) weight: Points,
    /// The remarks on a pass.
    pub(super) remarks: Vec<String>,
    /// Whether any node has opened its port.
    #[serde(rename = "started")]
    pub(super) has_started: bool,
    /// Only for a stage that is skipped.
    #[serde(skip)]
    pub(super) skip: Skip,
    /// The space-time diagram and the nodes' output, as HTML.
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
    pub(super) fn new(stage: &Stage, flaw: &Flaw, cluster: &Cluster<'_>) -> Self {
        let Flaw { expected, happened, hint, evidence, nodes, .. } = flaw;
        let requests = evidence.iter().map(ToString::to_string).collect();
        let logs = nodes.iter().map(|node| (name(*node), cluster.last_lines(*node))).collect();
        let [expected, happened, hint] = [expected, happened, hint].map(String::clone);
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
    pub(crate) const UNTESTED: &str =
        "The grader could not get these nodes into this situation, so the pass shows little.";

    pub(super) fn not_run(stage: &Stage, options: &Options, rules: &Rules) -> Self {
        Self {
            number: stage.number(),
            name: stage.name,
            title: stage.title,
            level: if stage.part == Part::Raft { Level::Raft } else { Level::Basic },
            part: stage.part,
            counts: options.counts(stage),
            outcome: Outcome::Skipped,
            is_untested: false,
            seconds: 0.0,
            finding: None,
            weight: Points(rules.weight(stage.name)),
            remarks: Vec::new(),
            has_started: false,
            skip: Skip::Stopped,
            diagram: String::new(),
        }
    }

    /// Without a `finding`, the stage has passed.
    pub(super) fn end(&mut self, time: Duration, finding: Option<Finding>) {
        self.seconds = (time.as_secs_f64() * 1000.0).round() / 1000.0;
        self.outcome = if finding.is_some() { Outcome::Failed } else { Outcome::Passed };
        self.finding = finding;
    }

    /// The remarks on a pass, which may contain the student's text.
    pub fn remark(&self) -> String {
        let untested = self.is_untested.then_some(Self::UNTESTED);
        untested.into_iter().chain(self.remarks.iter().map(String::as_str)).collect::<Vec<_>>().join(" ")
    }

    fn max_points(&self) -> f64 {
        if self.counts { self.weight.0 } else { 0.0 }
    }

    fn points(&self) -> f64 {
        if self.outcome == Outcome::Passed { self.max_points() } else { 0.0 }
    }

    /// Whether it lacks a result although no earlier stage explains that.
    fn is_unfinished(&self) -> bool {
        self.outcome == Outcome::Skipped && self.skip != Skip::EarlierFailure
    }

    fn is_skipped_for(&self, skip: Skip) -> bool {
        self.outcome == Outcome::Skipped && self.skip == skip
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
            // Otherwise a grading that has ended early could look like a success.
            _ if self.is_unfinished() => format!("<error message=\"{}\"/>", self.skip.reason()),
            (None, Outcome::Skipped) => format!("<skipped message=\"{}\"/>", self.skip.reason()),
            (None, _) if self.remark().is_empty() => String::new(),
            (None, _) => format!("<system-out>{}</system-out>", escape(&self.remark())),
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
            (None, Outcome::Skipped) => format!("Skipped, because {}.", self.skip.reason()),
            (None, _) => self.remark(),
        };
        json!({
            "number": self.number.to_string(),
            "name": format!("{}: {}{}", self.name, self.title, if self.counts { "" } else { " (extra)" }),
            "score": Points(self.points()),
            "max_score": Points(self.max_points()),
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
        Self { passed: false, command, seed: options.seed, stages }
    }

    pub(super) fn set_stage(&mut self, place: usize, stage: StageReport) {
        self.stages[place] = stage;
        self.passed = self.max_score() > 0 && self.score() == self.max_score();
    }

    /// Gives the reason for all stages whose turn has not come.
    pub(super) fn skip_rest(&mut self, skip: Skip) {
        self.stages
            .iter_mut()
            .filter(|stage| stage.is_skipped_for(Skip::Stopped))
            .for_each(|stage| stage.skip = skip);
    }

    pub(super) fn is_complete(&self) -> bool {
        !self.stages.iter().any(|stage| stage.is_skipped_for(Skip::Stopped))
    }

    fn points(&self) -> Points {
        Points(self.stages.iter().map(StageReport::points).sum())
    }

    fn max_points(&self) -> Points {
        Points(self.stages.iter().map(StageReport::max_points).sum())
    }

    /// The sentences that must follow the number of passed stages, each after a space.
    pub fn qualifications(&self) -> String {
        let counting = || self.stages.iter().filter(|stage| stage.counts);
        let mut text = String::new();
        if counting().any(|stage| stage.weight.0 != 1.0) {
            text += &format!(" That is {} of {} points.", self.points(), self.max_points());
        }

        for skip in [Skip::EarlierFailure, Skip::TimeLimit, Skip::Stopped] {
            text += &match (counting().filter(|stage| stage.is_skipped_for(skip)).count(), skip) {
                (0, _) => continue,
                (count, Skip::EarlierFailure) => {
                    format!(" Skipped {count} that would fail for the same reason.")
                }
                (count, _) => format!(" Skipped {count}, because {}.", skip.reason()),
            };
        }

        let untested: Vec<&str> =
            counting().filter(|stage| stage.is_untested).map(|stage| stage.name).collect();
        if !untested.is_empty() {
            text += &format!(" Passed without being tested: {}.", untested.join(", "));
        }
        text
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
        let errors = self.stages.iter().filter(|stage| stage.is_unfinished()).count();
        let skipped =
            self.stages.iter().filter(|stage| stage.outcome != Outcome::Passed).count() - failures - errors;
        let cases: String = self.stages.iter().map(StageReport::junit).collect();
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n<testsuite name=\"bellwether lab grade\" tests=\"{tests}\" failures=\"{failures}\" errors=\"{errors}\" skipped=\"{skipped}\" time=\"{:.3}\">\n{cases}</testsuite>\n</testsuites>\n",
            self.seconds()
        )
    }

    /// The contents of `results.json`.
    pub fn gradescope(&self) -> String {
        let results = json!({
            "score": self.points(),
            "execution_time": self.seconds().round() as u64,
            "output": format!("Passed {} of {} stages, with seed {}.{}", self.score(), self.max_score(), self.seed, self.qualifications()),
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
            points: Points,
            max_points: Points,
            complete: bool,
            command: &'a [String],
            seed: u64,
            stages: &'a [StageReport],
        }
        let Self { passed, command, seed, stages } = self;
        WithScore {
            passed: *passed,
            score: self.score(),
            max_score: self.max_score(),
            points: self.points(),
            max_points: self.max_points(),
            complete: self.is_complete(),
            command,
            seed: *seed,
            stages,
        }
        .serialize(serializer)
    }
}
