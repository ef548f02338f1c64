//! `bellwether lab grade`: the flags, the progress and the result of grading a student's node.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anstyle::AnsiColor;
use clap::ValueEnum;
use indicatif::{ProgressBar, ProgressStyle};

use super::program::{ProgramArgs, print_finding, timeout};
use crate::cli::connect::endpoints::{self, Call};
use crate::cli::ui::output;
use crate::cli::{Failure, cannot};
use bellwether_base::env::target::Target;
use bellwether_base::types::ElectionPolicy;
use bellwether_lab::grader::{
    self, Options, Outcome, Part, ProgressListener, Report, STAGES, Stage, StageReport,
};

const HELP: &str = "\
The command gets NODE_ID, PORT and PEERS as in the course chapter, an empty directory in DATA_DIR, and a copy of the \
working directory. The exit code is 0 only if every chosen stage passes, except for the extra one on pre-votes.

This is no sandbox: the command runs with your permissions. Grade other people's code in a container.

Examples:
  bellwether lab grade --level chapter -- python3 node.py
  bellwether lab grade --level raft --timeout 500ms --record grade.html -- node dist/node.js
  bellwether lab grade --api consensus --stage figure-8 -- npm start";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub struct Grade {
    /// The level that the node must pass
    #[arg(long, value_enum, default_value_t = Level::Basic)]
    level: Level,

    /// Run only this stage, by its number or its name in the grader's output. Repeat the flag for more
    #[arg(long, value_name = "STAGE", value_parser = stage, value_delimiter = ',')]
    stage: Vec<&'static Stage>,

    /// The policy that must choose the leader. With raft, any node may win
    #[arg(long, value_enum, value_name = "POLICY", default_value_t)]
    election: ElectionPolicy,

    /// Your node's shortest election timeout, from which all waits follow [default: 6s, or 150ms with --api consensus]
    #[arg(long, value_name = "TIME", value_parser = timeout)]
    timeout: Option<Duration>,

    /// Decides which followers the faults strike, and what the clients do [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,

    /// Save a web page with a diagram of the messages in each stage, such as grade.html
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,

    /// The form of the result on standard output
    #[arg(long, short, value_enum, value_name = "FORMAT", default_value_t = Format::Text)]
    output: Format,

    /// Also save the result as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,

    /// Also save the result for Gradescope, such as /autograder/results/results.json
    #[arg(long, value_name = "FILE")]
    gradescope: Option<PathBuf>,

    #[command(flatten)]
    program: ProgramArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Level {
    /// The chapter's eight steps, and no more than its own code does
    Chapter,
    /// Also its exercises
    #[value(alias = "exercises")]
    Basic,
    /// Also Raft's safety
    Raft,
}

impl Level {
    fn includes(self, stage: &Stage) -> bool {
        match stage.part {
            Part::Chapter => true,
            Part::Exercises | Part::Extra => self != Self::Chapter,
            Part::Raft => self == Self::Raft,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Text,
    Json,
    Junit,
    Gradescope,
}

fn stage(text: &str) -> Result<&'static Stage, String> {
    let found = STAGES.iter().find(|stage| stage.name == text || stage.number().to_string() == text);
    found.ok_or_else(|| {
        let names: Vec<&str> = STAGES.iter().map(|stage| stage.name).collect();
        format!("choose a number from 1 to {}, or one of {}", STAGES.len(), names.join(", "))
    })
}

impl Grade {
    pub fn run(self) -> Result<(), Failure> {
        // A wrong path must not show only after minutes.
        let record = open(self.record.as_deref())?;
        let junit = open(self.junit.as_deref())?;
        let gradescope = open(self.gradescope.as_deref())?;

        let is_chosen = |stage: &&Stage| match self.stage.is_empty() {
            true => self.level.includes(stage),
            false => self.stage.iter().any(|chosen| chosen.name == stage.name),
        };
        let options = Options {
            program: self.program.program(self.election, self.timeout),
            stages: STAGES.iter().filter(is_chosen).collect(),
            is_chapter_only: self.level == Level::Chapter,
            requires_extras: !self.stage.is_empty(),
            seed: self
                .seed
                .unwrap_or_else(|| UNIX_EPOCH.elapsed().unwrap_or_default().subsec_micros().into()),
        };

        output::note(format_args!(
            "Grading with seed {}. This is no sandbox: the command runs with your permissions.",
            options.seed
        ));
        let progress = Progress::new(self.output);
        let report = endpoints::run(Call::Read, async {
            let graded = grader::grade(&options, &progress).await;
            graded.map_err(|error| Failure::error(format!("the grader failed, not your node: {error}")))
        });
        progress.spinner.finish_and_clear();
        let report = report?;

        for (file, text) in
            [(record, report.page()), (junit, report.junit()), (gradescope, report.gradescope())]
        {
            let Some((target, path)) = file else { continue };
            target.write(text.as_bytes()).map_err(cannot("write", path))?;
        }
        progress.printed.into_inner()?;
        match self.output {
            Format::Text => self.conclude(&report)?,
            Format::Json => {
                // A reader that goes away must not turn a failed grading into exit code 0, as `output::data` would.
                let json = serde_json::to_string(&report).map_err(Failure::error)?;
                output::bytes(format!("{json}\n").as_bytes())?
            }
            Format::Junit => output::print(report.junit())?,
            Format::Gradescope => output::print(report.gradescope())?,
        }
        if report.passed { Ok(()) } else { Err(Failure::passed(1)) }
    }

