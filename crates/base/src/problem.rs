//! The error of the crates that work on a user's files. A command gives it an exit code, and prints it.

use std::fmt::{self, Display, Formatter};
use std::path::Path;

#[derive(Debug)]
pub struct Problem {
    pub message: String,
    pub hint: Option<String>,
    /// Whether the user must ask for something else, although the files are sound.
    pub is_usage: bool,
}

impl Problem {
    pub fn error(message: impl Display) -> Self {
        Self { message: message.to_string(), hint: None, is_usage: false }
    }

    pub fn usage(message: impl Display) -> Self {
        Self { is_usage: true, ..Self::error(message) }
    }

    #[must_use]
    pub fn hint(self, hint: impl Display) -> Self {
        Self { hint: Some(hint.to_string()), ..self }
    }
}

impl Display for Problem {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.hint.iter().try_for_each(|hint| write!(f, "; {hint}"))
    }
}

/// Adds the failed action and the file to an error: `cannot("read", path)`.
pub fn cannot<E: Display>(tried: &str, path: &Path) -> impl FnOnce(E) -> Problem {
    move |error| Problem::error(format!("cannot {tried} {}: {error}", path.display()))
}
