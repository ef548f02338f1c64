//! The ports and the directory of `up --temporary`, of which nothing may remain however this process ends.

use std::ffi::OsString;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;

use crate::cli::{Failure, cannot};
use bellwether_base::env::guard::Guard;
use bellwether_config::WrittenSettings;
use bellwether_lab::cluster::{BLOCK, reserve_block};

/// The time that nodes get to stop. It is short because their data is deleted anyway.
const GRACE: Duration = Duration::from_millis(500);
/// Nodes preallocate their log, and the temporary directory may be in memory.
const SEGMENT_BYTES: &str = "4MiB";

#[derive(Debug)]
pub(crate) struct Temporary {
    pub port: u16,
    /// Keeps other clusters away from the ports, also while a node is down.
    _reservation: TcpListener,
    dir: TempDir,
    guard: Option<Guard>,
}

impl Temporary {
    pub(crate) fn new(nodes: Option<u16>) -> Result<Self, Failure> {
        if nodes.is_some_and(|nodes| nodes >= BLOCK) {
            return Err(Failure::usage(format!("a temporary cluster has at most {} nodes", BLOCK - 1)));
        }
        let (port, _reservation) = reserve_block().map_err(Failure::error)?;

        let parent = std::env::temp_dir();
        let dir = tempfile::Builder::new().prefix("bellwether-").tempdir_in(&parent);
        let dir = dir.map_err(cannot("create a directory in", &parent))?;
        let guard = Guard::with_directory(GRACE, dir.path()).map_err(cannot("run", Path::new("/bin/sh")))?;
        Ok(Self { port, _reservation, dir, guard: Some(guard) })
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The variables of each node. The first one lets the guard find even a paused node.
    pub(crate) fn env(&self) -> impl Iterator<Item = (&'static str, OsString)> {
        let marks = self.guard.iter().map(Guard::variable);
        let defaults = [("BELLWETHER_DEFAULT_LOG_SEGMENT_BYTES", SEGMENT_BYTES)];
        marks.chain(defaults).map(|(name, value)| (name, value.into()))
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        // If a node still runs or writes, the guard cleans up after this process.
        let is_clean =
            |guard: &mut Guard| guard.groups().is_empty() && std::fs::remove_dir_all(self.dir.path()).is_ok();
        if let Some(guard) = self.guard.take_if(is_clean) {
            guard.dismiss();
        }
    }
}

/// The variables that look like settings, but are none. A temporary cluster serves the tests of an application, which
/// may have its own `BELLWETHER_URL`. They get a note, because one may be a misspelt setting.
pub(crate) fn foreign_variables() -> Vec<OsString> {
    let unknown = std::env::vars_os().filter(|(name, text)| WrittenSettings::is_unknown_variable(name, text));
    let names: Vec<OsString> = unknown.map(|(name, _)| name).collect();
    for name in &names {
        crate::cli::ui::output::note(format_args!(
            "note: {} is not a setting, so the nodes ignore it",
            name.display()
        ));
    }
    names
}
