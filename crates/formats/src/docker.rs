//! The files of `docker run --env-file`. They look like `.env` files, but a value is the whole rest of its line:
//! quotes, spaces and `#` are a part of it.

use bellwether_client::Value;

use super::env::{Names, name_of};
use super::writer::is_string;
use super::{Entry, Problem, typed};

/// Docker refuses a file with a longer line.
const MAX_LINE_BYTES: usize = 64 * 1024 - 1;

pub(crate) fn line(names: &mut Names, key: &str, value: &Value) -> Result<String, Problem> {
    let text = String::from_utf8_lossy(&value.plain()).into_owned();
    // JSON has line ends only between its parts, where a space means the same.
    let text = if is_string(value) { text } else { text.replace(['\n', '\r'], " ") };
    let line = format!("{}={text}", names.add(name_of(key), key, &text)?);

    let why = match () {
        () if line.contains(['\n', '\r']) => "has a line end",
        () if line.len() > MAX_LINE_BYTES => "is longer than 64 KiB",
        () => return Ok(line + "\n"),
    };
    let failure = Problem::error(format!("the value of {key:?} {why}, which Docker cannot read from a file"));
    Err(failure.hint("use --output env and a shell, or export fewer keys"))
}

pub(crate) fn read(text: &str) -> Result<Vec<Entry>, String> {
    let lines = (1..).zip(text.lines().map(str::trim_start));
    let statements = lines.filter(|(_, text)| !text.is_empty() && !text.starts_with('#'));
    let entry = |(line, text): (usize, &str)| match text.split_once('=') {
        Some((name, value)) if !name.is_empty() && !name.contains(char::is_whitespace) => {
            Ok(Entry::new(name.to_owned(), typed(value), line))
        }
        _ => Err(format!("line {line}: expected NAME=value")),
    };
    statements.map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_the_rest_of_its_line() {
        for text in ["'a'", "it's \"$5\" # x ", " ", "1 "] {
            let line = line(&mut Names::default(), "A", &Value::string(text)).expect("one line");
            assert_eq!(line, format!("A={text}\n"));
            assert_eq!(read(&line).expect("valid")[0].value, Value::string(text));
        }
        for text in ["a\nB=1", "a\r", &"a".repeat(MAX_LINE_BYTES)] {
            assert!(line(&mut Names::default(), "A", &Value::string(text)).is_err());
        }
    }
}
