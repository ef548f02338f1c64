//! The page at `/`: static files that are part of this program.

use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};

use crate::reply::error::{ApiError, ApiResult};
use crate::request::{Request, media};
use crate::{reply, web};

/// Not a file: the recording is built from the other files. A page that saves a recording adds the events.
const RECORDING: &str = "recording.html";

/// The content security policy: the page runs only its own scripts, and may connect to all members.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
     connect-src 'self' http: https:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
);

/// The page for browsers, and a few lines of text for all other clients.
pub fn home(request: &Request<'_>) -> ApiResult {
    if media::accepts(request.headers, "text/html") {
        return file_reply(web::INDEX);
    }
    let name = &request.session.config().name;
    Ok(reply::text(
        StatusCode::OK,
        format!(
            "This is {name}, a node of Bellwether: a replicated key-value store.\n\n\
             /                    in a browser: the cluster and its keys\n\
             /status              the role of this node, the leader and the keys\n\
             /key/name            the value of a key; PUT and DELETE change it\n\
             /v1/keys?prefix=     a range of keys\n\n\
             docs/reference/http-api.md in the source code describes all requests. Clients of etcd can use this address, too.\n"
        ),
    ))
}

pub fn file(request: &Request<'_>) -> ApiResult {
    file_reply(request.raw_name())
}

fn file_reply(name: &str) -> ApiResult {
    let text = match name {
        RECORDING => web::recording("").into(),
        _ => Bytes::from_static(web::file(name).ok_or_else(|| ApiError::no_route("/ui/"))?),
    };
    let kind = HeaderValue::from_static(match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        _ => "text/javascript; charset=utf-8",
    });
    let mut response = reply::bytes(StatusCode::OK, kind, text);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_SECURITY_POLICY, POLICY);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // Another version of the program has another page, so browsers must ask again.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    Ok(response)
}
