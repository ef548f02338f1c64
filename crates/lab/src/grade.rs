//! The interface that released versions had for grading. It covers their eleven stages, and [`grader`] does the work.

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use bellwether_base::types::ElectionPolicy;

use crate::grader::{self, Api, Part, Program};
pub use crate::grader::{Finding, Level, Outcome, Report, StageReport};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Routes,
    Leader,
    Replication,
    Failover,
    Return,
    TwoDown,
    Lag,
    Partition,
    Disruption,
    Durability,
    Linearizability,
}

pub const STAGES: [Stage; 11] = [
    Stage::Routes,
    Stage::Leader,
    Stage::Replication,
    Stage::Failover,
    Stage::Return,
    Stage::TwoDown,
    Stage::Lag,
    Stage::Partition,
    Stage::Disruption,
    Stage::Durability,
    Stage::Linearizability,
];

impl Stage {
    fn entry(self) -> &'static grader::Stage {
        &grader::STAGES[self as usize]
    }

    pub fn name(self) -> &'static str {
        self.entry().name
    }

    pub fn title(self) -> &'static str {
        self.entry().title
    }

    /// Counts from 1.
    pub fn number(self) -> usize {
        self.entry().number()
    }

    pub fn level(self) -> Level {
        if self.entry().part == Part::Raft { Level::Raft } else { Level::Basic }
    }
}

/// The program to grade, and the grading options. The fields are those of [`Program`] and [`grader::Options`].
pub struct Options {
    pub command: Vec<OsString>,
    pub stages: Vec<Stage>,
    pub election: ElectionPolicy,
    pub timeout: Duration,
    pub seed: u64,
}

/// Receives the grader's progress.
pub trait Audience {
    /// Called when the stage begins to wait for `what`.
    fn waits(&self, stage: Stage, what: &str);
    fn ended(&self, report: &StageReport);
}

struct Adapter<'a>(&'a dyn Audience);

impl grader::ProgressListener for Adapter<'_> {
    fn waits(&self, stage: &grader::Stage, what: &str) {
        self.0.waits(STAGES[stage.number() - 1], what);
    }

    fn ended(&self, report: &StageReport) {
        self.0.ended(report);
    }
}

/// Like [`grader::grade`]. Each of the stages must pass.
pub async fn grade(options: &Options, audience: &dyn Audience) -> io::Result<Report> {
    let Options { command, stages, election, timeout, seed } = options;
    let options = grader::Options {
        program: Program {
            command: command.clone(),
            api: Api::Store,
            election: *election,
            timeout: *timeout,
        },
        stages: stages.iter().map(|stage| stage.entry()).collect(),
        is_chapter_only: false,
        requires_extras: true,
        seed: *seed,
    };
    grader::grade(&options, &Adapter(audience)).await
}

#[cfg(test)]
mod tests {
    use super::STAGES;

    #[test]
    fn the_released_stages_keep_their_names_and_numbers() {
        for stage in STAGES {
            assert_eq!(stage.name().replace('-', ""), format!("{stage:?}").to_lowercase());
        }
    }
}
