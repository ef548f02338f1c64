//! The limit of files and sockets that this process may have open.

use rustix::process::{Resource, getrlimit};

/// Raises the soft limit as far as the system allows, and returns the limit that now applies. The soft limit is
/// often 1024, or 256 on macOS, because some old programs fail with larger numbers. This program does not.
pub fn raise_limit() -> usize {
    let limit = rlimit::increase_nofile_limit(u64::MAX).ok().or_else(|| getrlimit(Resource::Nofile).current);
    // `None` means that there is no limit.
    limit.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX)
}
