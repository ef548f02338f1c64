//! The small files of the data directory: `identity`, `peers` and `addresses`.
//!
//! Each file holds one protobuf message behind a header with a magic number, a format version and a
//! CRC32C (docs/internals/format.md). A file is always replaced as a whole. For `identity`:
//!
//! 1. write the new version as `identity.next`, and sync it
//! 2. rename `identity.next` to `identity`
//! 3. sync the directory, which makes the new name durable
//!
//! So a crash leaves either the old file or the new one. `node` decides what the messages mean.
//! [`clean_shutdown`] is a file without contents.

pub(crate) mod clean_shutdown;

use std::io;
use std::path::Path;

use prost::Message;

use bellwether_base::env::Disk;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::proto::data::{Addresses, Identity, Peers};
use bellwether_store::repair::CORRUPT_FILE;

/// The newest format that this version can read, and the format that it writes.
pub(crate) const FORMAT: u32 = 1;

/// The format of an identity that records a refusal. Older versions would overlook the refusal and start, but they
/// refuse this format.
const REFUSED_FORMAT: u32 = 2;

/// The magic number, then the format, the length and the CRC32C of the message.
const HEADER_BYTES: usize = 20;
const MAGIC_BYTES: usize = 8;
const LENGTH_OFFSET: usize = 12;
const CHECKSUM_OFFSET: usize = 16;

const LOG: &str = "log";
const DATABASE: &str = "state.redb";

/// One kind of file.
struct FileKind<'a> {
    path: &'a str,
    /// The name under which the next version of the file is written.
    next: &'a str,
    magic: [u8; MAGIC_BYTES],
}

const IDENTITY: FileKind<'_> = FileKind { path: "identity", next: "identity.next", magic: *b"BWIDENT\n" };
const PEERS: FileKind<'_> = FileKind { path: "peers", next: "peers.next", magic: *b"BWPEERS\n" };
const ADDRESSES: FileKind<'_> = FileKind { path: "addresses", next: "addresses.next", magic: *b"BWADDRS\n" };

/// Whether this directory has the identity, the database or the log of a node.
pub fn has_node(dir: &Path) -> bool {
    // A log directory that is missing or unreadable counts as empty.
    let mut log = dir.join(LOG).read_dir().into_iter().flatten().flatten();
    dir.join(IDENTITY.path).exists()
        || dir.join(DATABASE).exists()
        || log.any(|file| is_segment(&file.file_name().to_string_lossy()))
}

fn is_segment(name: &str) -> bool {
    name.strip_suffix(".seg").is_some_and(|number| number.parse::<u64>().is_ok())
}

/// The files that a node writes only after its identity. Without an identity, they are leftovers of an earlier node.
pub(crate) fn leftover_files(disk: &dyn Disk) -> io::Result<Vec<String>> {
    let names = [DATABASE, CORRUPT_FILE, "state.index", "AT_REST", PEERS.path, ADDRESSES.path];
    let mut found = disk.list("")?;
    found.retain(|name| names.contains(&name.as_str()));

    if disk.list(LOG)?.iter().any(|name| is_segment(name)) {
        found.push(format!("{LOG}/"));
    }
    Ok(found)
}

/// Returns `None` if this directory never held a node.
pub(crate) fn load_identity(disk: &dyn Disk) -> io::Result<Option<Identity>> {
    load(disk, &IDENTITY, effective_format)
}

/// The format to compare with [`FORMAT`]. A recorded refusal raises the number only to stop older versions, so this
/// version can still read such an identity.
fn effective_format(identity: &Identity) -> u32 {
    let is_refused = identity.format == REFUSED_FORMAT && !identity.refusal.is_empty();
    if is_refused { FORMAT } else { identity.format }
}

/// The identity is durable when this function returns.
pub(crate) fn store_identity(disk: &dyn Disk, identity: &Identity) -> io::Result<()> {
    store(disk, &IDENTITY, &with_format(identity))
}

fn with_format(identity: &Identity) -> Identity {
    let format = if identity.refusal.is_empty() { FORMAT } else { REFUSED_FORMAT };
    Identity { format, ..identity.clone() }
}

/// Returns `None` if no peer was ever recorded.
pub(crate) fn load_peers(disk: &dyn Disk) -> io::Result<Option<Peers>> {
    load(disk, &PEERS, |peers: &Peers| peers.format)
}

/// The peers are durable when this function returns.
pub(crate) fn store_peers(disk: &dyn Disk, peers: &Peers) -> io::Result<()> {
    store(disk, &PEERS, &Peers { format: FORMAT, ..peers.clone() })
}

/// Returns `None` if no member was ever found at another address than the membership says.
pub(crate) fn load_addresses(disk: &dyn Disk) -> io::Result<Option<Addresses>> {
    load(disk, &ADDRESSES, |addresses: &Addresses| addresses.format)
}

