//! The schedule of full backups, which `snapshot save --every` and `--follow` share.
//!
//! Operators assume that a running schedule works. So it continues after a transient failure, such as a cluster that is
//! down, but exits with an error after a permanent one: a login that stays rejected, or a directory that is not
//! writable. Any other failure counts as permanent once it has lasted for a day.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use bellwether_client::Client;
use bellwether_client::internal::{jittered, should_retry_login};

use super::Save;
use super::download::SavedBackup;
use crate::cli::connect::endpoints::Access;
use crate::cli::ui::output;
use crate::cli::{Exit, Failure, cannot};
use bellwether_base::duration;
use bellwether_base::env::target::is_writable;

/// The initial and the maximum backoff after a full backup has failed.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_mins(5);
const DAY: Duration = Duration::from_hours(24);
const USE_A_PASSWORD: &str = "give a schedule its own login, with --user root --password-file FILE";

pub(crate) fn interval(text: &str) -> Result<Duration, String> {
    duration::parse(text).ok_or_else(|| "write a time such as 30m, 12h or 7d".to_owned())
}

/// Decides when the next full backup is due.
pub(crate) struct Schedule {
    interval: Duration,
    backoff: Duration,
    failures: FailureStreak,
}

impl Schedule {
    pub(crate) fn new(interval: Duration) -> Self {
        Self { interval, backoff: INITIAL_BACKOFF, failures: FailureStreak::default() }
    }

    /// The pause before the first backup, given the time of the last one in the directory. If each restart saved one,
    /// a few restarts would displace all older backups.
    pub(crate) fn resume(&self, last: Option<SystemTime>) -> Duration {
        let age = last.and_then(|time| time.elapsed().ok());
        age.map_or(Duration::ZERO, |age| self.interval.saturating_sub(age))
    }

    pub(crate) fn after_success(&mut self) -> Duration {
        *self = Self::new(self.interval);
        self.interval
    }

    /// A possibly stale backup is no reason to give up, but a current one is still due.
    pub(crate) fn after_stale_backup(&mut self) -> Duration {
        self.failures = FailureStreak::default();
        self.back_off()
    }

    /// Reports the failure of `what`, or returns it if the schedule must end.
    pub(crate) fn after_failure(
        &mut self,
        client: &Client,
        what: &str,
        dir: &Path,
        failure: Failure,
    ) -> Result<Duration, Failure> {
        let failure = self.failures.record(client, failure)?;
        output::note(format_args!("{}: {what} failed: {failure}", dir.display()));
        Ok(self.back_off())
    }

    fn back_off(&mut self) -> Duration {
        let pause = jittered(self.backoff).min(self.interval);
        self.backoff = (2 * self.backoff).min(MAX_BACKOFF);
        pause
    }
}

/// The backups go on if their report cannot be printed.
pub(crate) fn report_saved(options: &Save, saved: SavedBackup) {
    if let Err(failure) = options.report(&saved) {
        output::note(format_args!("{saved}: {failure}"));
    }
}

/// With JSON, standard output has only the backups.
pub(crate) fn report(options: &Save, line: String) {
    if options.format.format().is_json() {
        output::note(line);
    } else if let Err(failure) = output::done(&line) {
        output::note(format_args!("{line}: {failure}"));
    }
}

pub(crate) fn note_if_login_expires(access: &Access) {
    if access.password.is_none() && access.token.is_some() {
        output::note(format_args!(
            "note: the token of `bellwether login` expires if the cluster is out of reach, by default for five minutes, and this command then ends; {USE_A_PASSWORD}"
        ));
    }
}

/// Creates the directory, also if somebody has moved it away since the last backup.
pub(crate) fn prepare(dir: &Path) -> Result<(), Failure> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(cannot("create", dir))?;
    if is_writable(dir) {
        Ok(())
    } else {
        Err(cannot("write to", dir)("this user may not create files there"))
    }
}

/// The backups that have failed in a row.
#[derive(Default)]
pub(crate) struct FailureStreak {
    since: Option<Instant>,
    attempts: u32,
}

impl FailureStreak {
    /// Counts a failure. Returns it as an error if the schedule must end.
    pub(crate) fn record(&mut self, client: &Client, failure: Failure) -> Result<Failure, Failure> {
        if failure.exit() == Exit::Authentication && !should_retry_login(client, failure.cause()) {
            return Err(failure.hint(format!("no more backups are saved; {USE_A_PASSWORD}")));
        }
        if self.is_persistent(Instant::now()) {
            return Err(failure.hint("no backup has succeeded for a day, so no more are saved"));
        }
        Ok(failure)
    }

    /// Counts a failure. With a long interval, two short outages may be a day apart, so it takes a third failure.
    fn is_persistent(&mut self, now: Instant) -> bool {
        self.attempts = self.attempts.saturating_add(1);
        now - *self.since.get_or_insert(now) >= DAY && self.attempts >= 3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_gives_up_after_a_day_and_three_attempts() {
        let attempts = |every: Duration| {
            let (mut failures, began) = (FailureStreak::default(), Instant::now());
            (0..).position(|attempt| failures.is_persistent(began + every * attempt)).map(|last| last + 1)
        };
        assert_eq!((attempts(DAY / 24), attempts(DAY * 7)), (Some(25), Some(3)));
    }
}
