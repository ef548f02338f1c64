//! `bellwether snapshot`: makes and checks backups, and creates a new cluster from a backup.

mod download;
mod every;
mod follow;
mod schedule;
mod status;

use std::path::{Path, PathBuf};
use std::time::Duration;

use bellwether_client::internal::Download;
use clap::{ArgGroup, Subcommand};
use serde_json::json;

use self::download::{Destination, SavedBackup, name_of, write_to};
use crate::cli::connect::at::AtArgs;
use crate::cli::connect::endpoints::{self, Call, Endpoints, ROOT};
use crate::cli::local::restore::Restore;
use crate::cli::local::stopped;
use crate::cli::ui::input::new_password;
use crate::cli::ui::output;
use crate::cli::{Exit, Failure, cannot};
use bellwether_backup::{self as backups, History, PARTIAL, POSSIBLY_STALE};
use bellwether_base::env::World;
use bellwether_base::env::disk::directory_of;
use bellwether_base::env::target::{Target, is_writable};
use bellwether_config::{Config, WrittenSettings};
use bellwether_etcd::takeover::password_hash_for_etcd;
use bellwether_node::Survivor;
use bellwether_server::serve::{RestorePlan, plan_restore};

/// Files with this ending are compressed.
const COMPRESSED: &str = "zst";
/// How long to wait for an unresponsive node while another one could send the backup.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub(crate) struct Snapshot {
    #[command(subcommand)]
    action: SnapshotAction,
}

#[derive(Debug, Subcommand)]
enum SnapshotAction {
    /// Save a backup of a running cluster. The tools of etcd can read it, too
    Save(Box<Save>),
    /// Check a backup, and print its number of keys and its revision
    Status {
        /// The backup. For the directory of `save --follow` or `--every`, the command shows the times that it covers. For the data
        /// directory of a stopped etcd, it shows what a node would take over
        file: PathBuf,
        #[command(flatten)]
        check: Check,
        #[command(flatten)]
        format: output::FormatArgs,
    },
    /// Create the data directory for the first node of a new cluster, from a backup of Bellwether or etcd
    Restore(Box<RestoreFile>),
}

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("schedule").multiple(true)))]
struct Save {
    /// The file to write; `-` is standard output. A file that ends with .zst is compressed, and must be unpacked
    /// for etcd's tools. With --every or --follow, a directory
    file: PathBuf,

    /// Save a backup at this interval, such as 1h, until Ctrl-C [default with --follow: 1h]
    #[arg(long, value_name = "TIME", value_parser = schedule::interval, group = "schedule")]
    every: Option<Duration>,

    /// Between the backups, save every change within about a second, so that any moment can be restored
    #[arg(long, group = "schedule")]
    follow: bool,

    /// How many backups of this cluster to keep in the directory
    #[arg(long, value_name = "N", default_value_t = 24, requires = "schedule", value_parser = clap::value_parser!(u32).range(1..))]
    keep: u32,

    /// Limit the download to this many MiB per second
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(1..))]
    max_rate: Option<u32>,

    /// Save the data of a stopped node, from its data directory. Of several directories, the one with the
    /// newest log is saved
    #[arg(long, value_name = "DIR", conflicts_with_all = ["every", "follow", "max_rate"])]
    data_dir: Vec<PathBuf>,

    /// For going back to etcd, which cannot check Bellwether's passwords: give root one there, which is read from
    /// the terminal or from standard input. Without it, nobody can log in to that etcd with a password
    #[arg(long, requires = "data_dir")]
    etcd_root_password: bool,

    #[command(flatten)]
    format: output::FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

#[derive(Debug, clap::Args)]
struct Check {
    /// Accept a backup without a hash, such as a copy of the file member/snap/db of etcd
    #[arg(long)]
    skip_hash_check: bool,
}

#[derive(Debug, clap::Args)]
struct RestoreFile {
    /// The backup, or the directory of `save --follow` or `--every`
    #[arg(required_unless_present = "from")]
    file: Option<PathBuf>,

    /// The same as FILE
    #[arg(long, value_name = "BACKUP", conflicts_with = "file")]
    from: Option<PathBuf>,

    #[command(flatten)]
    at: AtArgs,

    /// In the init container of a StatefulSet: restore only if the set is new, and record that in this directory.
    /// Otherwise succeed without a change
    #[arg(long, value_name = "DIR")]
    once: Option<PathBuf>,

    #[command(flatten)]
    check: Check,

    #[command(flatten)]
    new: Restore,
}

impl Snapshot {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.action {
            SnapshotAction::Save(save) => save.run(),
            SnapshotAction::Status { file, check, format } => {
                status::run(&file, check.skip_hash_check, format.format())
            }
            SnapshotAction::Restore(restore) => restore.run(),
        }
    }
}

