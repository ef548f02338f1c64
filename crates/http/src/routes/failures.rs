//! The errors that only some routes have, as `/openapi.json` describes them.

use http::StatusCode;

use super::schema::Failure;

pub(super) const UNKNOWN_NAME: Failure = (StatusCode::NOT_FOUND, "Nothing has this name");
pub(super) const NO_KEY: Failure = (StatusCode::NOT_FOUND, "The key does not exist");
pub(super) const NO_KEY_TO_KEEP: Failure =
    (StatusCode::NOT_FOUND, "The lease does not exist, or with `ttl=keep` the key does not");
pub(super) const NO_HISTORY: Failure = (StatusCode::NOT_FOUND, "The history contains no version of the key");
pub(super) const NO_LEASE: Failure = (StatusCode::NOT_FOUND, "The lease does not exist, or has expired");
pub(super) const NO_MEMBER: Failure = (StatusCode::NOT_FOUND, "No member has this name or id");
pub(super) const NOT_QUEUED: Failure =
    (StatusCode::NOT_FOUND, "The lease is neither the holder nor a waiter");
pub(super) const NO_INTEGER: Failure =
    (StatusCode::CONFLICT, "The value is not an integer, or the sum overflows");
pub(super) const HELD: Failure = (StatusCode::CONFLICT, "Another client is still the holder after `wait`");
pub(super) const LOST: Failure =
    (StatusCode::CONFLICT, "You are no longer the holder: stop the protected work");
pub(super) const CHANGE_REFUSED: Failure =
    (StatusCode::CONFLICT, "The membership change is refused: see `hint`");
pub(super) const NO_DOCUMENT: Failure =
    (StatusCode::CONFLICT, "A key is not text, or is also the parent of another");
pub(super) const NOT_RELEASED: Failure =
    (StatusCode::CONFLICT, "The document names a key with a lease, or the folder keeps changing");
pub(super) const FOLDER_CHANGED: Failure =
    (StatusCode::PRECONDITION_FAILED, "The folder has changed after `since`");
pub(super) const FOLDER_TOO_LARGE: Failure =
    (StatusCode::PAYLOAD_TOO_LARGE, "The folder or its changes are too large");
pub(super) const TOO_OLD: Failure = (StatusCode::GONE, "The time is before the beginning of the history");
