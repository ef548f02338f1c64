//! `bellwether revert --prefix` and `--only`: shows the difference, asks for confirmation, and writes it part by part.
//! The [`Parts`] decide what happens to each key, and this file reports it to the user.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, IsTerminal};

use bellwether_base::problem::Problem;
use bellwether_client::internal::{ComparedValue, Difference, Revert, RevertAction};
use bellwether_client::{Client, Error, Key, Value};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;

use crate::cli::child::Signals;
use crate::cli::connect::endpoints::{self, Call};
use crate::cli::connect::revisions::Revisions;
use crate::cli::ui::input;
use crate::cli::ui::output::{self, FormatArgs};
use crate::cli::ui::preview::{self, Preview};
use crate::cli::ui::secrecy::Secrecy;
use crate::cli::{Exit, Failure};

/// The keys of a preview, unless it is a dry run. More would push the question off the screen.
const PREVIEW_KEYS: u64 = 20;
/// The keys whose values are read at once, if a node has not sent them.
const CONCURRENT_READS: usize = 8;

pub(crate) struct PrefixRevert {
    pub client: Client,
    pub goal: Goal,
    pub is_dry: bool,
    pub is_confirmed: bool,
    pub format: FormatArgs,
    pub secrecy: Secrecy,
}

pub(crate) enum Goal {
    /// The keys return to their state at this revision.
    State(u64),
    /// Only these changes are undone.
    Undo(Revisions),
}

impl Goal {
    /// Completes "nothing to revert" and "Revert 3 keys".
    fn describe(&self) -> String {
        match self {
            Self::State(revision) => format!("to revision {revision}"),
            Self::Undo(revisions) => format!("in {}", revisions.describe()),
        }
    }

    /// The flags that repeat this revert. A relative time would be another revision later, and a new preview would
    /// include newer changes.
    fn flags(&self, since: Option<u64>) -> String {
        match self {
            Self::State(revision) => format!("--at {revision} --since {}", since.unwrap_or_default()),
            Self::Undo(revisions) => format!("--only {revisions}"),
        }
    }

    /// Fails if keys were left because of later changes.
    fn require_no_conflicts(&self, tally: &Tally) -> Result<(), Failure> {
        if tally.conflicts.is_empty() {
            return Ok(());
        }
        let hint = match self {
            Self::State(revision) => {
                format!(
                    "to overwrite these changes, too, run the command with --at {revision} and without --since"
                )
            }
            Self::Undo(_) => "`bellwether history KEY` shows who changed such a key, and to what".to_owned(),
        };
        let message =
            format!("{} changed meanwhile, and not reverted", output::keys(tally.conflicts.len() as u64));
        Err(Failure::new(Exit::PreconditionFailed, message).hint(hint))
    }
}

/// A revert, one transaction after the other, with the methods of [`Revert`].
pub(crate) trait Parts {
    /// The way to revert the remaining keys after a compaction has overtaken this revert.
    const AFTER_COMPACTION: &str;

    async fn next(&mut self) -> Result<Option<Vec<Difference>>, PartError>;
    fn since(&self) -> Option<u64>;
    fn places(&self) -> u64;
    fn already_reverted(&self) -> u64 {
        0
    }
    fn confirm(self) -> Self;
}

/// The failure of one part.
pub(crate) struct PartError {
    failure: Failure,
    /// The history was compacted, so a retry cannot succeed.
    has_lost_history: bool,
}

impl PartError {
    pub(crate) fn hint(self, hint: String) -> Self {
        Self { failure: self.failure.hint(hint), ..self }
    }
}

impl From<Failure> for PartError {
    fn from(failure: Failure) -> Self {
        Self { failure, has_lost_history: false }
    }
}

impl From<Error> for PartError {
    fn from(error: Error) -> Self {
        Self { has_lost_history: matches!(error, Error::Compacted { .. }), failure: error.into() }
    }
}

impl From<Problem> for PartError {
    fn from(problem: Problem) -> Self {
        Failure::from(problem).into()
    }
}

impl Parts for Revert {
    const AFTER_COMPACTION: &str = "the old values of the others are only in backups now; see --from";

    async fn next(&mut self) -> Result<Option<Vec<Difference>>, PartError> {
        Ok(Revert::next(self).await?)
    }

    fn since(&self) -> Option<u64> {
        Revert::since(self)
    }

    fn places(&self) -> u64 {
        Revert::places(self)
    }

