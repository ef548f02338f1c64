//! Runs the build command of an assignment, in the student's own directory.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::Finding;
use super::cluster::{LINE_CHARS, OUTPUT_DELAY};
use super::excerpt;
use super::output::Output;
use super::process::{Process, explain_spawn};

/// The limit of a build whose assignment has no time limit.
const BUILD_TIMEOUT: Duration = Duration::from_secs(600);

/// The outer error is the grader's own.
pub(crate) async fn run(
    command: &[OsString],
    limit: Option<Duration>,
) -> io::Result<Result<(), Box<Finding>>> {
    let (directory, limit) = (std::env::current_dir()?, limit.unwrap_or(BUILD_TIMEOUT));
    let output = Output::default();
    let (happened, hint) = match Process::start(command, &directory, &[], &output) {
        Ok(process) => match timeout(limit, process.wait()).await {
            Ok(status) if status.success() => return Ok(Ok(())),
            Ok(status) => (format!("it failed ({status})"), "Its output names the place.".to_owned()),
            Err(_) => (
                format!("it still ran after {limit:?}"),
                "A build must end by itself, and cannot ask questions.".to_owned(),
            ),
        },
        Err(error) => {
            let program = command[0].to_string_lossy();
            (format!("cannot run {program}: {error}"), explain_spawn(&program, &error))
        }
    };

    sleep(OUTPUT_DELAY).await;
    let lines = output.lines_of_failure(false).iter().map(|line| excerpt(line, LINE_CHARS)).collect();
    Ok(Err(Box::new(Finding {
        expected: "the build succeeds".to_owned(),
        happened,
        requests: Vec::new(),
        logs: BTreeMap::from([("the build".to_owned(), lines)]),
        hint,
        section: "Implementation",
    })))
}
