//! Arbitrary files in each format of `import`.

use super::*;

/// What people write, but no export does.
const BY_HAND: &[(FileFormat, &str)] = &[
    (
        FileFormat::Yaml,
        "%YAML 1.2\n---\na: &x {b: [1, 0x1f, ~, .inf]} # note\nc:\n  <<: *x\n  d: |-\n    e\n",
    ),
    (FileFormat::Yaml, "? a\n: !!str 010\nb: >\n  c\nd:\n- 'e''f'\n- no\n---\n---\ng: !!binary YQ==\n"),
    (
        FileFormat::Toml,
        "a.b = 1_000\n[c]\nd = 1979-05-27T07:32:00Z\n'e' = '''\nf'''\n[[g]]\nh = {i = [1e3, 0o7]}\n",
    ),
    (FileFormat::Yaml, "a: &x b\n*x : [*x]\n"),
    (FileFormat::Env, "# note\r\nexport A=\"b\\n$c\" # d\r\nE='f\r\ng'\r\nH=\r\n"),
    (FileFormat::Properties, "! note\na\\ b : c\\\n  d\\u00e9\\ud83d\\ude00\n#---\ne[0]=1\n"),
    (FileFormat::Jsonl, "{\"key\":\"a\",\"value\":\"/w==\",\"encoding\":\"base64\",\"lease\":\"7\"}\n"),
    (
        FileFormat::Json,
        r#"{"header":{"cluster_id":1},"kvs":[{"key":"YQ==","create_revision":2,"value":"MQ=="}]}"#,
    ),
    (FileFormat::Json, r#"[{"Key":"a/b","Flags":1,"Value":"IDH/","Session":"s"}]"#),
];

fn exported(format: FileFormat) -> String {
    let keys = [("a/b", "\"c \\\"é\\\"\""), ("a/d", "-1.5"), ("e", "[{\"f.g/h\":null}]"), ("i", "true")];
    let (mut writer, mut text) = (Writer::new(format, false), String::new());
    for (key, json) in keys {
        writer.add(&key.into(), &Value::Json(json.to_owned()), None, &mut text).expect("text");
    }
    writer.end(&mut text);
    text
}

/// An input has the format, the options, and the file.
#[test]
fn an_imported_file_gives_valid_values_or_is_refused() {
    let formats = FileFormat::value_variants();
    let exports = FileFormat::WRITTEN.map(|format| (format, exported(format)));
    let files = BY_HAND.iter().map(|(format, text)| (*format, (*text).to_owned())).chain(exports);
    let samples = Vec::from_iter(files.map(|(format, text)| [&[format as u8, 0], text.as_bytes()].concat()));

    bellwether_fuzz::explore_from(&samples, |input| {
        let [format, options, file @ ..] = input else { return };
        let Ok(text) = decode(file) else { return };
        let text = &*text;
        let (format, options) = (formats[usize::from(*format) % formats.len()], usize::from(*options));
        let objects = [Objects::Split, Objects::KeepNames, Objects::Whole][options % 3];
        let document = Some(options / 3 % 4).filter(|number| *number > 0);

        if format == FileFormat::Yaml {
            drop(notes_on_yaml(text, document, |_| false));
        }
        let read = || {
            read_document(format, text, objects, document, &mut |_| false).map_err(|error| error.to_string())
        };
        for entry in dumps::read(text, drop).unwrap_or_else(read).unwrap_or_default() {
            if let Value::Json(json) = entry.value {
                assert!(serde_json::from_str::<&RawValue>(&json).is_ok(), "{}: {json}", entry.key);
            }
        }
    });
}
