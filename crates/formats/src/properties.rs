//! Java's `.properties` files, as Spring uses them. Names keep their dots, so `server.port=80` is the key
//! `server.port`.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::nested::duplicate_name;
use super::{Entry, ReadError, no_such_document, typed};

const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];

/// The line of a key. It has only ASCII, so that it means the same in both encodings.
pub fn line(key: &str, text: &str) -> String {
    // A file that begins with a brace would be taken for JSON.
    let key = escaped(key, |_, c| " =:#!{".contains(c));
    format!("{key}={}\n", escaped(text, |place, c| place == 0 && c == ' '))
}

fn escaped(text: &str, is_special: impl Fn(usize, char) -> bool) -> String {
    let mut escaped = String::new();
    for (place, c) in text.chars().enumerate() {
        match c {
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            c if c == '\\' || is_special(place, c) => escaped.extend(['\\', c]),
            ' '..='~' => escaped.push(c),
            c => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    // Writing to a string cannot fail.
                    let _ = write!(escaped, "\\u{unit:04x}");
                }
            }
        }
    }
    escaped
}

/// `chosen` counts the documents that are not empty, from 1. Without it, the file must have only one.
pub fn read(text: &str, chosen: Option<usize>) -> Result<Vec<Entry>, ReadError> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = (1..).zip(text.lines().map(|line| line.trim_start_matches(BLANKS)));
    let (mut entries, mut names) = (Vec::new(), BTreeMap::new());
    // The documents so far, and the line of a separator after which no key has come yet.
    let (mut documents, mut separator) = (0, Some(0));
    while let Some((number, line)) = lines.next() {
        let at_line = |why: &str| format!("line {number}: {why}");
        if matches!(line.trim_end(), "#---" | "!---") {
            separator = Some(number);
        }
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }

        let (mut whole, mut part) = (String::new(), line);
        while part.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
            whole.push_str(&part[..part.len() - 1]);
            part = lines.next().map_or("", |(_, line)| line);
        }
        whole.push_str(part);

        if let Some(separator) = separator.take() {
            documents += 1;
            if chosen.is_none() && documents > 1 {
                return Err(ReadError::SeveralDocuments {
                    why: format!("line {separator}: a second document begins"),
                    advice: "choose one with --document".to_owned(),
                });
            }
        }
        if documents != chosen.unwrap_or(1) {
            continue;
        }

        let (name, value) = split(&whole);
        let (key, value) = (unescaped(name).map_err(at_line)?, unescaped(value).map_err(at_line)?);
        if let Some(first) = names.insert(key.clone(), number) {
            return Err(at_line(&duplicate_name(&key, first)).into());
        }
        entries.push(Entry::new(key, typed(&value), number));
    }
    match chosen {
        Some(number) if number > documents => Err(no_such_document(number, documents).into()),
        _ => Ok(entries),
    }
}

/// A name ends at the first `=`, `:` or blank that has no backslash before it.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let ends_name = |c: char| {
        let was_escaped = is_escaped;
        is_escaped = c == '\\' && !was_escaped;
        !was_escaped && (matches!(c, '=' | ':') || BLANKS.contains(&c))
    };
    let (name, rest) = line.split_at(line.find(ends_name).unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (name, rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(BLANKS))
}

fn unescaped(text: &str) -> Result<String, &'static str> {
    // `\u` names a unit of UTF-16, and a character may need two.
    let (mut units, mut chars) = (Vec::new(), text.chars());
    while let Some(c) = chars.next() {
        let plain = match (c == '\\').then(|| chars.next()).flatten() {
            Some('u') => {
                let digits: String = chars.by_ref().take(4).take_while(char::is_ascii_hexdigit).collect();
                let unit = u16::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 4);
                units.push(unit.ok_or("\\u needs four hexadecimal digits; write a backslash as \\\\")?);
                continue;
            }
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('f') => '\u{c}',
            other => other.unwrap_or(c),
        };
        units.extend_from_slice(plain.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).map_err(|_| "a \\u escape has half a character")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_java_reads_it() {
        let text = "# a\\\r\n! b\r\n server.port = 80\r\nurl:http://a/b?c=d#e\rlist a,\\\n   b\nempty\n\
                    a\\ b\\=c=C:\\\\d\\\\\ntext=\\u00e9\\ud83d\\ude00\\n\"q\" \n";
        let entries = read(text, None).expect("valid");
        let pairs: Vec<_> = entries.iter().map(|it| format!("{} {}", it.key, it.value.to_json().0)).collect();
        let expected = [
            "server.port 80",
            r#"url "http://a/b?c=d#e""#,
            r#"list "a,b""#,
            r#"empty """#,
            r#"a b=c "C:\\d\\""#,
            r#"text "é😀\n\"q\" ""#,
        ];
        assert_eq!(pairs, expected);
    }

    #[test]
    fn a_document_can_be_chosen() {
        let keys =
            |chosen| read("#---\na=1\n#---\n#---\nb=2\n#---\n", Some(chosen)).map(|it| it[0].key.clone());
        assert_eq!((keys(1), keys(2)), (Ok("a".to_owned()), Ok("b".to_owned())));
        assert!(keys(3).expect_err("missing").to_string().contains("has 2"));
    }

    #[test]
    fn ambiguous_files_are_refused() {
        for (text, cause) in
            [("a=1\na=2", "twice"), ("a=1\n#---\nb=2", "second document"), ("\na=C:\\users", "four")]
        {
            let why = read(text, None).expect_err(text).to_string();
            assert!(why.starts_with("line 2") && why.contains(cause), "{why}");
        }
    }
}
