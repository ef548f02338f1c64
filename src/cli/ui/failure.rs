//! How a command fails: one message, one hint, one exit code. This module has the only map from client errors
//! to exit codes.

use std::fmt::{self, Display, Formatter};
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard};

use bellwether_base::problem::{self, Problem};
use bellwether_client::{Cause, ConnectFault, Error};

use crate::cli::ui::output::{self, shell};
use crate::cli::ui::pointers;

/// The exit codes, by which scripts can tell the cases apart. 0 means success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    Error = 1,
    Usage = 2,
    NotFound = 3,
    PreconditionFailed = 4,
    NoLeader = 5,
    /// A read timed out, or a write's outcome is unknown.
    Unknown = 6,
    Authentication = 7,
    /// The directory of a single node was taken away while it ran.
    DirectoryLost = 8,
    /// The command has done its work, but on data of which a part is lost.
    DataLost = 9,
    /// 128 plus the number of the signal, by the convention of shells.
    Interrupted = 130,
    Terminated = 143,
}

#[derive(Debug)]
pub struct Failure {
    exit: Exit,
    message: String,
    hint: Option<String>,
    /// The exit code of another program, which has already reported its own failure.
    passed: Option<u8>,
    cause: Option<Cause>,
}

/// The failure in one line, for another process to report.
impl Display for Failure {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.hint {
            Some(hint) => write!(f, "{}; {hint}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl Failure {
    pub fn new(exit: Exit, message: impl Display) -> Self {
        Self { exit, message: message.to_string(), hint: None, passed: None, cause: None }
    }

    /// Ends this process with the exit code of a program that it has run, and without a message.
    pub fn passed(code: u8) -> Self {
        Self { passed: Some(code), ..Self::error(format_args!("ended with exit code {code}")) }
    }

    pub fn error(message: impl Display) -> Self {
        Self::new(Exit::Error, message)
    }

    pub fn usage(message: impl Display) -> Self {
        Self::new(Exit::Usage, message)
    }

    pub fn key_not_found(key: &str) -> Self {
        let failure = Self::new(Exit::NotFound, format_args!("key not found: {key:?}"));
        match key.ends_with('/') {
            true => failure.hint(format!("`bellwether ls -- {}` lists the keys below it", shell::word(key))),
            false => Self { hint: pointers::for_missing_key(key), ..failure },
        }
    }

    /// As [`Failure::key_not_found`], for a command that has the flag `--prefix`.
    pub(in crate::cli) fn not_a_key(key: &str) -> Self {
        let failure = Self::key_not_found(key);
        if key.ends_with('/') { failure.hint("for all keys below it, add --prefix") } else { failure }
    }

    /// The exit code of another program that has reported this failure.
    pub(in crate::cli) fn exit_of_child(&self) -> Option<u8> {
        self.passed
    }

    pub fn hint(mut self, hint: impl Display) -> Self {
        self.hint = Some(hint.to_string());
        self
    }

    pub fn exit(&self) -> Exit {
        self.exit
    }

    pub(in crate::cli) fn cause(&self) -> Option<Cause> {
        self.cause
    }

    /// Prints the failure on standard error, and returns the exit code.
    pub fn report(&self) -> ExitCode {
        if let Some(code) = self.passed {
            return ExitCode::from(code);
        }
        output::error(&bellwether_base::advice::for_this_command(self.message.clone()));
        if let Some(hint) = &self.hint {
            output::note(format_args!("hint: {hint}"));
        }
        for (_, advice) in advice().iter().filter(|(exits, _)| exits.contains(&self.exit)) {
            output::note(format_args!("hint: {advice}"));
        }
        ExitCode::from(self.exit as u8)
    }

    /// As [`Failure::report`], for a caller that cannot return.
    pub(in crate::cli) fn end_process(&self) -> ! {
        self.report();
        std::process::exit(self.passed.unwrap_or(self.exit as u8).into())
    }
}

type Advice = Vec<(&'static [Exit], &'static str)>;

fn advice() -> MutexGuard<'static, Advice> {
    static ADVICE: Mutex<Advice> = Mutex::new(Vec::new());
    ADVICE.lock().expect("nothing panics under this lock")
}

/// Adds a hint for the case that the command ends with one of these codes. It comes from code that knows the flags,
/// and does not see the failure.
pub(in crate::cli) fn advise(exits: &'static [Exit], hint: &'static str) {
    let mut advice = advice();
    if !advice.contains(&(exits, hint)) {
        advice.push((exits, hint));
    }
}

/// Makes a failure of a file's error. For example, `cannot("read", path)` gives *cannot read data/x:
/// Permission denied*.
pub fn cannot<E: Display>(tried: &str, path: &Path) -> impl FnOnce(E) -> Failure {
    move |error| problem::cannot(tried, path)(error).into()
}

impl From<Problem> for Failure {
    fn from(Problem { message, hint, is_usage }: Problem) -> Self {
        Self {
            exit: if is_usage { Exit::Usage } else { Exit::Error },
            message,
            hint,
            passed: None,
            cause: None,
        }
    }
}

const CHECK_NETWORK: &str = "nothing was changed; the nodes may be frozen, or the network, a firewall or the name server may hold requests up";

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let (exit, hint) = match &error {
            Error::BadEndpoint { .. } | Error::Invalid { .. } => (Exit::Usage, None),
            Error::Server { .. } | Error::Lost { .. } | Error::Compacted { .. } => (Exit::Error, None),
            Error::Refused { .. } => (Exit::Error, Some("nothing was changed; try again in a moment")),
            Error::Unreachable { why } => (
                Exit::Error,
                Some(match why.cause() {
                    Some(Cause::Silence) => CHECK_NETWORK,
                    Some(Cause::Connect(fault)) => hint_for(fault),
                    _ => hint_for(ConnectFault::Refused),
                }),
            ),
            Error::PreconditionFailed { .. } => {
                (Exit::PreconditionFailed, Some("the key was changed meanwhile; read it again"))
            }
            Error::Conflict { .. } => (Exit::PreconditionFailed, None),
            Error::NotSent { .. } => (Exit::NoLeader, Some(CHECK_NETWORK)),
            Error::NoLeader { .. } => (
                Exit::NoLeader,
                Some("nothing was changed; `bellwether status` shows which nodes are running"),
            ),
            Error::Unknown { .. } => (
                Exit::Unknown,
                Some("the write may or may not have been applied; read the key before you repeat the write"),
            ),
            Error::Timeout { .. } => (Exit::Unknown, Some("try again, or raise --timeout")),
            Error::Unauthenticated { .. } => {
                (Exit::Authentication, Some("log in with --user NAME and that user's current password"))
            }
        };

