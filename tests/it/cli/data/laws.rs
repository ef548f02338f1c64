//! The laws of export and import: an unedited export changes nothing, an edit changes exactly its key, and a second
//! import changes nothing.

use std::collections::BTreeMap;

use bellwether_client::{KeyRange, ReadOptions, Value, WriteOptions};
use bellwether_testkit::Rng;

use crate::cli::conventions::user::User;
use crate::support::client;

const STORES: usize = 3;
const FORMATS: [&str; 6] = ["json", "jsonl", "yaml", "env", "docker-env", "properties"];
const NAMES: [&str; 14] =
    ["db/host", "db/pool/max", "PORT", "", "/b", "c/", "d//e", "f.g", "h i", "é=", "#j", "1", "true", "k/<<"];
/// An edit replaces a value with another of its kind.
const KINDS: [&[&[u8]]; 7] = [
    &[br#"{"host":"192.0.2.1"}"#, br#"{"a/b":1.10,"a":{"b":null}}"#, br#"{"<<":{"":"it's"}}"#],
    &[b"[]", b"[1.0,{\"a\":[]}]", b"[\"#\"]"],
    &[b"latest", b"", b" a ", b"007", b"Host(`a`) && '$b'", b"{\\", b"yes"],
    &[b"1.20", b"-0", b"1e400", b"12345678901234567890123"],
    &[b"5", b"0.5", b"true", b"null"],
    &[b"\"shop\"", b"\"\"", b"\"1.20\"", b"\"{}\"", b"\"a\\nb\""],
    &[b"\xff\0", b"\xfe"],
];

/// The values and revisions below a prefix.
async fn stored(user: &User, prefix: &str) -> BTreeMap<String, (Vec<u8>, u64)> {
    let listing = client(&user.node).list(&KeyRange::prefix(prefix), &ReadOptions::default()).await;
    let entries = listing.expect("read").entries.into_iter();
    entries
        .map(|it| {
            (
                it.key.as_str().expect("text")[prefix.len()..].to_owned(),
                (it.value.as_bytes().to_vec(), it.revision),
            )
        })
        .collect()
}

async fn put(user: &User, key: String, value: &[u8]) {
    client(&user.node)
        .put(&key, Value::bytes(value.to_vec()), &WriteOptions::default())
        .await
        .expect("written");
}

/// Runs the import twice, and returns the keys that the first run has written. Neither may remove one.
async fn changes_of(user: &User, prefix: &str, import: &str) -> BTreeMap<String, Vec<u8>> {
    let before = stored(user, prefix).await;
    user.run_ok(import).await;
    let after = stored(user, prefix).await;
    user.run_ok(import).await;

    assert_eq!(stored(user, prefix).await, after, "the second {import}");
    assert!(before.keys().all(|name| after.contains_key(name)), "{import}: {before:?} became {after:?}");
    after
        .into_iter()
        .filter(|(name, now)| before.get(name) != Some(now))
        .map(|(name, now)| (name, now.0))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_export_changes_exactly_the_edited_key() {
    let seed = std::env::var("TEST_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    println!("TEST_SEED={seed}");
    let (user, mut rng) = (User::new().await, Rng::new(seed));
    let mut exported = 0;
    for (number, format) in FORMATS.repeat(STORES).into_iter().enumerate() {
        // Most formats refuse a store with bytes.
        let kinds = KINDS.len() - usize::from(format != "jsonl" && number >= FORMATS.len());
        let prefix = &format!("{number}/");
        let keys = [(); 6].map(|()| (NAMES[rng.below(NAMES.len())], KINDS[rng.below(kinds)], rng.below(100)));
        for (name, kind, at) in keys {
            put(&user, format!("{prefix}{name}"), kind[at % kind.len()]).await;
        }

        // The edited file is the export of the store before its last write.
        let (name, kind, at) = keys[5];
        let export = |file| format!("bellwether export {prefix} --output {format} --file {file}");
        let edited = user.run(&export("edited")).await;
        put(&user, format!("{prefix}{name}"), kind[(at + 1) % kind.len()]).await;
        if edited.code != Some(0) || user.run(&export("unedited")).await.code != Some(0) {
            continue;
        }
        exported += 1;

        let import = |file| format!("bellwether import {file} --into {prefix} --format {format} --delete");
        let edit = BTreeMap::from([(name.to_owned(), kind[at % kind.len()].to_vec())]);
        // A format without types has no line for `null`, so an export cannot stand for that edit.
        if edit[name] == b"null" && !["json", "jsonl", "yaml"].contains(&format) {
            assert_eq!(changes_of(&user, prefix, &import("unedited")).await, BTreeMap::new());
            continue;
        }
        for (file, changes) in [("unedited", BTreeMap::new()), ("edited", edit)] {
            assert_eq!(
                changes_of(&user, prefix, &import(file)).await,
                changes,
                "{format}: {}",
                user.read(file)
            );
        }
        changes_of(&user, prefix, &(import("edited") + " --raw")).await;
    }
    assert!(exported > STORES * FORMATS.len() / 2, "only {exported} stores were exported");
}

/// The console's tests read the same examples.
#[tokio::test(flavor = "multi_thread")]
async fn the_examples_of_imports_hold() {
    let user = User::new().await;
    for (number, line) in include_str!("imports.jsonl").lines().enumerate() {
        let example: serde_json::Value = serde_json::from_str(line).expect("JSON");
        let keys = |field: &str| {
            serde_json::from_value::<BTreeMap<String, String>>(example[field].clone()).expect("keys")
        };
        let (prefix, file) = (&format!("{number}/"), example["file"].as_str().unwrap_or("keys.json"));
        for (name, value) in keys("stored") {
            put(&user, format!("{prefix}{name}"), value.as_bytes()).await;
        }
        let text = example["text"].as_str().expect("text");
        let bytes: Vec<u8> = match example["encoding"].as_str() {
            Some("latin-1") => text.chars().map(|it| u8::try_from(it).expect("a byte")).collect(),
            Some(_) => format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
            None => text.into(),
        };
        user.write(file, bytes);

        let import = format!("bellwether import {file} --into {prefix}");
        if let Some(refusal) = example["refusal"].as_str() {
            let (before, ran) = (stored(&user, prefix).await, user.run(&import).await);
            assert!(ran.code == Some(2) && ran.stderr.contains(refusal), "{line}: {ran:?}");
            assert_eq!(stored(&user, prefix).await, before);
        } else {
            // A listing leaves out the white space around JSON.
            let changes = keys("changes").into_iter().map(|(name, value)| (name, value.trim().into()));
            assert_eq!(changes_of(&user, prefix, &import).await, changes.collect(), "{line}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_format_that_cannot_keep_a_law_says_so() {
    let user = User::new().await;
    user.put("app/a-b", "1").await;
    user.put("app/a/b", "2").await;
    user.put("app/shop", r#"{"host":1}"#).await;
    let before = stored(&user, "app/").await;
    for (file, text, command, code, said) in [
        ("app.toml", "a = 1\n", "export app/ --file", 2, "cannot write TOML"),
        ("app.env", "C=1\nA_B=3\n", "import --into app/", 2, "both keys exist"),
        ("app.yaml", "a-b: '1'\n", "import --into app/", 0, "only gains quotes"),
        ("app.yaml", "shop: {port: 1}", "import --dry-run --into app/", 0, "without the field \"host\""),
        ("app.yaml", "{shop: {host: 1}, blog: {host: 2}}", "import --dry-run --into app/", 0, "a new object"),
    ] {
        user.write(file, text);
        let ran = user.run(&format!("bellwether {command} {file}")).await;
        assert!(ran.code == Some(code) && ran.stderr.contains(said), "{ran:?}");
        assert_eq!((&*user.read(file), &stored(&user, "app/").await), (text, &before));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_names_what_it_destroys() {
    let user = User::new().await;
    user.put("app/db/host", "1").await;
    user.put("app/shop", r#"{"host":1,"pool":{"idle":1e400,"max":2},"tls":{"ca":1}}"#).await;
    for (file, text, said) in [
        ("a.env", "DB_HOST=2", r#"DB_HOST replaces the value of "app/db/host""#),
        ("a.yaml", "shop: {pool: {max: 9}, tls: null}", r#"fields "host", "pool.idle", "tls.ca""#),
    ] {
        user.write(file, text);
        for (flag, destroys) in [("--dry-run", true), ("", true), ("", false)] {
            let ran = user.run_ok(&format!("bellwether import {file} --into app/ {flag}")).await;
            assert_eq!(ran.stderr.contains(said), destroys, "{ran:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_format_without_leases_deletes_no_key_that_has_one() {
    let user = User::new().await;
    user.put("app/port", "1").await;
    for format in FORMATS {
        let script = format!(
            "set -e; bellwether put app/live 1 --ttl 10m; bellwether export app/ --skip-leased --output {format} > keys
            bellwether put app/extra 1; bellwether import keys --format {format} --into app/ --delete"
        );
        let ran = user.run_ok(&script).await;
        let kept: &[&str] = if format == "jsonl" { &["port"] } else { &["live", "port"] };
        assert_eq!(Vec::from_iter(stored(&user, "app/").await.into_keys()), kept, "{format}");
        assert_eq!(ran.stderr.contains("keeps 1 key with a lease"), format != "jsonl", "{ran:?}");
    }
}
