//! One event as data: its message and its fields, in order.

use std::fmt::Debug;

use tracing::Event;
use tracing::field::{Field, Visit};

/// The content of an event. The text is still raw; each format escapes it.
#[derive(Debug, Default)]
pub(crate) struct LogLine {
    pub message: String,
    pub fields: Vec<(&'static str, serde_json::Value)>,
}

impl LogLine {
    pub(crate) fn of(event: &Event<'_>) -> Self {
        let mut line = Self::default();
        event.record(&mut line);
        line
    }

    /// The whole content as text.
    pub(crate) fn text(&self) -> String {
        let fields = self.fields.iter().map(|(name, value)| format!(" {name}={value}"));
        fields.fold(self.message.clone(), |text, field| text + &field)
    }

    fn put(&mut self, field: &Field, value: serde_json::Value) {
        match (field.name(), value) {
            ("message", serde_json::Value::String(text)) => self.message = text,
            (name, value) => self.fields.push((name, value)),
        }
    }
}

impl Visit for LogLine {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.put(field, format!("{value:?}").into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, value.into());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.put(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, value.into());
    }
}

/// Whether a character acts on the terminal: a control character, a line separator, or a change of the direction
/// of writing.
fn is_harmful(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes such characters in `text`. A line end in a key must not forge a log line, and an escape
/// sequence must not rewrite the terminal.
pub(crate) fn sanitize(text: &str) -> String {
    escaped(text, |c| c.escape_default().to_string())
}

/// JSON that is safe for a terminal. The encoder alone escapes only the characters below the space.
pub(crate) fn sanitize_json(value: &serde_json::Value) -> String {
    escaped(&value.to_string(), |c| format!("\\u{:04x}", u32::from(c)))
}

fn escaped(text: &str, escape: fn(char) -> String) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match is_harmful(c) {
            true => out += &escape(c),
            false => out.push(c),
        }
    }
    out
}
