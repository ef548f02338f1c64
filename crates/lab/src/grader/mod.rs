//! Grades a student's own node from outside: any command that speaks the HTTP API of one of the course's chapters.
//!
//! Three copies of the command run as a `cluster`, with a relay on each link of their `network`, which can cut, delay
//! or hold what passes. The `stages` use only the status and the keys (`api`), so the nodes may send each other
//! whatever they like. Everything that happens goes into a `timeline`. A stage that fails returns a [`Finding`] with
//! the requests that prove it, and `page` draws the timeline around them.
//!
//! Two rules keep a correct node from failing. A stage waits for a result much longer than a correct node needs, so
//! only a faulty node is slow to grade. And it fails a node only for what clients can see, such as a lost write. The
//! situation that leads there is an attempt, and a node that avoids it passes as *untested*.
//!
//! A [`Grading`] runs the stages of an [`assignment`], and [`class`] runs one grading for each of many submissions.
//! [`live`] runs the same cluster for a student who wants to break it by hand, and [`starter`] writes a first node.

mod api;
pub mod assignment;
mod build;
mod call;
pub mod class;
mod cluster;
mod grading;
mod http;
pub mod live;
mod network;
mod output;
mod page;
mod process;
mod report;
mod requests;
mod shortage;
mod stages;
pub mod starter;
mod timeline;
mod timing;
mod workdir;

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use bellwether_base::types::ElectionPolicy;

pub use self::api::Api;
pub use self::grading::{Grading, Rules};
pub use self::report::{Finding, Level, Outcome, Report, StageReport};
use self::stages::STAGES;
pub use self::stages::{Part, Stage};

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

impl Options {
    /// Whether the stage affects the score.
    fn counts(&self, stage: &Stage) -> bool {
        stage.part != Part::Extra || self.requires_extras
    }
}

/// Receives the grader's progress.
pub trait ProgressListener {
    /// Called when the stage begins to wait for `what`.
    fn waits(&self, stage: &Stage, what: &str);
    fn ended(&self, report: &StageReport);
}

/// Runs a [`Grading`] without further [`Rules`].
pub async fn grade(options: &Options, listener: &dyn ProgressListener) -> io::Result<Report> {
    let rules = Rules::default();
    let mut grading = Grading::new(options, &rules);
    grading.run(listener, |_| {}).await?;
    Ok(grading.into_report())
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
