//! Keys and names as text. They are any bytes that a client chooses, so a line end could forge a record, and an escape
//! sequence could rewrite the operator's terminal.

use std::borrow::Cow;
use std::fmt::Write;

/// Long enough for most keys of Kubernetes, and short enough to copy for every request.
const EXCERPT_BYTES: usize = 94;

/// The beginning of a key or a name, without an allocation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Excerpt {
    /// Invariant: the bytes after `length` are zero.
    bytes: [u8; EXCERPT_BYTES],
    length: u8,
    is_cut: bool,
}

impl Excerpt {
    pub(crate) fn of(whole: &[u8]) -> Self {
        let (length, mut bytes) = (whole.len().min(EXCERPT_BYTES), [0; EXCERPT_BYTES]);
        bytes[..length].copy_from_slice(&whole[..length]);
        Self { bytes, length: length as u8, is_cut: whole.len() > length }
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }

    /// The key up to its `depth`-th slash, or all of it if it has fewer. A leading slash does not count.
    pub(crate) fn prefix(&self, depth: usize) -> Self {
        let mut slashes = self.bytes().iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
        slashes.nth(depth - 1).map_or(*self, |(at, _)| Self::of(&self.bytes[..=at]))
    }

    pub(crate) fn text(&self) -> String {
        escaped(self.bytes()).into_owned() + if self.is_cut { "…" } else { "" }
    }
}

/// Whether a character acts on a terminal: a control character, a line separator, or a change of the writing direction.
fn is_harmful(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Writes harmful characters and invalid UTF-8 as `\xNN` for each byte, and doubles backslashes. Different keys
/// therefore have different strings.
pub(crate) fn escaped(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(bytes)
        && !text.contains(|c| c == '\\' || is_harmful(c))
    {
        return text.into();
    }

    let mut text = String::new();
    let hex = |text: &mut String, bytes: &[u8]| {
        bytes.iter().for_each(|byte| write!(text, "\\x{byte:02x}").expect("a string takes any text"));
    };
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\\' => text.push_str("\\\\"),
                c if is_harmful(c) => hex(&mut text, c.encode_utf8(&mut [0; 4]).as_bytes()),
                c => text.push(c),
            }
        }
        hex(&mut text, chunk.invalid());
    }
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_key_is_plain_text() {
        assert_eq!(escaped("app/größe 1".as_bytes()), "app/größe 1");
        assert_eq!(escaped(b"a\n\x1b[2J\xff"), r"a\x0a\x1b[2J\xff");
        assert_eq!(escaped("\u{9b}\u{202e}".as_bytes()), r"\xc2\x9b\xe2\x80\xae");
        assert_eq!(escaped(br"a\x0a"), r"a\\x0a", "it must differ from a line end");
        assert_eq!(Excerpt::of(&[b'k'; 500]).text(), "k".repeat(EXCERPT_BYTES) + "…");
    }

    #[test]
    fn a_prefix_ends_with_a_slash_or_is_the_key() {
        let prefixes = |key: &str| [1, 2].map(|depth| Excerpt::of(key.as_bytes()).prefix(depth).text());
        assert_eq!(prefixes("/registry/pods/default/web"), ["/registry/", "/registry/pods/"]);
        assert_eq!(prefixes("app/color"), ["app/", "app/color"]);
        assert_eq!(prefixes("visits"), ["visits", "visits"]);
    }
}
