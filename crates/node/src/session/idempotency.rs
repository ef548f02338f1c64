//! Idempotency keys: a caller that got no response can repeat its write safely. The key goes into the log
//! with the command, and apply recognizes a repetition.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::{self, Idempotency};

use super::{Caller, Session};

/// The length of a key, in characters.
const MAX_KEY_LENGTH: usize = 255;
/// Hashes in the log are truncated to this many bytes.
const HASH_BYTES: usize = 16;

/// A key that a caller has chosen for one write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotencyKey(Arc<str>);

impl IdempotencyKey {
    /// The error says which keys are valid.
    pub fn new(key: &str) -> Result<Self> {
        let is_visible = key.bytes().all(|byte| byte.is_ascii_graphic());
        if key.is_empty() || key.len() > MAX_KEY_LENGTH || !is_visible {
            return Err(Error::Invalid(format!(
                "an idempotency key has 1 to {MAX_KEY_LENGTH} visible ASCII characters, for example a UUID"
            )));
        }
        Ok(Self(key.into()))
    }

    /// The hash of the caller and the key: each user has keys of their own.
    fn hash(&self, caller: &Caller) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new();
        if let Caller::User { name, .. } = caller {
            hasher.update(name.as_bytes());
        }
        // No key has this character.
        hasher.update(b"\n");
        hasher.update(self.0.as_bytes());
        hasher.finalize()
    }
}

impl Session {
    /// Returns the same session for one write that has this key. If the write is repeated with the same
    /// key, on any node and within an hour, it takes effect once, and both requests get the response to the
    /// first one.
    ///
    /// Other errors than those of the write itself say nothing about an earlier request with the same
    /// key. After an unknown outcome, a missing permission or a full disk does not mean that nothing was
    /// changed.
    pub fn idempotent(&self, key: IdempotencyKey) -> Self {
        let mut session = self.clone();
        session.idempotency_key = Some(key);
        session
    }

    /// Returns the session for one more write of the same request. If the request has a key, this write
    /// gets a key that is derived from it.
    #[must_use]
    pub fn for_part(&self, part: &str) -> Self {
        // No key of a caller has this character.
        let derived = |key: &IdempotencyKey| IdempotencyKey(format!("{}\n{part}", key.0).into());
        let mut session = self.clone();
        session.idempotency_key = self.idempotency_key.as_ref().map(derived);
        session
    }

    /// Adds the session's key to a command, if there is one.
    pub(super) fn with_idempotency_key(&self, command: log::Command) -> log::Command {
        let Some(key) = &self.idempotency_key else { return command };
        let start_of = |hash: blake3::Hash| Bytes::copy_from_slice(&hash.as_bytes()[..HASH_BYTES]);
        // Without the caller: a user may have logged in again since.
        let (caller, command) = (command.caller.clone(), log::Command { caller: None, ..command });
        let idempotency = Idempotency {
            key: start_of(key.hash(self.caller())),
            command: start_of(blake3::hash(&command.encode_to_vec())),
        };
        log::Command { caller, idempotency: Some(Box::new(idempotency)), ..command }
    }

    /// The id of a lease that is granted with the session's key. A repetition must ask for the same id.
    pub(super) fn id_by_idempotency_key(&self) -> Option<i64> {
        let hash = self.idempotency_key.as_ref()?.hash(self.caller());
        let [first, ..] = hash.as_bytes().as_chunks::<8>().0 else { return None };
        Some((u64::from_le_bytes(*first) >> 1).max(1).cast_signed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_short_and_visible() {
        for valid in ["1", "a-b", &"~".repeat(255)] {
            assert!(IdempotencyKey::new(valid).is_ok(), "{valid}");
        }
        for invalid in ["", "a b", "a\n", "é", &"a".repeat(256)] {
            let refused = IdempotencyKey::new(invalid).expect_err(invalid).to_string();
            assert!(refused.contains("1 to 255 visible ASCII characters"), "{refused}");
        }
    }

    #[test]
    fn each_user_has_keys_of_their_own() {
        let user = |name: &str, revision| Caller::User { name: name.into(), revision };
        let key = IdempotencyKey::new("k").expect("valid");
        assert_eq!(key.hash(&user("joe", 1)), key.hash(&user("joe", 2)), "after another login");
        assert_ne!(key.hash(&user("joe", 1)), key.hash(&user("ann", 1)));
        assert_ne!(key.hash(&user("joe", 1)), key.hash(&Caller::Anybody));
    }
}
