//! The password of a login, which may be rotated while the client runs.

use std::path::PathBuf;
use std::sync::Mutex;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::HeaderValue;

use crate::client::lock;

pub(crate) struct Password {
    name: String,
    current: Mutex<String>,
    pub file: Mutex<Option<PathBuf>>,
}

impl Password {
    pub fn new(name: &str, password: &str) -> Self {
        Self { name: name.to_owned(), current: Mutex::new(password.to_owned()), file: Mutex::default() }
    }

    pub fn header(&self) -> HeaderValue {
        // A pipe can be read only once, and a file that is being written may be missing or empty.
        let file = lock(&self.file).clone().filter(|file| file.is_file());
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
