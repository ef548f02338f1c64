//! Writes a file outside of a node's [`Disk`](super::Disk), atomically where possible.
//!
//! The file is written to a temporary file beside its target, and gets its name when it is complete. The
//! process locks its temporary file until then. If a process is killed, the kernel releases the lock. So the
//! next command that writes to this directory can tell which files were left behind, and removes them.
//!
//! Some files cannot be replaced although the user may write to them: a single file that is mounted into a container,
//! or a file in a read-only directory. Such a file is overwritten, but also only when the new content is complete.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use super::disk::{directory_of, sync_all, sync_directory_of};
use super::platform;
use rustix::fs::Access;
use tempfile::NamedTempFile;

/// The prefix of every temporary file's name, including files that are not backups.
const TEMPORARY_PREFIX: &str = ".bellwether-backup-";
/// The limit of symbolic links in a chain, as in Linux.
const MAX_LINKS: usize = 40;
const PRIVATE: u32 = 0o600;

pub enum Target {
    /// A temporary file that is renamed when it is complete, and removed if that never happens.
    Atomic { file: NamedTempFile, path: PathBuf },
    /// An anonymous temporary file that is copied into `old` when it is complete.
    InPlace { file: File, old: File },
    /// A device, a pipe or standard output gets the parts as they come.
    Stream(File),
}

impl Target {
    /// A file that exists keeps its owner and its permissions.
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::open_with(path, 0o666)
    }

    /// Like [`Target::open`], but only the user can read a new file.
    pub fn open_new_private(path: &Path) -> io::Result<Self> {
        Self::open_with(path, PRIVATE)
    }

    fn open_with(path: &Path, new_mode: u32) -> io::Result<Self> {
        // A shell may have redirected standard output to a file, which is not ours to replace.
        let descriptor = if path == Path::new("-") { Some(1) } else { descriptor(path) };
        if let Some(number) = descriptor {
            return Ok(Self::Stream(match number {
                1 => io::stdout().as_fd().try_clone_to_owned()?.into(),
                2 => io::stderr().as_fd().try_clone_to_owned()?.into(),
                _ => File::options().append(true).open(path)?,
            }));
        }
        if fs::metadata(path).is_ok_and(|known| !known.is_file()) {
            return Ok(Self::Stream(File::options().write(true).open(path)?));
        }

        let target = Self::of_file(path, new_mode)?;
        if let (Self::Atomic { file, .. }, Ok(known)) = (&target, fs::metadata(path)) {
            // Only root may change the owner. Any other user becomes the owner of the file.
            let _ = fchown(file.as_file(), Some(known.uid()), Some(known.gid()));
            set_permissions(file.as_file(), known.permissions())?;
        }
        Ok(target)
    }

    /// Only the user can read the file.
    pub fn open_private(path: &Path) -> io::Result<Self> {
        let target = Self::of_file(path, PRIVATE)?;
        if let Ok(old) = File::open(path) {
            set_permissions(&old, Permissions::from_mode(PRIVATE))?;
        }
        Ok(target)
    }

    /// The new file has this mode, whatever the old one had.
    pub(super) fn of_file(path: &Path, mode: u32) -> io::Result<Self> {
        let path = resolve(path)?;
        let dir = directory_of(&path);
        remove_abandoned(dir);
        match temporary_in(dir, mode) {
            Ok(file) => Ok(Self::Atomic { file, path }),
            Err(error)
                if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem) =>
            {
                // The error of the temporary file would name a file that the user does not know.
                let old =
                    File::options().write(true).open(&path).map_err(|of_file| match of_file.kind() {
                        ErrorKind::NotFound => error.kind().into(),
                        _ => of_file,
                    })?;
                Ok(Self::InPlace { file: platform::nameless_file()?, old })
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err(io::Error::new(ErrorKind::NotFound, format!("there is no directory {}", dir.display())))
            }
            Err(error) => Err(error),
        }
    }

    pub fn is_file(&self) -> bool {
        !matches!(self, Self::Stream(_))
    }

    pub fn file(&self) -> &File {
        match self {
            Self::Atomic { file, .. } => file.as_file(),
            Self::InPlace { file, .. } | Self::Stream(file) => file,
        }
    }

    /// Writes the whole content, and finishes.
    pub fn write(self, content: &[u8]) -> io::Result<()> {
        self.file().write_all(content)?;
        self.finish()
    }

    /// Moves the file into place. Its content and name are durable when this function returns.
    pub fn finish(self) -> io::Result<()> {
        let (file, path) = match self {
            Self::Atomic { file, path } => (file, path),
            Self::InPlace { file, old } => return overwrite(&old, &file),
            Self::Stream(_) => return Ok(()),
        };

        sync_all(file.as_file())?;
        if let Err(refused) = file.persist(&path) {
            // The file is a mount point, or belongs to somebody else in a directory such as /tmp.
            let old = File::options().write(true).open(&path).map_err(|_| refused.error)?;
            return overwrite(&old, refused.file.as_file());
        }
        sync_directory_of(&path);
        Ok(())
    }
}

