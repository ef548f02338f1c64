//! `.env` files, as shells, containers and many libraries read them.
//!
//! A name has only capital letters, digits and `_`, so the key `db/host` becomes `DB_HOST`. An import finds the key
//! again only if it exists. Quotes distinguish the string `'5'` from the number `5`.

use std::collections::BTreeMap;

use bellwether_client::Value;

use super::{Entry, Problem, typed, unquoted};

/// Characters that need no quotes in any shell.
const PLAIN: &str = "_-./:@%+,=";
/// Characters that mean something between double quotes.
const ESCAPED: &str = "\\\"$`";

/// The names in a file, each with its key.
#[derive(Default)]
pub struct Names(BTreeMap<String, String>);

impl Names {
    /// The line for a key. `text` is a string without its quotes, or other JSON.
    pub fn line(&mut self, key: &str, text: &str, is_string: bool) -> Result<String, Problem> {
        Ok(format!("{}={}\n", self.add(name_of(key), key, text)?, quoted(text, is_string)))
    }

    /// Returns the name, if the variable for a key with this value can have it.
    pub fn add(&mut self, name: String, key: &str, text: &str) -> Result<String, Problem> {
        if text.contains('\0') {
            return Err(Problem::error(format!(
                "the value of {key:?} has a zero byte, which {name} cannot have"
            )));
        }
        if let Some(other) = self.0.insert(name.clone(), key.to_owned()) {
            let failure = Problem::error(format!("the keys {other:?} and {key:?} would both become {name}"));
            return Err(failure.hint("use another format, or export fewer keys"));
        }
        Ok(name)
    }
}

/// The name of the variable for a key.
pub fn name_of(key: &str) -> String {
    variable_name_with_case(key).to_ascii_uppercase()
}

/// As [`name_of`], but small letters stay.
pub fn variable_name_with_case(key: &str) -> String {
    let fit = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    let name: String = key.chars().map(fit).collect();
    if name.starts_with(|first: char| !first.is_ascii_digit()) { name } else { format!("_{name}") }
}

fn quoted(text: &str, is_string: bool) -> String {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || PLAIN.contains(c));
    let looks_like_json = is_string && unquoted(text) != Value::string(text);
    if is_plain && !looks_like_json {
        return text.to_owned();
    }
    if !text.contains('\'') {
        return format!("'{text}'");
    }
    let escape = |c: char| if ESCAPED.contains(c) { format!("\\{c}") } else { c.to_string() };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

pub(crate) fn read(text: &str) -> Result<Vec<Entry>, String> {
    let (mut entries, mut rest, mut line) = (Vec::new(), text, 1);
    while !rest.is_empty() {
        let (statement, mut after) = next_line(rest);
        let statement = statement.trim();
        if !statement.is_empty() && !statement.starts_with('#') {
            let (name, value) = rest.split_once('=').unwrap_or_default();
            let name = name.trim().trim_start_matches("export ").trim();
            if name.is_empty() || name.contains(char::is_whitespace) {
                return Err(format!("line {line}: expected NAME=value"));
            }
            let value = read_value(value).map_err(|why| format!("line {line}: {why}"))?;
            entries.push(Entry::new(name.to_owned(), value.0, line));
            after = value.1;
        }
        line += rest[..rest.len() - after.len()].matches('\n').count();
        rest = after;
    }
    Ok(entries)
}

/// The first line of a string, and the remaining lines.
fn next_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// The value at the beginning of a string, and the lines after it.
fn read_value(text: &str) -> Result<(Value, &str), &'static str> {
    let start = text.trim_start_matches([' ', '\t']);
    let Some(quote @ ('"' | '\'')) = start.chars().next() else {
        let (line, after) = next_line(text);
        let value = line.split(" #").flat_map(|value| value.split("\t#")).next().unwrap_or_default();
        return Ok((typed(value.trim()), after));
    };
    let (value, after) = read_quoted(&start[1..], quote).ok_or("the quote has no end")?;
    let (tail, after) = next_line(after);
    let is_comment = tail.trim().is_empty() || tail.trim().starts_with('#');
    if is_comment { Ok((Value::string(&value), after)) } else { Err("text after the quote") }
}

/// The text up to the quote, and the text after it. Only double quotes have escapes.
fn read_quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let (mut value, mut chars) = (String::new(), text.chars());
    loop {
        match chars.next()? {
            c if c == quote => return Some((value, chars.as_str())),
            '\\' if quote == '"' => match chars.next()? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                c if ESCAPED.contains(c) => value.push(c),
                c => value.extend(['\\', c]),
            },
            c => value.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_people_write_them() {
        let text = "# comment\r\n\r\nexport A=1 # one\r\nEMPTY=\r\nNOTHING= # yes\nB = 'it #1'  # x\n\
                    C=\"a\\n\\\"b\\\"\nc\\d\"\nURL=http://a/?b=c#d\nZIP=01234\t# tab\nT=true";
        let entries = read(text).expect("valid");
        let found: Vec<_> = entries
            .iter()
            .map(|entry| (entry.key.as_str(), String::from_utf8_lossy(entry.value.as_bytes()), entry.line))
            .map(|(key, value, line)| (key, value.into_owned(), line.expect("a line")))
            .collect();
        let expected = [
            ("A", "1", 3),
            ("EMPTY", "\"\"", 4),
            ("NOTHING", "\"\"", 5),
            ("B", "\"it #1\"", 6),
            ("C", "\"a\\n\\\"b\\\"\\nc\\\\d\"", 7),
            ("URL", "\"http://a/?b=c#d\"", 9),
            ("ZIP", "\"01234\"", 10),
            ("T", "true", 11),
        ];
        assert_eq!(found, expected.map(|(key, value, line)| (key, value.to_owned(), line)));
        for bad in ["A", "A B=1", "=1", "A='x", "A='x'y"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn values_have_quotes_where_a_shell_needs_them() {
        for (text, is_string, written) in [
            ("5", false, "5"),
            ("5", true, "'5'"),
            ("a b", true, "'a b'"),
            ("it's $5", true, "\"it's \\$5\""),
            ("", true, ""),
            ("[1]", false, "'[1]'"),
        ] {
            assert_eq!(quoted(text, is_string), written);
        }
        assert_eq!([name_of("db/max-size"), name_of("1st"), name_of("")], ["DB_MAX_SIZE", "_1ST", "_"]);
    }
}
