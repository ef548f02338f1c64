//! `bellwether lab grade-class`: the flags, the progress and the result of grading a folder of submissions.

use std::cell::RefCell;
use std::num::NonZero;
use std::path::PathBuf;
use std::time::Duration;

use bellwether_base::text::truncated;
use bellwether_lab::grader::assignment::FILE_NAME;
use bellwether_lab::grader::class::{Class, ClassListener, PAGE_FILE, Row, TABLE_FILE};
use indicatif::{ProgressBar, ProgressStyle};

use super::program;
use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call};
use crate::cli::ui::output;

/// A grading mostly waits for timeouts.
const JOBS_PER_CORE: usize = 4;
const MAX_JOBS: u16 = 256;

const HELP: &str = "\
Each submission is built and graded in a temporary copy, with your assignment file instead of its own. Run the command \
again to continue after an interruption: it grades only submissions that are new or have changed. New weights need no \
new grading. The exit code is 0 if every submission has a grade, whatever it is.

This is no sandbox: each submission runs with your permissions, so it can read your files and change any result. Use a \
container or a separate account.

Example:
  bellwether lab grade-class submissions --assignment assignment.toml";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct GradeClass {
    /// The folder that has a directory for each submission
    #[arg(value_name = "DIR")]
    folder: PathBuf,

    /// Your assignment file, as `bellwether lab new` writes it
    #[arg(long, value_name = "FILE", default_value = FILE_NAME)]
    assignment: PathBuf,

    /// The directory for grades.csv, index.html and each submission's diagrams
    #[arg(long, value_name = "DIR", default_value = "grades")]
    results: PathBuf,

    /// The number of submissions that are graded at once [default: four for each core]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_JOBS)))]
    jobs: Option<u16>,

    /// Decides the faults, which are the same for all submissions
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
}

impl GradeClass {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let assignment = program::read(&self.assignment)?;
        if assignment.command.is_empty() {
            return Err(Failure::usage(format!("{}: it has no command", self.assignment.display())));
        }
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let jobs = self.jobs.map_or((cores * JOBS_PER_CORE).min(MAX_JOBS.into()), usize::from);
        let mut class =
            Class::open(&self.folder, &assignment, &self.results, self.seed).map_err(Failure::error)?;

        let progress = announce(&class, jobs);
        let graded =
            endpoints::run(Call::Read, async { class.grade(jobs, &progress).await.map_err(Failure::error) });
        progress.bar.finish_and_clear();
        graded.map_err(|failure| {
            failure.hint("the results so far are saved, and the same command continues")
        })?;
        class.warnings().iter().for_each(|warning| output::note(output::cell(warning)));
        self.conclude(class.rows())
    }

    fn conclude(&self, rows: &[Row]) -> Result<(), Failure> {
        let count = |holds: fn(&Row) -> bool| rows.iter().filter(|row| holds(row)).count();
        let untested = match count(Row::has_untested_stages) {
            0 => String::new(),
            count => format!(" In {count}, a stage passed without being tested."),
        };
        let [table, page] = [TABLE_FILE, PAGE_FILE].map(|name| self.results.join(name));
        let files = format!("The results are in {} and {}.", table.display(), page.display());
        let passed = count(Row::has_passed);
        output::line(format_args!(
            "{passed} of {} submissions passed.{untested} {}",
            rows.len(),
            output::cell(&files)
        ))?;

        match rows.len() - count(Row::is_graded) {
            0 => Ok(()),
            missing => Err(Failure::error(format!("{missing} of {} submissions have no grade", rows.len()))
                .hint("the page gives the reasons, and the same command tries them again")),
        }
    }
}

fn announce(class: &Class<'_>, jobs: usize) -> Progress {
    let (all, done) = (class.rows().len(), class.rows().iter().filter(|row| row.is_graded()).count());
    output::note(format_args!(
        "Grading {} of {all} submissions, {jobs} at a time. This is no sandbox: they run with your permissions.",
        all - done
    ));

    let style =
        ProgressStyle::with_template("{bar:20} {pos} of {len}, {elapsed}  {wide_msg}").expect("a template");
    let bar = ProgressBar::new(all as u64).with_style(style).with_position(done as u64);
    bar.enable_steady_tick(Duration::from_secs(1));
    Progress { bar, running: RefCell::default() }
}

/// Prints a line for each submission. A terminal also shows those that are running.
struct Progress {
    bar: ProgressBar,
    running: RefCell<Vec<String>>,
}

impl Progress {
    fn change_running(&self, change: impl FnOnce(&mut Vec<String>)) {
        let running = &mut *self.running.borrow_mut();
        change(running);
        self.bar.set_message(output::cell(&running.join(", ")).into_owned());
    }
}

impl ClassListener for Progress {
    fn began(&self, name: &str) {
        self.change_running(|running| running.push(name.to_owned()));
    }

    fn ended(&self, row: &Row) {
        self.change_running(|running| running.retain(|name| *name != row.name));
        self.bar.inc(1);
        let (done, all) = (self.bar.position(), self.bar.length().unwrap_or_default());
        let line = format!("[{done}/{all}] {:<14}{}: {}", row.status(), truncated(&row.name), row.summary());
        self.bar.suspend(|| output::note(output::cell(&line)));
    }
}
