//! Makes a snapshot.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use prost::Message;

use crate::Store;
use crate::database::{AllRows, ResponsesRange, View, redb_error};
use crate::model::frame::{self, Footer, Kind};
use crate::model::{AppliedState, Lease};
use crate::state::times;
use bellwether_base::env::planted::{Bug, is_planted};

/// The size of a complete part, in raw bytes. A part is large enough to compress well, and small
/// enough for a single message.
const PART_BYTES: usize = 256 * 1024;

/// A consistent image of the store, which is sent while writes continue. The image is the database as of
/// its last flush. One read transaction keeps that state for as long as this value exists.
pub struct SnapshotImage {
    applied: AppliedState,
    stage: Stage,
    leases: std::vec::IntoIter<(i64, Lease)>,
    lease_count: u64,
    responses: ResponsesRange,
    response_count: u64,
    rows: AllRows,
    row_count: u64,
    /// The bytes of the rows so far, and those of the chunks that hold them.
    row_bytes: u64,
    chunk_bytes: u64,
    hasher: blake3::Hasher,
    /// Dropped after `responses`, which reads from it.
    view: Arc<View>,
}

enum Stage {
    Header,
    /// The leases and the responses, if there are any, and then the rows.
    Parts,
    Done,
}

impl Store {
    /// The store as of its last flush. Call [`Store::flush`] first to include all changes.
    pub fn image(&self) -> io::Result<SnapshotImage> {
        let shared = &self.inner.shared;
        shared.check()?;
        let view = shared.state.read().view.clone();
        Ok(SnapshotImage {
            applied: view.meta.applied(),
            stage: Stage::Header,
            leases: view.all_leases()?.into_iter(),
            lease_count: 0,
            responses: view.responses_from(0)?,
            response_count: 0,
            rows: AllRows::of(view.clone(), shared.read_ahead.clone()),
            row_count: 0,
            row_bytes: 0,
            chunk_bytes: 0,
            hasher: blake3::Hasher::new(),
            view,
        })
    }
}

impl SnapshotImage {
    /// The applied state that the image contains.
    pub fn applied(&self) -> &AppliedState {
        &self.applied
    }

    /// The next part of the encoded image, or `None` at its end.
    pub fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        let mut chunk = BytesMut::new();
        match self.stage {
            Stage::Header => {
                // The receiver makes its own database, with its own generation.
                let mut meta = self.view.meta.clone().in_database(0);
                // In the header, because older versions do not accept other frames.
                meta.packed_times = times::pack(&self.view.times()?);
                let raw = meta.encode_to_vec();
                self.hasher.update(&raw);
                chunk.extend_from_slice(frame::SNAPSHOT.magic);
                frame::write(Kind::Header, &raw, &mut chunk)?;
                self.stage = Stage::Parts;
            }
            Stage::Parts => match self.next_part()? {
                Some((kind, raw)) => {
                    self.hasher.update(&raw);
                    frame::write(kind, &raw, &mut chunk)?;
                }
                None => {
                    frame::write(Kind::Footer, &self.footer().encode_to_vec(), &mut chunk)?;
                    self.stage = Stage::Done;
                }
            },
            Stage::Done => return Ok(None),
        }
        self.chunk_bytes += chunk.len() as u64;
        Ok(Some(chunk.freeze()))
    }

    /// The size of all chunks, if the remaining rows compress like those so far. 0 before the first row.
    pub fn expected_bytes(&self) -> u64 {
        let scaled = u128::from(self.chunk_bytes) * u128::from(self.view.meta.row_bytes);
        scaled.checked_div(self.row_bytes.into()).map_or(0, |bytes| bytes as u64)
    }

    /// The next part and its kind, or `None` if nothing is left.
    fn next_part(&mut self) -> io::Result<Option<(Kind, Vec<u8>)>> {
        let leases = self.next_leases();
        if !leases.is_empty() {
            return Ok(Some((Kind::Leases, leases)));
        }
        let responses = self.next_responses()?;
        if !responses.is_empty() {
            return Ok(Some((Kind::Responses, responses)));
        }
        let rows = self.next_rows()?;
        Ok((!rows.is_empty()).then_some((Kind::Rows, rows)))
    }

    fn next_leases(&mut self) -> Vec<u8> {
        let mut raw = Vec::new();
        while raw.len() < PART_BYTES {
            let Some((id, lease)) = self.leases.next() else { break };
            frame::put_lease(id, lease, &mut raw);
            self.lease_count += 1;
        }
        raw
    }

    fn next_responses(&mut self) -> io::Result<Vec<u8>> {
        let mut raw = Vec::new();
        while raw.len() < PART_BYTES {
            let Some(entry) = self.responses.next() else { break };
            let (number, stored) = entry.map_err(redb_error)?;
            frame::put_response(number.value(), stored.value(), &mut raw);
            self.response_count += 1;
        }
        Ok(raw)
    }

    fn next_rows(&mut self) -> io::Result<Vec<u8>> {
        let mut raw = Vec::new();
        while raw.len() < PART_BYTES {
            let Some((id, stored)) = self.rows.next()? else { break };
            if is_planted(Bug::SnapshotLacksTheLast) && id.revision == self.view.meta.revision {
                continue;
            }
            let encoded = stored.expand()?;
            frame::put_row(id, &encoded, &mut raw);
            self.row_count += 1;
            self.row_bytes += encoded.len() as u64;
        }
        Ok(raw)
    }

    fn footer(&self) -> Footer {
        let hash = Bytes::copy_from_slice(self.hasher.finalize().as_bytes());
        Footer { rows: self.row_count, hash, leases: self.lease_count, answers: self.response_count }
    }
}
