//! `--from`: the flag of the commands that read a backup.

use std::path::PathBuf;

use bellwether_backup::{Backup, History};
use bellwether_base::at::At;

use crate::cli::Failure;
use crate::cli::ui::output;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct FromArgs {
    /// Read a backup instead of the cluster: a file of Bellwether or etcd, or the directory of
    /// `snapshot save --follow` or `--every`
    #[arg(long, value_name = "BACKUP")]
    pub from: Option<PathBuf>,

    /// Accept a backup without a hash, such as a copy of the file member/snap/db of etcd
    #[arg(long, requires = "from")]
    skip_hash_check: bool,
}

impl FromArgs {
    /// Returns `None` without `--from`.
    pub(crate) fn open(&self, at: Option<At>, history: History) -> Result<Option<Backup>, Failure> {
        let open = |path| bellwether_backup::open(path, at, history, self.skip_hash_check, output::note);
        Ok(self.from.as_deref().map(open).transpose()?)
    }
}
