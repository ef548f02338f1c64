//! `bellwether recover`: creates a new cluster from the remaining nodes after a permanent quorum loss.

use std::path::{Path, PathBuf};

use crate::cli::connect::endpoints;
use crate::cli::local::restore::{Restore, advice_for_others};
use crate::cli::local::stopped;
use crate::cli::ui::output;
use crate::cli::{Failure, cannot};
use bellwether_config::Config;
use bellwether_node::{BackupFile, Survivor};

#[derive(Debug, clap::Args)]
pub(crate) struct Recover {
    /// The data directories of all remaining nodes. Stop these nodes first. Nothing in the directories is
    /// changed
    #[arg(required = true, value_name = "DIR")]
    left: Vec<PathBuf>,

    /// Create the data directory for the first node of the new cluster. Without this flag, the command only
    /// prints what it would do
    #[arg(long)]
    apply: bool,

    /// Has no effect, because this is the default
    #[arg(long = "dry-run", conflicts_with = "apply", hide = true)]
    _dry_run: bool,

    #[command(flatten)]
    new: Restore,
}

impl Recover {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let config = self.new.config()?;
        endpoints::run(endpoints::Call::Write, self.recover(config))
    }

    async fn recover(self, config: Config) -> Result<(), Failure> {
        // The disk of the new directory needs room for the data anyway.
        let temporary = if self.apply { nearest_dir(&config.data_dir) } else { std::env::temp_dir() };
        if let Some(old) = self.left.iter().find(|old| self.apply && is_inside(&temporary, old)) {
            let (new, old) = (config.data_dir.display(), old.display());
            return Err(Failure::error(format!("{new} is in the old directory {old}"))
                .hint("choose a new directory with --data-dir"));
        }
        let mut survivors = stopped::read(&self.left, &temporary, &config).await?;
        for (dir, Survivor { name, ids, last, revision, .. }) in &survivors {
            let name = name.as_ref().map_or("an unknown node", |name| name.as_str());
            let cluster = ids.map_or_else(|| "unknown".to_owned(), |(cluster, _)| cluster.to_string());
            let end = last.map_or_else(|| "empty".to_owned(), |last| format!("to entry {last}"));
            output::line(format_args!(
                "{}: {name} of cluster {cluster}; log {end}, revision {revision}",
                dir.display()
            ))?;
        }
        stopped::complete(&mut survivors, &config)?;
        let Some((dir, newest)) = survivors.last() else { return Ok(()) };
        let votes = |id| {
            survivors.iter().any(|(_, it)| it.can_start && it.ids.is_some_and(|(_, member)| member == id))
        };
        let (left, all) = (newest.voters.iter().filter(|(id, _)| votes(*id)).count(), newest.voters.len());
        if left > all / 2 {
            return Err(Failure::error(format!(
                "{left} of {all} voters remain, which is a majority: no recovery is needed"
            ))
            .hint("start these nodes: they continue with their data, and the other nodes can rejoin"));
        }
        let survives = |id| survivors.iter().any(|(_, it)| it.ids.is_some_and(|(_, member)| member == id));
        let lost: Vec<&str> =
            newest.voters.iter().filter(|(id, _)| !survives(*id)).map(|(_, name)| name.as_str()).collect();
        let is_longest = survivors.iter().all(|(_, it)| it.last <= newest.last);
        let best = if is_longest { "the longest log" } else { "the newest data without gaps" };
        output::line(format_args!(
            "{} has {best}. Writes that only {} had are lost: there may be some after revision {}. Writes that were never acknowledged may be kept",
            dir.display(),
            if lost.is_empty() { "other nodes".to_owned() } else { lost.join(" and ") },
            newest.revision
        ))?;
        if !config.joins && config.peers.len() + 1 < all {
            output::note(format_args!(
                "warning: the cluster had {all} voters, but these settings name only {} of the others. If theirs are as incomplete, the cluster splits unless they start with --join",
                config.peers.len()
            ));
        }
        if !self.apply {
            output::line(format_args!(
                "With --apply, the first node of a new cluster is created in {}, with this data. {}",
                config.data_dir.display(),
                advice_for_others(&config)
            ))?;
            return stopped::require_no_gaps(newest);
        }
        let file = tempfile::tempfile_in(&temporary);
        let mut file = file.map_err(cannot("create a temporary file in", &temporary))?;
        stopped::write_backup((dir, newest), None, &mut file, &temporary).await?;
        let backup = BackupFile::open(file, false);
        let backup = backup.map_err(cannot("read a temporary file in", &temporary))?;
        self.new.bootstrap(&config, self.new.prepare(backup)?).await?;
        stopped::require_no_gaps(newest)
    }
}

/// The directory itself, or the nearest one above it that exists.
fn nearest_dir(dir: &Path) -> PathBuf {
    dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new(".")).to_owned()
}

fn is_inside(inner: &Path, outer: &Path) -> bool {
    inner.canonicalize().is_ok_and(|inner| outer.canonicalize().is_ok_and(|outer| inner.starts_with(outer)))
}
