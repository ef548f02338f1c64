//! Arbitrary files in the place of a backup, packed in any way.

use std::io::{Cursor, Write};

use bellwether_bolt::ReadAt;

use super::*;

const RELEASED: &[u8] = include_bytes!("../../../tests/it/released/5898cd97.backup.db.zst");
const PACKINGS: u8 = 4;

/// Packs a file with zstd, gzip, zip or nothing.
fn pack(packing: u8, file: &[u8]) -> std::io::Result<Vec<u8>> {
    match packing % PACKINGS {
        0 => Ok(file.to_vec()),
        // This has no checksum, so its changes reach the pages of the backup.
        1 => zstd::encode_all(file, 1),
        2 => {
            let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            gzip.write_all(file)?;
            gzip.finish()
        }
        _ => {
            let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
            for (name, content) in [("backup.db", file), ("__MACOSX/._backup.db", b"")] {
                zip.start_file(name, zip::write::SimpleFileOptions::default())?;
                zip.write_all(content)?;
            }
            Ok(zip.finish()?.into_inner())
        }
    }
}

/// An input has a packing, and a file to which that is applied, with valid checksums.
#[test]
fn a_packed_backup_is_unchanged_or_refused() {
    let original = zstd::decode_all(RELEASED).expect("a backup");
    let sample = |packing| [vec![0], pack(packing, &original).expect("packed")].concat();
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("backup");

    bellwether_fuzz::explore_from(&Vec::from_iter((1..PACKINGS).map(sample)), |input| {
        let [packing, file @ ..] = input else { return };
        std::fs::write(&path, pack(*packing, file).expect("packed")).expect("written");
        let Ok(unpacked) = Unpacked::open(&path) else { return };

        let mut content = vec![0; original.len()];
        let is_unchanged = unpacked.read_at(0, &mut content).is_ok() && content == original;
        let verified = BackupFile::open(unpacked, false).and_then(BackupFile::verified);
        assert!(verified.is_err() || is_unchanged, "a changed backup has passed its hash");

        // With --skip-hash-check, the corruption reaches the readers.
        let Ok(backup) = open(&path, None, History::Short, true, drop) else { return };
        drop(backup.file.times());
        let Ok(mut keys) = backup.keys(KeyFilter::prefix("")) else { return };
        while let Ok(Some(_)) = keys.next_raw() {}
    });
}
