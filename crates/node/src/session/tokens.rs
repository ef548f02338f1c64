//! Tokens: a client that has logged in authenticates its further requests with a token.
//!
//! Our own tokens contain the user's name, the time, and the revision of the users at the login. A
//! keyed BLAKE3 hash proves that a member made the token. The key is replicated, so every member
//! accepts the tokens of all members, and a login writes nothing to the log. As in etcd, a token
//! expires some time after its last use *on the member that is asked*.
//! So clients that run for long exchange theirs for a newer one in time ([`Tokens::renew`]).
//!
//! With the setting `AUTH_TOKEN`, tokens are JSON Web Tokens instead.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use prost::Message;

use bellwether_base::env::Jwt;
use bellwether_base::env::jwt::{Claims, Keys};
use bellwether_base::env::panics;
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::Unauthorized;
use bellwether_store::Users;

pub(crate) const KEY_BYTES: usize = 32;

/// The contents of one of our own tokens.
#[derive(Clone, PartialEq, Message)]
struct Ticket {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(uint64, tag = "3")]
    issued_ms: u64,
}

/// The proof behind a login, which decides how long the login is valid.
pub(crate) enum Proof {
    /// The replicated key at the time of the login. Turning authentication on makes a new key. The
    /// login expires some time after its last use.
    Ours(Vec<u8>),
    Jwt {
        keys: Arc<Keys>,
        ends_ms: u64,
    },
}

fn sign(ticket: &Ticket, key: &[u8]) -> Option<String> {
    let key: &[u8; KEY_BYTES] = key.try_into().ok()?;
    let mut bytes = ticket.encode_to_vec();
    bytes.extend_from_slice(blake3::keyed_hash(key, &bytes).as_bytes());
    Some(BASE64.encode(bytes))
}

fn verify(token: &str, key: &[u8]) -> Option<Ticket> {
    let key: &[u8; KEY_BYTES] = key.try_into().ok()?;
    let bytes = BASE64.decode(token).ok()?;
    let (ticket, proof) = bytes.split_last_chunk::<KEY_BYTES>()?;
    // This comparison takes constant time.
    (blake3::keyed_hash(key, ticket) == blake3::Hash::from_bytes(*proof))
        .then(|| Ticket::decode(ticket).ok())?
}

/// Whether a token that was made or last used at `since_ms` is still valid.
fn is_unexpired(since_ms: u64, now_ms: u64, ttl: Duration) -> bool {
    // The members' clocks may differ a little. With the absolute difference, a token from a clock
    // that is far ahead is refused instead of being valid for long.
    Duration::from_millis(now_ms.abs_diff(since_ms)) < ttl
}

/// Makes tokens and reads them.
pub(crate) struct Tokens {
    pub ttl: Duration,
    /// The keys of JSON Web Tokens, if they replace our own tokens.
    pub jwt: Option<Jwt>,
}

impl Tokens {
    /// Whether a login with this proof is still valid if it was last used at `used_ms`.
    pub(crate) fn accept(&self, proof: &Proof, users: &Users, used_ms: u64, now_ms: u64) -> bool {
        match proof {
            Proof::Ours(key) => key == users.token_key() && is_unexpired(used_ms, now_ms, self.ttl),
            Proof::Jwt { keys, ends_ms } => {
                let current = self.jwt.as_ref().map(|jwt| jwt.keys().now());
                now_ms < *ends_ms && current.is_some_and(|current| Arc::ptr_eq(keys, &current))
            }
        }
    }

    /// Makes a token for a user who logged in at this revision of the users.
    pub(crate) fn make(&self, name: &str, revision: u64, users: &Users, now_ms: u64) -> Result<String> {
        if let Some(jwt) = &self.jwt {
            let why =
                "this node has no private key for tokens: set priv-key in BELLWETHER_AUTH_TOKEN".to_owned();
            return jwt.sign(name.to_owned(), revision, now_ms).ok_or(Error::Failed { why });
        }
        let ticket = Ticket { name: name.to_owned(), revision, issued_ms: now_ms };
        sign(&ticket, users.token_key()).ok_or_else(|| Unauthorized::NotEnabled.into())
    }

    /// Returns a token of the same login that is younger than a third of its TTL, and the time until it no longer is.
    /// The caller has checked that `token` is valid.
    pub(crate) fn renew(&self, token: &str, users: &Users, now_ms: u64) -> Option<(String, Duration)> {
        let ticket = verify(token, users.token_key()).filter(|_| self.jwt.is_none())?;
        let (age, period) = (Duration::from_millis(now_ms.abs_diff(ticket.issued_ms)), self.ttl / 3);
        if age < period {
            return Some((token.to_owned(), period - age));
        }
        // The revision stays, so that a change of the password ends this token, too.
        Some((sign(&Ticket { issued_ms: now_ms, ..ticket }, users.token_key())?, period))
    }

    /// Returns the user of a token, and the revision of the users at which it was made.
    pub(crate) fn read(&self, token: &str, users: &Users, now_ms: u64) -> Result<(String, u64, Proof)> {
        let read = match &self.jwt {
            None => panics::catch_in_parser(|| verify(token, users.token_key()))?
                .filter(|ticket| is_unexpired(ticket.issued_ms, now_ms, self.ttl))
                .map(|ticket| (ticket.name, ticket.revision, Proof::Ours(users.token_key().to_vec()))),
            Some(jwt) => {
                let keys = jwt.keys().now();
                panics::catch_in_parser(|| keys.verify(token, now_ms))?.map(
                    |Claims { username, revision, exp, .. }| {
                        (username, revision, Proof::Jwt { keys, ends_ms: exp.saturating_mul(1000) })
                    },
                )
            }
        };
        read.ok_or_else(|| Unauthorized::InvalidToken.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bellwether_base::env::random;

    #[test]
    fn a_modified_token_is_rejected() {
        let (key, ticket) =
            (random::bytes::<KEY_BYTES>(), Ticket { name: "alice".to_owned(), revision: 3, issued_ms: 9 });
        let token = sign(&ticket, &key).expect("a key");
        assert_eq!(verify(&token, &key), Some(ticket));
        assert_eq!(verify(&token, &random::bytes::<KEY_BYTES>()), None);
        for place in 0..token.len() {
            let mut other = token.clone().into_bytes();
            other[place] = if other[place] == b'A' { b'B' } else { b'A' };
            assert_eq!(verify(std::str::from_utf8(&other).expect("text"), &key), None, "{place}");
        }
        assert_eq!(verify("", &key), None);
    }
}
