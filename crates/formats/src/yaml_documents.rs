//! Turns a YAML document into JSON. Numbers keep their digits.
//!
//! The JSON is written as the parser's events come. An alias repeats the text of its anchor. The value of a merge key
//! is written like any other and then cut out, and its fields are added when its object ends.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, Span};
use serde_json::value::RawValue;

use super::nested::{Lines, duplicate_name, fields_of};
use super::{ReadError, no_such_document, secrets, yaml};
use bellwether_base::text;

/// The most text that anchors and aliases may copy. Each level of aliases can multiply the size of a file.
const MAX_COPIED_BYTES: usize = 32 << 20;

/// `chosen` counts the documents that are not empty, from 1. Without it, the file must have only one.
pub(crate) fn to_json(text: &str, chosen: Option<usize>) -> Result<(String, Lines), ReadError> {
    let Converter { json, lines, .. } = convert(text, chosen)?;
    Ok((json, lines))
}

/// A sentence for the first value of each kind that may not mean what its author thinks. `is_hidden` says, by a key,
/// whether its value must not be quoted.
pub fn notes(text: &str, chosen: Option<usize>, is_hidden: impl Fn(&str) -> bool) -> Vec<String> {
    let note = |(advice, Doubt { line, key, value })| {
        let shown = if is_hidden(&key) { format!("the value of {:?}", text::truncated(&key)) } else { value };
        format!("line {line}: {shown} {advice}")
    };
    convert(text, chosen)
        .map(|converter| converter.doubts.into_iter().map(note).collect())
        .unwrap_or_default()
}

/// The names that nothing follows, as in `db:`, each with its line. YAML reads their values as null.
pub fn yaml_names_without_value(text: &str) -> Vec<(usize, String)> {
    convert(text, None).map(|converter| converter.names_without_value).unwrap_or_default()
}

fn convert(text: &str, chosen: Option<usize>) -> Result<Converter, ReadError> {
    let mut documents = documents_in(text)?;
    if let (None, Some(second)) = (chosen, documents.get(1)) {
        return Err(ReadError::SeveralDocuments {
            why: format!("line {}: there is a second document", second[0].1.start.line()),
            advice: format!("choose one of the {} with --document", documents.len()),
        });
    }
    let events = match chosen {
        Some(number) if number > documents.len() => {
            return Err(no_such_document(number, documents.len()).into());
        }
        Some(number) => documents.swap_remove(number - 1),
        // A file with nothing but comments has no keys.
        None if documents.is_empty() => {
            return Ok(Converter { json: "{}".to_owned(), ..Converter::default() });
        }
        None => documents.swap_remove(0),
    };

    let mut converter = Converter::default();
    for (event, span) in events {
        let line = span.start.line();
        converter.add(event, line).map_err(|why| format!("line {line}: {why}"))?;
    }
    Ok(converter)
}

/// The events of each document that has a content.
fn documents_in(text: &str) -> Result<Vec<Vec<(Event<'_>, Span)>>, String> {
    let mut documents: Vec<Vec<_>> = Vec::new();
    for event in Parser::new_from_str(text) {
        match event.map_err(|error| {
            let place = error.marker();
            format!("line {}, column {}: {}", place.line(), place.col() + 1, error.info())
        })? {
            (Event::StreamStart | Event::StreamEnd | Event::DocumentEnd | Event::Nothing, _) => {}
            start @ (Event::DocumentStart(_), _) => documents.push(vec![start]),
            event => documents.last_mut().expect("content is in a document").push(event),
        }
    }
    documents.last_mut().into_iter().for_each(|events| end_without_line_feed(text, events));
    documents.retain(|events| match &events[1..] {
        [(Event::Scalar(text, ScalarStyle::Plain, ..), _)] => yaml::plain(text).as_bytes() != b"null",
        content => !content.is_empty(),
    });
    Ok(documents)
}

