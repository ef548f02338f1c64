//! Wall-clock time. No election and no lease depends on it.

use std::time::{SystemTime, UNIX_EPOCH};

pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;
}

pub struct SystemClock;

impl Clock for SystemClock {
    fn now_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        since.map_or(0, |d| d.as_millis() as u64)
    }
}

/// The current time in the format of the `Date` header (RFC 9110, section 5.6.7). It needs no [`Clock`], because
/// nothing depends on it.
pub fn http_date() -> String {
    httpdate::fmt_http_date(SystemTime::now())
}