/// The addresses are durable when this function returns.
pub(crate) fn store_addresses(disk: &dyn Disk, addresses: &Addresses) -> io::Result<()> {
    store(disk, &ADDRESSES, &Addresses { format: FORMAT, ..addresses.clone() })
}

/// Removes the log and the database. The caller must have proof that they hold no data (`membership/directory`).
/// Unrelated files stay.
pub(crate) fn delete_log_and_database(disk: &dyn Disk) -> io::Result<()> {
    let in_log = disk.list(LOG)?.into_iter().filter(|name| bellwether_wal::is_own_file(name));
    let (segments, others): (Vec<_>, Vec<_>) = in_log.partition(|name| name.ends_with(".seg"));
    // A crash must leave a log that lacks no segment. So the mark of the newest one goes first, and then the last.
    for name in others.iter().chain(segments.iter().rev()) {
        disk.remove(&format!("{LOG}/{name}"))?;
        disk.sync_dir(LOG)?;
    }

    for name in disk.list("")? {
        if [DATABASE, "state.redb.new", "state.index", "state.index.new"].contains(&name.as_str()) {
            disk.remove(&name)?;
        }
    }
    disk.sync_dir("")
}

/// The files of a member, without its identity.
fn member_files(disk: &dyn Disk) -> io::Result<Vec<String>> {
    let in_log = disk.list(LOG)?.into_iter().filter(|name| bellwether_wal::is_own_file(name));
    let in_log = in_log.map(|name| format!("{LOG}/{name}"));
    Ok(disk.list("")?.into_iter().filter(|name| is_state_file(name)).chain(in_log).collect())
}

fn is_state_file(name: &str) -> bool {
    name.starts_with("state.") || ["AT_REST", "incidents", PEERS.path, ADDRESSES.path].contains(&name)
}

/// Deletes the files of a member, except its identity. The caller must have proof that they hold no data.
pub(crate) fn delete_member_files(disk: &dyn Disk) -> io::Result<()> {
    delete_log_and_database(disk)?;
    for file in member_files(disk)? {
        disk.remove(&file)?;
    }
    disk.sync_dir("")
}

/// Moves the files of a member into the subdirectory `subdir`, and stores `identity` there. The identity of the
/// directory itself stays, so that the next boot can finish a move that a crash has interrupted.
pub(crate) fn move_into(disk: &dyn Disk, subdir: &str, identity: &Identity) -> io::Result<()> {
    let files = member_files(disk)?;

    // `Disk` creates directories only along with a new file.
    let placeholder = format!("{subdir}/{LOG}/new");
    disk.open(&placeholder, true).and_then(|_| disk.remove(&placeholder))?;

    for file in &files {
        disk.rename(file, &format!("{subdir}/{file}"))?;
    }

    // A rename changes two directories, so both the new and the old ones are synced.
    let moved_log = format!("{subdir}/{LOG}");
    for dir in [moved_log.as_str(), subdir, LOG, ""] {
        disk.sync_dir(dir)?;
    }

    let path = format!("{subdir}/{}", IDENTITY.path);
    let next = format!("{subdir}/{}", IDENTITY.next);
    store(disk, &FileKind { path: &path, next: &next, ..IDENTITY }, &with_format(identity))?;
    disk.sync_dir(subdir)
}

/// The name of the node that has used this directory. `None` if there is none, or if its identity cannot be read.
#[allow(clippy::disallowed_methods, reason = "the name is needed before the node has a disk")]
pub fn name_in(dir: &Path) -> Option<String> {
    let bytes = std::fs::read(dir.join(IDENTITY.path)).ok()?;
    let body = check(&IDENTITY, &bytes).ok()?;
    Some(Identity::decode(body).ok()?.name)
}

/// `format` returns the format of a message, which must not be newer than [`FORMAT`].
fn load<M: Message + Default>(
    disk: &dyn Disk,
    kind: &FileKind<'_>,
    format: impl Fn(&M) -> u32,
) -> io::Result<Option<M>> {
    let file = match disk.open(kind.path, false) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };
    let mut bytes = vec![0; file.len()? as usize];
    file.read_at(0, &mut bytes)?;

    let body = check(kind, &bytes)?;
    let message = M::decode(body).map_err(|error| corruption_error(kind, &error.to_string()))?;
    refuse_newer(kind, format(&message))?;
    Ok(Some(message))
}

