//! Keys, values and files as people read and save them. Nodes and commands must treat them alike.

use std::borrow::Cow;
use std::io;

use encoding_rs::{Encoding, UTF_8};

/// The characters of an excerpt: as many as fit into a line beside a key.
pub const EXCERPT_CHARS: usize = 60;
/// The part of an excerpt that comes before a difference.
const CONTEXT_CHARS: usize = EXCERPT_CHARS / 4;
/// Follows two excerpts that end before the last difference of their values.
const MORE: &str = " (and more)";

/// Fails if ansible-vault has encrypted this secret. Its encrypted text is public, so it must not become a secret itself.
pub fn require_decrypted(secret: &[u8]) -> Result<(), &'static str> {
    match secret.trim_ascii_start().starts_with(b"$ANSIBLE_VAULT;") {
        true => Err("it is encrypted with ansible-vault; use a decrypted copy outside the repository"),
        false => Ok(()),
    }
}

/// Whether the bytes begin with the byte-order mark of UTF-16.
pub fn is_utf16(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some_and(|(encoding, _)| encoding != UTF_8)
}

/// The text in these bytes, which are UTF-8 unless a byte-order mark says otherwise. For example, PowerShell saves
/// `"é"` as `ff fe 22 00 e9 00 22 00`. An error names the line and the encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    if !has_errors {
        return Ok(text);
    }
    let line =
        text.chars().take_while(|it| *it != char::REPLACEMENT_CHARACTER).filter(|it| *it == '\n').count() + 1;
    Err(format!("line {line}: it is not {}; save it as UTF-8", encoding.name()))
}

/// [`decode`] for the result of reading a file.
pub fn of_file(read: io::Result<Vec<u8>>) -> io::Result<String> {
    decode(&read?).map(Cow::into_owned).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}

/// The beginning of a value in one line, for people.
pub fn excerpt(bytes: &[u8]) -> String {
    let Ok(text) = std::str::from_utf8(bytes) else { return format!("({} bytes, not text)", bytes.len()) };
    truncated(text).replace(['\n', '\r'], " ")
}

/// Whether the beginnings of two different values show their first difference, and enough of what follows it.
pub fn differ_early(one: &[u8], other: &[u8]) -> bool {
    let is_whole = |value: &[u8]| !excerpt(value).ends_with('…');
    // A character has up to four bytes, so this is enough to tell.
    let same = &one[..same_bytes(one, other).min(4 * EXCERPT_CHARS)];
    let same_chars = String::from_utf8_lossy(same).chars().count();
    let is_early = same_chars <= EXCERPT_CHARS - CONTEXT_CHARS || (is_whole(one) && is_whole(other));
    is_early && excerpt(one) != excerpt(other)
}

pub(crate) fn same_bytes(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// The bytes of each value up to the end of the last difference.
pub(crate) fn ends_of_difference(one: &[u8], other: &[u8]) -> [usize; 2] {
    // In `aa` and `aaa`, no byte may count both for the same beginning and for the same end.
    let start = same_bytes(one, other);
    let pairs = one[start..].iter().rev().zip(other[start..].iter().rev());
    let same_end = pairs.take_while(|(one, other)| one == other).count();
    [one, other].map(|value| value.len() - same_end)
}

/// Whether two values also differ after their beginnings, as [`excerpt`] shows them.
pub fn differ_late(one: &[u8], other: &[u8]) -> bool {
    let shown_bytes = |value: &[u8]| {
        let cut = std::str::from_utf8(value).ok().and_then(|text| text.char_indices().nth(EXCERPT_CHARS));
        cut.map_or(value.len(), |(end, _)| end)
    };
    let [one_end, other_end] = ends_of_difference(one, other);
    one != other && (one_end > shown_bytes(one) || other_end > shown_bytes(other))
}

/// Excerpts of two different values, which differ, too. They begin shortly before the difference if the usual ones
/// would hide it. The second one says so if they leave out a further difference.
pub fn excerpts(one: &[u8], other: &[u8]) -> [String; 2] {
    let ([from, to], has_more) = if differ_early(one, other) {
        ([one, other].map(excerpt), differ_late(one, other))
    } else {
        let (start, [one_end, other_end]) = (same_bytes(one, other), ends_of_difference(one, other));
        let [(from, from_end), (to, to_end)] = [one, other].map(|value| excerpt_around(value, start));
        ([from, to], one != other && (one_end > from_end || other_end > to_end))
    };
    [from, if has_more { to + MORE } else { to }]
}

/// The difference may be a line break or a byte that is no text, so these are escaped. Also returns the byte at which
/// the excerpt ends.
fn excerpt_around(value: &[u8], at: usize) -> (String, usize) {
    const AFTER: usize = EXCERPT_CHARS - CONTEXT_CHARS;
    let (start, end, shown) = match std::str::from_utf8(value) {
        Ok(text) => {
            let at = text.floor_char_boundary(at);
            let start = text[..at].char_indices().nth_back(CONTEXT_CHARS - 1).map_or(0, |(start, _)| start);
            let end = text[at..].char_indices().nth(AFTER).map_or(text.len(), |(length, _)| at + length);
            // A backslash before a quote would look like a part of the value.
            let escaped = text[start..end].escape_debug().to_string();
            (start, end, escaped.replace("\\\"", "\"").replace("\\'", "'"))
        }
        Err(_) => {
            let (start, end) = (at.saturating_sub(CONTEXT_CHARS), value.len().min(at + AFTER));
            (start, end, value[start..end].escape_ascii().to_string())
        }
    };
    let dots = |is_cut| if is_cut { "…" } else { "" };
    (format!("{}{shown}{}", dots(start > 0), dots(end < value.len())), end)
}

/// The beginning of a long string.
pub fn truncated(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(EXCERPT_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    }
}

/// Escapes all control characters in an untrusted string, for a cell of a table.
pub fn cell(text: &str) -> Cow<'_, str> {
    escaped(text, &[])
}

