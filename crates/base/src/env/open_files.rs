//! The limit of files and sockets that this process may have open.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit to the hard limit, and returns the limit that now applies. The soft limit is often
/// 1024, because some old programs fail with larger numbers. This program does not.
pub fn raise_limit() -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let holds = if raised.is_ok() { maximum } else { current };
    // `None` means that there is no limit.
    holds.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX)
}
