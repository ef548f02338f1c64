//! The disk as a replaceable interface. Paths are relative to the data directory (`log/00000001.seg`).
//!
//! Nothing is durable before a sync: a file's bytes after [`File::sync`], its name
//! after [`Disk::sync_dir`] of the directory that holds it.

use std::fmt::Debug;
use std::fs::TryLockError;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustix::fs::{Access, AtFlags, CWD, FallocateFlags};
use rustix::io::Errno;

use super::blocks::are_blocks;
use super::{FileLock, platform};

#[allow(clippy::len_without_is_empty, reason = "asking a file for its length can fail")]
pub trait File: Send + Sync + Debug {
    fn len(&self) -> io::Result<u64>;
    /// Fills `out` from `offset`. Fails with `UnexpectedEof` if the file ends before that.
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Extends an empty file with zeros and reserves its space on the disk. Both are durable when this
    /// returns. This is much faster than writing zeros, but the first write to each block then takes longer.
    fn allocate(&self, len: u64) -> io::Result<()> {
        self.set_len(len)?;
        self.sync()
    }
    /// Makes the data durable, and also the length if it has changed.
    fn sync(&self) -> io::Result<()>;
    /// Writes `bytes` and makes them durable. Earlier writes may still need a [`File::sync`]. Whole blocks
    /// ([`super::blocks`]) are the cheapest.
    fn write_synced(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_at(offset, bytes)?;
        self.sync()
    }
    /// A value that no other file has as long as this one is open. `None` if it is not known.
    fn id(&self) -> Option<u128> {
        None
    }
    /// Makes the next read of these bytes go to the disk instead of the kernel's cache, if that is possible.
    fn forget_cached(&self, _offset: u64, _len: u64) {}
    /// Returns the space of these bytes to the file system. Their content is then undefined, and the length stays.
    fn punch_hole(&self, _offset: u64, _len: u64) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }
}

pub trait Disk: Send + Sync + 'static {
    /// Opens a file and creates missing directories on its path. Fails with `NotFound` if the file is missing
    /// and `create` is false.
    fn open(&self, path: &str, create: bool) -> io::Result<Arc<dyn File>>;
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. A missing file is no error.
    fn remove(&self, path: &str) -> io::Result<()>;
    /// The names of the files directly in `dir`, sorted. An empty `dir` means the root.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;
    fn sync_dir(&self, dir: &str) -> io::Result<()>;
    /// The bytes that can still be written; `None` if unknown.
    fn free_bytes(&self) -> Option<u64>;
    /// The files that can still be created; `None` if unknown or unlimited.
    fn free_inodes(&self) -> Option<u64> {
        None
    }
    /// Fails if this process may no longer read and write a file or a directory that exists. Open files would go on
    /// working.
    fn check_access(&self, _path: &str) -> io::Result<()> {
        Ok(())
    }
}

/// The lock file of a data directory, which a running node holds.
pub(super) const LOCK_FILE: &str = "LOCK";

/// Adds the failed action and the path to an error, whose kind stays: `cannot("open", path)`.
pub(super) fn cannot(action: &str, path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {action} {}: {error}", path.display()))
}

/// Makes a file's bytes and its length durable.
pub fn sync_data(file: &std::fs::File) -> io::Result<()> {
    or_plain_fsync(file.sync_data(), || rustix::fs::fsync(file))
}

/// Like [`sync_data`], with all metadata. It also takes a directory.
pub fn sync_all(file: &std::fs::File) -> io::Result<()> {
    or_plain_fsync(file.sync_all(), || rustix::fs::fsync(file))
}

/// Makes the name of a file durable.
pub fn sync_directory_of(path: &Path) {
    sync_directory(directory_of(path));
}

/// Makes the names in a directory durable.
pub fn sync_directory(dir: &Path) {
    // Some file systems cannot sync a directory. They keep names in another way. And a directory may be writable
    // without being readable.
    let _ = std::fs::File::open(dir).and_then(|dir| sync_all(&dir));
}

/// A file without a directory in its path is in the current one.
pub fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|dir| *dir != Path::new("")).unwrap_or(Path::new("."))
}

