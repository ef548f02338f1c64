//! `GET /v1/revision`: the revision that the store had at a time, and the time of a revision.

use bellwether_base::at::timestamp;
use schemars::JsonSchema;
use serde::Serialize;

use crate::at::At;
use crate::reply::error::{ApiError, ApiResult};
use crate::reply::time;
use crate::request::Request;
use crate::request::params::{AT, CONSISTENCY};
use bellwether_base::env::panics;
use bellwether_base::error::Error;
use bellwether_base::types::{Consistency, Revision};
use bellwether_node::session::Timeline;
use bellwether_node::session::ops::NoRevision;

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RevisionReply {
    /// The newest revision whose recorded time is not after the time that was asked for.
    revision: Revision,
    /// The time of `revision` on the leader's clock, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    /// The earliest revision that the store may have had at the requested time, because recorded times are approximate.
    earliest_revision: Revision,
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let session = request.session;
    // A revert may follow, so the node's own default does not apply.
    let mut options = request.read_options();
    if !request.query.has(CONSISTENCY) {
        options.consistency = Consistency::Linearizable;
    }
    let timeline = session.timeline(options).await?;
    let now = timestamp(timeline.now_ms);
    let text = request.query.text(AT).unwrap_or("now");
    let at = panics::catch_in_parser(|| At::parse(text, now, None))?.map_err(ApiError::invalid)?;

    let (earliest_revision, revision) = match at {
        At::Revision(revision) => readable(&timeline, revision).map(|()| (revision, revision))?,
        // "Now" is the newest revision, which does not depend on any clock.
        At::Ago(ago) if ago.is_zero() => (timeline.newest, timeline.newest),
        At::Ago(ago) => at_time(
            &timeline,
            timeline.now_ms.saturating_sub(ago.as_millis().try_into().unwrap_or(u64::MAX)),
        )?,
        At::Time(time) => at_time(&timeline, time.as_millisecond().try_into().unwrap_or(0))?,
    };
    Ok(request.reply(&RevisionReply {
        revision,
        time: session.time_of(revision).map(time),
        earliest_revision,
    }))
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
    if timeline.is_future(time_ms) {
        let hint = format!("it is {} now; check the date and the time zone", time(timeline.now_ms));
        return Err(ApiError::invalid("the time is in the future").with_hint(hint));
    }
    timeline.locate(time_ms).map_err(|why| match why {
        NoRevision::TooOld => too_old(timeline, &time(time_ms)),
        NoRevision::Ambiguous(first, last) => {
            ApiError::invalid("the time is ambiguous, because a clock is or was wrong").with_hint(format!(
                "at {}, the store was at a revision from {first} to {last}; use one of them, as `bellwether history KEY` lists them",
                time(time_ms)
            ))
        }
    })
}

fn too_old(timeline: &Timeline<'_>, asked: &str) -> ApiError {
    let oldest = timeline.oldest;
    let available = match timeline.oldest_time() {
        Some((revision, time_ms)) if timeline.is_future(time_ms) => {
            format!("the oldest revision with a time is {revision}, but its clock was ahead")
        }
        // Rounded up, because the time must be accepted when it is pasted.
        Some((revision, time_ms)) => {
            let first = time(time_ms.next_multiple_of(1000));
            let before =
                (revision > oldest).then(|| format!("; revision {} is the state before it", revision - 1));
            format!("the oldest available time is {first}, revision {revision}{}", before.unwrap_or_default())
        }
        None => format!("no change has a recorded time yet, and the oldest revision is {oldest}"),
    };
    let refusal = ApiError::from(Error::Compacted { asked: 0, oldest });
    refusal.with_hint(format!("{asked} is before the history begins; {available}"))
}
