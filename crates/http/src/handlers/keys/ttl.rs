//! The lease behind a write with a time to live. It is granted first, and revoked if the write does not use it.

use crate::request::write::Writer;
use bellwether_base::error::{Error, Refusal, Result};
use bellwether_base::types::Ack;
use bellwether_node::session::WriteOptions;

/// Returns the id and the seconds of a new lease for `key`. `part` distinguishes it from the request's other writes.
pub(crate) async fn grant(writer: &Writer<'_>, part: &str, key: &[u8], ttl_s: i64) -> Result<(i64, i64)> {
    let options = WriteOptions { ack: Ack::Quorum, ..writer.options };
    let (id, granted) = writer.session().for_part(part).grant_implicit_lease(key, ttl_s, options).await?;
    Ok((id, granted.applied()?.0.ttl_s))
}

/// If this fails, the lease ends by itself.
pub(crate) async fn revoke(writer: &Writer<'_>, part: &str, id: i64) {
    let _ = writer.session().for_part(part).revoke_lease(id, writer.options).await;
}

/// Whether it is certain that a write with this error has no key under its lease.
pub(crate) fn has_changed_nothing(writer: &Writer<'_>, error: &Error) -> bool {
    match error {
        // An earlier request with the same idempotency key may have put its key under this very lease.
        Error::Refused(Refusal::IdempotencyKeyReused | Refusal::AnswerTooLong { .. }) => false,
        Error::Refused(Refusal::Unauthorized(_)) => writer.keyed.is_none(),
        Error::ConditionFailed { .. } | Error::Refused(_) => true,
        _ => false,
    }
}
