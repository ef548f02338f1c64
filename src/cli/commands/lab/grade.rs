//! `bellwether lab grade`: the flags, the progress and the result of grading a student's node.

use std::cell::RefCell;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anstyle::AnsiColor;
use clap::ValueEnum;
use indicatif::{ProgressBar, ProgressStyle};

use crate::cli::connect::endpoints::{self, Call};
use crate::cli::ui::output;
use crate::cli::ui::target::Target;
use crate::cli::{Failure, cannot};
use bellwether_base::types::ElectionPolicy;
use bellwether_lab::grade::{self, Audience, Level, Options, Report, STAGES, Stage, StageReport};

const HELP: &str = "\
The command gets NODE_ID, PORT and PEERS as in the course chapter, the peers' names in PEER_IDS, and an empty \
directory in DATA_DIR. The exit code is 0 only if every chosen stage passes.

This is no sandbox: the command runs with your permissions. Grade other people's code in a container.

Examples:
  bellwether lab grade -- python3 node.py
  bellwether lab grade --stage partition --record grade.html -- node dist/node.js";

/// A longer timeout would make grading take hours.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub struct Grade {
    /// The level that the node must pass
    #[arg(long, value_enum, default_value_t = Level::Basic)]
    level: Level,

    /// Run only this stage, by its number or name: routes, leader, replication, failover, return, two-down, lag,
    /// partition, disruption, durability or linearizability. Repeat the flag for more
    #[arg(long, value_name = "STAGE", value_parser = stage, value_delimiter = ',')]
    stage: Vec<Stage>,

    /// The policy that must choose the leader. With raft, any node may win
    #[arg(long, value_enum, value_name = "POLICY", default_value_t)]
    election: ElectionPolicy,

    /// Your node's election timeout. The grader waits up to five times as long for each result
    #[arg(long, value_name = "TIME", default_value = "6s", value_parser = timeout)]
    timeout: Duration,

    /// Decides which followers the faults strike, and what the clients do [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,

    /// Save a web page with a diagram of the messages in each stage, such as grade.html
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,

    /// The form of the result on standard output
    #[arg(long, value_enum, value_name = "FORMAT", default_value_t = Format::Text)]
    output: Format,

    /// Also save the result as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,

    /// The command that starts one node
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Text,
    Json,
    Junit,
}

fn stage(text: &str) -> Result<Stage, String> {
    let names = || STAGES.map(Stage::name).join(", ");
    let found = STAGES.into_iter().find(|stage| stage.name() == text || stage.number().to_string() == text);
    found.ok_or_else(|| format!("choose a number from 1 to {}, or one of {}", STAGES.len(), names()))
}

fn timeout(text: &str) -> Result<Duration, String> {
    Some(endpoints::duration(text)?)
        .filter(|time| *time <= MAX_TIMEOUT)
        .ok_or("it must be at most 60s".to_owned())
}

impl Grade {
    pub fn run(self) -> Result<(), Failure> {
        // A wrong path must not show only after minutes.
        let (record, junit) = (open(self.record.as_deref())?, open(self.junit.as_deref())?);
        let is_chosen = |stage: &Stage| {
            if self.stage.is_empty() { stage.level() <= self.level } else { self.stage.contains(stage) }
        };
        let options = Options {
            command: self.command.clone(),
            stages: STAGES.into_iter().filter(is_chosen).collect(),
            election: self.election,
            timeout: self.timeout,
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
            let graded = grade::grade(&options, &progress).await;
            graded.map_err(|error| Failure::error(format!("the grader failed, not your node: {error}")))
        });
        progress.spinner.finish_and_clear();
        let report = report?;

        for (file, text) in [(record, report.page()), (junit, report.junit())] {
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
        }
        if report.passed { Ok(()) } else { Err(Failure::passed(1)) }
    }

    fn conclude(&self, report: &Report) -> Result<(), Failure> {
        let Some((failed, finding)) = report.stages.iter().find_map(|it| Some((it, it.finding.as_ref()?)))
        else {
            let seconds: f64 = report.stages.iter().map(|stage| stage.seconds).sum();
            let count = report.stages.len();
            return output::line(format_args!("\nPassed {count} of {count} stages in {seconds:.0} s."));
        };

        for line in std::iter::once("").chain(finding.to_string().lines()) {
            output::line(output::cell(&line.replace('\t', "    ")))?;
        }
        let diagram = match &self.record {
            Some(path) => format!("The diagram is in {}.", output::cell(&path.to_string_lossy())),
            None => "With --record grade.html, you get a diagram of the messages.".to_owned(),
        };
        output::line(format_args!(
            "\nTo repeat only this stage, use --stage {} --seed {}. {diagram}",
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

impl Audience for Progress {
    fn waits(&self, stage: Stage, what: &str) {
        self.spinner.set_message(format!("{} {}: waiting for {what}", stage.number(), stage.name()));
    }

    fn ended(&self, StageReport { number, name, title, seconds, finding, .. }: &StageReport) {
        let (word, colour) =
            if finding.is_none() { ("ok", AnsiColor::Green) } else { ("FAILED", AnsiColor::Red) };
        let (style, rest) =
            (colour.on_default().bold(), format!("{number:>2} {name:<16}{title} ({seconds:.1} s)"));
        self.spinner.suspend(|| match self.format {
            Format::Text => {
                let printed = output::line(format_args!("{style}{word:<7}{style:#}{rest}"));
                if printed.is_err() {
                    drop(self.printed.replace(printed));
                }
            }
            // Standard output is for the program that reads the result.
            Format::Json | Format::Junit => output::note(format_args!("{word:<7}{rest}")),
        });
        self.spinner.reset_elapsed();
    }
}
