//! `GET /v1/revision`: the revision that the store had at a time, and the time of a revision.

use chrono::{DateTime, Utc};
use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::at::At;
use super::error::{ApiError, ApiResult};
use super::history::time;
use super::{query, reply};
use crate::routes::Route;
use bellwether_base::error::Error;
use bellwether_base::types::Revision;
use bellwether_node::session::{Session, Timeline};

/// A time may be this far ahead of the node's clock, because it may come from another clock. A time that is
/// further ahead is a mistake, most often in its zone.
const CLOCKS_DIFFER_MS: u64 = 5000;

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevisionReply {
    /// The newest revision whose recorded time is not after the time that was asked for.
    revision: Revision,
    /// The time of `revision` on the leader's clock, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    /// The revisions after this one may have been made just after the time that was asked for.
    earliest_revision: Revision,
}

pub async fn get(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::Revision.query())?;
    let timeline = session.timeline(reply::timeout(session, &params)).await?;
    let now = DateTime::from_timestamp_millis(timeline.now_ms.cast_signed()).unwrap_or_default();
    let at =
        At::parse(params.at.as_deref().unwrap_or("now"), now, None::<&Utc>).map_err(ApiError::invalid)?;
    let (earliest_revision, revision) = match at {
        At::Revision(revision) => readable(&timeline, revision).map(|()| (revision, revision))?,
        At::Ago(ago) => at_time(
            &timeline,
            timeline.now_ms.saturating_sub(ago.as_millis().try_into().unwrap_or(u64::MAX)),
        )?,
        At::Time(time) => at_time(&timeline, time.timestamp_millis().try_into().unwrap_or(0))?,
    };
    let body = RevisionReply { revision, time: session.time_of(revision).map(time), earliest_revision };
    Ok(reply::ok(session, &body))
}

fn readable(timeline: &Timeline<'_>, asked: Revision) -> Result<(), ApiError> {
    let current = timeline.newest;
    if asked > current {
        let hint = format!("the store is at revision {current}; for seconds since 1970, write @{asked}");
        return Err(ApiError::from(Error::FutureRevision { asked, current }).with_hint(hint));
    }
    if asked < timeline.oldest { Err(too_old(timeline, &format!("revision {asked}"))) } else { Ok(()) }
}

fn at_time(timeline: &Timeline<'_>, time_ms: u64) -> Result<(Revision, Revision), ApiError> {
    if time_ms > timeline.now_ms + CLOCKS_DIFFER_MS {
        let hint = format!("it is {} now; check the date and the time zone", time(timeline.now_ms));
        return Err(ApiError::invalid("the time is in the future").with_hint(hint));
    }
    timeline.revisions_at(time_ms).ok_or_else(|| too_old(timeline, &time(time_ms)))
}

fn too_old(timeline: &Timeline<'_>, asked: &str) -> ApiError {
    let oldest = timeline.oldest;
    let available = match timeline.oldest_time() {
        // Rounded up, because the time must be accepted when it is pasted.
        Some((revision, time_ms)) => {
            format!(
                "the oldest available time is {}, revision {revision}",
                time(time_ms.next_multiple_of(1000))
            )
        }
        None => format!("no change has a recorded time yet, and the oldest revision is {oldest}"),
    };
    let refusal = ApiError::from(Error::Compacted { asked: 0, oldest });
    refusal.with_hint(format!("{asked} is before the history begins; {available}"))
}
