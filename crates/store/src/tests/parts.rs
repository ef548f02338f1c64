//! A large revision is read and encoded in parts.

use prost::Message;

use super::*;

const ALL: PageLimit = PageLimit { rows: 0, bytes: usize::MAX };
const FOUR_ROWS: PageLimit = PageLimit { rows: 4, ..ALL };

/// Revisions 2 to 11 create ten keys, 12 deletes them, and 13 creates one with a lease.
fn with_large_deletion() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.apply((0..10).map(|number| put(format!("k{number}"), "1")).collect());
    fixture.apply(vec![delete("k", "l"), grant(7, 60), put_with("last", 7)]);
    fixture
}

#[tokio::test(start_paused = true)]
async fn the_parts_of_a_revision_are_the_same_wherever_its_rows_are() {
    // A flush and a compaction come before each of the parts in turn, or never.
    for flushed_before in 0..=5 {
        let mut fixture = with_large_deletion();
        let expected = fixture.store.history(9, ALL).expect("readable").rows;
        let mut reader = fixture.store.follow_after(9).expect("not compacted");
        let (mut changes, mut parts) = (Vec::new(), Vec::new());
        for part in 0..5 {
            if part == flushed_before {
                fixture.apply_one(compact(13));
                for _ in 0..5 {
                    fixture.flush_all().await;
                }
            }
            let page = reader.read_part(FOUR_ROWS).expect("readable");
            parts.push((page.rows.len(), reader.revision(), reader.is_inside_revision()));
            changes.extend(page.rows.into_iter().map(|row| row.change));
        }
        assert_eq!(parts, [(2, 11, false), (4, 11, true), (4, 11, true), (2, 12, false), (1, 13, false)]);
        assert_eq!(changes, Vec::from_iter(expected.into_iter().map(|row| row.change)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_page_that_is_encoded_in_parts_has_the_bytes_of_a_whole_one() {
    let fixture = with_large_deletion();
    let (mut reader, mut encoder) =
        (fixture.store.follow_after(1).expect("not compacted"), ChangePageEncoder::after(1));
    while reader.revision() < 13 {
        encoder.add(reader.read_part(FOUR_ROWS).expect("readable"));
    }
    let in_parts = encoder.finish(&fixture.store, Some(99)).concat();

    let page = ChangePage::decode(&in_parts[..]).expect("a page");
    assert_eq!((page.after, page.last, page.complete_at_ms), (1, 13, 99));
    assert_eq!(page.encode_to_vec(), in_parts);
    let mut whole = ChangePageEncoder::after(1);
    whole.add(fixture.store.history(1, ALL).expect("readable"));
    assert_eq!(whole.finish(&fixture.store, Some(99)).concat(), in_parts);
}
