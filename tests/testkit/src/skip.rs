//! Tests that cannot run on this machine. Cargo reports `ok` for them, and hides what they print.

use std::process::{Command, Stdio};

/// Reports that the calling test cannot run here. The skip is listed below the results. Call it from the test itself,
/// not from a task that the test has spawned.
///
/// Panics in CI, unless `TEST_ALLOWED_SKIPS` names the test.
#[track_caller]
pub fn skip(reason: &str) {
    // The test harness gives each test's thread the name of the test.
    let thread = std::thread::current();
    let test = thread.name().expect("the thread of a test");

    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/bin/skip"));
    let status = script.args([test, reason]).stdin(Stdio::null()).status().expect("the script starts");
    assert!(status.success(), "{test} cannot run, and may not be skipped in CI: {reason}");
}