impl Save {
    fn run(self) -> Result<(), Failure> {
        if !self.data_dir.is_empty() {
            return endpoints::run(Call::Read, self.save_stopped());
        }
        let access = self.endpoints.access()?;
        if self.follow {
            return follow::run(&self, &access);
        }
        if let Some(every) = self.every {
            return every::run(&self, every, &access);
        }
        let client = access.client()?;
        let saving = async {
            let received =
                download::receive(&client, self.max_rate, |download| self.destination(download)).await?;
            if received.is_possibly_stale {
                output::note(format_args!("warning: {}: {POSSIBLY_STALE}", name_of(&self.file).display()));
            }
            received.finish().await
        };
        self.report(&endpoints::run(Call::Read, saving)?)
    }

    /// A backup that may be stale or partial never replaces an existing file, which may be the better backup.
    fn require_new_file(&self, reason: &str, exit: Exit) -> Result<(), Failure> {
        if !self.file.metadata().is_ok_and(|old| old.is_file() && old.len() > 0) {
            return Ok(());
        }
        let message =
            format!("{} is not replaced, because the new backup is in doubt: {reason}", self.file.display());
        Err(Failure::new(exit, message).hint("save this backup under a new name"))
    }

    fn destination(&self, download: &Download) -> Result<Destination, Failure> {
        if download.may_be_older() {
            let hint = "name all members with --endpoint, or save this backup under a new name";
            self.require_new_file(POSSIBLY_STALE, Exit::NoLeader).map_err(|failure| failure.hint(hint))?;
        }
        Ok(Destination { path: self.file.clone(), label: Vec::new() })
    }

    /// Saves the data of the stopped node whose log is the newest.
    async fn save_stopped(&self) -> Result<(), Failure> {
        let (path, name) = (&self.file, name_of(&self.file));
        let (_, config) = WrittenSettings::default().resolve().map_err(Failure::usage)?;
        let target = Target::open_new_private(path).map_err(cannot("write to", name))?;
        // The disk of the backup needs room for the data anyway.
        let is_beside = target.is_file() && is_writable(directory_of(path));
        let temporary = if is_beside { directory_of(path).to_owned() } else { std::env::temp_dir() };
        let mut nodes = stopped::read(&self.data_dir, &temporary, &config).await?;
        stopped::complete(&mut nodes, &config)?;
        let Some((dir, node)) = nodes.last() else {
            return Err(Failure::usage("--data-dir names no directory"));
        };
        if node.has_gaps {
            self.require_new_file(PARTIAL, Exit::Error)?;
        }

        let root_hash = self.etcd_root_password.then(|| root_hash_for_etcd(node)).transpose()?;

        write_to(target.file(), path, async |out| {
            stopped::write_backup((dir, node), root_hash, out, name).await
        })
        .await?;
        target.finish().map_err(cannot("write to", name))?;
        if node.auth_enabled() && !self.etcd_root_password {
            output::note(
                "note: etcd cannot check Bellwether's passwords. To restore into etcd, add --etcd-root-password",
            );
        }
        let last = node.last.map_or_else(|| "no entry".to_owned(), |last| format!("entry {last}"));
        let detail = format!("from {} with {last}", dir.display());
        self.report(&SavedBackup { path: path.clone(), revision: node.revision, detail })?;
        stopped::require_no_gaps(node)
    }

    /// Prints the line about a backup, but not into the backup.
    fn report(&self, saved: &SavedBackup) -> Result<(), Failure> {
        if self.file != Path::new("-") {
            return self
                .format
                .done(saved, json!({"file": saved.path.to_string_lossy(), "revision": saved.revision}));
        }
        output::note(saved);
        Ok(())
    }
}

fn root_hash_for_etcd(node: &Survivor) -> Result<String, Failure> {
    if !node.auth_enabled() {
        return Err(Failure::usage("authentication is off in this data, so etcd needs no password")
            .hint("leave out --etcd-root-password"));
    }
    password_hash_for_etcd(&new_password(ROOT)?).map_err(Failure::error)
}

impl RestoreFile {
    fn run(self) -> Result<(), Failure> {
        let config = self.new.config()?;
        let path = self.file.or(self.from).expect("one of both is required");
        let described =
            format!("{path:?} {}", self.at.at.as_ref().map(ToString::to_string).unwrap_or_default());
        let record = match self.once.map(|records| plan_once(&config, &records, &described)).transpose()? {
            Some(RestorePlan::Skip(why)) => return output::done(format_args!("Nothing is restored: {why}")),
            Some(RestorePlan::Restore(record)) => Some(record),
            None => None,
        };

        let backup =
            backups::open(&path, self.at.at, History::Short, self.check.skip_hash_check, output::note)?;
        endpoints::run(Call::Write, self.new.bootstrap(&config, self.new.prepare(backup.file)?))?;
        record.map_or(Ok(()), |record| record.save()).map_err(|error| Failure::error(format!("{error:#}")))
    }
}

fn plan_once(config: &Config, records: &Path, backup: &str) -> Result<RestorePlan, Failure> {
    endpoints::run(Call::Read, async {
        let world = World::real(&config.data_dir, Some(0)).map_err(cannot("open", &config.data_dir))?;
        let plan = plan_restore(config, world.disk.as_ref(), records, backup).await;
        plan.map_err(|error| Failure::error(format!("{error:#}")))
    })
}
