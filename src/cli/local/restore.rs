//! The first node of a new cluster, which `snapshot restore` and `recover` make from a backup.

use std::path::Path;
use std::time::{Duration, SystemTime};

use crate::cli::connect::endpoints::ROOT;
use crate::cli::local::settings;
use crate::cli::ui::input::new_password;
use crate::cli::ui::output;
use crate::cli::{Failure, cannot};
use bellwether_base::env::World;
use bellwether_config::{Config, WrittenSettings};
use bellwether_node::session::password_hash;
use bellwether_node::{BackupFile, REVISIONS_AHEAD, ReadAt, Restored};

/// The settings of the packaged service, and the directory that its unit gives it unless they name another.
const SERVICE_CONFIG: &str = "/etc/bellwether/node.toml";
const SERVICE_DATA_DIR: &str = "/var/lib/bellwether/data";

/// Lua's JSON encoder rounds numbers from this one on.
const LUA_LIMIT: u64 = 10_u64.pow(14);
/// A restore begins at the number of these steps since the start of 2026, which stays below that limit until 2089.
const REVISION_STEP: Duration = Duration::from_micros(20);
const REVISION_EPOCH: Duration = Duration::from_secs(1_767_225_600);

/// The settings of a new cluster's first node.
#[derive(Debug, clap::Args)]
pub(crate) struct Restore {
    /// How much to increase the revision after the restore. Clients may have seen revisions that are newer
    /// than the backup [default: up to a number that grows with the clock, so that it is above those of earlier restores]
    #[arg(long, value_name = "N")]
    bump_revision: Option<u64>,

    /// Give the keys low revisions again, in the same order. Fencing tokens go down, too, so restart all clients, and
    /// reset the systems that remember tokens
    #[arg(long)]
    lower_revisions: bool,

    /// Give the user root a new password, which is read from the terminal or from standard input. All other users,
    /// and authentication itself, stay as they are
    #[arg(long)]
    reset_root_password: bool,

    #[command(flatten)]
    pub settings: WrittenSettings,
}

impl Restore {
    /// The settings of the flags, completed from the environment and from the file of `--config`.
    fn written(&self) -> WrittenSettings {
        let mut written = self.settings.clone();
        settings::complete(&mut written);
        written
    }

    pub(crate) fn config(&self) -> Result<Config, Failure> {
        let written = self.written();
        let (file, names_dir) = (written.file(), written.is_set("data-dir"));
        let (_, config) = written.resolve().map_err(Failure::usage)?;
        for name in &config.ignored_variables {
            output::note(format_args!("{name} has no effect: the setting is called BELLWETHER_{name}"));
        }

        // A service that runs with this file may get its directory from its unit. It would not find the restored data,
        // and would bootstrap an empty cluster.
        if let Some(file) = file.filter(|_| !names_dir) {
            let problem = format!("{} does not set data_dir", file.display());
            if is_same_file(&file, Path::new(SERVICE_CONFIG)) {
                let hint = format!("name the directory of the service: add --data-dir {SERVICE_DATA_DIR}");
                return Err(Failure::usage(problem).hint(hint));
            }
            output::note(format_args!(
                "note: {problem}, so the data goes to {}. A service has its own directory, such as {SERVICE_DATA_DIR}: name that with --data-dir",
                config.data_dir.display()
            ));
        }
        Ok(config)
    }

    /// Chooses the first revision, and asks for root's new password, if it is to be reset.
    pub(crate) fn prepare<R: ReadAt>(&self, mut backup: BackupFile<R>) -> Result<BackupFile<R>, Failure> {
        // This is above every revision, and every fencing token, of a cluster that was restored earlier, also from the
        // same backup, unless that has made 50,000 revisions a second ever since.
        if self.bump_revision.is_none() {
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            let oldest = backup
                .first_revision()
                .map_err(|error| Failure::error(format!("cannot read the backup: {error}")))?;
            let steps = match oldest >= LUA_LIMIT && !self.lower_revisions {
                // Version 0.5.0 has restored this cluster, and only its clock is still ahead of it.
                true => now.as_micros(),
                false => now.saturating_sub(REVISION_EPOCH).as_micros() / REVISION_STEP.as_micros(),
            };
            backup = backup.beginning_at(steps.try_into().unwrap_or(0));
        }
        if self.lower_revisions {
            output::note(
                "note: fencing tokens go down, so restart all clients, and reset the systems that remember tokens",
            );
            backup = backup.renumbered();
        }
        if !self.reset_root_password {
            return Ok(backup);
        }
        let hash = password_hash(&new_password(ROOT)?).map_err(Failure::error)?;
        backup
            .with_root_password(hash)
            .map_err(|error| Failure::error(format!("cannot restore the data: {error}")))
    }

