//! Warns of JSON strings where an application may expect plain text.
//!
//! The import cannot know. For example, the value `30` is both a JSON number and plain text, so its edit `30s` could be
//! either kind. The user decides, with `--raw`.

use bellwether_client::Value;
use bellwether_formats::is_json_string;

use crate::cli::ui::output;

#[derive(Default)]
pub(crate) struct AddedQuotes {
    /// The keys that get a JSON string although they had none, and the first of them.
    count: u64,
    first: Option<String>,
    /// Whether a key of the file has plain text, or one of these had another value without quotes.
    is_suspicious: bool,
    has_dropped: bool,
}

impl AddedQuotes {
    pub(crate) fn add(&mut self, key: &str, before: Option<&Value>, after: &Value) {
        self.is_suspicious |= matches!(before, Some(Value::Bytes(_)));
        if is_json_string(after) && !before.is_some_and(is_json_string) {
            self.count += 1;
            self.first.get_or_insert_with(|| key.to_owned());
            self.is_suspicious |= before.is_some();
        }
    }

    pub(crate) fn note_dropped(&mut self, key: &str) {
        if !std::mem::replace(&mut self.has_dropped, true) {
            output::note(format_args!(
                "note: a value that only gains quotes stays as it is, because it may be plain text, such as that of \
                 {key:?}. `bellwether put --string` makes it a JSON string"
            ));
        }
    }

    pub(crate) fn note(&self) {
        if let Some(first) = self.first.as_ref().filter(|_| self.is_suspicious) {
            output::note(format_args!(
                "note: a JSON string, with quotes, goes into {}, such as {first:?}. If your application expects plain \
                 text, import with --raw, which removes the quotes of every string in the file",
                output::keys(self.count)
            ));
        }
    }
}
