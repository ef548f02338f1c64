//! Describes the holder of a lock for operators. A client describes itself in the body of its request, which becomes
//! the value of its key. Nothing checks that description, and nothing depends on it.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::request::Request;
use bellwether_api::RequestBody;
use bellwether_node::session::Session;
use bellwether_node::session::ops::KeyValue;

const MAX_DESCRIPTION_BYTES: usize = 4096;

/// A contender's description of itself. The OpenAPI document leaves it out, because a generated client cannot call an
/// operation without its optional body.
#[derive(Default, Deserialize)]
struct Description {
    host: Option<String>,
    pid: Option<u32>,
    label: Option<String>,
    /// The time at which it acquired the lock or began to wait, in seconds since 1970.
    since: Option<u64>,
}

impl Description {
    fn parse(value: &[u8]) -> Option<Self> {
        // serde would also fill the fields from an array.
        let is_plausible = value.len() <= MAX_DESCRIPTION_BYTES && value.trim_ascii_start().starts_with(b"{");
        is_plausible.then(|| serde_json::from_slice(value).ok())?
    }
}

#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Holder {
    /// The host name that the client reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    host: Option<String>,
    /// The process id that the client reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pid: Option<u32>,
    /// The label that the client gave itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<String>,
    /// Seconds since the client queued or last described itself, which Bellwether's clients do when they get the
    /// lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    age: Option<u64>,
}

impl Holder {
    pub(crate) fn of(session: &Session, place: &KeyValue) -> Self {
        let Description { host, pid, label, since } = Description::parse(&place.value).unwrap_or_default();
        // The cluster's clock is better than the client's, but the times of old revisions are compacted.
        let since = session.time_of(place.mod_revision).map(|ms| ms / 1000).or(since);
        Self { host, pid, label, age: since.map(|since| (session.now_ms() / 1000).saturating_sub(since)) }
    }
}

/// The description in a request. Any other body is ignored, as it was before there were descriptions.
pub(crate) async fn description_in(request: &Request<'_>, body: impl RequestBody) -> Option<Bytes> {
    let (body, _reservation) = request.body(body).await.ok()?;
    Description::parse(&body).map(|_| body)
}
