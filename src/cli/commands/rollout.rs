//! `bellwether rollout`: shows which instances of `run --group` have a release, and waits for the others.

mod survey;

use std::time::Duration;

use bellwether_client::internal::should_retry;
use bellwether_client::{Client, Condition, Error, Value, WriteOptions};
use tokio::time::{Instant, sleep, timeout_at};

use self::survey::{Halt, Row, Survey, Surveyor};
use crate::cli::connect::endpoints::{self, AlwaysPrefix, Call, Endpoints};
use crate::cli::connect::follow::{DebounceArgs, Outage, pause_after};
use crate::cli::connect::ranges::unless_denied;
use crate::cli::connect::reads::{folder_prefix, next_change};
use crate::cli::group::{Attempt, Outcome, ROOT, State, missing_grants};
use crate::cli::ui::output::{self, FormatArgs, shell};
use crate::cli::{Exit, Failure};

/// The least time between two reads, because a large group changes its keys all the time.
const READ_INTERVAL: Duration = Duration::from_millis(200);
/// A wait that only a person or a supervisor can end lasts this long, which is enough for the supervisor.
const STUCK_TIMEOUT: Duration = Duration::from_secs(20);
/// The instances that an error names.
const NAMED_INSTANCES: usize = 3;

const EXAMPLES: &str = "\
Examples:
  bellwether rollout                          list the instances of all groups
  bellwether rollout prod/ --wait             wait until those below prod/ run the current variables
  bellwether rollout prod/web --retry --wait  after a halt, let the group try the same release again

An instance is a process of `bellwether run --watch --group NAME`. It is listed until 10 s after its last sign of life.

With --wait, the exit code is 0 once every instance is ready with the current variables of its folders. It is 4 if a \
group has halted or an instance refuses the variables, and 6 at the time limit, or 20 s after only silent or lost instances hold it up. If there is no instance, or none is left in one of the \
groups, it is 3.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Rollout {
    /// A group, or a folder of groups such as prod/ [default: all groups]
    prefix: Option<String>,

    /// Wait until every instance runs the current variables
    #[arg(long)]
    wait: bool,

    /// How long to wait
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = endpoints::duration, requires = "wait")]
    timeout: Duration,

    /// Let halted groups try their release again
    #[arg(long)]
    retry: bool,

    #[command(flatten)]
    _prefix: AlwaysPrefix,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Rollout {
    pub(crate) fn run(self) -> Result<(), Failure> {
        // An unset variable in "$ENV" must not restart the programs of all environments.
        if self.prefix.as_deref() == Some("") {
            return Err(Failure::usage("the prefix is empty").hint("for all groups, leave it out"));
        }
        let prefix = format!("{ROOT}{}", folder_prefix(self.prefix.as_deref().unwrap_or_default()));
        let client = self.endpoints.client()?;
        let mut surveyor = Surveyor::new(&client, prefix);

        endpoints::run(if self.retry { Call::Write } else { Call::Read }, async {
            if self.retry {
                let Survey { mut halts, losses, .. } = surveyor.read().await??;
                halts.extend(losses);
                retry(&client, halts).await?;
            }
            if self.wait {
                return self.wait(&client, &mut surveyor).await;
            }
            let survey = surveyor.read().await??;
            self.show(&survey)?;
            match obstacle(&survey) {
                Some(failure) if survey.rows.is_empty() => return Err(failure),
                Some(failure) => output::note(format_args!("warning: {failure}")),
                None => {}
            }
            Ok(())
        })
    }

    async fn wait(&self, client: &Client, surveyor: &mut Surveyor<'_>) -> Result<(), Failure> {
        let began = Instant::now();
        // The first read has its own time limit, and its error shows at once.
        let mut survey = surveyor.read().await??;
        note_progress(None, &survey);

        let (mut outage, mut stuck_since) = (Outage::default(), None);
        let end = loop {
            if let Some(failure) = obstacle(&survey) {
                break Err(failure);
            }
            if survey.rows.iter().all(Row::is_current) {
                break Ok(());
            }
            stuck_since = survey.is_stuck().then(|| stuck_since.unwrap_or_else(Instant::now));
            let limit =
                stuck_since.map_or(self.timeout, |since| self.timeout.min(since - began + STUCK_TIMEOUT));
            let deadline = began + limit;
            let Ok(next) = timeout_at(deadline, next_survey(client, surveyor, &survey, &mut outage)).await
            else {
                break Err(Self::timed_out(&survey, limit));
            };
            let next = next?;
            note_progress(Some(&survey), &next);
            survey = next;
        };
        self.show(&survey)?;
        end
    }

    fn show(&self, survey: &Survey) -> Result<(), Failure> {
        if survey.rows.is_empty() && !self.format.format().is_json() {
            return Ok(());
        }
        let head = ["GROUP", "HOST", "PID", "FOLDERS", "READ", "RUNS", "STATE"];
        output::records(self.format.format(), &survey.rows, head, |row| {
            let (instance, folders) = (&row.instance, row.folders.join(","));
            [
                &row.group,
                &instance.host,
                &instance.pid.to_string(),
                &folders,
                &row.read.to_string(),
                &row.runs.to_string(),
                &row.describe(),
            ]
            .map(|text| output::cell(text).into_owned())
        })
    }

    fn timed_out(survey: &Survey, after: Duration) -> Failure {
        let behind = Vec::from_iter(survey.rows.iter().filter(|row| !row.is_current()));
        // Instances that only wait are not the cause.
        let mut named = behind.clone();
        named.sort_by_key(|row| row.state == State::Waiting && row.reason.is_none());
        let named =
            named.iter().take(NAMED_INSTANCES).map(|row| format!("{} is {}", row.name(), row.describe()));
        let message = format!(
            "after {:?}, {} of {} instances do not run the current variables: {}",
            Duration::from_millis(after.as_millis() as u64),
            behind.len(),
            survey.rows.len(),
            Vec::from_iter(named).join(", ")
        );
        if let Some(Halt { group, .. }) = survey.losses.first().filter(|_| survey.is_stuck()) {
            return Failure::new(Exit::Unknown, message).hint(format!(
                "start the lost instance again, or go on without it: `bellwether rollout {group} --retry --wait`"
            ));
        }
        Failure::new(Exit::Unknown, message).hint(
            "the rollout goes on, so wait again or raise --timeout; an outdated instance is paused, cut off or dead, and a new wait leaves it out after 10 s",
        )
    }
}

