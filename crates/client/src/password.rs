//! The password of a login, which may be rotated while the client runs.
//!
//! The cluster's password and its file cannot change at the same moment, so logins fail in between. Work that runs for
//! a long time retries those for a minute, provided that the password comes from a file and has worked before.

use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderValue, StatusCode};

use crate::client::lock;
use crate::transport::Authorization;
use crate::{Cause, Client, Error};

/// Long enough to distribute a file, and short enough that a supervisor soon learns of a wrong password.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Password {
    name: String,
    current: Mutex<String>,
    pub file: Mutex<Option<PathBuf>>,
    state: Mutex<LoginState>,
}

#[derive(Clone, Copy, Default)]
enum LoginState {
    #[default]
    NeverAccepted,
    Accepted,
    RefusedSince(Instant),
}

/// Whether work that runs for a long time should try again after this error.
pub fn should_retry(client: &Client, error: &Error) -> bool {
    match error {
        Error::Unauthenticated { .. } => should_retry_login(client, error.cause()),
        error => error.is_temporary(),
    }
}

/// Like [`should_retry`], for the cause of an [`Error::Unauthenticated`]. The first refusal starts the time that a
/// rotation may take.
pub fn should_retry_login(client: &Client, cause: Option<Cause>) -> bool {
    let Some(Authorization::Password(password)) = &client.inner.transport.authorization else { return false };
    cause != Some(Cause::PermissionDenied)
        && password.rereadable_file().is_some()
        && password.record_refusal()
}

impl Password {
    pub(crate) fn new(name: &str, password: &str) -> Self {
        Self {
            name: name.to_owned(),
            current: Mutex::new(password.to_owned()),
            file: Mutex::default(),
            state: Mutex::default(),
        }
    }

    pub(crate) fn record_response(&self, path: &str, status: StatusCode) {
        // Other routes, such as `/status`, also answer a wrong password.
        let checks_login = path.starts_with("/v1/") || path.starts_with("/key/");
        if checks_login && (status.is_success() || status == StatusCode::NOT_FOUND) {
            *lock(&self.state) = LoginState::Accepted;
        }
    }

    /// Returns whether a rotation can still explain the refusal.
    fn record_refusal(&self) -> bool {
        let mut state = lock(&self.state);
        if matches!(*state, LoginState::Accepted) {
            *state = LoginState::RefusedSince(Instant::now());
        }
        matches!(*state, LoginState::RefusedSince(since) if since.elapsed() < ROTATION_TIMEOUT)
    }

    /// A pipe can be read only once, whereas a missing file may be about to be replaced.
    fn rereadable_file(&self) -> Option<PathBuf> {
        lock(&self.file).clone().filter(|file| file.is_file() || !file.exists())
    }

    pub(crate) fn header(&self) -> HeaderValue {
        // A file that is being written may be missing or empty.
        let file = self.rereadable_file();
        let text = file.and_then(|file| std::fs::read_to_string(file).ok()).filter(|text| !text.is_empty());
        let mut current = lock(&self.current);
        if let Some(text) = text {
            text.trim_end_matches(['\n', '\r']).clone_into(&mut current);
        }

        let encoded = BASE64_STANDARD.encode(format!("{}:{current}", self.name));
        let mut header = HeaderValue::try_from(format!("Basic {encoded}")).expect("base64 fits a header");
        header.set_sensitive(true);
        header
    }
}
