//! Grades a student's own node from outside: any command that speaks the course chapter's HTTP API.
//!
//! Three copies of the command run as a `cluster`, with a `relay` on each link between them, which can cut or delay
//! it. The `stages` use only `/status` and `/key`, so the nodes may send each other whatever they like. Everything
//! that happens goes into a `timeline`. A stage that fails returns a [`Finding`] with the requests that prove it, and
//! `page` draws the timeline around them.
//!
//! A stage demands a result, and waits for it much longer than a correct node needs. So only a faulty node is slow to
//! grade, and a busy machine fails nobody.

mod cluster;
mod http;
mod page;
mod process;
mod relay;
mod report;
mod stages;
mod timeline;

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use bellwether_base::types::ElectionPolicy;
use tokio::time::Instant;

use self::cluster::Cluster;
pub use self::report::{Finding, Outcome, Report, StageReport};
pub use self::stages::{Level, STAGES, Stage};

/// What to grade, and how.
pub struct Options {
    /// The program and its arguments.
    pub command: Vec<OsString>,
    pub stages: Vec<Stage>,
    /// The policy by which the node promises to choose its leader. Under `Raft`, any node may win.
    pub election: ElectionPolicy,
    /// The node's election timeout, from which all waits follow.
    pub timeout: Duration,
    pub seed: u64,
}

/// Is told what the grader does.
pub trait Audience {
    /// The stage now waits for this.
    fn waits(&self, stage: Stage, what: &str);
    fn ended(&self, report: &StageReport);
}

/// Runs the stages until one fails. An error is the grader's own, such as a lack of ports. All of the student's
/// processes end when the future does, or is dropped.
pub async fn grade(options: &Options, audience: &dyn Audience) -> io::Result<Report> {
    let (mut reports, mut running) = (Vec::<StageReport>::new(), None::<Cluster<'_>>);
    for &stage in &options.stages {
        if reports.iter().any(|report| report.outcome != Outcome::Passed) {
            reports.push(StageReport::skipped(stage));
            continue;
        }

        // The stages share a cluster, because each first election takes a whole timeout.
        running.take_if(|cluster| cluster.size() != stage.nodes());
        let cluster = match &mut running {
            Some(cluster) => cluster,
            None => running.insert(Cluster::new(stage.nodes(), options, audience)?),
        };
        let report = run_stage(stage, cluster).await?;
        audience.ended(&report);
        reports.push(report);
    }
    Ok(Report::new(options, reports))
}

async fn run_stage(stage: Stage, cluster: &Cluster<'_>) -> io::Result<StageReport> {
    let began = Instant::now();
    let mut result = cluster.attempt(stage).await?;
    // A busy machine can cause an election in a correct cluster, but hardly twice at the same step.
    if result.as_ref().is_err_and(|flaw| flaw.may_be_chance) {
        result = cluster.attempt(stage).await?;
    }

    let (events, flaw) = (cluster.timeline().take(), result.err().map(|flaw| *flaw));
    let diagram = page::diagram(&events, cluster.size(), flaw.as_ref());
    let finding = flaw.map(|flaw| Finding::new(stage, flaw, cluster));
    Ok(StageReport::new(stage, began.elapsed(), finding, diagram))
}

/// The `NODE_ID` of a node. Nodes are numbered from 0 here.
fn name(node: usize) -> String {
    format!("node-{}", node + 1)
}

/// The beginning of a text of the student's node.
fn excerpt(text: &str, chars: usize) -> String {
    match text.char_indices().nth(chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