        let cause = error.cause();
        let hint = error.hint().or(cause.and_then(remedy)).or(hint).map(str::to_owned);
        Self { exit, message: error.to_string(), hint, passed: None, cause }
    }
}

/// The advice for a cause that matters more than the kind of its error.
fn remedy(cause: Cause) -> Option<&'static str> {
    match cause {
        Cause::NeedsTls => Some("write https:// in --endpoint, and add --cacert for a private CA"),
        // With TLS 1.3, a client learns of the refusal only after it has sent its request.
        Cause::Connect(fault) if fault.is_about_certificates() => Some(hint_for(fault)),
        Cause::SlowRenewals => Some("raise --ttl"),
        Cause::PermissionDenied => Some(
            "your user lacks a permission; ask a user with the role root to grant it with `bellwether role grant-permission --user root`",
        ),
        _ => None,
    }
}

/// The advice for a client that cannot connect.
fn hint_for(fault: ConnectFault) -> &'static str {
    match fault {
        ConnectFault::Refused => {
            "check that these nodes are running, or name others with --endpoint; `bellwether up` starts a local cluster"
        }
        ConnectFault::Expired => "renew the node's certificate, unless this machine's clock is wrong",
        ConnectFault::NotValidYet => {
            "check the clocks of this machine, and of the one that issued the certificate"
        }
        ConnectFault::OwnExpired => "the node finds your certificate (--cert) expired: renew it",
        ConnectFault::OwnRejected => {
            "the nodes refuse your certificate; set one of their CA with --cert and --key"
        }
        ConnectFault::Plaintext => {
            "the node does not use TLS; write its endpoint with http:// instead of https://"
        }
        other => other.advice().unwrap_or(
            "set the CA of the nodes with --cacert, and your own certificate with --cert and --key",
        ),
    }
}

#[cfg(test)]
mod tests {
    use bellwether_client::Reason;

    use super::*;

    #[test]
    fn client_errors_have_the_documented_exit_codes() {
        fn text<T: Default>() -> T {
            T::default()
        }

        for (error, exit) in [
            (Error::BadEndpoint { text: text(), why: text() }, 2),
            (Error::Invalid { message: text(), hint: None }, 2),
            (Error::Server { status: 500, message: text() }, 1),
            (Error::Refused { message: text(), hint: None }, 1),
            (Error::Unreachable { why: text() }, 1),
            (Error::Compacted { message: text(), oldest: None }, 1),
            (Error::Lost { why: text() }, 1),
            (Error::PreconditionFailed { message: text() }, 4),
            (Error::Conflict { message: text(), hint: None }, 4),
            (Error::NoLeader { why: text() }, 5),
            (Error::NotSent { why: text() }, 5),
            (Error::Unknown { why: text() }, 6),
            (Error::Timeout { why: text() }, 6),
            (Error::Unauthenticated { message: text() }, 7),
        ] {
            let shown = format!("{error:?}");
            assert_eq!(Failure::from(error).exit() as u8, exit, "{shown}");
        }
        assert_eq!(Exit::NotFound as u8, 3);
        assert_eq!(Exit::Interrupted as u8, 130);
    }

    #[test]
    fn a_rejected_certificate_is_not_blamed_on_the_timeout() {
        let why = Reason::new("an alert", Cause::Connect(ConnectFault::OwnRejected));
        let failure = Failure::from(Error::Timeout { why });
        assert!(failure.hint.is_some_and(|hint| hint.contains("--cert")));
    }

    #[test]
    fn the_servers_hint_wins() {
        let error = Error::Refused { message: "busy".into(), hint: Some("wait 2 s".into()) };
        assert_eq!(Failure::from(error).hint.as_deref(), Some("wait 2 s"));
    }
}
