//! A lock on a file, which other processes respect.

use std::fs::{File, TryLockError};

/// Holds the lock until it is dropped. The kernel also releases it when the process ends, however it ends.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Fails if anybody else holds a lock on the file.
    pub fn exclusive(file: File) -> Result<Self, TryLockError> {
        file.try_lock().map(|()| Self(file))
    }

    /// Fails if anybody holds the exclusive lock.
    pub(super) fn shared(file: File) -> Result<Self, TryLockError> {
        file.try_lock_shared().map(|()| Self(file))
    }

    pub(super) fn file(&self) -> &File {
        &self.0
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing is not enough: a child that another thread is starting has a copy of the descriptor until its
        // `exec`, and would keep the lock.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let dir = tempfile::tempdir().expect("a directory");
        let open = || File::create(dir.path().join("lock")).expect("a file");
        let lock = FileLock::exclusive(open()).expect("free");
        let _inherited = lock.file().try_clone().expect("a copy");
        assert!(FileLock::shared(open()).is_err());

        drop(lock);
        FileLock::exclusive(open()).expect("free again");
    }
}
