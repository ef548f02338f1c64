//! Preflight checks of what a node needs from its host: memory, addresses and writable files. They change nothing.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "only the real process has a host")]

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use anyhow::{Context, bail};

use bellwether_base::env::disk::{sync_all, sync_data};
use bellwether_base::env::lines::LineFile;
use bellwether_base::env::net::{Net, RealNet};
use bellwether_base::env::process;
use bellwether_node::config::{Config, ListenAddress, Memory};

/// The space for the first segment of the log and an empty database.
const FIRST_FILES_BYTES: usize = 3 << 20;

/// Fails if the node could not start. Returns notes about what may change until then, such as a port that is in use.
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
    for (setting, file) in [("BELLWETHER_AUDIT_LOG_FILE", audit), ("BELLWETHER_CLUSTER_SECRET_FILE", secret)]
    {
        let Some(file) = file else { continue };
        check_file(file, dir).with_context(|| format!("{setting}: cannot write to {}", file.display()))?;
    }
    notes.extend(check_addresses(config, needs_addresses).await?);
    Ok(notes)
}

fn check_data_dir(dir: &Path) -> anyhow::Result<()> {
    // The node creates missing directories at startup, so check the nearest one that exists.
    let absolute = std::path::absolute(dir)?;
    let existing = absolute.ancestors().find(|place| place.symlink_metadata().is_ok()).unwrap_or(&absolute);
    let cannot = |action: &str| format!("cannot {action} a file in {}", existing.display());
    let mut file = tempfile::tempfile_in(existing).with_context(|| cannot("create"))?;
    file.try_lock().map_err(io::Error::from).with_context(|| cannot("lock"))?;
    if !dir.join("identity").exists() {
        file.write_all(&vec![1; FIRST_FILES_BYTES]).with_context(|| cannot("write"))?;
    }
    sync_data(&file).with_context(|| cannot("sync"))?;
    // Some network shares sync files, but no directories.
    let synced = fs::File::open(existing).and_then(|open| sync_all(&open));
    match synced {
        // The node syncs only its own directory, which it will be able to read.
        Err(error) if error.kind() == ErrorKind::PermissionDenied && existing != absolute => {}
        synced => synced.with_context(|| format!("cannot sync the directory {}", existing.display()))?,
    }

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

/// Checks a file that the node appends to, or creates.
fn check_file(file: &Path, data_dir: &Path) -> io::Result<()> {
    match fs::metadata(file) {
        // To open a pipe would wait for its reader, and to close it would end that reader's input.
        Ok(found) if found.file_type().is_fifo() => Ok(()),
        Ok(_) => OpenOptions::new().append(true).open(file).map(drop),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Err(_) => match fs::read_link(file) {
            // Opening a dangling link creates its target. A loop of links has failed above.
            Ok(target) => check_file(&parent(file).join(target), data_dir),
            Err(_) => check_new_file(file, data_dir),
        },
    }
}

fn check_socket(path: &Path, data_dir: &Path) -> io::Result<()> {
    std::os::unix::net::SocketAddr::from_pathname(path)?;
    match fs::symlink_metadata(path) {
        Ok(found) if !found.file_type().is_socket() => Err(io::Error::other("a file of that name exists")),
        _ => check_new_file(path, data_dir),
    }
}

fn check_new_file(file: &Path, data_dir: &Path) -> io::Result<()> {
    if file.as_os_str().as_bytes().ends_with(b"/") {
        return Err(ErrorKind::IsADirectory.into());
    }
    let dir = parent(file);
    let is_created_first =
        !dir.exists() && std::path::absolute(data_dir)?.starts_with(std::path::absolute(dir)?);
    if is_created_first { Ok(()) } else { tempfile::tempfile_in(dir).map(drop) }
}

fn parent(file: &Path) -> &Path {
    file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

async fn check_addresses(config: &Config, are_needed: bool) -> anyhow::Result<Vec<String>> {
    let mut notes = Vec::new();
    for (setting, address) in config.listeners.addresses(SocketAddr::new(config.listen.parse()?, config.port))
    {
        let address = match address {
            ListenAddress::Tcp(address) => address,
            ListenAddress::Unix(path) => {
                let cannot = || format!("{setting}: cannot listen on {}", path.display());
                check_socket(&path, &config.data_dir).with_context(cannot)?;
                continue;
            }
        };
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
                bail!("cannot listen on {address}: {error}; check LISTEN and {setting}")
            }
        }
    }
    Ok(notes)
}
