//! The planted bugs of this crate that take more than one line. Outside of the simulation none is planted, and
//! these functions do nothing ([`bellwether_base::env::planted`]).

use std::time::Duration;

use crate::writes::Writes;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::proto::log::Command;
use bellwether_base::proto::log::command::Op;
use bellwether_base::proto::log::precondition::Is;
use bellwether_store::Store;

/// Checks a command's condition or permissions now, and spares it the check at its place in the log.
pub(crate) fn check_only_on_arrival(command: &mut Command, writes: &Writes) {
    if is_planted(Bug::ConditionJudgedEarly) && holds_now(command, &writes.store) {
        command.precondition = None;
    }
    if is_planted(Bug::RightsJudgedEarly) && writes.store.authorize(command).is_ok() {
        command.caller = Some(writes.own_caller());
    }
}

fn holds_now(command: &Command, store: &Store) -> bool {
    let Some(Op::Put(put)) = &command.op else { return false };
    let current = store.get(&put.key, None).ok().flatten().map(|found| found.mod_revision);
    match command.precondition.and_then(|condition| condition.is) {
        Some(Is::ModRevision(revision)) => current == Some(revision),
        Some(Is::Exists(exists)) => current.is_some() == exists,
        None => false,
    }
}

/// Sends a forwarded write and abandons it early, so that the caller sends it again.
pub(crate) async fn attempt_with_short_timeout<F: Future>(
    timeout: Duration,
    send: impl FnOnce() -> F,
) -> Option<F::Output> {
    if !is_planted(Bug::ForwardedTwice) {
        return None;
    }
    tokio::time::timeout(timeout / 4, send()).await.ok()
}

/// Holds back a round of reads until it is confirmed, so that the reads that arrive meanwhile get its result.
pub(crate) async fn confirm_in_advance<F: Future>(confirm: impl FnOnce() -> F) -> Option<F::Output> {
    if is_planted(Bug::ReadJoinsEarlierRound) { Some(confirm().await) } else { None }
}
