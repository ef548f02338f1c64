//! `snapshot save --every`: backups at an interval.
//!
//! A schedule that runs is taken for one that works. So it goes on after a failure that may pass, such as a cluster
//! that is down, but ends with an error after one that every later backup would have, too: a login that is not accepted.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::time::Duration;

use bellwether_client::Client;

use super::{Save, note_if_open_in_etcd, rotation, save};
use crate::cli::endpoints::{self, Access, Call};
use crate::cli::target::is_writable;
use crate::cli::{Exit, Failure, cannot, output};

const USE_A_PASSWORD: &str = "give a schedule its own login, with --user root --password-file FILE";

pub fn interval(text: &str) -> Result<Duration, String> {
    bellwether_base::duration::parse(text).ok_or_else(|| "write a time such as 30m, 12h or 7d".to_owned())
}

pub fn run(options: &Save, every: Duration, access: &Access) -> Result<(), Failure> {
    let (client, dir) = (access.client()?, &options.file);
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(cannot("create", dir))?;
    if !is_writable(dir) {
        return Err(cannot("write to", dir)("this user may not create files there"));
    }
    if access.password.is_none() && access.token.is_some() {
        output::note(format_args!(
            "note: the token of `bellwether login` expires, by default after five idle minutes, and this command then ends; {USE_A_PASSWORD}"
        ));
    }

    endpoints::run(Call::Read, async {
        let (mut known_others, mut is_first) = (0, true);
        loop {
            match save_next(options, &client).await {
                Ok(saved) => {
                    if std::mem::take(&mut is_first) {
                        note_if_open_in_etcd(access, &client).await;
                    }
                    let others = rotation::forget_oldest(&saved.file, &saved.label, options.keep as usize)?;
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
                Err(failure) => output::note(format_args!("{}: the backup failed: {failure}", dir.display())),
            }
            tokio::time::sleep(every).await;
        }
    })
}

struct Saved {
    file: PathBuf,
    label: Vec<u8>,
}

async fn save_next(options: &Save, client: &Client) -> Result<Saved, Failure> {
    let label = rotation::label(client).await?;
    let file = rotation::next_file(&options.file, &label);
    let saved = save(client, &file, options.max_rate, &label).await?;
    // The backups go on if their reports cannot be printed.
    if let Err(failure) = output::done(saved) {
        output::note(format_args!("{}: {failure}", file.display()));
    }
    Ok(Saved { file, label })
}