/// On macOS, Rust syncs with `F_FULLFSYNC`, which also flushes the cache of the drive, but which shares and some
/// external disks do not have. Any other error is final, because a second sync could hide lost data.
fn or_plain_fsync(synced: io::Result<()>, fsync: impl FnOnce() -> Result<(), Errno>) -> io::Result<()> {
    match synced {
        Err(error) if Errno::from_io_error(&error).is_some_and(is_unsupported) => Ok(fsync()?),
        synced => synced,
    }
}

fn is_unsupported(errno: Errno) -> bool {
    [Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOTTY].contains(&errno)
}

/// The error message for a path that no longer refers to the file that the node has open.
pub fn displaced(name: &str) -> String {
    format!(
        "DATA_DIR/{name} was deleted, moved or replaced while this node ran. {}",
        crate::advice::DIRECTORY_DISPLACED
    )
}

/// The error for a directory whose lock was not available.
pub(super) fn not_locked(root: &Path, error: TryLockError) -> io::Error {
    match error {
        TryLockError::WouldBlock => io::Error::new(
            ErrorKind::ResourceBusy,
            format!("{} is in use by another process; stop it or choose another DATA_DIR", root.display()),
        ),
        TryLockError::Error(error) => cannot("lock", &root.join(LOCK_FILE))(error),
    }
}

/// The names of the files directly in `dir`, sorted. A missing directory has none.
pub(super) fn files_in(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(cannot("read", dir))?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry.map_err(cannot("read", dir))?;
        // A link counts as a file, even if its target is missing: otherwise it would be taken for free space.
        let kind = entry.file_type()?;
        if kind.is_file() || (kind.is_symlink() && !entry.path().is_dir()) {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    names.sort();
    Ok(names)
}

/// The mode of the files of a new node. They contain all values and the password hashes.
const PRIVATE_FILE: u32 = 0o600;

/// Creates a directory unless it exists. Users who may read files with `file_mode` may also enter it. Missing
/// directories above it get the usual mode, because they may be meant for more than this one.
fn create_directory(dir: &Path, file_mode: u32) -> io::Result<()> {
    if let Some(parent) = dir.parent().filter(|parent| !parent.exists()) {
        std::fs::create_dir_all(parent).map_err(cannot("create", dir))?;
    }
    let mode = file_mode | (file_mode & 0o444) >> 2;
    std::fs::DirBuilder::new().recursive(true).mode(mode).create(dir).map_err(cannot("create", dir))
}

/// Real files, in a directory that is locked against a second process.
pub(crate) struct RealDisk {
    root: PathBuf,
    /// The mode of new files, copied from the lock file. So a new directory is private, and one that others may read
    /// stays readable.
    file_mode: u32,
    lock: FileLock,
    /// A handle on the directory. While it is open, no other directory can reuse its inode number.
    opened_root: std::fs::File,
}

impl RealDisk {
    /// Creates the directory if it is missing, and takes its lock.
    pub(crate) fn open(root: &Path) -> io::Result<Self> {
        create_directory(root, PRIVATE_FILE)?;
        let path = root.join(LOCK_FILE);
        if !path.exists() {
            // A power cut must not take a new directory away. Any directory above it may be new, too.
            root.ancestors().for_each(sync_directory_of);
        }

        let mut options = std::fs::OpenOptions::new();
        let lock = options.write(true).create(true).truncate(true).mode(PRIVATE_FILE).open(&path);
        let lock = lock.map_err(cannot("create", &path))?;
        let lock = FileLock::exclusive(lock).map_err(|error| not_locked(root, error))?;

        let file_mode = lock.file().metadata().map_err(cannot("read", &path))?.mode() & 0o666 | PRIVATE_FILE;
        let opened_root = std::fs::File::open(root).map_err(cannot("open", root))?;
        Ok(Self { root: root.to_owned(), file_mode, lock, opened_root })
    }

    /// Fails if the root path no longer refers to the directory that this process has locked. No file may then be
    /// created, renamed or removed, because the directory at that path may belong to another process.
    fn check_locked(&self) -> io::Result<()> {
        let is_gone = self.root.metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
        let is_other_file = |path: &Path, open: &std::fs::File| {
            let both = path.metadata().ok().zip(open.metadata().ok());
            both.is_some_and(|(found, open)| (found.dev(), found.ino()) != (open.dev(), open.ino()))
        };
        // A missing lock file is tolerated: people delete lock files, and that alone loses no data.
        match is_gone
            || is_other_file(&self.root, &self.opened_root)
            || is_other_file(&self.root.join(LOCK_FILE), self.lock.file())
        {
            true => Err(io::Error::other(displaced(LOCK_FILE))),
            false => Ok(()),
        }
    }
}

#[derive(Debug)]
struct RealFile {
    file: std::fs::File,
    /// The path at which the file was opened. It may have been renamed since.
    opened_at: PathBuf,
    /// A second handle on the file, for writes that bypass the kernel's cache and are synced. It is opened at
    /// the first use, and `None` if the platform or the file system does not support that.
    direct: OnceLock<Option<std::fs::File>>,
}

impl RealFile {
    /// Like the function [`cannot`], for this file.
    fn cannot(&self, action: &str) -> impl FnOnce(io::Error) -> io::Error {
        move |error| {
            let path = platform::current_path(&self.file);
            cannot(action, path.as_ref().unwrap_or(&self.opened_at))(error)
        }
    }

    /// Writes without the kernel's cache. Returns false if the file system does not support that; then
    /// nothing was written. Some file systems refuse to open the file, and others refuse the write.
    fn write_direct(&self, offset: u64, bytes: &[u8]) -> io::Result<bool> {
        if !are_blocks(offset, bytes) {
            return Ok(false);
        }
        let Some(direct) = self.direct.get_or_init(|| platform::open_direct(&self.file)) else {
            return Ok(false);
        };
        match direct.write_all_at(bytes, offset) {
            Ok(()) => Ok(true),
            Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
                Ok(false)
            }
            Err(error) => Err(self.cannot("write to")(error)),
        }
    }
}

