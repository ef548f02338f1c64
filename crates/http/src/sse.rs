//! [Server-sent events], the format of all streams of plain HTTP.
//!
//! [Server-sent events]: https://html.spec.whatwg.org/multipage/server-sent-events.html

use std::convert::Infallible;

use axum::body::Body;
use bytes::Bytes;
use futures::Stream;
use http::{Request, Response, StatusCode};
use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;

use super::error::ApiError;
use super::{query, reply};
use crate::routes::Route;
use bellwether_api::event_source;
use bellwether_base::types::Revision;
use bellwether_node::session::Session;

pub const LAST_EVENT_ID: &str = "last-event-id";
/// The id that makes a watch start again, whatever its `since` says.
pub const FROM_THE_PRESENT: &str = "present";

/// A reply that sends each text as soon as there is one. The permit is kept until the client has everything,
/// or has left.
pub fn reply(
    session: &Session,
    permit: OwnedSemaphorePermit,
    texts: impl Stream<Item = Vec<u8>> + Send + 'static,
) -> Response<Body> {
    let body = async_stream::stream! {
        let _permit = permit;
        for await text in texts {
            yield Ok::<_, Infallible>(Bytes::from(text));
        }
    };
    let mut response = event_source::stream(Body::from_stream(body));
    bellwether_api::unbuffered(response.headers_mut());
    reply::from_here(session, response)
}

/// A client that reconnects by itself when a stream ends, but gives up after a status other than 200.
pub struct EventSource {
    /// The id with which it has come back.
    id: Option<String>,
    /// Whether it begins with the present keys.
    wants_keys: bool,
}

impl EventSource {
    pub fn of<B>(request: &Request<B>) -> Option<Self> {
        let is_stream =
            [Route::Watch, Route::Events].iter().any(|route| route.surface().path == request.uri().path());
        if !is_stream || !event_source::has_sent(request) {
            return None;
        }

        let id = request.headers().get(LAST_EVENT_ID).and_then(|id| id.to_str().ok()).map(str::to_owned);
        let params = query::parse(request.uri().query(), Route::Watch.query());
        Some(Self { id, wants_keys: params.is_ok_and(|params| params.initial) })
    }

    /// The refusal as a stream, unless the same request would be refused again.
    pub fn refusal(&self, error: &ApiError) -> Option<Response<Body>> {
        let id = match (error.status(), error.oldest_revision()) {
            // The cursor is of no use any more, so the client gets one that works.
            (StatusCode::GONE, _) if self.wants_keys => Some(FROM_THE_PRESENT.to_owned()),
            (StatusCode::GONE, Some(oldest)) => Some(oldest.saturating_sub(1).to_string()),
            (status, _) if status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error() => {
                self.id.clone()
            }
            _ => return None,
        };
        Some(event_source::refusal(&error.problem_json(), error.retry_secs(), id.as_deref()))
    }
}

/// Appends an event.
pub fn write(text: &mut Vec<u8>, name: &str, data: &impl Serialize) {
    text.extend_from_slice(b"event: ");
    text.extend_from_slice(name.as_bytes());
    text.extend_from_slice(b"\ndata: ");
    let start = text.len();
    reply::write_json(text, data);
    // Values are sent as they were stored, and their JSON may have several lines.
    if text[start..].iter().any(|byte| matches!(byte, b'\n' | b'\r')) {
        let json = text.split_off(start);
        for (number, line) in json.split(|byte| matches!(byte, b'\n' | b'\r')).enumerate() {
            text.extend_from_slice(if number > 0 { b"\ndata: " } else { b"" });
            text.extend_from_slice(line);
        }
    }
    text.extend_from_slice(b"\n\n");
}

/// Appends an event that also moves the client's cursor to this revision.
pub fn write_at(text: &mut Vec<u8>, at: Revision, name: &str, data: &impl Serialize) {
    text.extend_from_slice(format!("id: {at}\n").as_bytes());
    write(text, name, data);
}

/// Text that only moves the client's cursor. Clients see no event.
pub fn cursor(at: Revision) -> Vec<u8> {
    format!("id: {at}\n\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use serde_json::value::RawValue;

    use super::*;

    #[test]
    fn data_of_several_lines_stays_one_event() {
        let shown = |json: &str| {
            let value: &RawValue = serde_json::from_str(json).expect("JSON");
            let mut text = Vec::new();
            write_at(&mut text, 7, "key", &value);
            String::from_utf8(text).expect("text")
        };
        assert_eq!(shown("[1,2]"), "id: 7\nevent: key\ndata: [1,2]\n\n");
        assert_eq!(shown("[1,\n 2]"), "id: 7\nevent: key\ndata: [1,\ndata:  2]\n\n");
        assert_eq!(shown("[1,\r\n2]"), "id: 7\nevent: key\ndata: [1,\ndata: \ndata: 2]\n\n");
    }
}
