//! Reads a single key: its value, its history, and the author of a change.

use super::scan::RowLocation;
use crate::Store;
use crate::model::{Author, KeyHistory, KeyValue, KeyVersion, PageLimit, ReadError};
use bellwether_base::types::Revision;

impl Store {
    pub fn get(&self, key: &[u8], at: Option<Revision>) -> Result<Option<KeyValue>, ReadError> {
        let (found, view) = {
            let state = self.inner.shared.state.read();
            let at = state.readable(at)?;
            let Some(id) = state.index.find(key, Some(at)) else { return Ok(None) };
            match RowLocation::at(&state, id) {
                RowLocation::InTail(kv) => return Ok(Some(kv)),
                found => (found, state.view.clone()),
            }
        };
        Ok(Some(found.read(&view, false)?))
    }

    /// The versions of one key before revision `before`, newest first. `None` begins with the newest.
    /// Returns as many as fit `limit`, but at least one.
    pub fn key_history(
        &self,
        key: &[u8],
        before: Option<Revision>,
        limit: PageLimit,
    ) -> Result<KeyHistory, ReadError> {
        let (mut page, found, view) = {
            let state = self.inner.shared.state.read();
            let page =
                KeyHistory { revision: state.visible, oldest: state.compacted, ..KeyHistory::default() };
            // The index may already have versions that readers must not see yet.
            let before = before.unwrap_or(Revision::MAX).min(state.visible.saturating_add(1));
            let versions =
                state.index.history(key).into_iter().flat_map(|history| history.newest_before(before));
            let mut found: Vec<(KeyVersion, Option<RowLocation>)> = Vec::new();
            for version in versions {
                let (id, is_live) = (version.id(), version.is_live());
                let revision = id.revision;
                if found.last().is_some_and(|(newer, _)| newer.revision == revision) {
                    continue;
                }
                let is_forgotten = revision < state.compacted && !is_live;
                if is_forgotten || found.len() > limit.rows {
                    break;
                }
                let row = KeyVersion { revision, time_ms: state.times.of(revision), kv: None };
                found.push((row, is_live.then(|| RowLocation::at(&state, id))));
                if revision <= state.compacted {
                    break;
                }
            }
            (page, found, state.view.clone())
        };
        let mut bytes = 0;
        for (version, row) in found {
            if page.versions.len() == limit.rows || bytes > limit.bytes {
                page.more = true;
                break;
            }
            let kv = row.map(|row| row.read(&view, false)).transpose()?;
            bytes += kv.as_ref().map_or(0, |kv| kv.value.len());
            page.versions.push(KeyVersion { kv, ..version });
        }
        Ok(page)
    }

    /// The author of the key's change at this revision. `None` also if that change is compacted.
    pub fn author_of(&self, key: &[u8], revision: Revision) -> Result<Option<Author>, ReadError> {
        let state = self.inner.shared.state.read();
        let version = state.index.history(key).and_then(|history| history.newest_before(revision + 1).next());
        let Some(id) = version.map(|version| version.id()).filter(|id| id.revision == revision) else {
            return Ok(None);
        };
        if let Some(row) = state.tail.get(id) {
            return Ok(row.as_ref().author.map(Author::into_owned));
        }

        let view = state.view.clone();
        drop(state);
        Ok(view.row_without_value(id, |row| row.author.map(Author::into_owned))?)
    }
}
