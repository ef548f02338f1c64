//! `snapshot save --every`: backups at an interval.
//!
//! Operators assume that a running schedule works. So it continues after a transient failure, such as a cluster that is
//! down, but exits with an error after a permanent one: a rejected login, or a directory that is not writable. Any
//! other failure counts as permanent once it has lasted for a day.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bellwether_client::internal::Admin;
use bellwether_client::{Client, Download};

use super::download::{self, Destination};
use super::{Save, note_if_auth_off_in_etcd};
use crate::cli::connect::endpoints::{self, Access, Call};
use crate::cli::ui::output;
use crate::cli::{Exit, Failure, cannot};
use bellwether_backup::{POSSIBLY_STALE, rotation};
use bellwether_base::env::target::is_writable;

const DAY: Duration = Duration::from_hours(24);
const USE_A_PASSWORD: &str = "give a schedule its own login, with --user root --password-file FILE";

pub fn interval(text: &str) -> Result<Duration, String> {
    bellwether_base::duration::parse(text).ok_or_else(|| "write a time such as 30m, 12h or 7d".to_owned())
}

pub fn run(options: &Save, every: Duration, access: &Access) -> Result<(), Failure> {
    let (client, dir) = (access.client()?, &options.file);
    note_if_login_expires(access);

    endpoints::run(Call::Read, async {
        let (mut known_others, mut is_first, mut failures) = (0, true, FailureStreak::default());
        loop {
            prepare(dir)?;
            match save_next(options, &client).await {
                Ok(saved) => {
                    failures = FailureStreak::default();
                    if std::mem::take(&mut is_first) {
                        note_if_auth_off_in_etcd(access, &client).await;
                    }
                    let keep = if saved.is_possibly_stale { 1 } else { options.keep as usize };
                    let others = rotation::delete_oldest(&saved.file, &saved.label, keep);
                    if saved.is_possibly_stale {
                        output::note(format_args!("warning: {}: {POSSIBLY_STALE}", saved.file.display()));
                    }
                    // The report comes last, because its reader may take the files away. The backups go on if it
                    // cannot be printed.
                    if let Err(failure) = output::done(saved.report) {
                        output::note(format_args!("{}: {failure}", saved.file.display()));
                    }
                    let others = others?;
                    if std::mem::replace(&mut known_others, others) < others {
                        output::note(format_args!(
                            "{}: --keep leaves {others} backups alone, because they are not known to be of this cluster",
                            dir.display()
                        ));
                    }
                }
                Err(failure) => {
                    let failure = failures.record(failure)?;
                    output::note(format_args!("{}: the backup failed: {failure}", dir.display()));
                }
            }
            tokio::time::sleep(every).await;
        }
    })
}

pub fn note_if_login_expires(access: &Access) {
    if access.password.is_none() && access.token.is_some() {
        output::note(format_args!(
            "note: the token of `bellwether login` expires if the cluster is out of reach, by default for five minutes, and this command then ends; {USE_A_PASSWORD}"
        ));
    }
}

/// Creates the directory, also if somebody has moved it away since the last backup.
pub fn prepare(dir: &Path) -> Result<(), Failure> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(cannot("create", dir))?;
    if is_writable(dir) {
        Ok(())
    } else {
        Err(cannot("write to", dir)("this user may not create files there"))
    }
}

/// The backups that have failed in a row.
#[derive(Default)]
pub struct FailureStreak {
    since: Option<Instant>,
    attempts: u32,
}

impl FailureStreak {
    /// Counts a failure. Returns it as an error if the schedule must end.
    pub fn record(&mut self, failure: Failure) -> Result<Failure, Failure> {
        if failure.exit() == Exit::Authentication {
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

struct SavedBackup {
    file: PathBuf,
    label: Vec<u8>,
    is_possibly_stale: bool,
    report: String,
}

async fn save_next(options: &Save, client: &Client) -> Result<SavedBackup, Failure> {
    let label = rotation::label_of(&cluster(client).await?);
    let destination = |download: &Download| {
        Ok(Destination {
            path: rotation::next_file(&options.file, &label, download.may_be_older()),
            label: label.clone(),
        })
    };
    let received = download::receive(client, options.max_rate, destination).await?;
    let (file, is_possibly_stale) = (received.path.clone(), received.is_possibly_stale);
    Ok(SavedBackup { file, label, is_possibly_stale, report: received.finish()? })
}

/// The id of the client's cluster. Older nodes do not send it in the response headers of a backup.
async fn cluster(client: &Client) -> Result<String, Failure> {
    let mut failure = Failure::error("no node names its cluster");
    for endpoint in client.endpoints() {
        match Admin::Status.send::<serde_json::Value>(&client.of([endpoint])?).await {
            Ok(status) => {
                if let Some(cluster) = status["clusterId"].as_str() {
                    return Ok(cluster.to_owned());
                }
            }
            Err(error) => failure = error.into(),
        }
    }

    // `/status` does not refuse a bad login, but only leaves the cluster out. A request for a backup gets the reason.
    Err(client.download("/v1/snapshot").await.err().map_or(failure, Failure::from))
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
