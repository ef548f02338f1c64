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
use bellwether_lab::grader::assignment::{Assignment, Level, stage};
use bellwether_lab::grader::{Grading, ProgressListener, Report, Stage, StageReport};

const HELP: &str = "\
The command gets NODE_ID, PORT and PEERS as in the course chapter, an empty directory in DATA_DIR, and a copy of the \
working directory. The exit code is 0 only if every chosen stage passes, except for the extra one on pre-votes.

This is no sandbox: the command runs with your permissions. Grade other people's code in a container.

Examples:
  bellwether lab grade
  bellwether lab grade --level chapter -- python3 node.py
  bellwether lab grade --level raft --timeout 500ms --record grade.html -- node dist/node.js
  bellwether lab grade --api consensus --stage figure-8 -- npm start";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Grade {
    /// The level that the node must pass [default: basic]
    #[arg(long, value_enum)]
    level: Option<Level>,

    /// Run only this stage, by its number or its name in the grader's output. Repeat the flag for more
    #[arg(long, value_name = "STAGE", value_parser = stage, value_delimiter = ',')]
    stage: Vec<&'static Stage>,

    /// The policy that must choose the leader. With raft, any node may win [default: raft]
    #[arg(long, value_enum, value_name = "POLICY")]
    election: Option<ElectionPolicy>,

    /// Your node's shortest election timeout, from which all waits follow [default: 6s, or 150ms with --api consensus]
    #[arg(long, value_name = "TIME", value_parser = timeout)]
    timeout: Option<Duration>,

    /// Decides which followers the faults strike, and what the clients do [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,

    /// Save a web page with a diagram of the messages and the output in each stage, such as grade.html
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,

    /// The form of the result on standard output
    #[arg(long, short, value_enum, value_name = "FORMAT", default_value_t = Format::Text)]
    output: Format,

    /// The older spelling of --output json, as in other commands
    #[arg(long, conflicts_with = "output", hide = true)]
    json: bool,

    /// Also save the result as JSON
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,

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
enum Format {
    Text,
    Json,
    Junit,
    Gradescope,
}

impl Grade {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let assignment = self.assignment()?;
        let seed =
            self.seed.unwrap_or_else(|| UNIX_EPOCH.elapsed().unwrap_or_default().subsec_micros().into());
        let options = assignment.options(seed);
        // A wrong path must not show only after minutes.
        let files = self.result_files()?;

        output::note(format_args!(
            "Grading with seed {seed}. This is no sandbox: the command runs with your permissions.\n\
             All waits assume that your shortest election timeout is {:?} (--timeout).",
            options.program.timeout
        ));
        let format = if self.json { Format::Json } else { self.output };
        let progress = Progress::new(format);
        let mut grading = Grading::new(&options, &assignment.rules);
        let graded = endpoints::run(Call::Read, async {
            let save = |report: &Report| files.iter().for_each(|file| file.update(report));
            let graded = grading.run(&progress, save).await;
            graded.map_err(|error| Failure::error(format!("the grader failed, not your node: {error}")))
        });
        progress.spinner.finish_and_clear();

        // A grading that was stopped still has the results of its stages so far.
        let report = grading.into_report();
        let saved = files.into_iter().try_for_each(|file| file.finish(&report));
        let printed = saved.and(progress.printed.into_inner()).and_then(|()| match format {
            Format::Text => self.conclude(&report),
            // A reader that goes away must not turn a failed grading into exit code 0, as `output::data` would.
            Format::Json => output::bytes(json(&report).as_bytes()),
            Format::Junit => output::print(report.junit()),
            Format::Gradescope => output::print(report.gradescope()),
        });
        graded.and(printed)?;
        if report.passed { Ok(()) } else { Err(Failure::passed(1)) }
    }

    /// The assignment, with all flags applied.
    fn assignment(&self) -> Result<Assignment, Failure> {
        let mut assignment = self.program.assignment()?;
        if self.level.is_some() || !self.stage.is_empty() {
            assignment.stages = self.stage.clone();
        }
        assignment.level = self.level.unwrap_or(assignment.level);
        assignment.election = self.election.unwrap_or(assignment.election);
        assignment.timeout = self.timeout.or(assignment.timeout);
        Ok(assignment)
    }

    fn result_files(&self) -> Result<Vec<ResultFile<'_>>, Failure> {
        let forms: [(_, Form); 4] = [
            (&self.record, Report::page),
            (&self.junit, Report::junit),
            (&self.gradescope, Report::gradescope),
            (&self.report, json),
        ];
        forms.into_iter().filter_map(|(path, form)| Some(ResultFile::open(path.as_deref()?, form))).collect()
    }

    fn conclude(&self, report: &Report) -> Result<(), Failure> {
        let (score, max_score, seconds) = (report.score(), report.max_score(), report.seconds());
        let qualifications = report.qualifications();
        output::line(format_args!(
            "\nPassed {score} of {max_score} stages in {seconds:.0} s.{qualifications}"
        ))?;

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

fn json(report: &Report) -> String {
    serde_json::to_string(report).expect("its maps have strings as keys") + "\n"
}

type Form = fn(&Report) -> String;

/// A file that is replaced after each stage, so that it has a result even if the grader is killed.
struct ResultFile<'a> {
    path: &'a Path,
    form: Form,
    /// A pipe or a device, which gets only the last result.
    stream: Option<Target>,
}

impl<'a> ResultFile<'a> {
    fn open(path: &'a Path, form: Form) -> Result<Self, Failure> {
        let target = Target::open(path).map_err(cannot("write", path))?;
        Ok(Self { path, form, stream: Some(target).filter(|target| !target.is_file()) })
    }

    /// An error does not stop the grading. If it lasts, [`ResultFile::finish`] reports it.
    fn update(&self, report: &Report) {
        if self.stream.is_none() {
            let _ = Target::open(self.path).and_then(|target| target.write((self.form)(report).as_bytes()));
        }
    }

    fn finish(self, report: &Report) -> Result<(), Failure> {
        let target = self.stream.map_or_else(|| Target::open(self.path), Ok);
        target
            .and_then(|target| target.write((self.form)(report).as_bytes()))
            .map_err(cannot("write", self.path))
    }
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
        None if report.remark().is_empty() => Ok(()),
        None => output::line(format_args!("{INDENT}{}", output::cell(&report.remark()))),
    }
}