/// Reads the groups again once something has changed. It outlasts an outage.
async fn next_survey(
    client: &Client,
    surveyor: &mut Surveyor<'_>,
    last: &Survey,
    outage: &mut Outage,
) -> Result<Survey, Failure> {
    // If the watch fails, the read finds out why.
    let (_, ()) = tokio::join!(next_change(client, &last.keys, &DebounceArgs::NONE), sleep(READ_INTERVAL));
    loop {
        match surveyor.read().await {
            Ok(survey) => return survey,
            Err(Error::Compacted { .. }) => sleep(READ_INTERVAL).await,
            Err(error) if should_retry(client, &error) => {
                outage.note_with(&error, "the wait goes on");
                pause_after(client, &error).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Prints a line for each instance that has moved on.
fn note_progress(before: Option<&Survey>, now: &Survey) {
    let current = now.rows.iter().filter(|row| row.is_current()).count();
    let all = now.rows.len();
    // The first survey shows only what the wait is about.
    let is_news = |row: &Row| match before {
        Some(before) => before
            .find(&row.instance)
            .is_none_or(|old| (old.describe(), old.runs) != (row.describe(), row.runs)),
        None => !row.is_current(),
    };
    let is_worth_a_line = |row: &Row| match row.state {
        State::Waiting => row.reason.is_some(),
        // While it is being stopped, it still has the old revision.
        State::Starting => row.runs == row.read,
        state => state != State::Outdated,
    };

    if before.is_none() && current < all {
        output::note(format_args!("waiting for {} of {all} instances", all - current));
    }
    for row in now.rows.iter().filter(|row| is_worth_a_line(row) && is_news(row)) {
        output::note(format_args!(
            "[{current}/{all}] {}, revision {}: {}",
            row.name(),
            row.runs,
            row.describe()
        ));
    }
    for gone in before.iter().flat_map(|before| &before.rows).filter(|row| now.find(&row.instance).is_none())
    {
        output::note(format_args!(
            "warning: {} is gone: it was stopped, or is paused or cut off",
            gone.name()
        ));
    }
}

/// The reason for which waiting would not help.
fn obstacle(survey: &Survey) -> Option<Failure> {
    let history = |folders: &[String]| {
        let commands =
            folders.iter().map(|it| format!("`bellwether history --prefix -- {}`", shell::word(it)));
        format!("correct or undo the release, which you find with {}", Vec::from_iter(commands).join(" or "))
    };
    if let Some(Halt { group, attempt, .. }) = survey.halts.first() {
        let message = format!("the group {group} has halted, because {}", attempt.reason());
        return Some(Failure::new(Exit::PreconditionFailed, output::cell(&message)).hint(format!(
            "read that instance's log, and {}. If the cause was something else, run `bellwether rollout {group} --retry --wait`",
            history(&attempt.release.prefixes())
        )));
    }
    if let Some(row) = survey.rows.iter().find(|row| row.state == State::Refused) {
        let why = output::cell(row.reason.as_deref().unwrap_or_default());
        let message = format!("{} refuses revision {}: {why}", row.name(), row.read);
        return Some(Failure::new(Exit::PreconditionFailed, message).hint(format!(
            "it keeps its variables, but could not start again, so {}",
            history(&row.folders)
        )));
    }
    if let Some(group) = survey.deserted.first() {
        return Some(Failure::new(Exit::NotFound, format!("the group {group} has no instance")).hint(
            format!(
                "start its instances. If you have retired it, run `bellwether del {}`",
                group.attempt_key()
            ),
        ));
    }
    survey.rows.is_empty().then(|| {
        Failure::new(Exit::NotFound, format!("no instance is running below {:?}", survey.prefix))
            .hint("check the name. An instance is a process of run with --watch and --group")
    })
}

async fn retry(client: &Client, halts: Vec<Halt>) -> Result<(), Failure> {
    if halts.is_empty() {
        output::note("note: no group has halted, so there is nothing to retry");
    }
    for Halt { group, attempt, key_revision } in halts {
        let retried = Value::of(&Attempt { outcome: Outcome::Lifted, ..attempt }).map_err(Failure::error)?;
        let unchanged =
            WriteOptions { condition: Condition::IfMatch(key_revision), ..WriteOptions::default() };
        match unless_denied(client.put(&group.attempt_key(), retried, &unchanged).await) {
            Ok(Some(_)) => output::note(format_args!("the group {group} tries again")),
            Ok(None) => return Err(missing_grants("readwrite", &[group.prefix()])),
            Err(Error::PreconditionFailed { .. }) => {
                output::note(format_args!("note: the group {group} has moved on meanwhile"));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