    /// Creates the new node's directory, and prints what it contains.
    pub(crate) async fn bootstrap<R: ReadAt + Sync>(
        &self,
        config: &Config,
        backup: BackupFile<R>,
    ) -> Result<(), Failure> {
        futures::future::join_all(config.peers.iter().map(|url| warn_if_running(url))).await;

        let dir = &config.data_dir;
        let world = World::real(dir, Some(0)).map_err(cannot("create a node in", dir))?;
        let restored = bellwether_node::bootstrap_from(
            config,
            &world,
            &backup,
            self.bump_revision.unwrap_or(REVISIONS_AHEAD),
        )
        .await;
        // Clears the progress bar before anything is printed.
        drop(backup);
        let restored = restored.map_err(cannot("create a node in", dir))?;
        let Restored { keys, revision, begins_at } = restored;
        if begins_at >= LUA_LIMIT {
            output::note(
                "warning: clients in Lua, such as APISIX, round revisions of this size and miss changes. For them, restore with --lower-revisions",
            );
        }

        let start = how_to_start(&self.written(), dir);
        output::done(format_args!(
            "{}: {keys} keys as of revision {revision}; history begins at {begins_at}\nStart {} with {start}. {}. Then restart any continuous backup with the new members as its endpoints",
            dir.display(),
            config.name,
            advice_for_others(config)
        ))
    }
}

fn how_to_start(written: &WrittenSettings, dir: &Path) -> String {
    let has_service_config =
        written.file().is_some_and(|file| is_same_file(&file, Path::new(SERVICE_CONFIG)));
    if has_service_config && is_same_file(dir, Path::new(SERVICE_DATA_DIR)) {
        return "`systemctl start bellwether`".to_owned();
    }
    // The whole command would show this node's list beside the different one for the other nodes.
    if written.as_flags().any(|(flag, _)| flag == "join") {
        return format!("these settings and `--data-dir {}`", output::shell::word(&dir.to_string_lossy()));
    }
    format!("`{}`", settings::serve_command(written, dir))
}

/// All nodes should be stopped, so this may be a staging copy that has got a retired address.
async fn warn_if_running(url: &str) {
    const TIMEOUT: Duration = Duration::from_secs(1);
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    if let Ok(Ok(_)) = tokio::time::timeout(TIMEOUT, tokio::net::TcpStream::connect(address)).await {
        output::note(format_args!(
            "warning: these settings name {url}, where a server is running. If that is another restore of this backup, this node will join it and take its data. Unless you want that, stop it, or remove it from the settings"
        ));
    }
}

/// The settings of the other nodes are unknown here, and may never have named this one.
pub(crate) fn advice_for_others(config: &Config) -> String {
    // Nodes that share a machine have their own ports. With the default one, only the operator knows the host.
    let is_known = config.advertise_url.is_some() || config.port != 4000;
    let url = if is_known { config.own_url() } else { "URL_OF_THIS_NODE".to_owned() };
    let mut advice = format!(
        "Start each other node on an empty directory, with its usual settings, its --node-id and `--join {}`. Without that flag, nodes whose PEERS lack this address may form a second cluster, without data and authentication",
        output::shell::word(&url)
    );
    if is_known && config.advertise_url.is_none() {
        advice += ". If they reach this node at another URL, use that, and set it as ADVERTISE_URL here";
    }
    advice
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_packaged_settings_name_the_directory_of_the_unit() {
        let (settings, unit) = (
            include_str!("../../../packaging/node.toml"),
            include_str!("../../../packaging/bellwether.service"),
        );
        let settings: toml::Table = settings.parse().expect("TOML");
        assert_eq!(settings["data_dir"].as_str(), Some(SERVICE_DATA_DIR));
        // systemd's name for /var/lib.
        assert!(unit.contains(&format!("_DATA_DIR={}\n", SERVICE_DATA_DIR.replace("/var/lib", "%S"))));
        assert!(unit.contains(&format!("--config {SERVICE_CONFIG}\n")));
    }
}
