//! Reads TOML as the JSON object with the same tables and values.
//!
//! JSON has no dates and no `inf`, so these become strings, as they are written.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::nested::Lines;
use super::unquoted;

/// The JSON, and the line of the file for each name in it. An error names the line.
pub(crate) fn to_json(text: &str) -> Result<(String, Lines), String> {
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let mut json = Json { line_ends, text: String::new(), lines: Lines::default() };
    let table = DeTable::parse(text).map_err(|error| {
        format!("line {}: {}", json.line_at(error.span().map_or(0, |span| span.start)), error.message())
    })?;
    json.add_table(table.get_ref())?;
    Ok((json.text, json.lines))
}

struct Json {
    /// The offsets of the line feeds in the TOML.
    line_ends: Vec<usize>,
    text: String,
    lines: Lines,
}

impl Json {
    fn line_at(&self, offset: usize) -> usize {
        1 + self.line_ends.partition_point(|end| *end < offset)
    }

    /// The parser limits the depth, and with it this recursion.
    fn add_table(&mut self, table: &DeTable<'_>) -> Result<(), String> {
        self.text.push('{');
        for (index, (name, value)) in table.iter().enumerate() {
            self.text.push_str(if index > 0 { "," } else { "" });
            self.lines.0.push((self.text.len(), self.line_at(name.span().start)));
            self.add_string(name.get_ref());
            self.text.push(':');
            self.add_value(value)?;
        }
        self.text.push('}');
        Ok(())
    }

    fn add_value(&mut self, value: &Spanned<DeValue<'_>>) -> Result<(), String> {
        match value.get_ref() {
            DeValue::String(text) => self.add_string(text),
            DeValue::Datetime(time) => self.add_string(&time.to_string()),
            DeValue::Boolean(flag) => self.text.push_str(&flag.to_string()),
            DeValue::Integer(integer) => {
                let number = i128::from_str_radix(integer.as_str(), integer.radix());
                let too_large =
                    |_| format!("line {}: the number is too large", self.line_at(value.span().start));
                let number = number.map_err(too_large)?;
                self.text.push_str(&number.to_string());
            }
            // The digits stay as they are written.
            DeValue::Float(float) => {
                self.text.push_str(&unquoted(float.as_str().trim_start_matches('+')).to_json().0)
            }
            DeValue::Table(table) => self.add_table(table)?,
            DeValue::Array(items) => {
                self.text.push('[');
                for (index, item) in items.iter().enumerate() {
                    self.text.push_str(if index > 0 { "," } else { "" });
                    self.add_value(item)?;
                }
                self.text.push(']');
            }
        }
        Ok(())
    }

    fn add_string(&mut self, text: &str) {
        self.text.push_str(&serde_json::Value::from(text).to_string());
    }
}

#[cfg(test)]
mod tests {
    use crate::{FileFormat, Objects, read};

    #[test]
    fn tables_become_keys_and_numbers_keep_their_digits() {
        let text = "a = 0xff\r\nb.c = +1_0.50\n\n[d]\n'e f' = 'x\\y'\ng = [1, {h = true}]\ni = 1979-05-27\nj = -inf\n[k]\n";
        let entries = read(FileFormat::Toml, text, Objects::Split).expect("valid");
        let found: Vec<_> =
            entries.iter().map(|it| (&*it.key, it.value.to_json().0.into_owned(), it.line)).collect();
        let expected = [
            ("a", "255", 1),
            ("b/c", "10.50", 2),
            ("d/e f", r#""x\\y""#, 5),
            ("d/g", r#"[1,{"h":true}]"#, 6),
            ("d/i", r#""1979-05-27""#, 7),
            ("d/j", r#""-inf""#, 8),
            ("k", "{}", 9),
        ];
        assert_eq!(found, expected.map(|(key, json, line)| (key, json.to_owned(), Some(line))));
    }

    #[test]
    fn an_error_names_the_line() {
        let deep = format!("a = 1\nb = {}", "[".repeat(100_000));
        for text in
            ["a = 1\nb = x", "a = 1\na = 2", "a = 1\nb = 9999999999999999999999999999999999999999", &deep]
        {
            let why = read(FileFormat::Toml, text, Objects::Split).expect_err("invalid").to_string();
            assert!(why.starts_with("line 2: "), "{why}");
        }
    }
}