/// Creates a file that only the user can read. If it exists, or another process is faster, that file stays.
pub fn create_private_once(path: &Path, content: &[u8]) -> io::Result<()> {
    let Target::Atomic { file, path } = Target::of_file(path, PRIVATE)? else { return Ok(()) };
    file.as_file().write_all(content)?;
    sync_all(file.as_file())?;

    if let Err(refused) = file.persist_noclobber(&path)
        && !path.exists()
    {
        return Err(refused.error);
    }
    sync_directory_of(&path);
    Ok(())
}

/// Some network file systems refuse `chmod`, and give all files the same permissions. That is an error only if the file
/// would be open to more users than it should.
fn set_permissions(file: &File, wanted: Permissions) -> io::Result<()> {
    const OTHERS: u32 = 0o077;
    let is_narrow_enough = file.metadata()?.mode() & OTHERS & !wanted.mode() == 0;
    file.set_permissions(wanted).or_else(|error| if is_narrow_enough { Ok(()) } else { Err(error) })
}

/// Copies `new` into `old`. If the disk is full, `old` keeps its content, because the part by which it grows is
/// written first.
fn overwrite(mut old: &File, mut new: &File) -> io::Result<()> {
    let length = new.metadata()?.len();
    let shared = old.metadata()?.len().min(length);
    old.seek(SeekFrom::Start(shared))?;
    new.seek(SeekFrom::Start(shared))?;
    if let Err(error) = io::copy(&mut new, &mut old) {
        let _ = old.set_len(shared);
        return Err(error);
    }

    old.rewind()?;
    new.rewind()?;
    io::copy(&mut new.take(shared), &mut old)?;
    old.set_len(length)?;
    sync_all(old)
}

/// The number of the open file that the path names, such as 1 for `/dev/stdout`, `/dev/fd/1` and links to them.
fn descriptor(path: &Path) -> Option<u32> {
    let own = fs::canonicalize("/dev/fd").ok();
    let follow = |path: &PathBuf| Some(directory_of(path).join(fs::read_link(path).ok()?));
    std::iter::successors(Some(path.to_owned()), follow).take(MAX_LINKS).find_map(|path| {
        let is_own = own.is_some() && fs::canonicalize(directory_of(&path)).ok() == own;
        // A container may have no /proc, to which this link leads.
        let number = if path == Path::new("/dev/stdout") { Some(1) } else { None };
        number.or(path.file_name()?.to_str()?.parse().ok().filter(|_| is_own))
    })
}

/// The file behind all links, which need not exist yet. That file is replaced, and the links stay.
pub fn resolve(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        let Ok(next) = fs::read_link(&path) else { return Ok(path) };
        path = directory_of(&path).join(next);
    }
    Err(rustix::io::Errno::LOOP.into())
}

