//! Reads what the user types or pipes in: values, passwords and confirmations.

use std::fmt::Display;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

use crate::cli::Failure;
use crate::cli::ui::output;
use bellwether_base::text::require_decrypted;

/// Limit of the bytes that are read from standard input. It is far above what a server accepts, so users see the
/// server's response with its real limit.
const MAX_STDIN_BYTES: u64 = 64 * 1024 * 1024;

pub(crate) fn read_stdin() -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    io::stdin()
        .lock()
        .take(MAX_STDIN_BYTES)
        .read_to_end(&mut bytes)
        .map_err(|error| Failure::error(format!("cannot read standard input: {error}")))?;
    Ok(bytes)
}

/// Asks the user a yes/no question on the terminal.
pub(crate) async fn confirm(question: &str) -> Result<bool, Failure> {
    output::note(format_args!("{question} [y/N]"));
    // On a thread of its own, so that Ctrl-C can interrupt it.
    let answer = tokio::task::spawn_blocking(|| io::stdin().lines().next().transpose()).await;
    let answer = answer.map_err(Failure::error)?.map_err(Failure::error)?.unwrap_or_default();
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Reads a new password. A user who types the password must enter it twice.
pub(crate) fn new_password(user: &str) -> Result<String, Failure> {
    let is_typed = io::stdin().is_terminal();
    let password =
        if is_typed { ask_password(&format!("New password for {user}: "))? } else { password_from_stdin()? };
    if password.is_empty() {
        let why = format!(
            "the new password for {user} is empty; type a password, or read it from a file with < FILE"
        );
        return Err(Failure::usage(why));
    }
    if is_typed && ask_password("Repeat the password: ")? != password {
        return Err(Failure::usage("the passwords do not match"));
    }
    Ok(password)
}

/// Reads a password from the terminal without showing it.
pub(crate) fn ask_password(prompt: &str) -> Result<String, Failure> {
    rpassword::prompt_password(prompt).map_err(|error| {
        Failure::usage(format!("cannot read the password from a terminal: {error}"))
            .hint("--password-file names a file, or - for standard input")
    })
}

pub(crate) fn password_from_stdin() -> Result<String, Failure> {
    password_in(io::read_to_string(io::stdin()), "standard input")
}

pub(crate) fn password_from_file(file: &Path) -> Result<String, Failure> {
    password_in(std::fs::read_to_string(file), file.display())
}

fn password_in(text: io::Result<String>, source: impl Display) -> Result<String, Failure> {
    let unreadable =
        |why: &dyn Display| Failure::usage(format!("cannot read the password from {source}: {why}"));
    let text = text.map_err(|error| unreadable(&error))?;
    require_decrypted(text.as_bytes()).map_err(|why| unreadable(&why))?;
    Ok(text.trim_end_matches(['\n', '\r']).to_owned())
}
