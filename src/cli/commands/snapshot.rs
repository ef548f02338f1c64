//! `bellwether snapshot`: makes and checks backups, and creates a new cluster from a backup.

mod rotation;
mod schedule;

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bellwether_client::{Client, Download, Error};
use clap::Subcommand;
use indicatif::{ProgressBar, ProgressStyle};

use crate::cli::connect::endpoints::{self, Access, Call, Endpoints};
use crate::cli::local::restore::Restore;
use crate::cli::local::{etcd_data, stopped};
use crate::cli::ui::output;
use crate::cli::ui::target::{Target, directory_of, is_writable};
use crate::cli::{Failure, cannot};
use bellwether_base::env::workers::Workers;
use bellwether_node::config::WrittenSettings;
use bellwether_node::{BackupFile, HashCheck, Restored};

/// Files with this ending are compressed.
const COMPRESSED: &str = "zst";
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xB5, 0x2F, 0xFD];
const ZSTD_LEVEL: i32 = 3;
/// A backup is synced after this many bytes. A node whose log is on the same disk may have to wait for a
/// sync, and the wait grows with the unsynced data.
const SYNC_BYTES: usize = 8 << 20;
const MIB: f64 = 1048576.0;
/// How long a node that is gone is waited for while another one may send the backup.
const SHORT_PATIENCE: Duration = Duration::from_secs(2);
/// etcd cannot check our password hashes, so a backup tells it that authentication is off. Its tools do not mention that.
const OPEN_IN_ETCD: &str = "note: etcd restores this backup with authentication off and without passwords, so keep \
    clients away from it until you have set them and run `etcdctl auth enable`. `bellwether snapshot restore` keeps both";

#[derive(Debug, clap::Args)]
pub struct Snapshot {
    #[command(subcommand)]
    action: SnapshotAction,
}

#[derive(Debug, Subcommand)]
enum SnapshotAction {
    /// Save a backup of a running cluster. The tools of etcd can read it, too
    Save(Box<Save>),
    /// Check a backup, and print its number of keys and its revision
    Status {
        /// The backup, or the data directory of a stopped etcd. For a directory, the command shows what a node
        /// would take over
        file: PathBuf,
        #[command(flatten)]
        check: Check,
    },
    /// Create the data directory for the first node of a new cluster, from a backup of Bellwether or etcd
    Restore(Box<RestoreFile>),
}

#[derive(Debug, clap::Args)]
struct Save {
    /// The file to write; `-` is standard output. A file that ends with .zst is compressed. With --every, a
    /// directory
    file: PathBuf,

    /// Save a backup at this interval, such as 1h, until Ctrl-C
    #[arg(long, value_name = "TIME", value_parser = schedule::interval)]
    every: Option<Duration>,

    /// How many backups of this cluster to keep in the directory
    #[arg(long, value_name = "N", default_value_t = 24, requires = "every", value_parser = clap::value_parser!(u32).range(1..))]
    keep: u32,

    /// Limit the download to this many MiB per second
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(1..))]
    max_rate: Option<u32>,

    /// Save the data of a stopped node, from its data directory. Of several directories, the one with the
    /// newest log is saved
    #[arg(long, value_name = "DIR", conflicts_with_all = ["every", "max_rate"])]
    data_dir: Vec<PathBuf>,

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
    file: PathBuf,

    #[command(flatten)]
    check: Check,

    #[command(flatten)]
    new: Restore,
}

impl Snapshot {
    pub fn run(self) -> Result<(), Failure> {
        match self.action {
            SnapshotAction::Save(save) => save.run(),
            SnapshotAction::Status { file, .. } if file.is_dir() => etcd_data::describe(&file),
            SnapshotAction::Status { file, check } => {
                let backup = open(&file, &check)?;
                let Restored { keys, revision, .. } =
                    backup.look(&Workers::Threads).map_err(cannot("read", &file))?;
                if backup.is_open_in_etcd().map_err(cannot("read", &file))? {
                    output::note(OPEN_IN_ETCD);
                }
                output::line(format_args!("{}: {keys} keys at revision {revision}, complete", file.display()))
            }
            SnapshotAction::Restore(restore) => restore.run(),
        }
    }
}