/// The parser ends a block such as `|` with a line feed even if the file ends without one. Other programs do not.
fn end_without_line_feed(file: &str, events: &mut [(Event<'_>, Span)]) {
    let last_line = file.rsplit(['\n', '\r']).next().unwrap_or_default().trim_start();
    let mut content =
        events.iter_mut().rev().filter(|(it, _)| !matches!(it, Event::MappingEnd | Event::SequenceEnd));
    if let Some((Event::Scalar(text, ScalarStyle::Literal | ScalarStyle::Folded, ..), _)) = content.next()
        && !last_line.is_empty()
        && text.strip_suffix('\n').is_some_and(|rest| rest.ends_with(last_line))
    {
        text.to_mut().pop();
    }
}

/// An array or object that has not been closed yet.
#[derive(Default)]
struct OpenCollection {
    is_object: bool,
    /// Its offset in the JSON.
    start: usize,
    /// 0 if it has none.
    anchor: usize,
    /// The parts so far. In an object, names and values count.
    parts: usize,
    /// The names so far, each with its line.
    names: BTreeMap<String, usize>,
    /// The last of them.
    name: String,
    /// Whether the next value is that of a merge key.
    is_merging: bool,
    /// The objects whose fields it inherits, as JSON. An earlier one wins.
    merged: Vec<Box<RawValue>>,
}

/// A value that other programs read in another way.
struct Doubt {
    line: usize,
    key: String,
    value: String,
}

#[derive(Default)]
struct Converter {
    json: String,
    lines: Lines,
    open: Vec<OpenCollection>,
    anchors: BTreeMap<usize, String>,
    copied_bytes: usize,
    /// The first value that needs each advice.
    doubts: BTreeMap<&'static str, Doubt>,
    names_without_value: Vec<(usize, String)>,
}

impl Converter {
    fn add(&mut self, event: Event<'_>, line: usize) -> Result<(), String> {
        let is_name = self.open.last().is_some_and(|it| it.is_object && it.parts % 2 == 0 && !it.is_merging);
        match event {
            Event::SequenceEnd | Event::MappingEnd => self.close(),
            Event::DocumentStart(_) => Ok(()),
            event if is_name => self.add_name(event, line),
            Event::Scalar(text, style, anchor, tag) => {
                let is_bare = style == ScalarStyle::Plain && tag.is_none();
                if let Some(advice) =
                    yaml::ambiguity(&text).filter(|it| is_bare && !self.doubts.contains_key(it))
                {
                    let value = text::truncated(&text).into_owned();
                    self.doubts.insert(advice, Doubt { line, key: self.key(), value });
                }
                if let Some(object) = self.open.last().filter(|it| it.is_object && !it.is_merging)
                    && is_bare
                    && text.is_empty()
                {
                    self.names_without_value.push((object.names[&object.name], object.name.clone()));
                }

                let value = yaml::scalar(&text, style, tag.as_deref()).map_err(|why| {
                    // An unquoted password that begins with `!` is read as a tag.
                    let may_be_secret = text.is_empty() || secrets::is_secret_name(&self.key());
                    if may_be_secret { why.discreet } else { why.quoting }
                })?;
                let start = self.write(&value.to_json().0, line);
                self.complete(start, anchor)
            }
            Event::Alias(anchor) => {
                let text = self.alias(anchor)?;
                let start = self.write(&text, line);
                self.complete(start, 0)
            }
            Event::SequenceStart(anchor, tag) => {
                let start = self.write(&yaml::collection("[", "seq", tag.as_deref())?, line);
                self.open.push(OpenCollection { start, anchor, ..OpenCollection::default() });
                Ok(())
            }
            Event::MappingStart(anchor, tag) => {
                let start = self.write(&yaml::collection("{", "map", tag.as_deref())?, line);
                self.open.push(OpenCollection {
                    is_object: true,
                    start,
                    anchor,
                    ..OpenCollection::default()
                });
                Ok(())
            }
            other => unreachable!("{other:?} is not in a document"),
        }
    }

    fn add_name(&mut self, event: Event<'_>, line: usize) -> Result<(), String> {
        let (name, anchor) = match event {
            // It looks like indentation, but would move the field out of its section.
            Event::Scalar(name, ScalarStyle::Plain, ..) if name.starts_with('\u{a0}') => {
                return Err("there is a no-break space; replace it with a space".to_owned());
            }
            Event::Scalar(name, ScalarStyle::Plain, ..) if name == "<<" => {
                self.innermost().is_merging = true;
                return Ok(());
            }
            Event::Scalar(name, style, anchor, tag) => {
                yaml::scalar(&name, style, tag.as_deref()).map_err(|why| why.quoting)?;
                (name.into_owned(), anchor)
            }
            Event::Alias(anchor) => match self.alias(anchor)? {
                json if json.starts_with(['{', '[']) => return Err("a name must be text".to_owned()),
                json => (serde_json::from_str(&json).unwrap_or(json), 0),
            },
            _ => return Err("a name must be text".to_owned()),
        };
        if let Some(first) = self.innermost().names.insert(name.clone(), line) {
            return Err(duplicate_name(&name, first));
        }
        let start = self.write(&serde_json::Value::from(name.as_str()).to_string(), line);
        self.innermost().name = name;
        self.complete(start, anchor)
    }

    /// The names that lead to the next value.
    fn key(&self) -> String {
        Vec::from_iter(self.open.iter().filter(|it| it.is_object).map(|it| it.name.as_str())).join("/")
    }

    fn innermost(&mut self) -> &mut OpenCollection {
        self.open.last_mut().expect("a name is in an object")
    }

    /// Writes the beginning of a part after its separator, and returns its offset.
    fn write(&mut self, text: &str, line: usize) -> usize {
        if let Some(open) = self.open.last_mut().filter(|open| !open.is_merging) {
            self.json.push_str(match open.parts {
                0 => "",
                parts if open.is_object && parts % 2 == 1 => ":",
                _ => ",",
            });
            open.parts += 1;
        }
        let start = self.json.len();
        self.lines.0.push((start, line));
        self.json.push_str(text);
        start
    }

    fn close(&mut self) -> Result<(), String> {
        let mut open = self.open.pop().expect("the parser pairs its events");
        for (name, value) in open.merged.iter().flat_map(|object| fields_of(object)) {
            let text: String = serde_json::from_str(name).expect("this module has written it");
            if open.names.insert(text, 0).is_none() {
                let comma = if open.names.len() > 1 { "," } else { "" };
                self.json.push_str(&format!("{comma}{name}:{value}"));
            }
        }
        self.json.push(if open.is_object { '}' } else { ']' });
        self.complete(open.start, open.anchor)
    }

    /// Handles the part from `start` to the end of the JSON, now that it is whole.
    fn complete(&mut self, start: usize, anchor: usize) -> Result<(), String> {
        if anchor != 0 {
            self.count_copy(self.json.len() - start)?;
            self.anchors.insert(anchor, self.json[start..].to_owned());
        }
        if !self.open.last().is_some_and(|open| open.is_merging) {
            return Ok(());
        }

        self.count_copy(self.json.len() - start)?;
        let value = self.json.split_off(start);
        self.lines.0.truncate(self.lines.0.partition_point(|(offset, _)| *offset < start));
        let objects: Vec<Box<RawValue>> = serde_json::from_str(&value)
            .unwrap_or_else(|_| vec![RawValue::from_string(value).expect("this module has written it")]);
        if !objects.iter().all(|object| object.get().starts_with('{')) {
            return Err("<< takes an object such as *defaults, or a list of them".to_owned());
        }
        let open = self.innermost();
        // Of two merge keys, other programs let the later one win.
        open.merged.splice(..0, objects);
        open.is_merging = false;
        Ok(())
    }

    fn alias(&mut self, anchor: usize) -> Result<String, String> {
        let text = self
            .anchors
            .get(&anchor)
            .ok_or("an alias is inside its own anchor, or in another document")?
            .clone();
        self.count_copy(text.len())?;
        Ok(text)
    }

    fn count_copy(&mut self, bytes: usize) -> Result<(), String> {
        self.copied_bytes += bytes;
        if self.copied_bytes > MAX_COPIED_BYTES {
            return Err(format!("the aliases repeat more than {} MiB", MAX_COPIED_BYTES >> 20));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    fn to_json(text: &str, chosen: Option<usize>) -> Result<String, String> {
        super::to_json(text, chosen).map(|(json, _)| json).map_err(|error| error.to_string())
    }

    #[test]
    fn aliases_and_merge_keys_are_expanded() {
        for (yaml, json) in [
            ("a: &x [1]\nb: *x", r#"{"a":[1],"b":[1]}"#),
            ("a: &x {p: 1, q: 2}\nb: {<<: *x, q: 3}", r#"{"a":{"p":1,"q":2},"b":{"q":3,"p":1}}"#),
            ("b: {q: 3, <<: [{q: 4, r: 5}, {r: 6, s: 7}]}", r#"{"b":{"q":3,"r":5,"s":7}}"#),
            ("<<: &x {<<: {p: 1}}\nb: *x", r#"{"b":{"p":1},"p":1}"#),
            ("a: &x k\n*x : 1", r#"{"a":"k","k":1}"#),
            ("<<: {p: 1}\n<<: {p: 2}", r#"{"p":2}"#),
            ("\"<<\": 1", r#"{"<<":1}"#),
        ] {
            assert_eq!(to_json(yaml, None).as_deref(), Ok(json), "{yaml}");
        }
        for bad in ["<<: 1", "<<: [[]]", "a: &x [*x]", "a: &x {}\n*x : 1"] {
            assert!(to_json(bad, None).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_block_ends_as_the_file_does() {
        for (yaml, json) in [
            ("a: |\n  b", "b"),
            ("a: |\n  b\n", "b\\n"),
            ("a: |\n  b\n# c", "b\\n"),
            ("a: >\n  b\n  c", "b c"),
        ] {
            assert_eq!(to_json(yaml, None), Ok(format!("{{\"a\":\"{json}\"}}")));
        }
    }

    #[test]
    fn values_that_programs_read_in_another_way_get_a_note() {
        let notes = super::notes("on: [3.10, 3.20]\nb: no\nc: 0644\n", None, |_| false).join("\n");
        assert!(
            ["line 1: 3.10", "line 2: no", "line 3: 0644"].iter().all(|it| notes.contains(it)),
            "{notes}"
        );
        assert!(!notes.contains("3.20"), "{notes}");
        assert_eq!(
            super::notes("on: ['3.10', 1.0, 'no', !!str 0644, 0, 0.5, 089]", None, |_| false),
            [""; 0]
        );
    }

    #[test]
    fn notes_and_errors_quote_no_secret() {
        let notes = super::notes("a: {pin: [0644]}\nb: no", None, |key| key == "a/pin").join("\n");
        assert!(
            notes.contains("line 2: no") && notes.contains("a/pin") && !notes.contains("0644"),
            "{notes}"
        );

        for yaml in
            ["db: !hunter2", "password: !hunter2 b", "secrets: {a: !!int hunter2}", "a: !vault |\n  hunter2"]
        {
            let why = to_json(yaml, None).expect_err(yaml);
            assert!(why.starts_with("line ") && !why.contains("hunter2"), "{why}");
        }
    }

    #[test]
    fn aliases_that_multiply_are_refused() {
        let level = |n: u32| format!("k{n}: &k{n} [{}]\n", vec![format!("*k{}", n - 1); 9].join(","));
        let bomb = "k0: &k0 lol\n".to_owned() + &(1..30).map(level).collect::<String>();
        assert!(to_json(&bomb, None).expect_err("too large").contains("32 MiB"));
    }

    #[test]
    fn empty_documents_do_not_count() {
        assert_eq!(to_json("---\n# nothing\n---\na: 1\n---\n", None).as_deref(), Ok(r#"{"a":1}"#));
        let two = "a: !secret x\n---\n---\nb: 2\n";
        assert_eq!(to_json(two, Some(2)).as_deref(), Ok(r#"{"b":2}"#));
        assert!(to_json(two, None).expect_err("ambiguous").contains("one of the 2 with --document"));
        assert!(to_json(two, Some(3)).expect_err("missing").contains("has 2"));
    }
}