    fn confirm(self) -> Self {
        Revert::confirm(self)
    }
}

/// The keys by what happens to them.
#[derive(Default)]
struct Tally {
    restored: u64,
    changed: u64,
    deleted: u64,
    already_reverted: u64,
    /// The keys that stay. Each is named once, although both the preview and the writes meet it.
    conflicts: BTreeSet<Key>,
    without_lease: BTreeSet<Key>,
    transactions: u64,
}

impl PrefixRevert {
    pub(crate) async fn run(&self, mut revert: impl Parts, signals: &mut Signals) -> Result<(), Failure> {
        let mut listed = Preview::new(self.format.format(), self.secrecy);
        let planned =
            endpoints::until_signal_with(signals, Call::Read, self.preview(&mut revert, &mut listed)).await?;
        let (goal, keys) = (self.goal.describe(), planned.writes());
        if revert.places() > 0 {
            output::note(format_args!(
                "note: left out, as entries in the queue of a lock or an election: {}. Their names end with the id \
                 of their own lease",
                output::keys(revert.places())
            ));
        }
        if keys == 0 {
            let summary = format!("nothing to revert {goal}{}", planned.left_out());
            if self.is_dry {
                listed.end(summary)?;
            } else {
                self.format.done(summary, planned.to_json())?;
            }
            return self.goal.require_no_conflicts(&planned);
        }

        let same = self.goal.flags(revert.since());
        let Tally { restored, changed, deleted, transactions, .. } = planned;
        let summary =
            format!("{restored} to restore, {changed} to change, {deleted} to delete{}", planned.left_out());
        if self.is_dry {
            listed.end(summary)?
        } else {
            self.announce(summary)?
        }
        if transactions > 1 {
            output::note(format_args!(
                "note: this is too much for one transaction, and takes {transactions}. Readers see the states in \
                 between. If it stops halfway, the first keys in order are reverted and the others are not; \
                 running it again with {same} finishes it"
            ));
        }
        if self.is_dry {
            output::note(format_args!(
                "note: nothing was changed. To write exactly this, use {same} without --dry-run"
            ));
            return self.goal.require_no_conflicts(&planned);
        }
        if !self.is_confirmed && io::stdin().is_terminal() {
            let question = format!("Revert {} {goal}?", output::keys(keys));
            if !endpoints::until_signal_with(signals, Call::Read, input::confirm(&question)).await? {
                return Err(Failure::error("nothing was reverted"));
            }
        }

        let done = write(revert.confirm(), planned, &same, signals).await?;
        let Tally { restored, changed, deleted, .. } = done;
        let summary = format!("{restored} restored, {changed} changed, {deleted} deleted{}", done.left_out());
        self.format.done(summary, done.to_json())?;
        self.goal.require_no_conflicts(&done)
    }

    /// Prints a line about what the command is about to do. With JSON, standard output has only the result.
    fn announce(&self, line: impl Display) -> Result<(), Failure> {
        if self.format.format().is_json() {
            output::note(anstream::adapter::strip_str(&line.to_string()));
            return Ok(());
        }
        output::line(line)
    }

    async fn preview(&self, revert: &mut impl Parts, listed: &mut Preview) -> Result<Tally, Failure> {
        let mut tally = Tally::default();
        let most = if self.is_dry { u64::MAX } else { PREVIEW_KEYS };
        while let Some(part) = revert.next().await.map_err(|stopped| stopped.failure)? {
            let room = usize::try_from(most.saturating_sub(tally.writes())).unwrap_or(usize::MAX);
            let lines = stream::iter(part.iter().filter(|it| is_written(&it.action)).take(room));
            let mut lines = lines
                .map(|difference| shown(&self.client, difference, self.secrecy))
                .buffered(CONCURRENT_READS);
            while let Some(line) = lines.try_next().await? {
                // The list would end the command as soon as nobody reads, as if it had done its work.
                if self.is_dry { listed.add(&line)? } else { self.announce(line)? }
            }
            tally.add(&part);
        }
        if tally.writes() > most {
            self.announce(format_args!("and {} more; --dry-run lists all", tally.writes() - most))?;
        }
        Ok(Tally { already_reverted: revert.already_reverted(), ..tally })
    }
}

