//! Loads a checkpoint, and brings it up to date with the database.

use std::io;
use std::sync::Arc;

use prost::Message;

use super::{CHECKPOINT_FILE, FORMAT, Footer, Header, record};
use crate::boot::load::LoadedKeys;
use crate::database::{Sweep, View};
use crate::index::{History, Older, SortedKeys};
use crate::model::frame::{self, Kind};
use crate::model::{Key, RowId};
use crate::state::StoreState;
use bellwether_base::env::Disk;
use bellwether_base::env::workers::Workers;
use bellwether_base::error::invalid;
use bellwether_base::types::Revision;

/// A complete and intact checkpoint, which may still not belong to the database.
pub(crate) struct Checkpoint {
    header: Header,
    keys: LoadedKeys,
}

/// Reads the checkpoint, or returns `None` if there is no file or an older version has written it.
pub(crate) fn read(disk: &dyn Disk) -> io::Result<Option<Checkpoint>> {
    let file = match disk.open(CHECKPOINT_FILE, false) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };
    let mut frames = frame::Reader::new(frame::CHECKPOINT, &file)?;
    let (kind, raw) = frames.next()?;
    let header = Header::decode(raw.as_slice()).map_err(invalid)?;
    if kind == Kind::Header && header.format < FORMAT {
        return Ok(None);
    }
    if kind != Kind::Header || header.format != FORMAT {
        return Err(invalid(format!("its format is {}, this version reads {FORMAT}", header.format)));
    }
    let mut parts = Parts::default();
    let footer = loop {
        let (kind, raw) = frames.next()?;
        match kind {
            Kind::Keys => parts.add(&raw, header.revision)?,
            Kind::Footer => break Footer::decode(raw.as_slice()).map_err(invalid)?,
            _ => return Err(invalid("the checkpoint has a frame of an unexpected kind")),
        }
    };
    let counted = Footer { keys: parts.keys.len() as u64, versions: parts.versions };
    if footer != counted || !frames.at_end() {
        return Err(invalid("the checkpoint does not match its footer"));
    }
    let keys = LoadedKeys { index: parts.keys.into(), leased: parts.leases.into_iter().collect() };
    Ok(Some(Checkpoint { header, keys }))
}

/// The parts of a checkpoint that have been read so far.
#[derive(Default)]
struct Parts {
    keys: SortedKeys,
    leases: Vec<(Key, i64)>,
    versions: u64,
}

impl Parts {
    /// Adds the keys of a part, none of which may be newer than `revision`.
    fn add(&mut self, mut part: &[u8], revision: Revision) -> io::Result<()> {
        while !part.is_empty() {
            let (key, lease, history) = record::take(&mut part)?;
            let in_order = self.keys.last().is_none_or(|last| *last < key);
            if !in_order || history.latest().id.revision > revision {
                return Err(invalid("a key of the checkpoint is out of place"));
            }
            if lease != 0 {
                self.leases.push((key.clone(), lease));
            }
            self.versions += 1 + history.older().count() as u64;
            self.keys.push(key, history);
        }
        Ok(())
    }
}

impl Checkpoint {
    /// Makes the state of the database from this checkpoint and the later rows. Fails if the
    /// checkpoint does not belong to the database, or if the result does not match the database.
    fn catch_up(mut self, view: &Arc<View>, workers: &Workers) -> io::Result<StoreState> {
        self.check_applicable(view)?;

        // Remove the versions that sweeps have removed from the database since the checkpoint.
        let sweep = view.meta.sweep();
        if sweep.reached != self.swept() {
            let swept = SweptVersions { view, sweep };
            self.keys.index = self.keys.index.retain(|history| swept.prune(history))?;
        }
        StoreState::continued(view.clone(), self.keys, self.header.revision, workers)
    }

    /// Checks that the checkpoint belongs to this database, and that all later changes of the database
    /// can be found.
    fn check_applicable(&self, view: &View) -> io::Result<()> {
        let (generation, revision) = (self.header.generation, self.header.revision);
        if generation == 0 || generation != view.meta.generation {
            return Err(invalid("it belongs to another database"));
        }
        if revision > view.meta.revision {
            return Err(invalid("it is ahead of the database"));
        }
        let (swept, now) = (self.swept(), view.meta.sweep());
        // A pass beyond the checkpoint removes rows because of later ones, which the checkpoint does not have.
        let is_beyond = now.goal.max(now.reached.revision) > revision;
        if now.reached < swept || (now.reached > swept && is_beyond) {
            return Err(invalid("rows after it were compacted"));
        }
        let last = self.header.last.map(RowId::from).unwrap_or_default();
        let crc = view.row_crc(last)?;
        if crc != Some(self.header.last_crc) {
            return Err(invalid("its last row differs from the database's"));
        }
        Ok(())
    }

    fn swept(&self) -> RowId {
        self.header.swept.map(RowId::from).unwrap_or_default()
    }
}

/// Decides which versions the sweeps have removed.
struct SweptVersions<'a> {
    view: &'a View,
    sweep: Sweep,
}

impl SweptVersions<'_> {
    /// Removes the swept versions of a key. Returns false if no version is left.
    fn prune(&self, history: &mut History) -> io::Result<bool> {
        let latest = history.latest();
        let older: Vec<Older> = history.older().collect();
        // Most keys have no version that the sweep can have reached.
        if older.first().map_or(latest.id, Older::id) > self.sweep.reached {
            return Ok(true);
        }
        let mut kept = Vec::with_capacity(older.len());
        for (place, version) in older.iter().enumerate() {
            let next = older.get(place + 1).map_or(latest.id, Older::id);
            let gone = match version.is_live() {
                true => self.sweep.has_removed(version.id(), next),
                false => self.is_tombstone_gone(version.id())?,
            };
            if !gone {
                kept.push(*version);
            }
        }
        *history = History::new(kept, latest);
        Ok(latest.is_live() || !self.is_tombstone_gone(latest.id)?)
    }

    /// At the revision that the sweep has reached, tombstones may still exist. If so, only the
    /// database knows.
    fn is_tombstone_gone(&self, id: RowId) -> io::Result<bool> {
        match id.revision == self.sweep.reached.revision {
            true => Ok(self.view.row_crc(id)?.is_none()),
            false => Ok(id < self.sweep.reached),
        }
    }
}

impl StoreState {
    /// Loads the state with the help of the checkpoint, if possible.
    pub(crate) fn open(
        view: Arc<View>,
        checkpoint: io::Result<Option<Checkpoint>>,
        workers: &Workers,
    ) -> io::Result<Self> {
        let followed =
            checkpoint.and_then(|checkpoint| checkpoint.map(|it| it.catch_up(&view, workers)).transpose());
        match followed {
            Ok(Some(state)) => return Ok(state),
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot use the checkpoint of the index; reading the whole database")
            }
        }
        Self::load(view, workers)
    }
}
