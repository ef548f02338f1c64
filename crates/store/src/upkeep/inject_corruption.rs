//! Injects silent corruption, for the lab and for tests. A bit of a stored value flips in
//! this node's database only, and all checksums still match. So only a comparison with other replicas
//! can find the corruption.

use std::io;
use std::sync::Arc;

use redb::ReadableTable;

use super::worker::Flusher;
use crate::database::{StoredRow, redb_error};

impl Flusher {
    /// Flips a bit in the middle of the key's newest value. The change is on disk when this
    /// function returns.
    pub(super) fn inject_corruption(&mut self, key: &[u8]) -> io::Result<()> {
        self.guarded(Self::flush)?;
        let (id, mut meta) = {
            let state = self.shared.state.read();
            let id = state.index.find(key, None).filter(|id| state.tail.get(*id).is_none());
            (id, state.view.meta.clone())
        };
        let id = id.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the database has no such key"))?;
        self.database.write(|writer| {
            let stored = writer.rows.get(id.to_key()).map_err(redb_error)?;
            let stored = stored.map(|row| row.value().to_vec()).unwrap_or_default();
            let row = StoredRow::decode(&stored)?;
            // The corrupt row is stored without compression, so that it can still be read.
            let (mut encoded, value_len) = (row.expand()?.into_owned(), row.value_len());
            meta.saved_bytes = meta.saved_bytes.saturating_sub(row.bytes().saved);
            let middle = encoded.len() - value_len.div_ceil(2);
            let Some(byte) = encoded.get_mut(middle) else {
                return Err(io::Error::new(io::ErrorKind::NotFound, "an empty value has no bits to flip"));
            };
            *byte ^= 1;
            writer.rows.insert(id.to_key(), encoded.as_slice()).map_err(redb_error)?;
            Ok((meta, ()))
        })?;
        self.publish_view(Arc::new(self.database.view()?), Vec::new(), Vec::new());
        self.database.evict_cached_row(id);
        Ok(())
    }
}
