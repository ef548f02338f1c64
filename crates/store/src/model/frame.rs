//! The frames that make up snapshots and index checkpoints. A frame has a header (kind, raw
//! length, stored length, CRC32C) and the stored bytes.

use std::io;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use prost::encoding::{decode_varint, encode_varint};

use super::row::RowId;
use super::types::Lease;
use bellwether_base::env::File;
use bellwether_base::error::invalid;

/// A type of stream: the bytes at its beginning, and its name in errors.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stream {
    pub magic: &'static [u8; 8],
    pub name: &'static str,
}

pub(crate) const SNAPSHOT: Stream = Stream { magic: b"bwsnap1\n", name: "snapshot" };
pub(crate) const CHECKPOINT: Stream = Stream { magic: b"bwindex\n", name: "checkpoint" };

/// The size of the header: kind (1), raw length (4), stored length (4), CRC32C (4). Numbers are
/// little-endian.
const HEADER_BYTES: usize = 13;
/// The largest frame, raw or stored, in bytes. A part is complete with the row that fills it, so
/// this also limits the size of a row. The limit keeps a corrupt length from reserving all memory.
const MAX_FRAME_BYTES: usize = 256 * 1024 * 1024;
/// The compression level of zstd. Level 1 is the fastest, and higher levels are slower than the
/// network.
const ZSTD_LEVEL: i32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Header = 1,
    Rows = 2,
    Footer = 3,
    Leases = 4,
    Keys = 5,
    Responses = 6,
}

impl Kind {
    fn from_byte(byte: u8) -> io::Result<Self> {
        match byte {
            1 => Ok(Kind::Header),
            2 => Ok(Kind::Rows),
            3 => Ok(Kind::Footer),
            4 => Ok(Kind::Leases),
            5 => Ok(Kind::Keys),
            6 => Ok(Kind::Responses),
            other => Err(invalid(format!("a frame of unknown kind {other}"))),
        }
    }

    fn is_compressed(self) -> bool {
        match self {
            Kind::Rows | Kind::Leases | Kind::Keys | Kind::Responses => true,
            Kind::Header | Kind::Footer => false,
        }
    }
}

/// The content of a snapshot's footer.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Footer {
    #[prost(uint64, tag = "1")]
    pub rows: u64,
    /// The BLAKE3 hash of the raw bytes of all frames before the footer.
    #[prost(bytes = "bytes", tag = "2")]
    pub hash: Bytes,
    #[prost(uint64, tag = "3")]
    pub leases: u64,
    #[prost(uint64, tag = "4")]
    pub answers: u64,
}

/// Appends a frame to `out`. All frames except header and footer are compressed.
pub(crate) fn write(kind: Kind, raw: &[u8], out: &mut BytesMut) -> io::Result<()> {
    let compressed;
    let stored = if kind.is_compressed() {
        compressed = zstd::bulk::compress(raw, ZSTD_LEVEL)?;
        &compressed
    } else {
        raw
    };
    if raw.len().max(stored.len()) > MAX_FRAME_BYTES {
        return Err(invalid("a row or key is too long for a frame"));
    }
    out.reserve(HEADER_BYTES + stored.len());
    let lengths = [raw.len() as u32, stored.len() as u32];
    out.put_u8(kind as u8);
    out.put_u32_le(lengths[0]);
    out.put_u32_le(lengths[1]);
    out.put_u32_le(checksum(kind as u8, lengths, stored));
    out.extend_from_slice(stored);
    Ok(())
}

/// The checksum of everything else in the frame.
fn checksum(kind: u8, lengths: [u32; 2], stored: &[u8]) -> u32 {
    let mut head = [0; 9];
    head[0] = kind;
    head[1..5].copy_from_slice(&lengths[0].to_le_bytes());
    head[5..].copy_from_slice(&lengths[1].to_le_bytes());
    crc32c::crc32c_append(crc32c::crc32c(&head), stored)
}