impl File for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata().map_err(self.cannot("read the length of"))?.len())
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(out, offset).map_err(self.cannot("read"))
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, offset).map_err(self.cannot("write to"))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len).map_err(self.cannot("change the length of"))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let reserved = rustix::fs::fallocate(&self.file, FallocateFlags::empty(), 0, len);
        // macOS has an ENOTSUP of its own, for which Rust has no kind. The caller then writes zeros.
        let classify = |errno| {
            if is_unsupported(errno) { ErrorKind::Unsupported.into() } else { io::Error::from(errno) }
        };
        reserved.map_err(classify).map_err(self.cannot("reserve space for"))?;
        self.sync()
    }

    fn sync(&self) -> io::Result<()> {
        sync_data(&self.file).map_err(self.cannot("sync"))
    }

    fn write_synced(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.write_direct(offset, bytes)? {
            return Ok(());
        }
        self.write_at(offset, bytes)?;
        self.sync()
    }

    fn id(&self) -> Option<u128> {
        let known = self.file.metadata().ok()?;
        Some(u128::from(known.dev()) << 64 | u128::from(known.ino()))
    }

    fn forget_cached(&self, offset: u64, len: u64) {
        platform::forget_cached(&self.file, offset, len);
    }

    fn punch_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        platform::punch_hole(&self.file, offset, len).map_err(self.cannot("release the unused space of"))
    }
}