/// Escapes control characters as JSON does, so that JSON stays valid.
pub fn escaped<'a>(text: &'a str, except: &[char]) -> Cow<'a, str> {
    let is_harmful = |c: char| c.is_control() && !except.contains(&c);
    if !text.contains(is_harmful) {
        return text.into();
    }
    let escape = |c: char| if is_harmful(c) { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    text.chars().map(escape).collect::<String>().into()
}

/// The number of keys in words.
pub fn keys(count: u64) -> String {
    if count == 1 { "1 key".to_owned() } else { format!("{count} keys") }
}

/// Where the key's part ends: after the next slash behind the prefix. A key without such a slash belongs to
/// the prefix itself, as a file belongs to its directory. A slash at the very start of a key ends no part.
pub fn part_end(key: &[u8], prefix: usize) -> usize {
    let start = prefix.max(1).min(key.len());
    key[start..].iter().position(|byte| *byte == b'/').map_or(prefix, |at| start + at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_names_the_encoding() {
        let units = || "\u{feff}Ü=1".encode_utf16();
        let little = Vec::from_iter(units().flat_map(u16::to_le_bytes));
        let big = Vec::from_iter(units().flat_map(u16::to_be_bytes));
        for bytes in ["Ü=1".as_bytes(), "\u{feff}Ü=1".as_bytes(), &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok("Ü=1"));
        }
        assert!(decode(b"a\nK\xf6ln").is_err_and(|why| why.starts_with("line 2: it is not UTF-8")));
        assert!(decode(&little[..5]).is_err_and(|why| why.contains("not UTF-16LE")));
    }

    #[test]
    fn excerpts_of_long_strings_keep_their_quotes() {
        let [old, new] = ["10", "1"].map(|size| format!(r#""{}?pool={size}""#, "x".repeat(100)));
        let [old, new] = excerpts(old.as_bytes(), new.as_bytes());
        assert!(old.ends_with(r#"x?pool=10""#) && new.ends_with(r#"x?pool=1""#), "{old} → {new}");
    }

    #[test]
    fn excerpts_show_a_difference_wherever_it_is() {
        for (filler, length) in ["x", "é", "\n"].into_iter().flat_map(|it| (0..130).map(move |n| (it, n))) {
            let value = |word| format!("{}{word}{}", filler.repeat(length), "y".repeat(100));
            let [old, new] = excerpts(value("old word").as_bytes(), value("new word").as_bytes());
            assert!(old.contains("old word") && new.contains("new word"), "{old} → {new}");
        }
    }

    #[test]
    fn excerpts_show_a_second_difference_or_say_that_they_leave_it_out() {
        for (before, between) in (0..130).flat_map(|before| (0..130).map(move |between| (before, between))) {
            let [before, between, after] = [before, between, 100].map(|length| "é".repeat(length));
            let value = |first, second| format!("{before}{first}{between}{second}{after}");
            let [_, new] = excerpts(value(1, 3).as_bytes(), value(2, 4).as_bytes());
            assert_ne!(new.contains('4'), new.ends_with(MORE), "{new}");
        }
    }

    #[test]
    fn excerpts_keep_combining_marks_and_tell_a_line_break_from_its_escape() {
        let [old, _] = excerpts(format!("{}a", "नमस्ते ".repeat(20)).as_bytes(), "नमस्ते ".repeat(20).as_bytes());
        assert!(old.ends_with("नमस्ते नमस्ते a"), "{old}");

        let [old, new] = ["\n", "\\n"].map(|end| format!("{}{end}", "x".repeat(100)));
        let [old, new] = excerpts(old.as_bytes(), new.as_bytes());
        assert_ne!(old, new);
    }

    #[test]
    fn keys_are_grouped_as_files_in_directories() {
        let part = |key: &'static str, prefix| &key[..part_end(key.as_bytes(), prefix)];
        assert_eq!(part("app/db/url", 0), "app/");
        assert_eq!(part("/registry/pods/a", 0), "/registry/");
        assert_eq!(part("/registry/pods/a", 10), "/registry/pods/");
        assert_eq!(part("name", 0), "");
        assert_eq!(part("app/name", 4), "app/");
        assert_eq!(part("/", 0), "");
    }
}