/// Checks the header and returns the bytes of the message behind it.
fn check<'a>(kind: &FileKind<'_>, bytes: &'a [u8]) -> io::Result<&'a [u8]> {
    let Some((header, body)) = bytes.split_at_checked(HEADER_BYTES) else {
        return Err(corruption_error(kind, "it ends inside its header"));
    };
    if header[..MAGIC_BYTES] != kind.magic {
        return Err(corruption_error(kind, "it does not begin with its magic number"));
    }

    // The format is checked before the checksum, so that a file of a newer version is not reported as corrupt.
    refuse_newer(kind, read_u32(header, MAGIC_BYTES))?;

    if read_u32(header, LENGTH_OFFSET) as usize != body.len() {
        return Err(corruption_error(kind, "its length is not the one recorded"));
    }
    if read_u32(header, CHECKSUM_OFFSET) != checksum(&header[..CHECKSUM_OFFSET], body) {
        return Err(corruption_error(kind, "its checksum does not match"));
    }
    Ok(body)
}

fn read_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn checksum(header: &[u8], body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(header), body)
}

fn store(disk: &dyn Disk, kind: &FileKind<'_>, message: &impl Message) -> io::Result<()> {
    let body = message.encode_to_vec();
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;

    let mut bytes = Vec::with_capacity(HEADER_BYTES + body.len());
    bytes.extend_from_slice(&kind.magic);
    bytes.extend_from_slice(&FORMAT.to_le_bytes());
    bytes.extend_from_slice(&length.to_le_bytes());
    let crc = checksum(&bytes, &body);
    bytes.extend_from_slice(&crc.to_le_bytes());
    debug_assert_eq!(bytes.len(), HEADER_BYTES, "the body starts where `check` expects it");
    bytes.extend_from_slice(&body);

    // An earlier crash may have left a longer file under this name.
    disk.remove(kind.next)?;
    let file = disk.open(kind.next, true)?;
    file.write_at(0, &bytes)?;
    file.sync()?;

    // Only a synced file replaces the old one, so a crash leaves one of them complete.
    disk.rename(kind.next, kind.path)?;
    if is_planted(Bug::DirectoryNotSynced) {
        return Ok(());
    }
    disk.sync_dir("")
}

fn refuse_newer(kind: &FileKind<'_>, format: u32) -> io::Result<()> {
    if format <= FORMAT {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        format!(
            "DATA_DIR/{} has format {format} and this version reads up to {FORMAT}: start the newer \
             version that wrote it",
            kind.path
        ),
    ))
}

