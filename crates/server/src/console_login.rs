//! Keeps the console's login apart from that of a proxy in front of the node.
//!
//! `Authorization` and the status 401 belong to the browser. It puts the proxy's password into that header. After that
//! status, it forgets the password and opens its own dialog. So the console sends its login in another header, and is
//! asked for it with 403.

use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};

const LOGIN: HeaderName = HeaderName::from_static("x-bellwether-authorization");

/// Replaces the browser's login with the console's, unless the console asks for the one that a proxy may have added.
/// Returns whether the request is the console's.
pub(crate) fn adopt(headers: &mut HeaderMap) -> bool {
    let Some(login) = headers.remove(LOGIN) else { return false };
    if login == "none" {
        headers.remove(header::AUTHORIZATION);
    } else if login != "proxy" {
        headers.insert(header::AUTHORIZATION, login);
    }
    true
}

pub(crate) fn hide_challenge<B>(response: &mut Response<B>) {
    if response.status() == StatusCode::UNAUTHORIZED {
        *response.status_mut() = StatusCode::FORBIDDEN;
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
}
