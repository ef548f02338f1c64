//! Remembers that the grader has run out of files, processes or memory, for which no node is to blame.
//!
//! The limits are those of the whole process, and any task may meet them: to a stage, that looks like a silent node.

use std::io;

use parking_lot::Mutex;
use rustix::io::Errno;

static SHORTAGE: Mutex<Option<Errno>> = Mutex::new(None);

/// Ignores any other error.
pub(crate) fn note(error: &io::Error) {
    if let Some(errno @ (Errno::MFILE | Errno::NFILE | Errno::AGAIN | Errno::NOMEM)) =
        Errno::from_io_error(error)
    {
        *SHORTAGE.lock() = Some(errno);
    }
}

/// Returns a shortage since the last call.
pub(crate) fn take() -> Option<io::Error> {
    SHORTAGE.lock().take().map(io::Error::from)
}
