//! [Server-sent events], the format of all streams of plain HTTP.
//!
//! [Server-sent events]: https://html.spec.whatwg.org/multipage/server-sent-events.html

use std::convert::Infallible;

use axum::body::Body;
use bytes::Bytes;
use futures::Stream;
use http::Response;
use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;

use super::error::ApiError;
use crate::reply;
use bellwether_api::event_source;
use bellwether_base::types::Revision;
use bellwether_node::session::Session;

pub(crate) const LAST_EVENT_ID: &str = "last-event-id";
/// The id that makes a watch start again, whatever its `since` says.
pub(crate) const FROM_CURRENT_STATE: &str = "present";

/// A reply that sends each chunk as soon as it is available. The permit is kept until the client has everything, or
/// has left.
pub(crate) fn reply(
    session: &Session,
    permit: OwnedSemaphorePermit,
    chunks: impl Stream<Item = Vec<u8>> + Send + 'static,
) -> Response<Body> {
    let unread = session.stream_budget().clone();
    let body = async_stream::stream! {
        let _permit = permit;
        for await text in chunks {
            yield Ok::<_, Infallible>(unread.count(Bytes::from(text)));
        }
    };
    let mut response = event_source::stream(Body::from_stream(body));
    bellwether_api::unbuffered(response.headers_mut());
    reply::with_node_headers(session, response)
}

/// A refusal as the last event of a stream.
pub(crate) fn last(error: &ApiError) -> Vec<u8> {
    let mut text = Vec::new();
    write(&mut text, "error", &error.problem());
    text
}

/// Appends an event.
pub(crate) fn write(text: &mut Vec<u8>, name: &str, data: &impl Serialize) {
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
pub(crate) fn write_at(text: &mut Vec<u8>, at: Revision, name: &str, data: &impl Serialize) {
    text.extend_from_slice(format!("id: {at}\n").as_bytes());
    write(text, name, data);
}

/// Text that only moves the client's cursor. Clients see no event.
pub(crate) fn cursor(at: Revision) -> Vec<u8> {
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
