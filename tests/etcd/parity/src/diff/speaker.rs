//! Adds the token of the current user to each request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// The users of a sequence. Each user's password is the user's name.
pub const ROOT: &str = "root";
pub const OTHERS: [&str; 2] = ["alice", "bob"];

/// The current user and all tokens. All clones share them.
#[derive(Clone, Debug, Default)]
pub struct Speaker(Arc<Mutex<Voice>>);

#[derive(Debug, Default)]
struct Voice {
    tokens: BTreeMap<&'static str, AsciiMetadataValue>,
    who: Option<&'static str>,
}

impl Speaker {
    fn voice(&self) -> std::sync::MutexGuard<'_, Voice> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the current user, and returns the previous one.
    pub fn speak_as(&self, who: Option<&'static str>) -> Option<&'static str> {
        std::mem::replace(&mut self.voice().who, who)
    }

    /// Stores the token of a login.
    pub fn keep(&self, who: &'static str, token: &str) {
        if let Ok(token) = token.parse() {
            self.voice().tokens.insert(who, token);
        }
    }

    pub fn forget_all(&self) {
        *self.voice() = Voice::default();
    }

    /// The token of the current user, or `None` before a login.
    pub fn token(&self) -> Option<AsciiMetadataValue> {
        let voice = self.voice();
        voice.tokens.get(voice.who?).cloned()
    }
}

impl Interceptor for Speaker {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = self.token() {
            request.metadata_mut().insert("token", token);
        }
        Ok(request)
    }
}
