//! Collects a node's settings from all their sources.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use bellwether_config::WrittenSettings;
use bellwether_node::name_in;

/// Adds the settings of the environment, and of the file that `--config` names, to the flags.
pub(crate) fn complete(written: &mut WrittenSettings) {
    complete_without(written, &[]);
}

/// As [`complete`], as if these variables were not set.
pub(crate) fn complete_without(written: &mut WrittenSettings, hidden: &[OsString]) {
    written.add_environment(std::env::vars_os().filter(|(name, _)| !hidden.contains(name)));
    if let Some(path) = written.file() {
        let text = bellwether_base::text::of_file(std::fs::read(&path));
        written.add_file(&path, text);
    }
}

/// Without `NODE_ID`, a node keeps the name in its directory. The default may have changed since its first boot,
/// because it depends on `JOIN`, the port and the host name.
pub(crate) fn keep_name(written: &mut WrittenSettings) {
    if written.is_set("node-id") {
        return;
    }
    // The caller reports settings that are invalid.
    let Ok((_, config)) = written.clone().resolve() else { return };
    let name = name_in(&config.data_dir).or_else(|| {
        let has_default_dir = !written.is_set("data-dir") && config.joins;
        former_name(config.data_dir.parent().filter(|_| has_default_dir)?, config.port)
    });
    if let Some(name) = name {
        written.set_default("node-id", &name);
    }
}

/// The default directory has the node's name, so another host name leads to another directory. Returns the name of
/// the only node below `root` whose default name had this port.
fn former_name(root: &Path, port: u16) -> Option<String> {
    let dirs = root.read_dir().ok()?.flatten();
    let names = dirs.filter_map(|dir| name_in(&dir.path()).filter(|name| dir.file_name() == name.as_str()));
    let mut names = names.filter(|name| name.ends_with(&format!("-{port}")));
    names.next().filter(|_| names.next().is_none())
}

/// The command line that starts a node on `data_dir` with these settings, also in a shell without the variables.
pub(crate) fn serve_command(written: &WrittenSettings, data_dir: &Path) -> String {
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
