//! Reports client activity to operators: the busiest clients, slow requests, and the author of each change.
//!
//! Every protocol reaches the node through a session, so the session describes each request once, as a [`Finished`].
//! [`Requests::note`] hands that description to three consumers:
//!
//! - `busiest` samples it into a summary of fixed size, for `bellwether top`;
//! - `slow` logs it if it took too long;
//! - `audit` appends it to a file if it is a change or a denial, in the form of a `record`.
//!
//! The first two are always on, so the description lives on the stack, and an ordinary request neither allocates nor
//! formats anything. `text` makes keys safe for logs and terminals.

mod audit;
mod busiest;
mod record;
mod slow;
mod text;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior};

use crate::config::Config;
use bellwether_base::env::World;
use bellwether_base::error::{Error, Refusal};
use bellwether_base::proto::log::{Unauthorized, change_users::Change, command::Op};
use bellwether_base::proto::peer::change_members_request::Change as MemberChange;
use bellwether_base::types::MemberId;
use bellwether_store::Reply;

use self::audit::AuditLog;
use self::busiest::Summary;
use self::slow::SlowLog;

pub use self::busiest::{Busiest, BusyClient, BusyPrefix, Load};
pub use self::slow::{SlowRequest, TARGET as SLOW_LOG_TARGET};
pub(crate) use self::text::Excerpt;

/// How often the audit log is written. A killed process loses the records of this time, and a busy node writes some
/// hundred kilobytes at once.
const AUDIT_FLUSH_INTERVAL: Duration = Duration::from_millis(100);

/// A request that has ended, with or without a response.
pub(crate) struct Finished<'a> {
    /// `None`: the node acted by itself.
    pub address: Option<SocketAddr>,
    pub user: Option<&'a str>,
    pub request: &'a Request,
    pub outcome: Outcome<'a>,
    pub ended: Instant,
}

/// The part of a description that is known while the request runs.
pub(crate) struct Request {
    pub operation: &'static str,
    pub kind: Kind,
    /// The key, the start of the range, or the first key of the transaction.
    pub key: Option<Excerpt>,
    /// The details for the audit log. `None` while that is off.
    pub subject: Option<Box<Subject>>,
    /// Whether the request waits by design, so that its duration says nothing about the cluster.
    pub waits: bool,
    pub began: Instant,
    /// The end of the first stage: a write has left the queue, or a read may look at the store.
    pub waited: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The audit log has it only if it is denied.
    Read,
    /// Changes nothing, but the audit log has it: a login or a backup.
    Access,
    /// The renewal of a lease. It is too frequent for the audit log, which has it only if it is denied.
    Renewal,
    Write,
}

/// The object of a request, in full.
pub(crate) enum Subject {
    /// It contains values and password hashes, so `record` picks single fields from it.
    Command(Op),
    Members(MemberChange),
    /// A member, with its URL, that the cluster changes by itself.
    Member(MemberId, Option<String>),
    /// The method and path of a request that was denied before it was parsed.
    Route(Excerpt),
}

#[derive(Clone, Copy)]
pub(crate) enum Outcome<'a> {
    /// A request without a log entry has succeeded.
    Done,
    Applied(&'a Reply),
    /// An earlier request with the same idempotency key got this reply.
    Replayed(&'a Reply),
    /// Acknowledged before the commit (`ack=leader`).
    Accepted,
    Failed(&'a Error),
    /// The client hung up, or its own deadline passed.
    Abandoned,
}

impl Request {
    pub(crate) fn begin(operation: &'static str, kind: Kind, key: Option<&[u8]>) -> Self {
        let key = key.map(Excerpt::of);
        Self { operation, kind, key, subject: None, waits: false, began: Instant::now(), waited: None }
    }
}

impl Finished<'_> {
    fn duration(&self) -> Duration {
        self.ended - self.request.began
    }

    fn is_denied(&self) -> bool {
        matches!(self.outcome, Outcome::Failed(error) if is_denial(error))
    }

    /// The outcome in one word.
    fn verdict(&self) -> &'static str {
        let may_change = matches!(self.request.kind, Kind::Write | Kind::Renewal);
        match self.outcome {
            Outcome::Done | Outcome::Applied(_) => "ok",
            Outcome::Replayed(_) => "replayed",
            Outcome::Accepted => "accepted",
            Outcome::Abandoned if may_change => "unknown",
            Outcome::Abandoned => "cancelled",
            Outcome::Failed(error) if is_denial(error) => "denied",
            Outcome::Failed(
                Error::Unknown { .. } | Error::Failed { .. } | Error::Refused(Refusal::AnswerTooLong { .. }),
            ) if may_change => "unknown",
            Outcome::Failed(_) => "refused",
        }
    }

    /// Why the request did not succeed. The text of an error never contains a value.
    pub(crate) fn reason(&self) -> Option<String> {
        match self.outcome {
            Outcome::Failed(error) => Some(text::escaped(error.to_string().as_bytes()).into_owned()),
            Outcome::Abandoned => Some("the client stopped waiting".to_owned()),
            _ => None,
        }
    }
}