/// Reads frames from a file, one after the other.
pub(crate) struct Reader<'a> {
    stream: Stream,
    file: &'a Arc<dyn File>,
    offset: u64,
    len: u64,
    /// The space before this offset was returned to the file system.
    released: u64,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(stream: Stream, file: &'a Arc<dyn File>) -> io::Result<Self> {
        let mut reader = Self { stream, file, offset: 0, len: file.len()?, released: 0 };
        if reader.take(stream.magic.len())? != stream.magic {
            return Err(invalid(format!("this is not a {}", stream.name)));
        }
        Ok(reader)
    }

    fn take(&mut self, count: usize) -> io::Result<Vec<u8>> {
        if self.len - self.offset < count as u64 {
            return Err(invalid(format!("the {} was cut off at byte {}", self.stream.name, self.len)));
        }
        let mut bytes = vec![0; count];
        self.file.read_at(self.offset, &mut bytes)?;
        self.offset += count as u64;
        Ok(bytes)
    }

    /// Returns the space of what was read to the file system, in whole steps.
    pub(crate) fn release(&mut self) {
        const STEP_BYTES: u64 = 1 << 20;
        let end = self.offset - self.offset % STEP_BYTES;
        if end > self.released {
            // A file system without holes only needs more room.
            drop(self.file.punch_hole(self.released, end - self.released));
            self.released = end;
        }
    }

    pub(crate) fn at_end(&self) -> bool {
        self.offset == self.len
    }

    /// The kind and the raw bytes of the next frame.
    pub(crate) fn next(&mut self) -> io::Result<(Kind, Vec<u8>)> {
        let at = self.offset;
        let head = self.take(HEADER_BYTES)?;
        let word = |place: usize| {
            u32::from_le_bytes([head[place], head[place + 1], head[place + 2], head[place + 3]])
        };
        let (raw_len, stored_len, crc) = (word(1), word(5), word(9));
        if raw_len.max(stored_len) as usize > MAX_FRAME_BYTES {
            return Err(self.corrupt(at));
        }
        let stored = self.take(stored_len as usize)?;
        if checksum(head[0], [raw_len, stored_len], &stored) != crc {
            return Err(self.corrupt(at));
        }
        let kind = Kind::from_byte(head[0])?;
        let raw = match kind.is_compressed() {
            true => zstd::bulk::decompress(&stored, raw_len as usize)?,
            false => stored,
        };
        if raw.len() != raw_len as usize {
            return Err(self.corrupt(at));
        }
        Ok((kind, raw))
    }

    fn corrupt(&self, at: u64) -> io::Error {
        invalid(format!("the {} is corrupt in the frame at byte {at}", self.stream.name))
    }
}

/// Appends a lease to a part.
pub(crate) fn put_lease(id: i64, lease: Lease, part: &mut Vec<u8>) {
    put_response(id.cast_unsigned(), &lease.encode(), part);
}

/// Takes a lease from the front of a part.
pub(crate) fn take_lease(part: &mut &[u8]) -> io::Result<(i64, Lease)> {
    let (id, encoded) = take_response(part)?;
    Ok((id.cast_signed(), Lease::decode(encoded)?))
}

/// Appends a stored response to a part.
pub(crate) fn put_response(number: u64, encoded: &[u8], part: &mut Vec<u8>) {
    encode_varint(number, part);
    encode_varint(encoded.len() as u64, part);
    part.extend_from_slice(encoded);
}

/// Takes a stored response from the front of a part.
pub(crate) fn take_response<'a>(part: &mut &'a [u8]) -> io::Result<(u64, &'a [u8])> {
    let cut = || invalid("a part of the snapshot ends inside a lease or a stored response");
    let number = decode_varint(part).map_err(|_| cut())?;
    let len = usize::try_from(decode_varint(part).map_err(|_| cut())?).map_err(|_| cut())?;
    let (encoded, rest) = part.split_at_checked(len).ok_or_else(cut)?;
    *part = rest;
    Ok((number, encoded))
}

/// Appends a row to a part.
pub(crate) fn put_row(id: RowId, encoded: &[u8], part: &mut Vec<u8>) {
    encode_varint(id.revision, part);
    encode_varint(id.sub.into(), part);
    encode_varint(encoded.len() as u64, part);
    part.extend_from_slice(encoded);
}

/// Takes a row from the front of a part.
pub(crate) fn take_row<'a>(part: &mut &'a [u8]) -> io::Result<(RowId, &'a [u8])> {
    let cut = || invalid("a part of the snapshot ends inside a row");
    let mut number = || decode_varint(part).map_err(|_| cut());
    let (revision, sub, len) = (number()?, number()?, number()?);
    let sub = u32::try_from(sub).map_err(|_| cut())?;
    let len = usize::try_from(len).map_err(|_| cut())?;
    let (encoded, rest) = part.split_at_checked(len).ok_or_else(cut)?;
    *part = rest;
    Ok((RowId { revision, sub }, encoded))
}
