//! The corrupt database of a single node, whose log no longer has the early entries.

use std::fs;

use serde_json::json;

use crate::backups::reads::{expect_failure, out, run};
use crate::support::{Cluster, LONGER_ELECTION_TIMEOUT, WAIT_TIMEOUT, eventually, output_text};

const KEYS: usize = 300;

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_page_costs_at_most_its_own_keys() {
    let short_log =
        [("LOG_SEGMENT_BYTES", "65536"), ("LOG_KEEP_ENTRIES", "10"), ("SNAPSHOT_EVERY_ENTRIES", "20")];
    let node = Cluster::started(1, &[&[LONGER_ELECTION_TIMEOUT], &short_log[..]].concat()).await;
    let (dir, log) = (tempfile::tempdir().expect("a directory"), node.data_dir(0).join("log"));
    let segments = || fs::read_dir(&log).expect("a log").flatten().map(|entry| entry.file_name());
    let first = segments().min();
    for key in 0..KEYS {
        node.put(0, &format!("/key/k/{key:03}?ttl=1h"), &json!(format!("<{key:03}>{:900}", "")).to_string())
            .await
            .expect(200);
    }
    eventually(WAIT_TIMEOUT, || async {
        (segments().min() != first).then_some(()).ok_or("not purged".to_owned())
    })
    .await;
    let all = out(&node, "get k/ --prefix --output jsonl");
    node.stop(0).await;

    let (table, file) = (node.data_dir(0).join("state.redb"), dir.path().join("backup.db"));
    let intact = fs::read(&table).expect("a table");
    let salvage = |garbage: &[u8]| {
        // Free pages may have the value, too.
        let mut corrupt = intact.clone();
        let places = intact.windows(5).enumerate().filter(|(_, text)| *text == b"<100>");
        places.for_each(|(at, _)| corrupt[at..][..garbage.len()].copy_from_slice(garbage));
        // No checksum covers this part of the header.
        corrupt[16] ^= 1;
        fs::write(&table, &corrupt).expect("written");

        let saved = run(
            &node,
            &format!("snapshot save {} --data-dir {}", file.display(), node.data_dir(0).display()),
        );
        assert!(fs::read(&table).expect("a table") == corrupt, "the directory is only read");
        (saved, out(&node, &format!("get k/ --prefix --output jsonl --from {}", file.display())))
    };

    let (saved, keys) = salvage(b"=");
    expect_failure(&saved, 0, "no key of the database is lost");
    assert_eq!(keys, all);

    let (refused, keys) = salvage(b"\0\0\0\0\0");
    expect_failure(&refused, 1, "is not replaced");
    assert_eq!(keys, all);

    fs::remove_file(&file).expect("removed");
    let (saved, keys) = salvage(b"\0\0\0\0\0");
    assert!(out(&node, &format!("snapshot status {}", file.display())).ends_with("partial\n"));
    expect_failure(&saved, 9, "the last change of \"k/100\"");
    let missing: Vec<&str> = all.lines().filter(|line| !keys.contains(line)).collect();
    assert!((1..=8).contains(&missing.len()) && keys.lines().count() + missing.len() == KEYS, "{missing:?}");
    for line in missing {
        assert!(
            output_text(&saved).contains(&line["{\"key\":".len()..][.."\"k/100\"".len()]),
            "{}",
            output_text(&saved)
        );
    }
}