/// Writes all parts. `same` has the flags that repeat this revert.
async fn write<P: Parts>(
    mut revert: P,
    planned: Tally,
    same: &str,
    signals: &mut Signals,
) -> Result<Tally, Failure> {
    let (keys, bar) = (planned.writes(), output::progress(planned.writes()));
    let Tally { conflicts, without_lease, .. } = planned;
    let known_conflicts = conflicts.len();
    let mut done = Tally { conflicts, without_lease, ..Tally::default() };
    loop {
        let next =
            endpoints::until_signal_with(signals, Call::Write, async { Ok(revert.next().await) }).await;
        let (failure, is_compacted) = match next {
            Ok(Ok(None)) => {
                bar.finish_and_clear();
                return Ok(Tally { already_reverted: revert.already_reverted(), ..done });
            }
            Ok(Ok(Some(part))) => {
                bar.suspend(|| done.add(&part));
                bar.set_position(done.writes());
                continue;
            }
            Ok(Err(PartError { failure, has_lost_history })) => (failure, has_lost_history),
            Err(interrupted) => (interrupted, false),
        };

        bar.finish_and_clear();
        let is_unknown = matches!(failure.exit(), Exit::Unknown | Exit::Interrupted | Exit::Terminated);
        // Without `--since`, another run would overwrite the conflicts.
        if done.writes() == 0 && done.conflicts.len() == known_conflicts && !is_unknown {
            return Err(failure);
        }
        let uncertainty =
            if is_unknown { ", and the next transaction may or may not have been applied" } else { "" };
        let rest = match is_compacted {
            true => P::AFTER_COMPACTION.to_owned(),
            false => format!("to finish, run the command again with {same}"),
        };
        return Err(
            failure.hint(format!("{} of {keys} keys are reverted{uncertainty}; {rest}", done.writes()))
        );
    }
}

fn is_written(action: &RevertAction) -> bool {
    !matches!(action, RevertAction::Conflict | RevertAction::LeaseGone)
}

async fn shown(
    client: &Client,
    difference: &Difference,
    secrecy: Secrecy,
) -> Result<preview::Difference, Error> {
    let Difference { key, from, to, from_lease, lease, .. } = difference;
    let read = async |value: &Option<ComparedValue>| match value {
        Some(value) => value.read(client, key).await.map(Some),
        None => Ok(None),
    };
    let values = [read(from).await?, read(to).await?];
    let [from, to] = values.each_ref().map(|value| value.as_ref().map(Value::as_bytes));
    Ok(preview::Difference::new(key, from, to, secrecy).with_leases(*from_lease, *lease))
}

impl Tally {
    /// Counts a part, and names the keys that stay as they are.
    fn add(&mut self, part: &[Difference]) {
        let before = self.writes();
        for Difference { key, action, .. } in part {
            let stays = |kind: &str, why: &str| {
                output::note(format_args!(
                    "{kind}: {} {why}, and stays as it is",
                    output::cell(&key.to_string())
                ));
            };
            // The write looks at each key again, and a colleague may have taken a later change back since the preview.
            if is_written(action) && self.conflicts.remove(key) {
                let key = key.to_string();
                output::note(format_args!(
                    "note: {} is no conflict after all, and was reverted",
                    output::cell(&key)
                ));
            }
            match action {
                RevertAction::Restore => self.restored += 1,
                RevertAction::Change => self.changed += 1,
                RevertAction::Delete => self.deleted += 1,
                RevertAction::Conflict => {
                    if self.conflicts.insert(key.clone()) {
                        stays("conflict", "was changed meanwhile");
                    }
                }
                RevertAction::LeaseGone => {
                    if self.without_lease.insert(key.clone()) {
                        stays("lease gone", "had a lease that has ended");
                    }
                }
            }
        }
        self.transactions += u64::from(self.writes() > before);
    }

    fn writes(&self) -> u64 {
        self.restored + self.changed + self.deleted
    }

    fn to_json(&self) -> serde_json::Value {
        let Self { restored, changed, deleted, .. } = self;
        let (conflicts, lease_gone) = (self.conflicts.len(), self.without_lease.len());
        json!({"restored": restored, "changed": changed, "deleted": deleted, "conflicts": conflicts, "leaseGone": lease_gone})
    }

    /// The end of a summary.
    fn left_out(&self) -> String {
        let reasons = [
            (self.without_lease.len() as u64, "left out because the lease is gone"),
            (self.already_reverted, "already reverted"),
        ];
        reasons.iter().filter(|(keys, _)| *keys > 0).map(|(keys, why)| format!("; {keys} {why}")).collect()
    }
}
