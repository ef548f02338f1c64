//! Lets the user's command examine a new version before it replaces the file.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;

use bellwether_base::env::disk::directory_of;
use tempfile::{Builder, NamedTempFile};

use crate::cli::Failure;
use crate::cli::child::{self, Job, Signals};

/// Runs `check` in a shell. It gets the version in a file, and on standard input.
pub async fn run(
    check: &OsString,
    text: &str,
    output: Option<&Path>,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let candidate = write_candidate(text, output)
        .map_err(|error| Failure::error(format!("cannot write the file for --check: {error}")))?;
    let command = ["/bin/sh".into(), "-c".into(), check.clone()];
    let env = vec![("BELLWETHER_NEW_FILE", Some(candidate.path().into()))];
    child::run_to_success(Job { input: Some(text.into()), ..Job::new(&command, env) }, signals).await
}

/// The file lies beside the output if possible, because a configuration may include others by relative paths. It has
/// the same ending, by which checkers choose their parser, and begins with a dot, which `conf.d/*` does not match.
fn write_candidate(text: &str, output: Option<&Path>) -> io::Result<NamedTempFile> {
    let mut suffix = OsString::from("-");
    suffix.push(output.and_then(Path::file_name).unwrap_or_default());
    let mut builder = Builder::new();
    builder.prefix(".bellwether-check-").suffix(&suffix);

    let beside = output.and_then(|path| builder.tempfile_in(directory_of(path)).ok());
    let mut file = beside.map_or_else(|| builder.tempfile(), Ok)?;
    file.write_all(text.as_bytes())?;
    Ok(file)
}
