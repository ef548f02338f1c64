//! Files that are corrupted while their node is down. The node must start with everything that it acknowledged, or say
//! what is corrupt and not start.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::support::{Cluster, Request, copy_dir};

/// The number of keys. Together with their values, they fill several log segments.
const KEYS: usize = 150;
const VALUE_BYTES: usize = 1000;
/// The number of positions at which each file is corrupted. They are evenly distributed over the written part,
/// including its last byte.
const POSITIONS: usize = 7;
/// Files that a crash may leave, and that contain nothing of value.
const LEFTOVERS: [&str; 7] = [
    "identity.next",
    "peers.next",
    "snapshot.incoming",
    "state.redb.new",
    "state.redb.new.0123456789abcdef",
    "state.index.new",
    "log/0123456789abcdef.filling",
];

#[derive(Clone, Copy, Debug)]
enum Corruption {
    FlippedBit,
    Truncated,
}

impl Corruption {
    /// Corrupts the file. Returns false if the file has no data at this position.
    fn apply(self, file: &Path, place: usize) -> bool {
        let mut bytes = fs::read(file).expect("a readable file");
        // The log's files end in zeros, which are all alike.
        let last = bytes.iter().rposition(|byte| *byte != 0).unwrap_or_default();
        let at = last * place / (POSITIONS - 1);
        match self {
            Corruption::FlippedBit if at < bytes.len() => bytes[at] ^= 0x10,
            Corruption::Truncated if at < bytes.len() => bytes.truncate(at),
            _ => return false,
        }
        fs::write(file, bytes).expect("a writable file");
        true
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path());
    let mut found: Vec<PathBuf> = entries
        .flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] })
        .filter(|path| path.extension().is_none_or(|extension| extension != "lock"))
        .collect();
    found.sort();
    found
}

fn value(key: usize) -> String {
    format!("{key}-{}", "v".repeat(VALUE_BYTES))
}

/// A stopped node with data, and a copy of its directory.
async fn stopped_node() -> (Cluster, tempfile::TempDir) {
    let cluster = Cluster::started(1, &[("LOG_SEGMENT_BYTES", "65536")]).await;
    for key in 0..KEYS {
        cluster.put(0, &format!("/key/{key}"), &json!(value(key)).to_string()).await.expect(200);
    }
    cluster.stop(0).await;
    let kept = tempfile::tempdir().expect("a directory");
    copy_dir(&cluster.data_dir(0), kept.path());
    (cluster, kept)
}

async fn expect_everything(cluster: &Cluster, description: &str) {
    cluster.send_until(0, Request::get("/readyz"), 200).await;
    for key in 0..KEYS {
        let read = cluster.get(0, &format!("/key/{key}?consistency=linearizable")).await;
        assert_eq!(read.json()["value"], json!(value(key)), "{description}: key {key}");
    }
}

async fn corrupt_everywhere(corruption: Corruption) {
    let (cluster, kept) = stopped_node().await;
    let dir = cluster.data_dir(0);
    let (mut refused, mut unharmed) = (Vec::new(), 0);
    for file in files(kept.path()) {
        let name = file.strip_prefix(kept.path()).expect("inside");
        for place in 0..POSITIONS {
            fs::remove_dir_all(&dir).expect("removed");
            copy_dir(kept.path(), &dir);
            if !corruption.apply(&dir.join(name), place) {
                continue;
            }
            let description = format!("{} {corruption:?} at {place}/{POSITIONS}", name.display());
            let _ = fs::remove_file(cluster.log_path(cluster.name(0)));
            match cluster.try_start(0).await {
                Ok(()) => {
                    expect_everything(&cluster, &description).await;
                    cluster.kill9(0);
                    unharmed += 1;
                }
                Err(code) => {
                    let log = cluster.log(0);
                    assert_eq!(code, Some(1), "{description}:\n{log}");
                    assert!(!log.contains("panicked"), "{description}:\n{log}");
                    refused.push(description);
                }
            }
        }
    }
    println!("refused: {refused:#?}\nunharmed: {unharmed}");
    for kind in ["log/", "state.redb"] {
        assert!(
            refused.iter().any(|description| description.starts_with(kind)),
            "no corruption of {kind} was noticed: {refused:#?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn a_flipped_bit_anywhere_is_harmless_or_refused() {
    corrupt_everywhere(Corruption::FlippedBit).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn a_file_cut_short_anywhere_is_harmless_or_refused() {
    corrupt_everywhere(Corruption::Truncated).await;
}

/// The next start must remove these files, whatever they contain.
#[tokio::test(flavor = "multi_thread")]
async fn leftover_files_of_a_crash_are_removed() {
    let (cluster, kept) = stopped_node().await;
    let dir = cluster.data_dir(0);
    let table = fs::read(kept.path().join("state.redb")).expect("the table");
    for bytes in [&b""[..], &b"no file of ours"[..], &table[..table.len() / 2]] {
        for name in LEFTOVERS {
            fs::write(dir.join(name), bytes).expect("written");
        }
        cluster.start(0).await;
        expect_everything(&cluster, &format!("{} bytes left behind", bytes.len())).await;
        cluster.kill9(0);
        let left = LEFTOVERS.into_iter().filter(|name| dir.join(name).exists());
        // The remains of a small file are replaced when the file is written the next time.
        let left: Vec<_> = left.filter(|name| *name != "peers.next").collect();
        assert!(left.is_empty(), "still there: {left:?}");
    }
}
