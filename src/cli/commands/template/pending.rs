//! Remembers that the command has not yet succeeded for the version in the output file.
//!
//! The file alone cannot tell: it has the right content also if the reload has failed, or if the process died before
//! it. So an empty marker is made before the file changes, and removed after the command has succeeded. The marker
//! lies beside the file, or in the user's state directory if that directory is read-only.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::cli::connect::context::user_dir;
use bellwether_base::env::disk::{directory_of, sync_directory_of};
use bellwether_base::env::target;

/// The path of the marker, if there is one that this user may write.
pub(crate) struct PendingMarker(Option<PathBuf>);

impl PendingMarker {
    pub(crate) fn of(output: &Path) -> Self {
        let output = target::resolve(output).unwrap_or_else(|_| output.to_owned());
        let beside = || {
            // Patterns such as `conf.d/*` do not match a name that begins with a dot.
            let mut name = OsString::from(".");
            name.push(output.file_name()?);
            name.push(".bellwether-pending");
            Some(output.with_file_name(name))
        };
        let elsewhere = || {
            let dir = user_dir("XDG_STATE_HOME", ".local/state")?;
            fs::create_dir_all(&dir).ok()?;
            let hash = blake3::hash(std::path::absolute(&output).ok()?.as_os_str().as_bytes());
            Some(dir.join(format!("pending-{hash}")))
        };
        let is_usable =
            |marker: &PathBuf| target::is_writable(directory_of(marker)) && marker.try_exists().is_ok();
        Self(beside().filter(is_usable).or_else(|| elsewhere().filter(is_usable)))
    }

    /// Without a marker path, the state is unknown, and running the command once too often is the lesser harm.
    pub(crate) fn is_set(&self) -> bool {
        self.0.as_ref().is_none_or(|marker| marker.exists())
    }

    /// The marker is durable when this function returns.
    pub(crate) fn set(&self) -> io::Result<()> {
        let Some(marker) = &self.0 else { return Ok(()) };
        // Others may write to the directory, so a link in the marker's place is not followed.
        match File::create_new(marker) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => sync_directory_of(marker),
        }
        Ok(())
    }

    /// If the marker stays, the command only runs once more.
    pub(crate) fn clear(&self) {
        let _ = self.0.as_ref().map(fs::remove_file);
    }
}
