//! Collects a node's settings from all their sources.

use std::ffi::OsStr;
use std::path::Path;

use bellwether_node::config::WrittenSettings;

/// Adds the settings of the environment, and of the file that `--config` names, to the flags.
pub fn complete(written: &mut WrittenSettings) {
    written.add_environment(std::env::vars_os());
    if let Some(path) = written.file() {
        let text = std::fs::read_to_string(&path);
        written.add_file(&path, text);
    }
}

/// The command line that starts a node on `data_dir` with these settings, also in a shell without the variables.
pub fn serve_command(written: &WrittenSettings, data_dir: &Path) -> String {
    let flag = |(name, value): (&str, &OsStr)| {
        // Switches take their value only after `=`, and any other value may begin with a dash.
        let is_path = ["data-dir", "config"].contains(&name) && !value.as_encoded_bytes().starts_with(b"-");
        format!(
            " --{name}{}{}",
            if is_path { ' ' } else { '=' },
            crate::cli::ui::output::shell::word(&value.to_string_lossy())
        )
    };
    let others = written.as_flags().filter(|(name, _)| *name != "data-dir");
    let flags: String = [("data-dir", data_dir.as_os_str())].into_iter().chain(others).map(flag).collect();
    format!("bellwether serve{flags}")
}