    fn conclude(&self, report: &Report) -> Result<(), Failure> {
        let (score, max_score, seconds) = (report.score(), report.max_score(), report.seconds());
        let skipped =
            match report.stages.iter().filter(|it| it.counts && it.outcome == Outcome::Skipped).count() {
                0 => String::new(),
                count => format!(" Skipped {count} that would fail for the same reason."),
            };
        output::line(format_args!("\nPassed {score} of {max_score} stages in {seconds:.0} s.{skipped}"))?;

        let Some(failed) = report.stages.iter().find(|stage| stage.is_failure()) else { return Ok(()) };
        let diagram = match &self.record {
            Some(path) => format!("The diagram is in {}.", output::cell(&path.to_string_lossy())),
            None => "With --record grade.html, you get a diagram of the messages.".to_owned(),
        };
        output::line(format_args!(
            "Fix the first failure first, because later ones may have the same cause. To repeat only that stage, add --stage {} --seed {}. {diagram}",
            failed.name, report.seed
        ))
    }
}

fn open(path: Option<&Path>) -> Result<Option<(Target, &Path)>, Failure> {
    path.map(|path| Ok((Target::open(path).map_err(cannot("write", path))?, path))).transpose()
}

/// Prints a line for each stage. A terminal also shows what the grader waits for.
struct Progress {
    format: Format,
    spinner: ProgressBar,
    /// An error if a line could not be printed.
    printed: RefCell<Result<(), Failure>>,
}

impl Progress {
    fn new(format: Format) -> Self {
        let style = ProgressStyle::with_template("{spinner} {elapsed:>3}  {wide_msg}").expect("a template");
        let spinner = ProgressBar::new_spinner().with_style(style);
        spinner.enable_steady_tick(Duration::from_millis(120));
        Self { format, spinner, printed: RefCell::new(Ok(())) }
    }
}

impl ProgressListener for Progress {
    fn waits(&self, stage: &Stage, what: &str) {
        self.spinner.set_message(format!("{} {}: waiting for {what}", stage.number(), stage.name));
    }

    fn ended(&self, report: &StageReport) {
        let (word, colour) = match (&report.finding, report.counts) {
            (None, _) => ("ok", AnsiColor::Green),
            (Some(_), true) => ("FAILED", AnsiColor::Red),
            (Some(_), false) => ("extra", AnsiColor::Yellow),
        };
        let StageReport { number, name, title, seconds, .. } = report;
        let rest = format!("{number:>2} {name:<16}{title} ({seconds:.1} s)");

        self.spinner.suspend(|| match self.format {
            Format::Text => {
                let style = colour.on_default().bold();
                let printed = output::line(format_args!("{style}{word:<7}{style:#}{rest}"));
                if let Err(failure) = printed.and_then(|()| explain(report)) {
                    drop(self.printed.replace(Err(failure)));
                }
            }
            // Standard output is for the program that reads the result.
            Format::Json | Format::Junit | Format::Gradescope => {
                output::note(format_args!("{word:<7}{rest}"))
            }
        });
        self.spinner.reset_elapsed();
    }
}

/// Prints a finding at once, because the remaining stages may take minutes.
fn explain(report: &StageReport) -> Result<(), Failure> {
    const INDENT: &str = "          ";
    match &report.finding {
        Some(finding) if report.counts => print_finding(finding),
        Some(finding) => output::line(format_args!("{INDENT}Not passed, and not required. {}", finding.hint)),
        None if report.is_untested => output::line(format_args!("{INDENT}{}", StageReport::UNTESTED)),
        None => Ok(()),
    }
}
