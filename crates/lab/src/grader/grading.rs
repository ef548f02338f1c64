//! One grading from its build to its last stage, with a report that is valid at every moment.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::cluster::Cluster;
use super::report::Skip;
use super::stages::{self, Coverage, Flaw, Graded};
use super::timing::Elections;
use super::workdir::Workspace;
use super::{
    Finding, Options, Outcome, Part, ProgressListener, Report, Stage, StageReport, build, excerpt, page,
};

/// A node may use its files one after the other, so each attempt can reveal more leftovers.
const LEFTOVER_RETRIES: usize = 3;
/// A time limit that no grading reaches.
const NO_LIMIT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The parts of an assignment beyond its [`Options`].
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// A command that runs once in the working directory, before any node.
    pub build: Option<Vec<OsString>>,
    /// The points of a stage, by its name. Any other stage has one.
    pub weights: BTreeMap<&'static str, f64>,
    /// For the build and all stages together.
    pub time_limit: Option<Duration>,
}

impl Rules {
    pub(super) fn weight(&self, stage: &str) -> f64 {
        self.weights.get(stage).copied().unwrap_or(1.0)
    }
}

pub struct Grading<'a> {
    options: &'a Options,
    rules: &'a Rules,
    report: Report,
}

impl<'a> Grading<'a> {
    pub fn new(options: &'a Options, rules: &'a Rules) -> Self {
        let stages = options.stages.iter().map(|stage| StageReport::not_run(stage, options, rules));
        Self { options, rules, report: Report::new(options, stages.collect()) }
    }

    /// The stages that have not ended yet are skipped in it.
    pub fn into_report(self) -> Report {
        self.report
    }

    /// Runs all stages whose result can mean something. `on_change` gets the report before each step. An error is the
    /// grader's own, such as a lack of ports. All of the student's processes end when the future does, or is dropped.
    pub async fn run(
        &mut self,
        listener: &dyn ProgressListener,
        mut on_change: impl FnMut(&Report),
    ) -> io::Result<()> {
        let (options, rules) = (self.options, self.rules);
        let time_limit = rules.time_limit.unwrap_or(NO_LIMIT);
        let deadline = Instant::now() + time_limit;
        on_change(&self.report);
        if !self.build(listener).await? {
            return Ok(());
        }

        // The nodes' directories are mirrors, which must have the results of the build.
        let workspace = Workspace::of_current_directory()?;
        let mut grader = Grader {
            options,
            listener,
            workspace: &workspace,
            time_limit,
            deadline,
            cluster: None,
            has_fatal_failure: false,
            has_had_leader: false,
            elections: Elections::new(options.program.timeout),
        };

        for (place, stage) in options.stages.iter().copied().enumerate() {
            let stages = &self.report.stages;
            let has_failed = |name| stages.iter().any(|it| it.name == name && it.outcome == Outcome::Failed);
            if grader.has_fatal_failure || stage.needs.is_some_and(has_failed) {
                self.report.stages[place].skip = Skip::EarlierFailure;
                continue;
            }

            let report = grader.run(stage, StageReport::not_run(stage, options, rules)).await?;
            let is_out_of_time = report.outcome == Outcome::Failed && Instant::now() >= deadline;
            listener.ended(&report);
            self.report.set_stage(place, report);
            if is_out_of_time {
                self.report.skip_rest(Skip::TimeLimit);
                break;
            }
            on_change(&self.report);
        }
        Ok(())
    }

    /// Returns false if the build has failed, which counts as a failure of the first stage.
    async fn build(&mut self, listener: &dyn ProgressListener) -> io::Result<bool> {
        let (Some(command), Some(first)) = (&self.rules.build, self.options.stages.first()) else {
            return Ok(true);
        };
        listener.waits(first, "the build");
        let began = Instant::now();
        let Err(finding) = build::run(command, self.rules.time_limit).await? else { return Ok(true) };

        let mut report = StageReport::not_run(first, self.options, self.rules);
        report.end(began.elapsed(), Some(*finding));
        listener.ended(&report);
        self.report.set_stage(0, report);
        self.report.skip_rest(Skip::EarlierFailure);
        Ok(false)
    }
}

struct Grader<'a> {
    options: &'a Options,
    listener: &'a dyn ProgressListener,
    workspace: &'a Workspace,
    time_limit: Duration,
    deadline: Instant,
    /// The cluster of the last stage, if that stage passed.
    cluster: Option<Cluster<'a>>,
    /// The nodes do not even start or elect a first leader, which every stage needs.
    has_fatal_failure: bool,
    /// Three nodes have agreed on a leader in some stage, so they can.
    has_had_leader: bool,
    elections: Elections,
}

/// One run of a stage. Its processes have not ended yet.
struct Attempt<'a> {
    cluster: Cluster<'a>,
    /// The time at which it began, in the cluster's timeline.
    began: Duration,
    result: Graded<Coverage>,
}