impl Save {
    fn run(self) -> Result<(), Failure> {
        if !self.data_dir.is_empty() {
            return self.report(endpoints::run(Call::Read, save_stopped(&self.data_dir, &self.file))?);
        }
        let access = self.endpoints.access()?;
        if let Some(every) = self.every {
            return schedule::run(&self, every, &access);
        }
        let client = access.client()?;
        let saving = async {
            let saved = save(&client, &self.file, self.max_rate, &[]).await?;
            note_if_open_in_etcd(&access, &client).await;
            Ok(saved)
        };
        self.report(endpoints::run(Call::Read, saving)?)
    }

    /// Prints the line about a backup, but not into the backup.
    fn report(&self, saved: String) -> Result<(), Failure> {
        if self.file != Path::new("-") {
            return output::done(saved);
        }
        output::note(saved);
        Ok(())
    }
}

/// Warns if authentication is on in the cluster that has just sent a backup.
async fn note_if_open_in_etcd(access: &Access, client: &Client) {
    if access.password.is_none() && access.token.is_none() && access.tls.certificate.is_none() {
        return;
    }
    // The question needs a quorum, which a backup does not. Without an answer, the credentials decide.
    let status = tokio::time::timeout(SHORT_PATIENCE, client.call("/v3/auth/status", "{}".to_owned())).await;
    let status =
        status.ok().and_then(|status| serde_json::from_slice::<serde_json::Value>(&status.ok()?).ok());
    if status.is_none_or(|status| status["enabled"] == true) {
        output::note(OPEN_IN_ETCD);
    }
}

/// Puts the followers first in the client's list of nodes, because the leader has the most work.
async fn followers_first(client: &Client) -> Result<Client, Failure> {
    let mut nodes = client.status().await;
    nodes.sort_by_key(|(_, answer)| answer.as_ref().map_or(2, |status| u8::from(status.leads())));
    Ok(client.of(nodes.into_iter().map(|(endpoint, _)| endpoint))?)
}

/// Why a backup was not saved.
enum Unsaved {
    /// The node that sent it is gone. Another one may have it.
    Lost(Error),
    Failed(Failure),
}

