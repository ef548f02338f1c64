//! WebSockets, as etcd's JSON gateway has them. Browsers cannot send a request while they read its reply, so
//! they watch keys and renew leases this way:
//!
//! ```text
//! GET /v3/watch             →
//!                           ←  101 Switching Protocols
//! {"create_request": ...}   →
//!                           ←  {"result": {"created": true, ...}}
//!                           ←  {"result": {"events": [...]}}
//! ```
//!
//! The application gets a `POST` whose body has one part for each message of the client. Each part of the
//! reply becomes a message to the client. So the checks, the limits and the deadlines are those of any other
//! request.

use std::convert::Infallible;
use std::pin::pin;

use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};
use axum::body::Body;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures::{SinkExt, StreamExt};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use super::connection::Requests;
use super::{Application, FLUSH_TIMEOUT};
use bellwether_api::FromSocket;

/// A request to watch a key of 4 KiB takes 6 KiB. Each connection may hold a message.
const MAX_MESSAGE_BYTES: usize = 64 << 10;
/// Most messages are shorter. The default is 128 KiB for each connection.
const READ_BUFFER_BYTES: usize = 4 << 10;
/// The GUID that a server appends to the client's key (RFC 6455, section 1.3).
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const BEARER: HeaderValue = HeaderValue::from_static("Bearer");

/// A WebSocket that a client has asked for, and the request for the application.
pub(crate) struct Socket {
    upgrade: OnUpgrade,
    request: Request<()>,
}

impl Socket {
    /// Returns the socket and the reply that opens it. `None` means that this is an ordinary request.
    pub(crate) fn open(request: &mut Request<Incoming>) -> Option<(Self, Response<()>)> {
        let has = |name: HeaderName, value: &str| {
            request
                .headers()
                .get(name)
                .is_some_and(|found| found.as_bytes().eq_ignore_ascii_case(value.as_bytes()))
        };
        let asks = has(header::UPGRADE, "websocket") && has(header::SEC_WEBSOCKET_VERSION, "13");
        if request.method() != Method::GET || !asks {
            return None;
        }
        let accepted = accepted(request.headers().get(header::SEC_WEBSOCKET_KEY)?)?;
        let upgrade = request.extensions_mut().remove::<OnUpgrade>()?;
        let mut reply = Response::new(());
        *reply.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let opening = reply.headers_mut();
        opening.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        opening.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
        opening.insert(header::SEC_WEBSOCKET_ACCEPT, accepted);

        let mut asked = Request::new(());
        *asked.method_mut() = Method::POST;
        *asked.uri_mut() = request.uri().clone();
        *asked.headers_mut() = std::mem::take(request.headers_mut());
        asked.extensions_mut().insert(FromSocket);
        if let Some(token) = token(asked.headers()) {
            opening.insert(header::SEC_WEBSOCKET_PROTOCOL, BEARER);
            asked.headers_mut().insert(header::AUTHORIZATION, token);
        }
        Some((Self { upgrade, request: asked }, reply))
    }

    /// Serves the socket until the client closes it, or until the reply ends.
    pub(crate) async fn serve<A: Application>(self, requests: &Requests<A>) {
        let Ok(io) = self.upgrade.await else { return };
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER_BYTES)
            .max_message_size(Some(MAX_MESSAGE_BYTES))
            .max_frame_size(Some(MAX_MESSAGE_BYTES));
        let socket = WebSocketStream::from_raw_socket(TokioIo::new(io), Role::Server, Some(config)).await;
        let (mut to_client, mut from_client) = socket.split();
        let (sender, messages) = mpsc::channel(1);
        let mut reading = pin!(async {
            while let Some(Ok(message)) = from_client.next().await {
                if message.is_text() || message.is_binary() {
                    // An application that has read enough does not take more.
                    let _ = sender.send(Ok::<_, Infallible>(message.into_data())).await;
                }
            }
        });
        let writing = async {
            let request = self.request.map(|()| Body::from_stream(ReceiverStream::new(messages)));
            let mut reply = requests.handle(request).await.into_body();
            while let Some(Ok(part)) = reply.frame().await {
                let Ok(line) = part.into_data() else { continue };
                let text = String::from_utf8_lossy(line.trim_ascii_end()).into_owned();
                if to_client.send(Message::text(text)).await.is_err() {
                    return;
                }
            }
            // If this fails, the client is gone.
            let _ = to_client.close().await;
        };
        tokio::select! { biased;
            () = reading.as_mut() => return,
            () = writing => {}
        }
        // The client confirms the end (RFC 6455, section 7.1.1).
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, reading).await;
    }
}

/// Computes `Sec-WebSocket-Accept` from the client's key. It shows that the server supports WebSockets.
fn accepted(key: &HeaderValue) -> Option<HeaderValue> {
    let mut hash = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    hash.update(key.as_bytes());
    hash.update(KEY_SUFFIX);
    HeaderValue::try_from(BASE64_STANDARD.encode(hash.finish())).ok()
}

/// The credentials of a web page. It can only choose protocols and no headers, so it names the protocols
/// `Bearer` and its token.
fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocols = headers.get(header::SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
    let token = protocols.strip_prefix("Bearer,")?.trim();
    HeaderValue::try_from(format!("Bearer {token}")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_answered_as_in_the_standard() {
        let key = HeaderValue::from_static("dGhlIHNhbXBsZSBub25jZQ==");
        assert_eq!(accepted(&key).expect("a header"), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn a_token_travels_as_a_protocol() {
        for (protocols, credentials) in [
            ("Bearer, abc.1", Some("Bearer abc.1")),
            ("Bearer,abc.1", Some("Bearer abc.1")),
            ("Bearer", None),
            ("chat", None),
        ] {
            let sent =
                HeaderMap::from_iter([(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocols))]);
            assert_eq!(token(&sent).as_ref().map(HeaderValue::as_bytes), credentials.map(str::as_bytes));
        }
    }
}
