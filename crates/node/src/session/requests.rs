//! Describes each request of a session for [`crate::requests`], whichever protocol has brought it.
//!
//! An operation begins a [`Tracked`] and finishes it with its outcome. If the client hangs up, the protocol drops the
//! operation in the middle, and the drop reports that.

use std::borrow::Borrow;

use tokio::time::Instant;

use crate::requests::{
    Busiest, Excerpt, Finished, Kind, Outcome, Request, SlowRequest, Subject, is_denial, operation_of,
};
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::{self, command::Op, txn_op};
use bellwether_store::{Access, KeyRange};

use super::ops::MemberChange;
use super::{Caller, ReadOptions, Session};

/// A request under way. `S` is a session, or a reference to one.
pub(super) struct Tracked<S: Borrow<Session>> {
    pub session: S,
    pub request: Request,
    /// The outcome to report when this is dropped. `None` once the request is reported.
    on_drop: Option<Outcome<'static>>,
}

impl<S: Borrow<Session>> Tracked<S> {
    /// Reports the request, unless a denial has ended it before.
    pub(crate) fn finish(&mut self, outcome: Outcome<'_>) {
        if self.on_drop.take().is_none() {
            return;
        }
        let session: &Session = self.session.borrow();
        let user = session.caller().user_name();
        let address = session.remote.as_ref().map(|remote| remote.address);
        let finished = Finished { address, user, request: &self.request, outcome, ended: Instant::now() };
        let node = session.node();
        node.requests.note(&finished);
        // A node that has only just started knows no leader either, but it has never claimed to be ready.
        node.vitals.outcomes.note(&finished, || node.leaderless.now() && node.reads.has_recovered());
    }

    pub(crate) fn finish_with<T>(&mut self, result: Result<T>) -> Result<T> {
        self.finish(result.as_ref().map_or_else(Outcome::Failed, |_| Outcome::Done));
        result
    }

    /// Waits until the store may be read. That is the first stage of a read, and its authorization is the second.
    pub(crate) async fn readable(&mut self, options: ReadOptions) -> Result<()> {
        // The client chose to wait for a revision, which may not even exist yet.
        self.request.waits = options.min_revision.is_some();
        let session: &Session = self.session.borrow();
        session.node().reads.wait_until_readable(options).await?;
        self.request.waited = Some(Instant::now());
        Ok(())
    }

    /// For a read that goes on in steps: the request ends successfully when the result is dropped.
    pub(crate) fn until_dropped(mut self) -> Tracked<Session> {
        self.on_drop = None;
        let request = Request { subject: self.request.subject.take(), ..self.request };
        let session: &Session = self.session.borrow();
        Tracked { session: session.clone(), request, on_drop: Some(Outcome::Done) }
    }
}

impl<S: Borrow<Session>> Drop for Tracked<S> {
    fn drop(&mut self) {
        if let Some(outcome) = self.on_drop {
            self.finish(outcome);
        }
    }
}

impl Session {
    /// Returns the busiest clients and key prefixes of this node in the last ten seconds. Only the role `root` may do
    /// this, because they name other users and their keys.
    pub fn busiest(&self) -> Result<Busiest> {
        self.read_authorized("top", Access::Root, |node| node.requests.busiest())
    }

    /// Returns the latest slow requests of this node, the newest first. Like [`Session::busiest`], only for `root`.
    pub fn slow_requests(&self) -> Result<Vec<SlowRequest>> {
        self.read_authorized("top", Access::Root, |node| node.requests.slowest())
    }

    /// Returns the number of audit records that this node has dropped since its start.
    pub fn lost_audit_records(&self) -> u64 {
        self.node().requests.lost_records()
    }

    /// Reports a request that a protocol denies before it parses the request. Ignores other errors.
    pub fn note_denial(&self, method: &str, path: &str, error: &Error) {
        self.note_denial_of(Kind::Read, method, path, error);
    }

    /// Like [`Session::note_denial`], for a request that was meant to change something.
    pub fn note_denied_write(&self, method: &str, path: &str, error: &Error) {
        self.note_denial_of(Kind::Write, method, path, error);
    }

    fn note_denial_of(&self, kind: Kind, method: &str, path: &str, error: &Error) {
        if is_denial(error) {
            let mut tracked = self.track("request", kind, None);
            let route = || Subject::Route(Excerpt::of(format!("{method} {path}").as_bytes()));
            self.node().requests.describe(&mut tracked.request, route);
            tracked.finish(Outcome::Failed(error));
        }
    }

    pub(super) fn track(&self, operation: &'static str, kind: Kind, key: Option<&[u8]>) -> Tracked<&Self> {
        let request = Request::begin(operation, kind, key);
        Tracked { session: self, request, on_drop: Some(Outcome::Abandoned) }
    }

    /// Tracks a request that takes long by design, such as a backup or the comparison of a password.
    pub(super) fn track_long(&self, operation: &'static str, kind: Kind) -> Tracked<&Self> {
        let mut tracked = self.track(operation, kind, None);
        tracked.request.waits = true;
        tracked
    }

    pub(super) fn track_command(&self, command: &log::Command, kind: Kind) -> Tracked<&Self> {
        let op = command.op.as_ref().expect("a session makes each command from an operation");
        let kind = if matches!(op, Op::LeaseRenew(_)) { Kind::Renewal } else { kind };
        let key = match op {
            Op::Put(put) => Some(&put.key[..]),
            Op::Delete(delete) => Some(&delete.key[..]),
            Op::Increment(increment) => Some(&increment.key[..]),
            Op::Txn(txn) => first_key(txn),
            _ => None,
        };
        let mut tracked = self.track(operation_of(op), kind, key);
        self.node().requests.describe(&mut tracked.request, || Subject::Command(op.clone()));
        tracked
    }

    pub(super) fn track_members(&self, change: &MemberChange) -> Tracked<&Self> {
        let operation = match change {
            MemberChange::Add(_) => "member-add",
            MemberChange::Remove(_) => "member-remove",
            MemberChange::Promote(_) => "member-promote",
            MemberChange::Move(_) => "member-update",
        };
        let mut tracked = self.track_long(operation, Kind::Write);
        self.node().requests.describe(&mut tracked.request, || Subject::Members(change.clone()));
        tracked
    }

    /// Tracks the check of a password as a request of the user who tries to log in. A name that belongs to no user is
    /// left out, because it may be a password in the wrong field.
    pub(super) async fn track_login<T>(
        &self,
        name: &str,
        check: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let claimed = self.of(match self.store().users().user(name) {
            Some(_) => Caller::User { name: name.into(), revision: 0 },
            None => Caller::Anybody,
        });
        let mut tracked = claimed.track_long("login", Kind::Access);
        tracked.finish_with(check.await)
    }
}

pub(super) fn start_of(range: &KeyRange) -> &[u8] {
    let (KeyRange::One(start) | KeyRange::Between(start, _) | KeyRange::From(start)) = range;
    start
}

/// The key of the first operation, or else of the first comparison.
fn first_key(txn: &log::Txn) -> Option<&[u8]> {
    let of_operation = txn.success.iter().chain(&txn.failure).find_map(|part| match part.op.as_ref()? {
        txn_op::Op::Range(range) => Some(&range.key[..]),
        txn_op::Op::Put(put) => Some(&put.key[..]),
        txn_op::Op::Delete(delete) => Some(&delete.key[..]),
        txn_op::Op::Txn(nested) => first_key(nested),
    });
    of_operation.or(txn.compares.first().map(|compare| &compare.key[..]))
}
