//! Lets the user's command examine a new version of a file or a folder, before that is installed.

use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use bellwether_base::env::disk::directory_of;
use tempfile::{Builder, NamedTempFile};

use crate::cli::Failure;
use crate::cli::child::{self, Job, Signals};

/// An empty command is what remains of `--check "$VALIDATOR"` if the variable is not set.
pub(crate) fn refuse_empty(check: Option<&OsString>) -> Result<(), Failure> {
    if check.is_some_and(|check| check.to_string_lossy().trim().is_empty()) {
        return Err(Failure::usage("--check is empty, so it would accept every version"));
    }
    Ok(())
}

/// Runs `check` in a shell. It gets the version in a file, and on standard input.
pub(crate) async fn run(
    check: &OsString,
    text: &str,
    output: Option<&Path>,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let candidate = write_candidate(text, output)
        .map_err(|error| Failure::error(format!("cannot write the file for --check: {error}")))?;
    // Standard output may be the rendered text.
    let mut script = OsString::from("exec >&2; ");
    script.push(check);
    let command = ["/bin/sh".into(), "-c".into(), script];
    let env = vec![("BELLWETHER_NEW_FILE", Some(candidate.path().into()))];

    let ran =
        child::run_to_success(Job { input: Some(text.into()), ..Job::new(&command, env) }, signals).await;
    ran.map_err(|failure| match failure.exit_of_child() {
        // The shell's codes for a program that it cannot run. No later version would pass either.
        Some(126 | 127) => Failure::error("the command of --check cannot be started"),
        _ => failure,
    })
}

/// The file lies beside the output if possible, because a configuration may include others by relative paths. It has
/// the same ending, by which checkers choose their parser, and begins with a dot, which `conf.d/*` does not match.
fn write_candidate(text: &str, output: Option<&Path>) -> io::Result<NamedTempFile> {
    let mut name = OsString::from(".bellwether-check-");
    name.push(output.and_then(Path::file_name).unwrap_or_default());
    let beside = output.and_then(|path| {
        // With a fixed name, the next check removes what a killed process has left.
        drop(fs::remove_file(directory_of(path).join(&name)));
        Builder::new().prefix(&name).rand_bytes(0).tempfile_in(directory_of(path)).ok()
    });
    let mut file = beside.map_or_else(|| Builder::new().suffix(&name).tempfile(), Ok)?;

    // The check may run as the user who reads the output. Only root can give a file away.
    if let Some(old) = output.and_then(|path| fs::metadata(path).ok()).filter(Metadata::is_file)
        && fchown(file.as_file(), Some(old.uid()), Some(old.gid())).is_ok()
    {
        file.as_file().set_permissions(old.permissions())?;
    }
    file.write_all(text.as_bytes())?;
    Ok(file)
}
