//! Finds out which user sent a request.
//!
//! `Authorization: Basic` carries a name and a password, `Authorization: Bearer` a token. etcd's clients send
//! the token alone, in the header `token` or, through the JSON gateway, in `authorization`. If a request has
//! none of these headers, the certificate of its connection may name the user.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::{Extensions, HeaderMap, HeaderName, header};

use bellwether_base::env::net::Remote;
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::Unauthorized;
use bellwether_node::session::{Credentials, ReadOptions, Session};

use crate::policy::AccessLevel;

const TOKEN: HeaderName = HeaderName::from_static("token");
const BASIC: &[u8] = b"Basic ";
const BEARER: &[u8] = b"Bearer ";

/// The credentials after the name of their scheme, which may be in any case (RFC 9110, section 11.1). `None`
/// means another scheme.
fn strip_scheme<'a>(scheme: &[u8], sent: &'a [u8]) -> Option<&'a [u8]> {
    let (name, rest) = sent.split_at_checked(scheme.len())?;
    name.eq_ignore_ascii_case(scheme).then_some(rest)
}

/// The part of a request that precedes its body.
#[derive(Clone, Copy)]
pub struct Head<'a> {
    pub headers: &'a HeaderMap,
    /// The client's connection. The JSON gateway does not pass on its certificate.
    pub remote: Option<&'a Arc<Remote>>,
}

impl<'a> Head<'a> {
    pub fn of<T>(request: &'a tonic::Request<T>) -> Self {
        Self { headers: request.metadata().as_ref(), remote: request.extensions().get() }
    }

    /// The token of the request, if it has one.
    pub fn token(self) -> Option<&'a str> {
        let sent = self.credentials().filter(|sent| strip_scheme(BASIC, sent).is_none())?;
        str::from_utf8(sent).ok()
    }

    /// A token, or [`BASIC`] followed by an encoded name and password.
    fn credentials(self) -> Option<&'a [u8]> {
        let sent = self.headers.get(TOKEN).or_else(|| self.headers.get(header::AUTHORIZATION))?.as_bytes();
        Some(strip_scheme(BEARER, sent).unwrap_or(sent))
    }
}

/// An owned copy of a [`Head`], which can outlive its request.
pub struct OwnedHead {
    pub headers: HeaderMap,
    pub extensions: Extensions,
    pub remote: Option<Arc<Remote>>,
}

impl OwnedHead {
    pub fn of<T>(request: &tonic::Request<T>) -> Self {
        let Head { headers, remote } = Head::of(request);
        Self { headers: headers.clone(), extensions: request.extensions().clone(), remote: remote.cloned() }
    }

    pub fn head(&self) -> Head<'_> {
        Head { headers: &self.headers, remote: self.remote.as_ref() }
    }
}

/// Authenticates a request, checks that its user has the required access level, and returns the user's session. A
/// request that needs no login is served even if its token has expired, because clients log in with such a request. The
/// audit log names a denied request by its `method` and `path`.
pub async fn identify(
    session: &Session,
    head: Head<'_>,
    right: AccessLevel,
    (method, path): (&str, &str),
) -> Result<Session> {
    let session = session.on(head.remote);
    let needs_root = matches!(right, AccessLevel::Root | AccessLevel::Member);
    let admit =
        |session: Session| if right == AccessLevel::None { session } else { session.admitted(needs_root) };

    if !session.knows_users() {
        if right == AccessLevel::None {
            return Ok(session);
        }
        const READS: [&str; 4] = ["/key/", "/v1/keys", "/v1/watch", "etcdserverpb.KV/Range"];
        let reads_keys = right == AccessLevel::Read && READS.iter().any(|read| path.starts_with(read));
        Box::pin(session.wait_for_users(reads_keys)).await?;
    }
    if !session.auth_enabled() {
        if right != AccessLevel::None {
            session.require_let_in()?;
        }
        return Ok(admit(session));
    }

    let note_denial = |session: &Session, error: &Error| match right {
        AccessLevel::Write => session.note_denied_write(method, path, error),
        _ => session.note_denial(method, path, error),
    };
    let session = match head.credentials().and_then(|sent| session.identified_before(sent)) {
        Some(known) => known,
        // Boxed, because otherwise the future of every request would carry the state of a login.
        None => match Box::pin(caller(&session, head)).await {
            Err(_) if right == AccessLevel::None => session,
            caller => caller.inspect_err(|error| note_denial(&session, error))?,
        },
    };
    // The session checks which keys a user may read or write.
    if needs_root && session.require_root().is_err() {
        // This member may not have the newest users and permissions yet.
        let newest = ReadOptions::newest(false, session.config().request_timeout);
        Box::pin(session.readable(newest)).await?;
        session.require_root().inspect_err(|error| note_denial(&session, error))?;
    }
    Ok(admit(session))
}

/// The session of the user whom the headers or the certificate name. Fails if they name no valid user.
async fn caller(session: &Session, head: Head<'_>) -> Result<Session> {
    let Some(sent) = head.credentials() else {
        let certified = head.remote.and_then(|remote| remote.user.as_ref());
        let caller = certified.map_or_else(|| session.clone(), |name| session.certified(name.clone()));
        return caller.require_login().map(|()| caller);
    };
    if let Some(encoded) = strip_scheme(BASIC, sent) {
        let decoded = BASE64_STANDARD.decode(encoded).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let decoded = decoded.ok_or(Unauthorized::AuthenticationFailed)?;
        return session.identified_by_pair(&decoded).await;
    }
    let token = str::from_utf8(sent).map_err(|_| Unauthorized::InvalidToken)?;
    session.identified(Credentials::Token(token)).await
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn the_name_of_a_scheme_may_be_in_any_case() {
        for (sent, credentials) in [
            ("Bearer abc", "abc"),
            ("bearer abc", "abc"),
            ("BEARER abc", "abc"),
            ("abc", "abc"),
            ("basic abc", "basic abc"),
        ] {
            let headers = HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::from_static(sent))]);
            let head = Head { headers: &headers, remote: None };
            assert_eq!(head.credentials(), Some(credentials.as_bytes()), "{sent}");
        }
        assert_eq!(strip_scheme(BASIC, b"basic abc"), Some(&b"abc"[..]));
        assert_eq!(strip_scheme(BASIC, b"abc"), None);
    }
}