impl From<Failure> for Unsaved {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

/// Gives `copy` the file to write to, or what compresses it if the name asks for that.
async fn write_to<E: From<Failure>>(
    mut file: &File,
    path: &Path,
    copy: impl AsyncFnOnce(&mut dyn Write) -> Result<(), E>,
) -> Result<(), E> {
    if path.extension().is_none_or(|end| end != COMPRESSED) {
        return copy(&mut file).await;
    }
    let mut encoder = zstd::Encoder::new(file, ZSTD_LEVEL).map_err(cannot("write to", name_of(path)))?;
    copy(&mut encoder).await?;
    encoder.finish().map_err(cannot("write to", name_of(path)))?;
    Ok(())
}

/// The path as errors show it.
fn name_of(path: &Path) -> &Path {
    if path == Path::new("-") { Path::new("standard output") } else { path }
}

/// Saves a backup with `label` after it, and returns a line about it.
async fn save(client: &Client, path: &Path, max_rate: Option<u32>, label: &[u8]) -> Result<String, Failure> {
    for others in (0..client.endpoints().len()).rev() {
        let mut download = followers_first(client).await?.download("/v1/snapshot").await?;
        if others > 0 {
            download.set_patience(SHORT_PATIENCE);
        }
        let target = Target::open_new_private(path).map_err(cannot("write to", name_of(path)))?;
        let is_file = target.is_file();
        match write(&mut download, &target, path, max_rate).await {
            Ok(bytes) => {
                let mut file = target.file();
                file.write_all(label).map_err(cannot("write to", path))?;
                let bytes = bytes + label.len() as u64;
                target.finish().map_err(cannot("write to", path))?;
                let revision = download.revision().unwrap_or_default();
                return Ok(format!("{}: revision {revision}, {bytes} bytes", path.display()));
            }
            Err(Unsaved::Lost(error)) if others > 0 && is_file => {
                output::note(format_args!("{error}; trying again with another node"));
            }
            Err(Unsaved::Lost(error)) => return Err(error.into()),
            Err(Unsaved::Failed(failure)) => return Err(failure),
        }
    }
    Err(Failure::error("no node sent a complete backup"))
}

/// Writes what comes, and fails if that is not a whole backup. Returns how many bytes were written.
async fn write(
    download: &mut Download,
    target: &Target,
    path: &Path,
    max_rate: Option<u32>,
) -> Result<u64, Unsaved> {
    let (file, name) = (target.file(), name_of(path));
    let bar = ProgressBar::new(download.remaining().unwrap_or_default());
    bar.set_style(
        ProgressStyle::with_template("{bar:30} {bytes} of {total_bytes}, {eta} left").expect("a template"),
    );
    let (began, mut received, mut unsynced) = (Instant::now(), 0, 0);
    let mut check = HashCheck::default();
    let copy = async |out: &mut dyn Write| {
        while let Some(part) = download.next().await.map_err(Unsaved::Lost)? {
            check.add(&part);
            out.write_all(&part).map_err(cannot("write to", name))?;
            unsynced += part.len();
            if unsynced >= SYNC_BYTES && target.is_file() {
                bellwether_base::env::disk::sync_data(file).map_err(cannot("write to", name))?;
                unsynced = 0;
            }
            bar.inc(part.len() as u64);
            received += part.len();
            if let Some(mib) = max_rate {
                let due = Duration::from_secs_f64(received as f64 / (f64::from(mib) * MIB));
                tokio::time::sleep(due.saturating_sub(began.elapsed())).await;
            }
        }
        Ok::<_, Unsaved>(())
    };
    write_to(file, path, copy).await?;
    bar.finish_and_clear();
    check.end().map_err(cannot("save", name))?;
    let length = file.metadata().map_err(cannot("read", name))?.len();
    Ok(if target.is_file() { length } else { received as u64 })
}

/// Saves the data of the stopped node whose log is the newest, and returns a line about it.
async fn save_stopped(dirs: &[PathBuf], path: &Path) -> Result<String, Failure> {
    let (_, config) = WrittenSettings::default().resolve().map_err(Failure::usage)?;
    let (target, name) =
        (Target::open_new_private(path).map_err(cannot("write to", name_of(path)))?, name_of(path));
    // The disk of the backup needs room for the data anyway.
    let is_beside = target.is_file() && is_writable(directory_of(path));
    let temporary = if is_beside { directory_of(path).to_owned() } else { std::env::temp_dir() };
    let mut nodes = stopped::read(dirs, &temporary, &config).await?;
    stopped::complete(&mut nodes, &config)?;
    let Some((dir, node)) = nodes.last() else { return Err(Failure::usage("--data-dir names no directory")) };
    write_to(target.file(), path, async |out| stopped::write_backup((dir, node), out, name).await).await?;
    target.finish().map_err(cannot("write to", name))?;
    if node.auth_enabled() {
        output::note(OPEN_IN_ETCD);
    }
    let last = node.last.map_or_else(|| "no entry".to_owned(), |last| format!("entry {last}"));
    Ok(format!("{}: revision {}, from {} with {last}", path.display(), node.revision, dir.display()))
}

/// Opens a backup. A compressed backup is first unpacked into a file without a name, because its parts are
/// not read in order.
fn open(path: &Path, check: &Check) -> Result<BackupFile<File>, Failure> {
    let unpacked = || {
        let mut file = File::open(path)?;
        let mut magic = [0; 4];
        let is_compressed = file.read_exact(&mut magic).is_ok() && magic == ZSTD_MAGIC;
        file.rewind()?;
        if !is_compressed {
            return Ok(file);
        }
        // Backups are often mounted read-only.
        let mut plain = tempfile::tempfile_in(directory_of(path)).or_else(|_| tempfile::tempfile())?;
        zstd::stream::copy_decode(io::BufReader::new(file), &mut plain)?;
        Ok::<_, io::Error>(plain)
    };
    let file = unpacked().map_err(cannot("read", path))?;
    BackupFile::open(file, check.skip_hash_check).map_err(cannot("read", path))
}

impl RestoreFile {
    fn run(self) -> Result<(), Failure> {
        let config = self.new.config()?;
        let backup = self.new.prepare(open(&self.file, &self.check)?)?;
        endpoints::run(Call::Write, self.new.found(&config, &backup))
    }
}
