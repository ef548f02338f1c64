//! Rate-limits equal warnings, and counts the suppressed ones.
//!
//! A peer with a wrong certificate connects many times a second, and each attempt is a warning. The log
//! must not fill the disk, and other lines must stay visible. So the first of these warnings is written at
//! once. After [`REPEAT_INTERVAL`] the next one is written, and ends with the number of those in between:
//!
//! ```text
//! [node-1] warn: Connection rejected: members must use TLS address=10.0.0.7:40112
//! [node-1] warn: Connection rejected: members must use TLS (and 260 more in the last 10 s) address=10.0.0.7:41390
//! ```
//!
//! Warnings are equal if only their digits differ: ports and times change from one to the next.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time between two equal warnings in the log. A person who reads along sees that the cause remains.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Limit of different warnings that are remembered. Beyond it, all further ones count as equal: their texts
/// contain something that a client chooses.
const MAX_KINDS: usize = 100;

/// The warnings of the last [`REPEAT_INTERVAL`], without their digits.
#[derive(Default)]
pub(crate) struct WarningLimiter(Mutex<BTreeMap<String, LastWarning>>);

/// The last time at which a warning was written.
struct LastWarning {
    at: Instant,
    /// The number of equal warnings since then.
    suppressed: u64,
}

impl WarningLimiter {
    /// Returns `None` if the warning is suppressed. Otherwise returns the suffix to add to it, which is empty if no
    /// equal warning was suppressed.
    pub(crate) fn admit(&self, text: &str, now: Instant) -> Option<String> {
        let mut kinds = self.0.lock();
        let mut kind: String = text.chars().filter(|c| !c.is_ascii_digit()).collect();
        if kinds.len() >= MAX_KINDS && !kinds.contains_key(&kind) {
            kinds.retain(|_, written| now - written.at < REPEAT_INTERVAL);
            if kinds.len() >= MAX_KINDS {
                kind.clear();
            }
        }
        let Some(written) = kinds.get_mut(&kind) else {
            kinds.insert(kind, LastWarning { at: now, suppressed: 0 });
            return Some(String::new());
        };
        let since = now - written.at;
        if since < REPEAT_INTERVAL {
            written.suppressed += 1;
            return None;
        }
        let before = std::mem::replace(written, LastWarning { at: now, suppressed: 0 });
        Some(match before.suppressed {
            0 => String::new(),
            more => format!(" (and {more} more in the last {} s)", since.as_secs()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_warnings_are_counted_and_summed_up() {
        let (repeats, start) = (WarningLimiter::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(repeats.admit("rejected port=1", at(0)).as_deref(), Some(""));
        for port in 2..262 {
            assert_eq!(repeats.admit(&format!("rejected port={port}"), at(9)), None);
        }
        assert_eq!(repeats.admit("another warning", at(9)).as_deref(), Some(""));
        let summed_up = repeats.admit("rejected port=300", at(10));
        assert_eq!(summed_up.as_deref(), Some(" (and 260 more in the last 10 s)"));
        assert_eq!(repeats.admit("rejected port=301", at(30)).as_deref(), Some(""));
    }

    /// A client can choose a part of some warnings, such as the name of a user.
    #[test]
    fn a_client_that_varies_the_text_does_not_flood_the_log_either() {
        let (repeats, now) = (WarningLimiter::default(), Instant::now());
        let name = |number: usize| "x".repeat(number);
        let written = (1..=1_000).filter(|number| repeats.admit(&name(*number), now).is_some()).count();
        assert_eq!(written, MAX_KINDS + 1);
        assert_eq!(repeats.0.lock().len(), MAX_KINDS + 1);
        assert!(repeats.admit("later", now + REPEAT_INTERVAL).is_some());
    }
}
