//! Grades a student's own node from outside: any command that speaks the HTTP API of one of the course's chapters.
//!
//! Three copies of the command run as a `cluster`, with a relay on each link of their `network`, which can cut, delay
//! or hold what passes. The `stages` use only the status and the keys (`api`), so the nodes may send each other
//! whatever they like. Everything that happens goes into a `timeline`. A stage that fails returns a [`Finding`] with
//! the requests that prove it, and `page` draws the timeline around them.
//!
//! Two rules keep a correct node from failing. A stage waits for a result much longer than a correct node needs, so
//! only a faulty node is slow to grade. And it fails a node only for what clients can see, such as a lost write. The
//! situation that leads there is an attempt, and a node that avoids it passes.
//!
//! [`live`] runs the same cluster for a student who wants to break it by hand.

mod api;
mod call;
mod cluster;
mod http;
pub mod live;
mod network;
mod output;
mod page;
mod process;
mod report;
mod requests;
mod stages;
mod timeline;
mod workdir;

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use bellwether_base::types::ElectionPolicy;
use tokio::time::Instant;

pub use self::api::Api;
use self::cluster::Cluster;
pub use self::report::{Finding, Level, Outcome, Report, StageReport};
use self::stages::{Coverage, Flaw};
pub use self::stages::{Part, STAGES, Stage};
use self::workdir::Workspace;

// The names in released versions.
#[deprecated(since = "0.5.0", note = "renamed to `ProgressListener`")]
pub use ProgressListener as Audience;

/// A student's node.
pub struct Program {
    /// The program and its arguments.
    pub command: Vec<OsString>,
    pub api: Api,
    /// The policy by which the node promises to choose its leader. Under `Raft`, any node may win.
    pub election: ElectionPolicy,
    /// The node's shortest election timeout, from which all waits follow.
    pub timeout: Duration,
}

/// The program to grade, and the grading options.
pub struct Options {
    pub program: Program,
    pub stages: Vec<&'static Stage>,
    /// The stages of the chapter demand only what its own code does: no deletes on followers, and no catching up.
    pub is_chapter_only: bool,
    /// Whether an extra stage must pass like any other.
    pub requires_extras: bool,
    pub seed: u64,
}

/// Receives the grader's progress.
pub trait ProgressListener {
    /// Called when the stage begins to wait for `what`.
    fn waits(&self, stage: &Stage, what: &str);
    fn ended(&self, report: &StageReport);
}

/// Runs all stages whose result can mean something. An error is the grader's own, such as a lack of ports. All of the
/// student's processes end when the future does, or is dropped.
pub async fn grade(options: &Options, listener: &dyn ProgressListener) -> io::Result<Report> {
    let workspace = Workspace::of_current_directory()?;
    let mut grader = Grader {
        options,
        listener,
        workspace: &workspace,
        cluster: None,
        has_fatal_failure: false,
        has_had_leader: false,
    };

    let mut reports: Vec<StageReport> = Vec::new();
    for stage in options.stages.iter().copied() {
        let has_failed = |name| reports.iter().any(|it| it.name == name && it.outcome == Outcome::Failed);
        if grader.has_fatal_failure || stage.needs.is_some_and(has_failed) {
            reports.push(StageReport::skipped(stage, options));
            continue;
        }
        let report = grader.run(stage).await?;
        listener.ended(&report);
        reports.push(report);
    }
    Ok(Report::new(options, reports))
}

struct Grader<'a> {
    options: &'a Options,
    listener: &'a dyn ProgressListener,
    workspace: &'a Workspace,
    /// The cluster of the last stage, if that stage passed.
    cluster: Option<Cluster<'a>>,
    /// The nodes do not even start or elect a first leader, which every stage needs.
    has_fatal_failure: bool,
    /// Three nodes have agreed on a leader in some stage, so they can.
    has_had_leader: bool,
}

impl<'a> Grader<'a> {
    async fn run(&mut self, stage: &'static Stage) -> io::Result<StageReport> {
        let began = Instant::now();
        let mut cluster = self.cluster_for(stage)?;
        let mut result = self.attempt(stage, &cluster).await?;
        // A busy machine can cause an election in a correct cluster, but hardly each time at the same step.
        for _ in 0..stages::FLAKY_RETRIES {
            if result.as_ref().is_err_and(|flaw| flaw.may_be_flaky) {
                drop(cluster);
                cluster = self.cluster_for(stage)?;
                result = self.attempt(stage, &cluster).await?;
            }
        }

        let diagram =
            page::diagram(&cluster.timeline().take(), cluster.size(), result.as_ref().err().map(Box::as_ref));
        let mut report = StageReport::passed(stage, self.options, began.elapsed(), diagram);
        self.has_had_leader |= cluster.has_agreed.get() && cluster.size() > 1;
        match result {
            Ok(coverage) => {
                report.is_untested = coverage == Coverage::Untested;
                self.cluster = Some(cluster);
            }
            Err(mut flaw) => {
                self.has_fatal_failure = flaw.is_fatal && !self.has_had_leader;
                if !cluster.has_agreed.get() && self.has_had_leader {
                    flaw.hint += " This happened at the start, before the stage came to its own rule.";
                }
                report.outcome = Outcome::Failed;
                report.finding = Some(Finding::new(stage, *flaw, &cluster));
            }
        }
        Ok(report)
    }

    /// The early stages share a cluster, because each first election takes a whole timeout. A stage on Raft's safety
    /// gets a new one, so that it is not blamed for corruption that an earlier one has left unnoticed.
    fn cluster_for(&mut self, stage: &Stage) -> io::Result<Cluster<'a>> {
        let size = stage.nodes(self.options.program.api);
        match self.cluster.take().filter(|cluster| cluster.size() == size && stage.part != Part::Raft) {
            Some(cluster) => Ok(cluster),
            None => Cluster::new(size, &self.options.program, self.workspace, None),
        }
    }

    async fn attempt(
        &self,
        stage: &'static Stage,
        cluster: &Cluster<'_>,
    ) -> io::Result<Result<Coverage, Box<Flaw>>> {
        let report_progress = |what: &str| self.listener.waits(stage, what);
        stages::attempt(stage, cluster, self.options, &report_progress).await
    }
}

/// The name of a node in all messages. Nodes are numbered from 0 here.
fn name(node: usize) -> String {
    format!("node-{}", node + 1)
}

/// Truncates a string from the student's node.
fn excerpt(text: &str, chars: usize) -> String {
    match text.char_indices().nth(chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