/// Whether the caller lacks a login or a permission. The other kinds of [`Unauthorized`] are mistakes in managing
/// users.
pub(crate) fn is_denial(error: &Error) -> bool {
    use Unauthorized::{AuthenticationFailed, InvalidToken, PermissionDenied, UserChanged, UserEmpty};
    matches!(
        error,
        Error::Refused(Refusal::Unauthorized(
            PermissionDenied | UserEmpty | UserChanged | InvalidToken | AuthenticationFailed
        ))
    )
}

/// The name of a command in logs. Users filter by these names, so they never change.
pub(crate) fn operation_of(op: &Op) -> &'static str {
    match op {
        Op::Put(_) => "put",
        Op::Delete(_) => "delete",
        Op::Increment(_) => "increment",
        Op::Txn(_) => "txn",
        Op::Compact(_) => "compact",
        Op::LeaseGrant(_) => "lease-grant",
        Op::LeaseRevoke(_) => "lease-revoke",
        Op::LeaseRenew(_) => "lease-renew",
        Op::LeaseExpire(_) => "lease-expire",
        Op::LeaseTick(_) => "lease-tick",
        Op::StateCheck(_) => "state-check",
        Op::SetAlarm(alarm) if alarm.raised => "alarm-raise",
        Op::SetAlarm(_) => "alarm-clear",
        Op::ChangeUsers(users) => match &users.change {
            Some(Change::Enable(_)) => "auth-enable",
            Some(Change::Disable(_)) => "auth-disable",
            Some(Change::AddUser(_)) => "user-add",
            Some(Change::DeleteUser(_)) => "user-delete",
            Some(Change::ChangePassword(_)) => "user-change-password",
            Some(Change::GrantRole(_)) => "user-grant-role",
            Some(Change::RevokeRole(_)) => "user-revoke-role",
            Some(Change::AddRole(_)) => "role-add",
            Some(Change::DeleteRole(_)) => "role-delete",
            Some(Change::GrantPermission(_)) => "role-grant-permission",
            Some(Change::RevokePermission(_)) => "role-revoke-permission",
            None => "users",
        },
    }
}

/// The consumers of finished requests.
pub(crate) struct Requests {
    summary: Summary,
    slow: SlowLog,
    audit: Option<AuditLog>,
}

impl Requests {
    /// Fails if the audit log cannot be opened.
    pub(crate) fn open(config: &Config, world: &World) -> io::Result<Self> {
        let audit = config.audit_log_file.as_deref().map(|path| AuditLog::open(path, &config.name, world));
        let slow = SlowLog::new(config.slow_request);
        Ok(Self { summary: Summary::new(Instant::now()), slow, audit: audit.transpose()? })
    }

    pub(crate) fn note(&self, finished: &Finished<'_>) {
        if finished.address.is_some() {
            self.summary.note(finished);
            self.slow.note(finished);
        }
        if let Some(audit) = &self.audit {
            audit.note(finished);
        }
    }

    /// Gives a request its subject, if the audit log needs one. [`Requests::note`] must follow.
    pub(crate) fn describe(&self, request: &mut Request, subject: impl FnOnce() -> Subject) {
        if let Some(audit) = &self.audit {
            audit.expect_record();
            request.subject = Some(Box::new(subject()));
        }
    }

    /// Notes a write that the cluster has made by itself, without a client.
    pub(crate) fn note_internal_write(
        &self,
        operation: &'static str,
        subject: Subject,
        began: Instant,
        outcome: Outcome<'_>,
    ) {
        let mut request = Request { began, ..Request::begin(operation, Kind::Write, None) };
        self.describe(&mut request, || subject);
        let ended = Instant::now();
        self.note(&Finished { address: None, user: None, request: &request, outcome, ended });
    }

    pub(crate) fn busiest(&self) -> Busiest {
        self.summary.read(Instant::now())
    }

    pub(crate) fn slowest(&self) -> Vec<SlowRequest> {
        self.slow.latest()
    }

    /// The reason why the audit log cannot be written now.
    pub(crate) fn audit_error(&self) -> Option<String> {
        self.audit.as_ref()?.error()
    }

    /// The number of audit records that were dropped since the start.
    pub(crate) fn lost_records(&self) -> u64 {
        self.audit.as_ref().map_or(0, AuditLog::lost)
    }

    /// Reports the slow requests that were left out. Never returns.
    pub(crate) async fn run_slow_log(self: Arc<Self>) {
        self.slow.run().await;
    }

    /// Writes the audit log, for as long as the node runs.
    pub(crate) async fn run_audit_log(self: Arc<Self>) {
        let Some(audit) = &self.audit else { return };
        let mut ticks = tokio::time::interval(AUDIT_FLUSH_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            audit.write().await;
        }
    }

    /// Writes everything that is still in memory.
    pub(crate) async fn close(&self) {
        self.slow.report();
        if let Some(audit) = &self.audit {
            audit.close().await;
        }
    }
}