/// Whether this user may create files in the directory.
pub fn is_writable(dir: &Path) -> bool {
    rustix::fs::access(dir, Access::WRITE_OK).is_ok()
}

/// Makes a temporary file and locks it.
fn temporary_in(dir: &Path, mode: u32) -> io::Result<NamedTempFile> {
    // The library's own way to create would name the temporary file in its errors.
    let create = |new: &Path| File::options().read(true).write(true).create_new(true).mode(mode).open(new);
    loop {
        let file = tempfile::Builder::new().prefix(TEMPORARY_PREFIX).make_in(dir, create)?;
        // A file system without locks gives an error here, and also to the processes that remove files.
        let _ = file.as_file().lock();
        // Another process may have removed the file before it was locked.
        if file.path().exists() {
            return Ok(file);
        }
    }
}

/// Removes the temporary files of processes that were killed. A file that cannot be removed does no harm to
/// the new file, so errors are ignored.
pub fn remove_abandoned(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(TEMPORARY_PREFIX)
            && let Ok(file) = File::options().write(true).open(entry.path())
            && file.try_lock().is_ok()
        {
            // The lock is held until the file is gone, so that no process begins to use it.
            let _ = fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_created_once_keeps_its_first_content_and_its_link() {
        let dir = tempfile::tempdir().expect("a directory");
        let (file, link) = (dir.path().join("file"), dir.path().join("link"));
        std::os::unix::fs::symlink(&file, &link).expect("a link");
        for content in ["first", "second"] {
            create_private_once(&link, content.as_bytes()).expect("it exists");
        }
        assert_eq!(fs::read(&file).expect("readable"), b"first");
        assert_eq!(fs::metadata(&file).expect("a file").mode() & 0o777, PRIVATE);
        assert_eq!(fs::read_dir(dir.path()).expect("readable").count(), 2);
    }

    #[test]
    fn only_abandoned_files_are_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let abandoned = dir.path().join(format!("{TEMPORARY_PREFIX}1"));
        fs::write(&abandoned, "half a backup").expect("written");
        let (east, west) = (dir.path().join("backup.east"), dir.path().join("backup.west"));
        let first = Target::open(&east).expect("a target");
        assert!(!abandoned.exists());
        let second = Target::open(&west).expect("a target");
        first.finish().expect("the other save has left its file alone");
        second.finish().expect("named");
        assert!(east.exists() && west.exists());
        assert_eq!(fs::read_dir(dir.path()).expect("readable").count(), 2);
    }

    #[test]
    fn a_file_that_the_shell_has_opened_is_appended_to_under_any_name() {
        use std::os::fd::AsRawFd;

        let dir = tempfile::tempdir().expect("a directory");
        let (log, link) = (dir.path().join("log"), dir.path().join("link"));
        fs::write(&log, "head ").expect("written");
        let opened = File::options().append(true).open(&log).expect("a file");
        std::os::unix::fs::symlink(format!("/dev/fd/{}", opened.as_raw_fd()), &link).expect("a link");
        Target::open(&link).and_then(|target| target.write(b"export")).expect("written");
        assert_eq!(fs::read(&log).expect("readable"), b"head export");
        let numbers =
            ["/dev/stdout", "/dev/stderr", "/dev/fd/1", "1"].map(|path| descriptor(Path::new(path)));
        assert_eq!(numbers, [Some(1), Some(2), Some(1), None]);
    }

    #[test]
    fn a_file_keeps_its_permissions_when_it_is_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("secret");
        fs::write(&path, "old").expect("written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("an own file");
        let target = Target::open(&path).expect("a target");
        target.file().write_all(b"new").expect("written");
        target.finish().expect("named");
        assert_eq!(fs::read(&path).expect("readable"), b"new");
        assert_eq!(fs::metadata(&path).expect("a file").mode() & 0o777, 0o600);
    }
}
