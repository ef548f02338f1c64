//! The result of a grading, and its forms for programs: JSON and JUnit XML.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::cluster::Cluster;
use super::page::{self, escape};
use super::stages::{Flaw, Level, Stage};
use super::{Options, name};

#[derive(Debug, Serialize)]
pub struct Report {
    /// True if every stage that was asked for has passed.
    pub passed: bool,
    pub command: Vec<String>,
    pub seed: u64,
    pub stages: Vec<StageReport>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Passed,
    Failed,
    /// An earlier stage has failed.
    Skipped,
}

#[derive(Debug, Serialize)]
pub struct StageReport {
    pub number: usize,
    pub name: &'static str,
    pub title: &'static str,
    pub level: Level,
    pub outcome: Outcome,
    pub seconds: f64,
    pub finding: Option<Finding>,
    /// As SVG.
    #[serde(skip)]
    pub(super) diagram: String,
}

/// Why a stage has failed. The requests and the logs contain the student's text.
#[derive(Debug, Serialize)]
pub struct Finding {
    pub expected: String,
    pub happened: String,
    pub requests: Vec<String>,
    /// The last lines of each node that is involved.
    pub logs: BTreeMap<String, Vec<String>>,
    pub hint: String,
    /// The section of the course chapter.
    pub section: &'static str,
}

impl Finding {
    pub(super) fn new(stage: Stage, flaw: Flaw, cluster: &Cluster<'_>) -> Self {
        let Flaw { expected, happened, hint, evidence, nodes, .. } = flaw;
        let requests = evidence.iter().map(ToString::to_string).collect();
        let logs = nodes.into_iter().map(|node| (name(node), cluster.last_lines(node))).collect();
        Self { expected, happened, requests, logs, hint, section: stage.section() }
    }
}

/// Several lines, without a line end after the last one.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Expected: {}\nHappened: {}", self.expected, self.happened)?;
        if !self.requests.is_empty() {
            writeln!(f, "\nRequests:\n  {}", self.requests.join("\n  "))?;
        }
        for (node, lines) in &self.logs {
            match lines.is_empty() {
                true => writeln!(f, "\n{node} printed nothing.")?,
                false => writeln!(f, "\nLast lines of {node}:\n  {}", lines.join("\n  "))?,
            }
        }
        write!(f, "\nHint: {}\nChapter: {}", self.hint, self.section)
    }
}

impl StageReport {
    pub(super) fn new(stage: Stage, time: Duration, finding: Option<Finding>, diagram: String) -> Self {
        let outcome = if finding.is_some() { Outcome::Failed } else { Outcome::Passed };
        let seconds = (time.as_secs_f64() * 1000.0).round() / 1000.0;
        Self { outcome, seconds, finding, diagram, ..Self::skipped(stage) }
    }

    pub(super) fn skipped(stage: Stage) -> Self {
        Self {
            number: stage.number(),
            name: stage.name(),
            title: stage.title(),
            level: stage.level(),
            outcome: Outcome::Skipped,
            seconds: 0.0,
            finding: None,
            diagram: String::new(),
        }
    }
}

impl Report {
    pub(super) fn new(options: &Options, stages: Vec<StageReport>) -> Self {
        let passed = !stages.is_empty() && stages.iter().all(|stage| stage.outcome == Outcome::Passed);
        let command = options.command.iter().map(|word| word.to_string_lossy().into_owned()).collect();
        Self { passed, command, seed: options.seed, stages }
    }

    /// One self-contained web page with a diagram of each stage.
    pub fn page(&self) -> String {
        page::page(self)
    }

    pub fn junit(&self) -> String {
        let count = |outcome| self.stages.iter().filter(|stage| stage.outcome == outcome).count();
        let (tests, failures, skipped) = (self.stages.len(), count(Outcome::Failed), count(Outcome::Skipped));
        let seconds: f64 = self.stages.iter().map(|stage| stage.seconds).sum();
        let cases: String = self.stages.iter().map(test_case).collect();
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n<testsuite name=\"bellwether lab grade\" tests=\"{tests}\" failures=\"{failures}\" errors=\"0\" skipped=\"{skipped}\" time=\"{seconds:.3}\">\n{cases}</testsuite>\n</testsuites>\n"
        )
    }
}

fn test_case(stage: &StageReport) -> String {
    let inside = match (&stage.finding, stage.outcome) {
        (Some(finding), _) => {
            format!(
                "<failure message=\"{}\">{}</failure>",
                escape(&finding.happened),
                escape(&finding.to_string())
            )
        }
        (None, Outcome::Skipped) => "<skipped message=\"an earlier stage has failed\"/>".to_owned(),
        (None, _) => String::new(),
    };
    let level = if stage.level == Level::Basic { "basic" } else { "raft" };
    format!(
        "<testcase classname=\"{level}\" name=\"{}\" time=\"{:.3}\">{inside}</testcase>\n",
        stage.name, stage.seconds
    )
}
