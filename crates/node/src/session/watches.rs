//! Streams of watches, limited to the keys that the caller may read.

use std::collections::BTreeMap;
use std::time::Duration;

use http::StatusCode;

use crate::budget::Budget;
use crate::vitals::applying::STOPPED;
use crate::watch::limits::RETRY_AFTER;
use crate::watch::{CreatedWatch, Delivery, RefusedWatch, WatchEndReason, WatchSpec, WatchStream};
use bellwether_base::clients::{Resource, UsageGuard};
use bellwether_base::error::{Error, Result};
use bellwether_base::metrics::responses::ServiceOutcome;
use bellwether_base::proto::log::Unauthorized;
use bellwether_base::types::{Consistency, Revision};
use bellwether_store::Access;

use super::ops::KeyRange;
use super::{Caller, ReadOptions, Session};

/// The watches of one stream.
pub struct Watches {
    /// The session that created the latest watch. All watches of a stream belong to the same client.
    session: Session,
    stream: WatchStream,
    /// For each watch, the store's `auth_revision` when the watch was last allowed, and its part of the client's share.
    authorized: BTreeMap<i64, (u64, [Option<UsageGuard>; 2])>,
    _share: Option<UsageGuard>,
}

/// A message to the client of a stream.
pub enum WatchEvent {
    Delivery(Delivery),
    /// The watch is cancelled: its user may no longer read these keys.
    Forbidden {
        id: i64,
        why: Error,
    },
}

impl Session {
    /// The error for [`WatchEndReason::Stopping`].
    pub fn why_watches_stop(&self) -> Error {
        if let Err(held) = self.node().health.require_not_held() {
            return held;
        }
        match self.node().health.has_stopped_applying() {
            true => Error::NotReady { why: format!("{STOPPED}: watch on another node") },
            false => Error::Stopping,
        }
    }

    /// Counts the messages of streams until they are sent. While it is exceeded, watches get no long ones.
    pub fn stream_budget(&self) -> &Budget {
        &self.node().watch_hub.limits().unread
    }

    /// Opens a stream of watches on this member's store, as soon as the store may be read.
    pub async fn watch(&self, timeout: Duration) -> Result<Watches> {
        let node = self.node();
        if node.health.is_draining() || node.health.has_stopped_applying() {
            return Err(self.why_watches_stop());
        }
        let local = Consistency::Local;
        let options = ReadOptions { consistency: local, min_revision: None, timeout, awaits_leader: false };
        self.readable(options).await?;
        let refused =
            |why: RefusedWatch| Error::Overloaded { why: why.to_string(), retry_after: RETRY_AFTER };
        let stream = node.watch_hub.open_stream().map_err(refused)?;
        let limit = node.watch_hub.limits().streams;
        let share = self.take_share(Resource::WatchStreams, 1, limit).map_err(|_| {
            let why = format!("this client has its share of the member's {limit} watch streams");
            Error::Overloaded { why, retry_after: RETRY_AFTER }
        })?;
        Ok(Watches { session: self.clone(), stream, authorized: BTreeMap::new(), _share: share })
    }
}

impl Watches {
    /// Creates a watch for the caller of this session. The outer error: the caller may not read these
    /// keys.
    pub fn create(
        &mut self,
        session: &Session,
        spec: WatchSpec,
    ) -> Result<Result<CreatedWatch, RefusedWatch>> {
        let at = allowed_at(session, &spec.subject.range);
        let at = at.inspect_err(|_| note_client_error(session, StatusCode::FORBIDDEN))?;
        self.session = session.clone();
        let created = self.create_within_share(spec, at);
        if let Err(why) = &created
            && !matches!(why, RefusedWatch::NoKeys | RefusedWatch::DuplicateId)
        {
            // The stream has had its status long ago, so the transport does not see this refusal.
            session
                .metrics()
                .responses
                .note(StatusCode::TOO_MANY_REQUESTS.as_u16(), Some(ServiceOutcome::Failed));
            tracing::warn!("Refusing a watch: {why}. `bellwether top` shows who has them");
        }
        Ok(created)
    }

    fn create_within_share(&mut self, spec: WatchSpec, at: u64) -> Result<CreatedWatch, RefusedWatch> {
        let (session, limits) = (&self.session, self.session.node().watch_hub.limits());
        let watch = session.take_share(Resource::Watches, 1, limits.watches);
        let watch = watch.map_err(|_| RefusedWatch::TooMany(limits.watches))?;
        let bytes = session.take_share(Resource::WatchedBytes, spec.subject.bytes(), limits.key_bytes);
        let bytes = bytes.map_err(|_| RefusedWatch::TooManyKeyBytes(limits.key_bytes))?;

        let created = self.stream.create(spec)?;
        self.authorized.insert(created.id, (at, [watch, bytes]));
        Ok(created)
    }

    /// Returns false if there is no such watch.
    pub fn cancel(&mut self, id: i64) -> bool {
        self.authorized.remove(&id);
        self.stream.cancel(id)
    }

    pub fn ask_progress(&mut self) {
        self.stream.ask_progress();
    }

    /// The revision up to which [`Watches::next`] has returned all events. It is known after the end, too.
    pub fn given_upto(&self) -> Option<Revision> {
        self.stream.given_upto()
    }

    pub fn revision(&self) -> Revision {
        self.stream.revision()
    }

    /// Changes to the revision of each compaction.
    pub fn compactions(&self) -> tokio::sync::watch::Receiver<Revision> {
        self.stream.compactions()
    }

    /// Returns the next message for the client. Cancel-safe: nothing is lost if the future is
    /// dropped.
    pub async fn next(&mut self) -> Result<WatchEvent, WatchEndReason> {
        let delivery = self.stream.next().await?;
        if let Delivery::Compacted { id, .. } = &delivery {
            self.authorized.remove(id);
            note_client_error(&self.session, StatusCode::GONE);
        }
        if let Delivery::Events { id, .. } = &delivery
            && let Err(why) = self.authorize_again(*id)
        {
            if why != Unauthorized::PermissionDenied.into() {
                return Err(WatchEndReason::LoggedOut);
            }
            let id = *id;
            self.cancel(id);
            return Ok(WatchEvent::Forbidden { id, why });
        }
        Ok(WatchEvent::Delivery(delivery))
    }

    /// Checks the permission again if users or permissions have changed since the last check.
    fn authorize_again(&mut self, id: i64) -> Result<()> {
        if let Some((authorized, _)) = self.authorized.get_mut(&id)
            && self.session.store().auth_revision() != *authorized
            && let Some(subject) = self.stream.subject(id)
        {
            *authorized = allowed_at(&logged_in_now(&self.session), &subject.range)?;
        }
        Ok(())
    }
}

/// Counts an error that is sent within a stream, where the transport does not see it.
fn note_client_error(session: &Session, status: StatusCode) {
    session.metrics().responses.note(status.as_u16(), session.address().map(ServiceOutcome::ClientError));
}

/// Returns a session of the same user with a login that no change makes invalid. As in etcd, a user's
/// new password does not end the user's watches. Only a missing permission does.
fn logged_in_now(session: &Session) -> Session {
    match session.caller() {
        Caller::User { name, .. } => session.of(Caller::User { name: name.clone(), revision: u64::MAX }),
        Caller::Anybody => session.clone(),
    }
}

fn allowed_at(session: &Session, range: &KeyRange) -> Result<u64> {
    // Read the counter before the check: a change during the check is then noticed next time.
    let auth_revision = session.store().auth_revision();
    session.authorize("watch", Access::Read(range))?;
    Ok(auth_revision)
}
