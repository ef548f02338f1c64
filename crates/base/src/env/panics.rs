//! Decides what a panic ends: the process, or only one request.
//!
//! After a panic in consensus or apply, nobody knows the state of the node, so the process must end at once. A parser
//! shares no state, but it reads whatever a client sends, and most parsers are not ours. So a panic in
//! [`catch_in_parser`] fails only its request (docs/adr/0056).

use std::any::Any;
use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};

use super::log_queue;
use crate::error::{Error, Result};

thread_local! {
    static IS_PARSING: Cell<bool> = const { Cell::new(false) };
}

/// Makes every panic outside of [`catch_in_parser`] end the process, before any destructor has run.
pub fn abort_unless_parsing() {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !IS_PARSING.get() {
            // The report blocks if nobody reads standard error, and a node that has panicked must not go on.
            let _ = std::thread::Builder::new().spawn(|| {
                std::thread::sleep(2 * log_queue::FLUSH_TIMEOUT);
                std::process::abort();
            });
            report(info);
            log_queue::finish(|| {});
            std::process::abort();
        }
    }));
}

/// Runs a parser of a client's input. The parser must take no lock, and change nothing that outlives it.
pub fn catch_in_parser<T>(parser: impl FnOnce() -> T) -> Result<T> {
    let was_parsing = IS_PARSING.replace(true);
    let parsed = panic::catch_unwind(AssertUnwindSafe(parser));
    IS_PARSING.set(was_parsing);
    parsed.map_err(refusal)
}

#[cold]
fn refusal(panic: Box<dyn Any + Send>) -> Error {
    // A message that was formatted may quote the input, which may be a password.
    let why = panic.downcast_ref::<&str>().copied().unwrap_or("its message may quote the request");
    tracing::error!(why, "A parser panicked, and its request was refused: please report this bug");
    Error::Invalid("the request cannot be read, because its parser has failed: please report this bug".into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    use super::*;

    const IN_CHILD: &str = "TEST_PANICS_IN_CHILD";

    /// The hook belongs to the whole process, so the test runs itself in another one.
    #[test]
    fn only_a_panic_outside_of_a_parser_ends_the_process() {
        if std::env::var_os(IN_CHILD).is_some() {
            abort_unless_parsing();
            let nested = catch_in_parser(|| catch_in_parser(|| 1).map(|_| -> u8 { panic!("in a parser") }));
            println!("survived: {nested:?}");
            // A runtime catches the panics of its tasks, and so does this thread's handle.
            drop(std::thread::spawn(|| panic!("elsewhere")).join());
            return;
        }

        let mut child = Command::new(std::env::current_exe().expect("this program"));
        let child = child.args(["only_a_panic_outside", "--nocapture"]).env(IN_CHILD, "1");
        let ended = child.current_dir(std::env::temp_dir()).output().expect("it runs");
        let (out, told) = (String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
        assert!(out.contains("survived: Err(Invalid("), "{out}");
        assert!(told.contains("elsewhere") && !told.contains("in a parser"), "{told}");
        assert_eq!(ended.status.signal(), Some(rustix::process::Signal::ABORT.as_raw()));
    }
}
