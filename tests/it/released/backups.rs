//! The backups of released versions: the present program reads each key and each old version without a server.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use super::{path, read};
use crate::support::{bellwether, run_ok, unpack_into};

/// The first version could not save a backup.
const COMMITS: [&str; 10] = [
    "5cafb0b", "c134f28", "d3958dc", "bf4510d7", "a2804260", "084428dc", "7207e981", "5898cd97", "6465bce4",
    "264b1d2e",
];
/// The keys `bulk/N`, which are too large for the recorded replies.
const BULK_KEYS: usize = 4;

fn decoded(field: &Value) -> Vec<u8> {
    BASE64_STANDARD.decode(field.as_str().unwrap_or_default()).expect("base64")
}

#[test]
fn backups_of_released_versions_can_be_read() {
    for commit in COMMITS {
        let file = path(&format!("{commit}.backup.db.zst")).display().to_string();
        assert!(run_ok(&["snapshot", "status", &file]).contains("complete"), "{commit}");
        expect_keys(commit, &file);
    }
}

#[test]
fn continuous_and_scheduled_backups_of_a_released_version_can_be_read() {
    let root = tempfile::tempdir().expect("a directory");
    unpack_into(&path("a2804260.archive.tar.gz"), root.path());
    for name in ["follow", "every"] {
        let dir = root.path().join(name).display().to_string();
        assert!(run_ok(&["snapshot", "status", &dir]).contains("all files are intact"), "{name}");
        expect_keys("a2804260", &dir);
    }
}

fn expect_keys(commit: &str, file: &str) {
    for range in read::<Vec<Value>>(&format!("{commit}.backup.json")) {
        let revision = range["body"]["revision"].as_str().expect("a revision");
        let at = ["--from", file, "--at", revision];
        let at = if revision == "0" { &at[..2] } else { &at[..] };
        let keys = range["reply"]["kvs"].as_array().expect("keys");

        let count = run_ok(&[&["ls", "--all", "--count"], at].concat());
        assert_eq!(count.trim(), (keys.len() + BULK_KEYS).to_string(), "{commit} at {revision}");
        for entry in keys {
            let Ok(key) = String::from_utf8(decoded(&entry["key"])) else { continue };
            let found = bellwether(&[&["get", &key, "--output=raw"], at].concat());
            // `--output raw` prints a string without its quotes.
            let stored = decoded(&entry["value"]);
            let expected = serde_json::from_slice::<String>(&stored).map_or(stored, String::into_bytes);
            assert_eq!(found.stdout, expected, "{commit}: {key} at {revision}: {found:?}");
        }
    }
}
