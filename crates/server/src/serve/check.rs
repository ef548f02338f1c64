//! Tries what a start needs from its host, without changing anything: memory, addresses and writable files.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "only the real process has a host")]

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, bail};

use bellwether_base::env::disk::sync_data;
use bellwether_base::env::lines::LineFile;
use bellwether_base::env::net::{Net, RealNet};
use bellwether_base::env::process;
use bellwether_node::config::{Config, ListenAddress, Listeners, Memory};

/// Fails if the start would. Returns notes about what may change until then, such as a port that is in use.
/// Unless `needs_addresses`, an address that this machine does not have is only a note, too.
pub async fn check_host(config: &Config, needs_addresses: bool) -> anyhow::Result<Vec<String>> {
    Memory::within(process::memory_limit()).map_err(anyhow::Error::msg)?;
    let dir = &config.data_dir;
    let mut notes = Vec::new();
    let is_denied = |error: &anyhow::Error| {
        error.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == ErrorKind::PermissionDenied)
    };
    match check_data_dir(dir) {
        // Before its first start, a service does not have its state directory yet, which systemd creates.
        Err(error)
            if is_denied(&error)
                && dir.parent().is_some_and(|parent| parent.is_absolute() && !parent.exists()) =>
        {
            notes.push(format!(
                "this user cannot create {}, so its parent must exist at the start",
                dir.display()
            ));
        }
        checked => checked.with_context(|| format!("DATA_DIR {}", dir.display()))?,
    }

    let audit = config.audit_log_file.as_deref().filter(|file| !LineFile::is_stream(file));
    let secret = config.cluster_secret_file.as_deref().filter(|file| !file.exists());
    for (setting, file) in [("AUDIT_LOG_FILE", audit), ("CLUSTER_SECRET_FILE", secret)] {
        let Some(file) = file else { continue };
        check_file(file, dir).with_context(|| format!("{setting}: cannot write to {}", file.display()))?;
    }
    notes.extend(check_addresses(config, needs_addresses).await?);
    Ok(notes)
}

fn check_data_dir(dir: &Path) -> anyhow::Result<()> {
    // The start creates the missing directories.
    let absolute = std::path::absolute(dir)?;
    let existing = absolute.ancestors().find(|place| place.symlink_metadata().is_ok()).unwrap_or(&absolute);
    let cannot = |action: &str| format!("cannot {action} a file in {}", existing.display());
    let file = tempfile::tempfile_in(existing).with_context(|| cannot("create"))?;
    file.try_lock().map_err(io::Error::from).with_context(|| cannot("lock"))?;
    sync_data(&file).with_context(|| cannot("sync"))?;

    // A restore or a copy that another user has made leaves files that this one can only read.
    let log = dir.join("log");
    if log.is_dir() {
        tempfile::tempfile_in(&log).with_context(|| format!("cannot create a file in {}", log.display()))?;
    }
    let segments = fs::read_dir(&log).into_iter().flatten().flatten().map(|entry| entry.path());
    let segments = segments.filter(|path| path.extension().is_some_and(|end| end == "seg"));
    for path in ["LOCK", "identity", "state.redb"].map(|name| dir.join(name)).into_iter().chain(segments) {
        match OpenOptions::new().write(true).open(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                bail!("cannot write to {}: {error}", path.display())
            }
            _ => {}
        }
    }
    Ok(())
}

/// A file that the start appends to, or creates.
fn check_file(file: &Path, data_dir: &Path) -> io::Result<()> {
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match fs::metadata(file) {
        // To open a pipe would wait for its reader, and to close it would end that reader's input.
        Ok(found) if !found.is_file() && !found.is_dir() => Ok(()),
        Ok(_) => OpenOptions::new().append(true).open(file).map(drop),
        Err(_) if !dir.exists() && std::path::absolute(data_dir)?.starts_with(std::path::absolute(dir)?) => {
            Ok(())
        }
        Err(_) => tempfile::tempfile_in(dir).map(drop),
    }
}

async fn check_addresses(config: &Config, are_needed: bool) -> anyhow::Result<Vec<String>> {
    let Listeners { clients, members, probes, .. } = &config.listeners;
    let mut addresses = vec![SocketAddr::new(config.listen.parse()?, config.port)];
    for url in clients.iter().chain(members).chain(probes) {
        match &url.address {
            ListenAddress::Tcp(address) if !addresses.contains(address) => addresses.push(*address),
            ListenAddress::Tcp(_) => {}
            ListenAddress::Unix(path) => {
                check_file(path, &config.data_dir).with_context(|| format!("cannot listen on {url}"))?
            }
        }
    }

    let mut notes = Vec::new();
    for address in addresses {
        match RealNet.bind(&address.ip().to_string(), address.port()).await {
            Ok(_) => {}
            // The node or the etcd that this one will replace may still be running.
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                notes.push(format!("port {} is in use, and must be free at the start", address.port()));
            }
            Err(error) if !are_needed => {
                notes.push(format!("a start could not listen on {address} here: {error}"))
            }
            Err(error) => {
                bail!("cannot listen on {address}: {error}; check LISTEN, PORT and the LISTEN_*_URLS")
            }
        }
    }
    Ok(notes)
}