impl Disk for RealDisk {
    fn open(&self, path: &str, create: bool) -> io::Result<Arc<dyn File>> {
        let path = self.root.join(path);
        if create {
            self.check_locked()?;
            path.parent().map_or(Ok(()), |parent| create_directory(parent, self.file_mode))?;
        }
        let mut options = std::fs::OpenOptions::new();
        let file =
            options.read(true).write(true).create(create).truncate(false).mode(self.file_mode).open(&path);
        let file = file.map_err(cannot("open", &path))?;
        Ok(Arc::new(RealFile { file, opened_at: path, direct: OnceLock::new() }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.check_locked()?;
        let from = self.root.join(from);
        std::fs::rename(&from, self.root.join(to)).map_err(cannot("rename", &from))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.check_locked()?;
        let path = self.root.join(path);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            other => other.map_err(cannot("remove", &path)),
        }
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        files_in(&self.root.join(dir))
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let dir = self.root.join(dir);
        std::fs::File::open(&dir).and_then(|open| sync_all(&open)).map_err(cannot("sync", &dir))
    }

    fn free_bytes(&self) -> Option<u64> {
        let stat = rustix::fs::statvfs(&self.root).ok()?;
        Some(stat.f_bavail * stat.f_frsize)
    }

    fn free_inodes(&self) -> Option<u64> {
        // File systems that create inodes on demand, such as btrfs, report a total of zero.
        rustix::fs::statvfs(&self.root).ok().filter(|stat| stat.f_files > 0).map(|stat| stat.f_favail)
    }

    fn check_access(&self, path: &str) -> io::Result<()> {
        let path = self.root.join(path);
        // Only with this flag do capabilities count, as they do for `open`.
        match rustix::fs::accessat(CWD, &path, Access::READ_OK | Access::WRITE_OK, AtFlags::EACCESS) {
            Err(errno @ (Errno::ACCESS | Errno::ROFS)) => Err(cannot("write to", &path)(errno.into())),
            // Other errors are no verdict. For example, older container runtimes forbid this call.
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::blocks::{BLOCK_BYTES, Blocks};

    #[test]
    fn a_new_directory_is_private_and_an_existing_one_keeps_its_modes() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().expect("a directory");
        let root = dir.path().join("data");
        let mode = |path: &str| root.join(path).metadata().expect("it exists").mode() & 0o777;
        RealDisk::open(&root).expect("opens").open("log/first", true).expect("a file");
        assert_eq!(["", "log", "log/first", LOCK_FILE].map(mode), [0o700, 0o700, 0o600, 0o600]);

        for (path, mode) in [("", 0o750), (LOCK_FILE, 0o640)] {
            std::fs::set_permissions(root.join(path), PermissionsExt::from_mode(mode)).expect("changed");
        }
        RealDisk::open(&root).expect("opens").open("second", true).expect("a file");
        std::fs::write(root.join("by-umask"), "").expect("written");
        assert_eq!(["", "second"].map(mode), [0o750, 0o640 & mode("by-umask")]);
    }

    #[test]
    fn a_directory_that_has_taken_the_place_of_the_locked_one_is_not_changed() {
        let dir = tempfile::tempdir().expect("a directory");
        let root = dir.path().join("data");
        let disk = RealDisk::open(&root).expect("opens");
        std::fs::remove_file(root.join(LOCK_FILE)).expect("removed");
        disk.open("a", true).expect("it is still the same directory");
        std::fs::rename(&root, dir.path().join("moved")).expect("moved");
        assert!(disk.open("log/a", true).is_err() && !root.exists());

        RealDisk::open(&root).expect("opens").open("a", true).expect("a file");
        assert!(disk.open("b", true).is_err() && disk.rename("a", "b").is_err() && disk.remove("a").is_err());
        assert_eq!(disk.list("").expect("readable"), [LOCK_FILE, "a"]);
    }

    #[test]
    fn whole_blocks_are_written_with_and_without_direct_writes() {
        let dir = tempfile::tempdir().expect("a directory");
        for open_direct in [platform::open_direct, platform::portable::open_direct] {
            let (file, opened_at) =
                tempfile::NamedTempFile::new_in(&dir).expect("a file").keep().expect("kept");
            let file = RealFile { direct: open_direct(&file).into(), file, opened_at };
            let mut block = Blocks::zeros(0);
            block.extend(&[7; BLOCK_BYTES]);
            assert!(are_blocks(0, block.as_slice()));

            file.allocate(2 * BLOCK_BYTES as u64).expect("allocated");
            file.write_synced(0, block.as_slice()).expect("written");

            let content = std::fs::read(&file.opened_at).expect("read");
            assert_eq!(content, [[7; BLOCK_BYTES], [0; BLOCK_BYTES]].concat());
        }
    }

    #[test]
    fn only_a_missing_kind_of_sync_is_replaced_by_another() {
        let after = |errno: Errno| or_plain_fsync(Err(errno.into()), || Ok(())).is_ok();
        assert_eq!([Errno::NOTSUP, Errno::IO, Errno::NOSPC].map(after), [true, false, false]);
        assert!(or_plain_fsync(Err(Errno::NOTSUP.into()), || Err(Errno::IO)).is_err());
    }
}
