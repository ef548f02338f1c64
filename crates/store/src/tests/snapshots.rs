//! Snapshots that are complete, cut off, corrupt or interrupted.

use bytes::BytesMut;
use prost::Message;

use super::*;
use crate::model::RowId;
use crate::model::frame::{self, Footer, Kind, Stream};
use bellwether_base::free_space::SNAPSHOT_SPARE_BYTES;

/// Copies the flushed state of `from` to `to`, in pieces of an unusual size.
pub(crate) async fn copy(from: &Store, to: &Store) {
    let bytes = dump(from);
    let mut writer = to.receive().expect("receives");
    for piece in bytes.chunks(1_000) {
        writer.write(piece).expect("writes");
    }
    let received = writer.finish().expect("is whole");
    assert_eq!(received.applied, from.durable());
    to.install(received).await.expect("installs");
    assert_eq!(to.applied(), from.durable());
    assert_eq!(to.durable(), from.durable());
}

pub(crate) fn try_dump(store: &Store) -> io::Result<Vec<u8>> {
    let mut image = store.image()?;
    assert_eq!(*image.applied(), store.durable());
    let mut bytes = Vec::new();
    while let Some(chunk) = image.next_chunk()? {
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

pub(crate) fn dump(store: &Store) -> Vec<u8> {
    try_dump(store).expect("reads")
}

pub(crate) fn offer(store: &Store, bytes: &[u8]) -> io::Result<ReceivedSnapshot> {
    let mut writer = store.receive()?;
    writer.write(bytes)?;
    writer.finish()
}

/// Lets `edit` change the frames of a stream, and gives them valid checksums again.
pub(crate) fn edit_frames(
    stream: Stream,
    bytes: &[u8],
    edit: impl FnOnce(&mut Vec<(Kind, Vec<u8>)>),
) -> Vec<u8> {
    let file = FakeDisk::new().boot().open("stream", true).expect("opens");
    file.write_at(0, bytes).expect("writes");
    let mut edited = BytesMut::from(&stream.magic[..]);
    let mut reader = frame::Reader::new(stream, &file).expect("a stream");
    let mut frames = Vec::new();
    while !reader.at_end() {
        frames.push(reader.next().expect("a frame"));
    }

    edit(&mut frames);
    frames.iter().for_each(|(kind, raw)| frame::write(*kind, raw, &mut edited).expect("fits"));
    edited.into()
}

/// A store with enough rows for several parts.
async fn filled() -> Fixture {
    let mut fixture = Fixture::new();
    for n in 0..60u32 {
        let value: Vec<u8> = (0..9_000u32).map(|i| (i.wrapping_mul(n + 7) >> 3) as u8).collect();
        fixture.apply(vec![put(format!("key {}", n % 40), value), delete(format!("key {}", n % 7), "")]);
    }
    fixture.flush_all().await;
    fixture
}

#[test]
fn an_image_may_be_sent_from_any_thread() {
    fn sendable<T: Send + 'static>() {}
    sendable::<SnapshotImage>();
    sendable::<SnapshotWriter>();
    sendable::<ReceivedSnapshot>();
}

#[tokio::test]
async fn an_image_is_consistent_despite_concurrent_writes() {
    let mut fixture = filled().await;
    let before = fixture.store.state_hash().expect("hashes");
    let mut image = fixture.store.image().expect("an image");
    let mut bytes = image.next_chunk().expect("reads").expect("a header").to_vec();
    for n in 0..40 {
        fixture.apply(vec![put(format!("key {n}"), "overwritten"), compact(fixture.store.revision())]);
        fixture.flush_all().await;
    }
    compaction::sweep_to_the_end(&fixture).await;
    while let Some(chunk) = image.next_chunk().expect("reads") {
        bytes.extend_from_slice(&chunk);
    }
    let other = Fixture::new();
    other.store.install(offer(&other.store, &bytes).expect("whole")).await.expect("installs");
    assert_eq!(other.store.state_hash().expect("hashes"), before);
}

#[tokio::test]
async fn a_cut_or_corrupt_snapshot_is_refused() {
    let fixture = filled().await;
    let bytes = dump(&fixture.store);
    let other = Fixture::new();
    let before = other.store.state_hash().expect("hashes");
    for len in (0..bytes.len()).step_by(bytes.len() / 50).chain(bytes.len() - 3..bytes.len()) {
        assert!(offer(&other.store, &bytes[..len]).is_err(), "cut at {len}");
    }
    for place in (0..bytes.len()).step_by(bytes.len() / 200).chain(0..60).chain(bytes.len() - 60..bytes.len())
    {
        let mut flipped = bytes.clone();
        flipped[place] ^= 1 << (place % 8);
        assert!(offer(&other.store, &flipped).is_err(), "a bit flipped at {place}");
    }
    assert!(offer(&other.store, &[&bytes[..], b"x"].concat()).is_err(), "more than a snapshot");
    assert_eq!(other.store.state_hash().expect("hashes"), before);
    // The counter-test: the unchanged snapshot is accepted.
    assert!(offer(&other.store, &bytes).is_ok());
}

#[tokio::test]
async fn a_part_left_out_is_noticed() {
    let fixture = filled().await;
    let mut image = fixture.store.image().expect("an image");
    let mut chunks = Vec::new();
    while let Some(chunk) = image.next_chunk().expect("reads") {
        chunks.push(chunk);
    }
    assert!(chunks.len() >= 4, "a header, several parts, a footer; got {}", chunks.len());
    chunks.remove(1);
    assert!(offer(&fixture.store, &chunks.concat()).is_err());
}

#[tokio::test]
async fn each_field_of_the_footer_is_compared() {
    let (bytes, other) = (dump(&filled().await.store), Fixture::new());
    let offer_with = |edit: fn(&mut Footer)| {
        let edited = edit_frames(frame::SNAPSHOT, &bytes, |frames| {
            let (_, raw) = frames.last_mut().expect("a footer");
            let mut footer = Footer::decode(raw.as_slice()).expect("a footer");
            edit(&mut footer);
            *raw = footer.encode_to_vec();
        });
        offer(&other.store, &edited).map(drop).map_err(|error| error.to_string())
    };

    assert_eq!(offer_with(|_| ()), Ok(()));
    for edit in [
        |footer: &mut Footer| footer.rows += 1,
        |footer: &mut Footer| footer.leases += 1,
        |footer: &mut Footer| footer.answers += 1,
        |footer: &mut Footer| footer.hash.clear(),
    ] {
        assert_eq!(offer_with(edit), Err("the snapshot does not match its footer".to_owned()));
    }
}

#[tokio::test]
async fn a_row_before_the_last_one_or_after_the_revision_is_refused() {
    let (source, other) = (filled().await, Fixture::new());
    for revision in [2, source.store.revision() + 1] {
        let edited = edit_frames(frame::SNAPSHOT, &dump(&source.store), |frames| {
            let (_, part) = frames.iter_mut().rfind(|(kind, _)| *kind == Kind::Rows).expect("rows");
            let encoded = frame::take_row(&mut part.as_slice()).expect("a row").1.to_vec();
            frame::put_row(RowId { revision, sub: 0 }, &encoded, part);
        });
        let error = offer(&other.store, &edited).map(drop).expect_err("refused");
        assert_eq!(error.to_string(), format!("row {revision}.0 of the snapshot is out of place"));
    }
}

/// The second snapshot arrives before the first one is installed.
#[tokio::test]
async fn two_snapshots_shortly_after_each_other_are_both_installed() {
    let mut source = filled().await;
    let other = Fixture::new();
    let first = offer(&other.store, &dump(&source.store)).expect("whole");
    let first_hash = source.store.state_hash().expect("hashes");
    source.apply(vec![put("new", "value")]);
    source.flush_all().await;
    let second = offer(&other.store, &dump(&source.store)).expect("whole");
    other.store.install(first).await.expect("installs");
    assert_eq!(other.store.state_hash().expect("hashes"), first_hash);
    other.store.install(second).await.expect("installs");
    assert_eq!(other.store.state_hash().expect("hashes"), source.store.state_hash().expect("hashes"));
}

#[tokio::test]
async fn an_install_that_crashes_leaves_the_old_or_the_new_state() {
    let source = filled().await;
    let bytes = dump(&source.store);
    let new = source.store.state_hash().expect("hashes");
    // A power cut or `kill -9` happens at every change of the disk, while the snapshot is received
    // and installed.
    let mut seen = [0, 0];
    for count in 0.. {
        let mut fixture = Fixture::new();
        fixture.apply(vec![put("old", "state")]);
        fixture.flush_all().await;
        let old = fixture.store.state_hash().expect("hashes");
        fixture.disk.stop_after(count);
        let done = match offer(&fixture.store, &bytes) {
            Ok(received) => fixture.store.install(received).await.is_ok(),
            Err(_) => false,
        };
        let fixture = if count % 3 == 2 { fixture.kill() } else { fixture.crash_with(count) };
        let found = fixture.store.state_hash().expect("hashes");
        assert!(found == old || found == new, "a third state after a crash at change {count}");
        assert!(!done || found == new, "install returned before it was durable (change {count})");
        assert_eq!(fixture.disk.list("").expect("lists"), ["state.redb"], "what was left over is removed");
        seen[usize::from(found == new)] += 1;
        if done {
            break;
        }
    }
    assert!(seen[0] > 0 && seen[1] > 0, "{seen:?}");
}

#[tokio::test]
async fn a_snapshot_without_room_leaves_the_old_state_and_comes_again() {
    let source = filled().await;
    let bytes = dump(&source.store);
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("old", "state")]);
    fixture.flush_all().await;
    let old = fixture.store.state_hash().expect("hashes");
    fixture.disk.set_capacity(Some(fixture.store.stats().disk_bytes + bytes.len() as u64 / 2));
    let error = offer(&fixture.store, &bytes).map(drop).expect_err("no room");
    assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{error}");
    assert_eq!(fixture.store.state_hash().expect("hashes"), old);
    // A failed snapshot can be tried again, unlike a failed write of the log or of the database.
    fixture.disk.set_capacity(None);
    fixture.store.install(offer(&fixture.store, &bytes).expect("whole")).await.expect("installs");
    assert_eq!(fixture.store.state_hash().expect("hashes"), source.store.state_hash().expect("hashes"));
}