fn corruption_error(kind: &FileKind<'_>, why: &str) -> io::Error {
    bellwether_base::error::invalid(format_args!("DATA_DIR/{} is corrupt: {why}", kind.path))
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::*;
    use bellwether_base::env::fake_disk::FakeDisk;
    use bellwether_base::proto::data::PeerRun;

    fn identity(starts: u64) -> Identity {
        Identity { format: FORMAT, name: "node-1".to_owned(), starts, ..Identity::default() }
    }

    #[test]
    fn stored_files_can_be_loaded() {
        let disk = FakeDisk::new();
        assert_eq!(load_identity(&disk).expect("an empty directory"), None);
        assert_eq!(load_peers(&disk).expect("an empty directory"), None);
        store_identity(&disk, &identity(7)).expect("store");
        store_peers(&disk, &Peers::default()).expect("store");
        assert_eq!(load_identity(&disk).expect("load"), Some(identity(7)));
        assert_eq!(load_peers(&disk).expect("load").map(|p| p.format), Some(FORMAT));
    }

    #[test]
    fn a_crash_while_the_log_is_deleted_leaves_no_segment_missing() {
        let files = ["00000001.seg", "00000002.newest", "00000002.seg"];
        let mut left = Vec::new();
        for operations in 0..20 {
            let disk = FakeDisk::new();
            for name in files {
                disk.open(&format!("{LOG}/{name}"), true).expect("created");
            }
            disk.stop_after(operations);
            let _ = delete_log_and_database(&disk);
            disk.kill();
            left.push(disk.boot().list(LOG).expect("listed").join(" "));
        }

        left.dedup();
        assert_eq!(left, [&files.join(" "), "00000001.seg 00000002.seg", "00000001.seg", ""]);
    }

    fn runs(starts: u64) -> Peers {
        Peers { format: FORMAT, runs: vec![PeerRun { member: 1, starts, nonce: 5, ..Default::default() }] }
    }

    /// Stores 1 and then 2, and cuts the power at every operation of the second store. Then stores
    /// 3, with another power cut. After each cut `load` must return the old value or the new one.
    fn crash_at_any_point(store: fn(&FakeDisk, u64) -> io::Result<()>, load: fn(&FakeDisk) -> Option<u64>) {
        for operations in 0.. {
            let mut cut = false;
            for seed in 0..20 {
                let mut rng = SmallRng::seed_from_u64(seed);
                let disk = FakeDisk::new();
                store(&disk, 1).expect("store");
                disk.stop_after(operations);
                let stored = store(&disk, 2).is_ok();
                cut |= disk.stopped();
                disk.crash(&mut rng);
                let first = load(&disk);
                assert!(first == Some(2) || (!stored && first == Some(1)), "{operations} {seed}: {first:?}");
                // The remains of the first crash must not harm a second attempt, nor the crash of
                // that attempt.
                disk.stop_after(seed % 6);
                let stored = store(&disk, 3).is_ok();
                disk.crash(&mut rng);
                let second = load(&disk);
                assert!(second == Some(3) || (!stored && second == first), "{operations} {seed}: {second:?}");
                store(&disk, 4).expect("store after a crash");
                assert_eq!(load(&disk), Some(4));
            }
            if !cut {
                assert!(
                    operations >= 5,
                    "a store takes {operations} operations: remove, write, sync, rename ..."
                );
                return;
            }
        }
    }

    #[test]
    fn a_crash_at_any_point_leaves_the_old_file_or_the_new_one() {
        crash_at_any_point(
            |disk, starts| store_identity(disk, &identity(starts)),
            |disk| load_identity(disk).expect("load").map(|identity| identity.starts),
        );
        crash_at_any_point(
            |disk, starts| store_peers(disk, &runs(starts)),
            |disk| load_peers(disk).expect("load").map(|peers| peers.runs[0].starts),
        );
    }

    /// The counter-test: on a disk that ignores syncs, a stored file can be lost.
    #[test]
    fn without_syncs_a_stored_file_may_be_lost() {
        let lost = (0..50).filter(|seed| {
            let disk = FakeDisk::new();
            disk.ignore_syncs(true);
            store_identity(&disk, &identity(1)).expect("store");
            disk.crash(&mut SmallRng::seed_from_u64(*seed));
            !matches!(load_identity(&disk), Ok(Some(found)) if found.starts == 1)
        });
        assert!(lost.count() > 0);
    }

    #[test]
    fn a_full_or_failing_disk_leaves_the_old_file() {
        let disk = FakeDisk::new();
        store_identity(&disk, &identity(1)).expect("store");
        let length = disk.contents("identity").expect("the file").len() as u64;
        for room in 0..length {
            disk.set_capacity(Some(length + room));
            let error = store_identity(&disk, &identity(2)).expect_err("no room");
            assert_eq!(error.kind(), io::ErrorKind::StorageFull);
            assert_eq!(load_identity(&disk).expect("load"), Some(identity(1)));
        }
        disk.set_capacity(None);
        disk.fail_next_sync();
        store_identity(&disk, &identity(2)).expect_err("a failed sync");
        assert_eq!(load_identity(&disk).expect("load"), Some(identity(1)));
        // The next attempt writes a new file, so the lost data does not matter.
        store_identity(&disk, &identity(3)).expect("store");
        disk.crash(&mut SmallRng::seed_from_u64(1));
        assert_eq!(load_identity(&disk).expect("load"), Some(identity(3)));
    }

    #[test]
    fn any_flipped_bit_or_cut_is_refused_with_the_cause() {
        let disk = FakeDisk::new();
        store_identity(&disk, &identity(1)).expect("store");
        store_peers(&disk, &runs(1)).expect("store");
        let refused = |path: &str| {
            let error = match path {
                "identity" => load_identity(&disk).map(drop),
                _ => load_peers(&disk).map(drop),
            };
            let error = error.expect_err("corruption").to_string();
            assert!(error.contains(&format!("DATA_DIR/{path}")) && error.contains(": "), "{error}");
        };
        for path in ["identity", "peers"] {
            let bytes = disk.contents(path).expect("the file");
            for bit in 0..bytes.len() as u64 * 8 {
                disk.flip(path, bit / 8, 1 << (bit % 8)).expect("flip");
                refused(path);
                disk.flip(path, bit / 8, 1 << (bit % 8)).expect("flip back");
            }
            let file = disk.open(path, false).expect("open");
            for length in 0..bytes.len() as u64 {
                file.set_len(length).expect("cut");
                refused(path);
            }
            file.write_at(0, &bytes).expect("whole again");
        }
        load_identity(&disk).expect("intact again");
        load_peers(&disk).expect("intact again");
    }

    #[test]
    fn a_newer_format_is_refused_as_such() {
        let disk = FakeDisk::new();
        store_identity(&disk, &identity(1)).expect("store");
        disk.flip("identity", MAGIC_BYTES as u64, 3).expect("flip");
        let error = load_identity(&disk).expect_err("newer");
        assert_eq!(error.kind(), io::ErrorKind::Unsupported);
        assert!(error.to_string().contains("start the newer version"), "{error}");
    }
}
