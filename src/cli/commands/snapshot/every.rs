//! `snapshot save --every`: a full backup at each interval of a `schedule`, of which the newest ones are kept.

use std::time::Duration;

use bellwether_base::duration;
use bellwether_client::Client;
use bellwether_client::internal::{Admin, Download};

use super::Save;
use super::download::{self, Destination};
use super::schedule::{self, Schedule};
use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Access, Call};
use crate::cli::ui::output;
use bellwether_backup::{POSSIBLY_STALE, rotation};

struct Saver<'a> {
    options: &'a Save,
    client: Client,
    schedule: Schedule,
    /// Whether the backups of earlier runs have been looked at.
    has_resumed: bool,
    /// The number of backups of other clusters that the user was told about.
    known_others: usize,
}

pub(crate) fn run(options: &Save, every: Duration, access: &Access) -> Result<(), Failure> {
    let mut saver = Saver {
        options,
        client: access.client()?,
        schedule: Schedule::new(every),
        has_resumed: false,
        known_others: 0,
    };
    schedule::note_if_login_expires(access);

    endpoints::run(Call::Read, async {
        loop {
            schedule::prepare(&options.file)?;
            let pause = match saver.step().await {
                Ok(pause) => pause,
                Err(failure) => {
                    saver.schedule.after_failure(&saver.client, "the backup", &options.file, failure)?
                }
            };
            tokio::time::sleep(pause).await;
        }
    })
}

impl Saver<'_> {
    /// Saves a backup if one is due. Returns the pause before the next step.
    async fn step(&mut self) -> Result<Duration, Failure> {
        let cluster = cluster(&self.client).await?;
        if self.has_resumed { self.save(&rotation::label_of(&cluster)).await } else { self.resume(&cluster) }
    }

    fn resume(&mut self, cluster: &str) -> Result<Duration, Failure> {
        let all = rotation::list(&self.options.file)?;
        let last = all.iter().rfind(|backup| backup.cluster.as_deref() == Some(cluster));
        self.has_resumed = true;
        let Some(last) = last else { return Ok(Duration::ZERO) };

        // A lower `--keep` must make room before a backup needs it.
        rotation::delete_oldest(&last.path, &rotation::label_of(cluster), self.options.keep as usize)?;
        let pause = self.schedule.resume(Some(last.time));
        if pause.as_secs() > 0 {
            let shown = duration::format(Duration::from_secs(pause.as_secs()));
            output::note(format_args!(
                "{} is recent, so the next backup is due in {shown}",
                last.path.display()
            ));
        }
        Ok(pause)
    }

    async fn save(&mut self, label: &[u8]) -> Result<Duration, Failure> {
        let Save { file: dir, keep, max_rate, .. } = self.options;
        let destination = |download: &Download| {
            Ok(Destination {
                path: rotation::next_file(dir, label, download.may_be_older()),
                label: label.to_vec(),
            })
        };
        let received = download::receive(&self.client, *max_rate, destination).await?;
        let (file, is_stale) = (received.path.clone(), received.is_possibly_stale);
        let saved = received.finish().await?;

        let others = rotation::delete_oldest(&file, label, if is_stale { 1 } else { *keep as usize });
        if is_stale {
            output::note(format_args!("warning: {}: {POSSIBLY_STALE}", file.display()));
        }
        // The report comes last, because its reader may take the files away.
        schedule::report_saved(self.options, saved);

        let others = others?;
        if std::mem::replace(&mut self.known_others, others) < others {
            output::note(format_args!(
                "{}: --keep leaves {others} backups alone, because they are not known to be of this cluster",
                dir.display()
            ));
        }
        Ok(if is_stale { self.schedule.after_stale_backup() } else { self.schedule.after_success() })
    }
}

/// The id of the client's cluster. The schedule needs it before the first backup.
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