#[tokio::test]
async fn a_snapshot_does_not_take_the_space_that_the_log_needs() {
    let (bytes, other) = (dump(&filled().await.store), Fixture::new());
    other.disk.set_capacity(Some(other.store.stats().disk_bytes + SNAPSHOT_SPARE_BYTES));
    let error = other.store.receive().expect("receives").write(&bytes).expect_err("no room");
    assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{error}");
}

#[tokio::test]
async fn readers_during_an_install_see_the_old_state_or_the_new_one() {
    // This test uses real threads: a reader on another thread must never see a mix of both states.
    let mut source = Fixture::new();
    for round in ["1", "2"] {
        source.apply((0..300).map(|n| put(format!("key {n:03}"), round)).collect());
    }
    source.flush_all().await;
    let bytes = dump(&source.store);
    // The receiver is behind the source, as always. At the receiver's own revision, both states are
    // the same.
    let mut fixture = Fixture::new();
    fixture.apply((0..300).map(|n| put(format!("key {n:03}"), "1")).collect());
    fixture.flush_all().await;
    let reader = fixture.store.clone();
    let stop = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let stopped = stop.clone();
    let thread = std::thread::spawn(move || {
        while !stopped.load(Ordering::SeqCst) {
            let all = reader.range(&everything(None)).expect("readable");
            assert!(all.kvs.windows(2).all(|pair| pair[0].value == pair[1].value), "a mix");
            assert_eq!(all.kvs.len(), 300);
        }
    });
    let received = offer(&fixture.store, &bytes).expect("whole");
    fixture.store.install(received).await.expect("installs");
    stop.store(true, Ordering::SeqCst);
    thread.join().expect("the reader saw no mix");
    assert_eq!(fixture.store.get(b"key 000", None).expect("readable").expect("there").value, "2");
}