impl<'a> Grader<'a> {
    async fn run(&mut self, stage: &'static Stage, mut report: StageReport) -> io::Result<StageReport> {
        let began = Instant::now();
        let attempt = self.attempt_unless_flaky(stage).await?;
        report.has_started = attempt.cluster.has_started();
        report.diagram = self.observe(&attempt);
        let Err(flaw) = &attempt.result else { return Ok(self.pass(stage, attempt, report, began)) };
        let (mut finding, is_fatal) = (self.explain(stage, flaw, &attempt.cluster), flaw.is_fatal);

        // The failure may come from the state of a manual run, which each node has found in its directory.
        let mut leftovers = attempt.cluster.changed_files();
        let mut only_read = attempt.cluster.read_data_files();
        drop(attempt);
        let mut passed = self.pass_without(stage, &mut leftovers).await?;
        // A file that is only read is more likely to be needed, so it goes last.
        if passed.is_none() && !only_read.is_subset(&leftovers) {
            only_read.extend(leftovers.iter().cloned());
            passed = self.pass_without(stage, &mut only_read).await?;
            if passed.is_some() {
                leftovers = only_read;
            }
        }
        if let Some(attempt) = passed {
            report.has_started = true;
            report.diagram = self.observe(&attempt);
            report.remarks.push(format!(
                "The stage failed while the nodes used files of an earlier run, and passed without them: {}. Delete them, or keep your data in DATA_DIR.",
                names(&leftovers)
            ));
            return Ok(self.pass(stage, attempt, report, began));
        }

        if !leftovers.is_empty() {
            let names = names(&leftovers);
            finding.hint += &format!(
                " The nodes write to files that your directory has already: {names}. Delete any that an earlier run has left."
            );
        }
        self.has_fatal_failure = is_fatal && !self.has_had_leader;
        report.end(began.elapsed(), Some(finding));
        Ok(report)
    }

    fn pass(
        &mut self,
        stage: &Stage,
        attempt: Attempt<'a>,
        mut report: StageReport,
        began: Instant,
    ) -> StageReport {
        report.is_untested = attempt.result.expect("the attempt has passed") == Coverage::Untested;
        if report.is_untested {
            report.remarks.insert(0, format!("It needs {}.", stage.situation));
            report.remarks.extend(self.elections.doubt(stage));
        }
        report.end(began.elapsed(), None);
        self.cluster = Some(attempt.cluster);
        report
    }

    /// Repeats a stage without the `leftovers`, to which it adds any further files that the nodes change. Returns only
    /// a pass, because the program may fail for the lack of a file that it needs.
    async fn pass_without(
        &mut self,
        stage: &'static Stage,
        leftovers: &mut BTreeSet<PathBuf>,
    ) -> io::Result<Option<Attempt<'a>>> {
        let mut tried = 0;
        for _ in 0..LEFTOVER_RETRIES {
            if leftovers.len() == tried || Instant::now() >= self.deadline {
                break;
            }
            tried = leftovers.len();
            self.workspace.leave_out(leftovers.clone());
            let attempt = self.attempt_unless_flaky(stage).await?;
            self.workspace.leave_out(BTreeSet::new());
            if attempt.result.is_ok() {
                return Ok(Some(attempt));
            }
            leftovers.extend(attempt.cluster.changed_files());
        }
        Ok(None)
    }

    /// Notes what the attempt has shown about the nodes, and returns its diagram.
    fn observe(&mut self, Attempt { cluster, began, result }: &Attempt<'_>) -> String {
        self.has_had_leader |= cluster.has_agreed.get() && cluster.size() > 1;
        self.elections.observe(cluster);
        page::diagram(
            &cluster.timeline().take(),
            &cluster.logs_since(*began),
            result.as_ref().err().map(Box::as_ref),
        )
    }

    fn explain(&self, stage: &Stage, flaw: &Flaw, cluster: &Cluster<'_>) -> Finding {
        let mut finding = Finding::new(stage, flaw, cluster);
        if Instant::now() < self.deadline && !cluster.has_agreed.get() && self.has_had_leader {
            finding.hint += " This happened at the start, before the stage came to its own rule.";
        }
        if let Some(doubt) = self.elections.doubt(stage).filter(|_| cluster.has_started()) {
            finding.hint += &format!(" {doubt}");
        }
        finding
    }

    /// A busy machine can cause an election in a correct cluster, but hardly each time at the same step.
    async fn attempt_unless_flaky(&mut self, stage: &'static Stage) -> io::Result<Attempt<'a>> {
        for _ in 0..stages::FLAKY_RETRIES {
            let attempt = self.attempt(stage).await?;
            if !attempt.result.as_ref().is_err_and(|flaw| flaw.may_be_flaky) {
                return Ok(attempt);
            }
        }
        self.attempt(stage).await
    }

    async fn attempt(&mut self, stage: &'static Stage) -> io::Result<Attempt<'a>> {
        let cluster = self.cluster_for(stage)?;
        let began = cluster.timeline().now();
        let last_wait = RefCell::new(String::new());
        let report_progress = |what: &str| {
            self.listener.waits(stage, what);
            last_wait.replace(what.to_owned());
        };

        let attempting = stages::attempt(stage, &cluster, self.options, &report_progress);
        let result = match timeout_at(self.deadline, attempting).await {
            Ok(result) => result?,
            Err(_) => Err(self.out_of_time(&cluster, &last_wait.borrow())),
        };
        Ok(Attempt { cluster, began, result })
    }

    fn out_of_time(&self, cluster: &Cluster<'_>, last_wait: &str) -> Box<Flaw> {
        let flaw = Flaw::new(
            format!("the whole grading ends within its time limit of {:?}", self.time_limit),
            format!("the time ran out while the grader waited for {last_wait}"),
            "Each failed stage takes long, so fix earlier failures first. Otherwise a node hangs or starts slowly, or the time limit is too short for this level.",
        );
        cluster.all().into_iter().fold(flaw, Flaw::about)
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
}

fn names(files: &BTreeSet<PathBuf>) -> String {
    let names: Vec<_> = files.iter().map(|path| path.to_string_lossy()).collect();
    excerpt(&names.join(", "), 200)
}
