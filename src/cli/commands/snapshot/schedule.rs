//! `snapshot save --every`: backups at an interval.
//!
//! A schedule that runs is taken for one that works. So it goes on after a failure that may pass, such as a cluster
//! that is down, but ends with an error after one that every later backup would have, too: a login that is not accepted,
//! or a directory that cannot be written to. Any other failure counts as such once it has lasted for a day.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bellwether_client::Client;

use super::{Save, note_if_open_in_etcd, rotation, save};
use crate::cli::connect::endpoints::{self, Access, Call};
use crate::cli::ui::output;
use crate::cli::ui::target::is_writable;
use crate::cli::{Exit, Failure, cannot};

const DAY: Duration = Duration::from_hours(24);
const USE_A_PASSWORD: &str = "give a schedule its own login, with --user root --password-file FILE";

pub fn interval(text: &str) -> Result<Duration, String> {
    bellwether_base::duration::parse(text).ok_or_else(|| "write a time such as 30m, 12h or 7d".to_owned())
}

pub fn run(options: &Save, every: Duration, access: &Access) -> Result<(), Failure> {
    let (client, dir) = (access.client()?, &options.file);
    if access.password.is_none() && access.token.is_some() {
        output::note(format_args!(
            "note: the token of `bellwether login` expires if the cluster is out of reach, by default for five minutes, and this command then ends; {USE_A_PASSWORD}"
        ));
    }

    endpoints::run(Call::Read, async {
        let (mut known_others, mut is_first, mut failing) = (0, true, Failing::default());
        loop {
            prepare(dir)?;
            match save_next(options, &client).await {
                Ok(saved) => {
                    failing = Failing::default();
                    if std::mem::take(&mut is_first) {
                        note_if_open_in_etcd(access, &client).await;
                    }
                    let others = rotation::forget_oldest(&saved.file, &saved.label, options.keep as usize);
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
                Err(failure) if failure.exit() == Exit::Authentication => {
                    return Err(failure.hint(format!("no more backups are saved; {USE_A_PASSWORD}")));
                }
                Err(failure) if failing.is_lasting(Instant::now()) => {
                    return Err(failure.hint("no backup has succeeded for a day, so no more are saved"));
                }
                Err(failure) => output::note(format_args!("{}: the backup failed: {failure}", dir.display())),
            }
            tokio::time::sleep(every).await;
        }
    })
}

/// Creates the directory, also if somebody has moved it away since the last backup.
fn prepare(dir: &Path) -> Result<(), Failure> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(cannot("create", dir))?;
    if is_writable(dir) {
        Ok(())
    } else {
        Err(cannot("write to", dir)("this user may not create files there"))
    }
}

/// The backups that have failed in a row.
#[derive(Default)]
struct Failing {
    since: Option<Instant>,
    attempts: u32,
}

impl Failing {
    /// Counts a failure. With a long interval, two short outages may be a day apart, so it takes a third failure.
    fn is_lasting(&mut self, now: Instant) -> bool {
        self.attempts = self.attempts.saturating_add(1);
        now - *self.since.get_or_insert(now) >= DAY && self.attempts >= 3
    }
}

struct Saved {
    file: PathBuf,
    label: Vec<u8>,
    report: String,
}

async fn save_next(options: &Save, client: &Client) -> Result<Saved, Failure> {
    let label = rotation::label(client).await?;
    let file = rotation::next_file(&options.file, &label);
    let report = save(client, &file, options.max_rate, &label).await?;
    Ok(Saved { file, label, report })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_gives_up_after_a_day_and_three_attempts() {
        let attempts = |every: Duration| {
            let (mut failing, began) = (Failing::default(), Instant::now());
            (0..).position(|attempt| failing.is_lasting(began + every * attempt)).map(|last| last + 1)
        };
        assert_eq!((attempts(DAY / 24), attempts(DAY * 7)), (Some(25), Some(3)));
    }
}
