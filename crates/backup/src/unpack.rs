//! Opens a backup file, decompresses it if necessary, and shows a progress bar while it is read.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::Path;

use bellwether_base::env::disk::directory_of;
use bellwether_bolt::ReadAt;
use flate2::bufread::MultiGzDecoder;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use zip::ZipArchive;

use crate::scratch::Scratch;

/// A reader verifies the hash while it reads the pages, so it reads each byte twice.
const PASSES: u64 = 2;
/// Limits nested compression, because a file can decompress to itself.
const LAYERS: usize = 3;
/// A backup has both of its headers within this many bytes.
const HEAD_BYTES: u64 = 128 << 10;
const TAR_MARK: std::ops::Range<usize> = 257..262;

pub struct Unpacked {
    file: File,
    bar: ProgressBar,
}

fn bar(doing: &'static str, bytes: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {bar:30} {percent}%, {eta} left").expect("a template");
    ProgressBar::new(bytes).with_style(style).with_message(doing).with_finish(ProgressFinish::AndClear)
}

impl Unpacked {
    /// A compressed backup or a pipe is copied to an anonymous temporary file, because a backup is not read in order.
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut file = File::open(path)?;
        if !file.metadata()?.is_file() {
            file = copy(file, Scratch::new(None)?)?;
        }
        // Another tool may have compressed our compressed file again.
        for _ in 0..LAYERS {
            let Some(unpacked) = unpack(&file, path)? else { break };
            file = unpacked;
        }
        Ok(Self { bar: bar("reading", PASSES * file.metadata()?.len()), file })
    }
}

/// Returns `None` if the file is not compressed.
fn unpack(mut file: &File, path: &Path) -> io::Result<Option<File>> {
    let mut magic = Vec::new();
    file.take(TAR_MARK.end as u64).read_to_end(&mut magic)?;
    file.rewind()?;

    let temporary = || Scratch::new(Some(directory_of(path)));
    let packed = BufReader::new(bar("unpacking", file.metadata()?.len()).wrap_read(file));
    let unpacked = match Packing::of(&magic) {
        Some(Packing::Zstd) => copy(zstd::Decoder::with_buffer(packed)?, temporary()?),
        Some(Packing::Gzip) => copy(MultiGzDecoder::new(packed), temporary()?),
        Some(Packing::Zip) => unzip(packed, temporary()?),
        Some(Packing::Unsupported(program)) => Err(packed_with(program)),
        None => return Ok(None),
    };
    unpacked.map(Some)
}

enum Packing {
    Zstd,
    Gzip,
    Zip,
    Unsupported(&'static str),
}

impl Packing {
    fn of(head: &[u8]) -> Option<Self> {
        match head {
            [0x28, 0xB5, 0x2F, 0xFD, ..] => Some(Self::Zstd),
            [0x1F, 0x8B, ..] => Some(Self::Gzip),
            [b'P', b'K', 3, 4, ..] => Some(Self::Zip),
            [b'B', b'Z', b'h', _, ..] => Some(Self::Unsupported("bzip2")),
            [0xFD, b'7', b'z', b'X', ..] => Some(Self::Unsupported("xz")),
            _ => (head.get(TAR_MARK) == Some(b"ustar")).then_some(Self::Unsupported("tar")),
        }
    }
}

fn packed_with(program: &str) -> io::Error {
    io::Error::other(format!("it is packed with {program}; unpack it first"))
}

/// Refuses a large file that cannot be a backup before it takes any space.
fn copy(mut from: impl Read, file: Scratch) -> io::Result<File> {
    let mut head = Vec::new();
    from.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    let is_large = head.len() as u64 == HEAD_BYTES;
    if is_large && Packing::of(&head).is_none() && !bellwether_bolt::has_header(&head) {
        return Err(io::Error::other("it is no backup, or its first pages are corrupt"));
    }

    let mut buffered = io::BufWriter::with_capacity(1 << 20, file);
    io::copy(&mut head.as_slice().chain(from), &mut buffered)?;
    buffered.into_inner()?.into_file()
}

fn unzip(packed: impl Read + Seek, to: Scratch) -> io::Result<File> {
    let mut archive = ZipArchive::new(packed)?;
    let mut files = Vec::new();
    for index in 0..archive.len() {
        let entry = archive.by_index_raw(index)?;
        // The Finder of macOS adds such a file for each real one.
        if entry.is_file() && !entry.name_raw().starts_with(b"__MACOSX/") {
            files.push(index);
        }
    }
    let [only] = files[..] else {
        return Err(io::Error::other(format!(
            "it is a zip archive of {} files; unpack the backup first",
            files.len()
        )));
    };
    copy(archive.by_index(only)?, to)
}

impl ReadAt for Unpacked {
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.bar.inc(out.len() as u64);
        self.file.read_at(offset, out)
    }

    fn bytes(&self) -> io::Result<u64> {
        ReadAt::bytes(&self.file)
    }
}
