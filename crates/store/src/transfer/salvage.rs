//! Builds an intact database from the readable pages of a corrupt one, for a node that cannot get a snapshot from
//! another member.
//!
//! A row is a whole version of its key. So a lost page costs only the keys whose newest change was on it: each
//! reverts to its previous version. For example, `a` was written at revisions 5 and 90, and `b` at 6 and 7. If the
//! page with revisions 1 to 6 is lost, both keys keep their values.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::relink::{Relinker, SUBSTITUTE_LEASE};
use crate::database::{BulkLoader, Database, Meta, Pages, Part, STATE_FILE, StoredRow, Sweep, Visit, Writer};
use crate::model::{Lease, Row, RowId, TimeSample};
use bellwether_base::env::Disk;
use bellwether_base::error::invalid;
use bellwether_base::types::Revision;

/// The repairs and the losses of a salvage.
#[derive(Debug, Default)]
pub struct Salvaged {
    /// The pages in which one flipped bit was corrected. None of their data is lost.
    pub repaired_pages: u64,
    pub lost: Vec<LostRows>,
    /// The keys that the corrupt pages seem to name, except keys with a later change that was salvaged.
    pub keys: Vec<Bytes>,
    /// The leases that were on corrupt pages. Their keys expire after a minute, unless the leases are renewed.
    pub lost_leases: u64,
}

/// Changes are missing between these revisions, possibly including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostRows {
    pub from: Revision,
    pub to: Revision,
}

/// Replaces the database on the disk, which must therefore be a copy. Fails if the pages that describe the database
/// as a whole are lost.
pub fn salvage(disk: &Arc<dyn Disk>) -> io::Result<Salvaged> {
    let file = disk.open(STATE_FILE, false)?;
    let mut pages = Pages::open(&*file)?;
    let mut meta = read_meta(&mut pages)?;

    let database = Database::create_new(disk, 0, Default::default())?;
    let mut rows = Relinker::default();
    let mut salvaged = copy_rows(&mut pages, &database, &mut rows, &mut meta)?;

    // The sweep begins again, because the links have changed.
    meta.set_sweep(Sweep::default());
    database.write(|writer| {
        salvaged.lost_leases = copy_leases(&mut pages, writer, &rows, meta.lease_clock_ms)?;
        copy_times_and_responses(&mut pages, writer)?;
        Ok((meta.in_new_database(), ()))
    })?;
    database.publish()?;
    Ok(Salvaged { repaired_pages: pages.repaired, ..salvaged })
}

fn read_meta(pages: &mut Pages<'_>) -> io::Result<Meta> {
    let tree = pages.tree("meta")?;
    let mut meta = None;
    pages.walk(tree, &mut |found| {
        if let Visit::Item { value, .. } = found {
            meta = Some(Meta::read(value)?);
        }
        Ok(())
    })?;
    meta.ok_or_else(|| invalid("the page with its revision and its users is corrupt"))
}

/// Reads one little-endian `u64` field of a key or a value.
fn field(bytes: &[u8], place: usize) -> io::Result<u64> {
    let field = bytes.get(8 * place..).and_then(|rest| rest.first_chunk());
    field
        .map(|field| u64::from_le_bytes(*field))
        .ok_or_else(|| invalid("an intact page has an unknown layout"))
}

fn copy_rows(
    pages: &mut Pages<'_>,
    database: &Database,
    rows: &mut Relinker,
    meta: &mut Meta,
) -> io::Result<Salvaged> {
    let mut part = Part::default();
    let mut loader = BulkLoader::of(database, meta.compresses());
    let tree = pages.tree("rows")?;

    let mut lost = Vec::<LostRows>::new();
    let mut keys = BTreeSet::<Bytes>::new();
    // The revision of the last intact row, and whether a corrupt page has come since.
    let mut reached = 1;
    let mut is_in_gap = false;
    pages.walk(tree, &mut |found| match found {
        Visit::Lost { values } => {
            // Consecutive corrupt pages form one gap, which extends to the end until an intact row closes it.
            if !is_in_gap {
                lost.push(LostRows { from: reached, to: meta.revision });
                is_in_gap = true;
            }

            let named = values.into_iter().filter_map(|value| StoredRow::decode(value).ok());
            keys.extend(named.map(|row| Bytes::copy_from_slice(row.without_value().key)));
            Ok(())
        }
        Visit::Item { key, value } => {
            let id = RowId::from_stored_key(key);
            let row = StoredRow::decode(value)?.read(|row| row.to_row())?;

            if is_in_gap {
                lost.last_mut().expect("an open gap was pushed").to = id.revision;
                is_in_gap = false;
            }
            reached = id.revision;
            // This row supersedes any lost change of its key.
            keys.remove(&row.key);

            let row = rows.link(id, Row { previous: None, ..row });
            let full = row.and_then(|row| part.add(id, |part| row.as_ref().encode(part)));
            full.map_or(Ok(()), |full| loader.add(&full).map(drop))
        }
    })?;
    loader.add(&part)?;
    meta.set_rows(loader.row_bytes());

    if meta.row_bytes == 0 && !lost.is_empty() {
        return Err(invalid("none of its keys can be read"));
    }
    Ok(Salvaged { lost, keys: keys.into_iter().collect(), ..Salvaged::default() })
}

/// Returns the number of leases that are attached to keys but missing from the intact pages.
fn copy_leases(
    pages: &mut Pages<'_>,
    writer: &mut Writer<'_>,
    rows: &Relinker,
    clock_ms: u64,
) -> io::Result<u64> {
    let mut needed = rows.leases();
    let tree = pages.tree("leases")?;
    pages.walk(tree, &mut |found| {
        let Visit::Item { key, value } = found else { return Ok(()) };
        let id = field(key, 0)?.cast_signed();
        needed.remove(&id);
        writer.put_lease(id, Some(Lease::decode(value)?))
    })?;

    let lease = Lease { deadline_ms: clock_ms + SUBSTITUTE_LEASE.deadline_ms, ..SUBSTITUTE_LEASE };
    needed.iter().try_for_each(|id| writer.put_lease(*id, Some(lease)))?;
    Ok(needed.len() as u64)
}

fn copy_times_and_responses(pages: &mut Pages<'_>, writer: &mut Writer<'_>) -> io::Result<()> {
    let times = pages.tree("times")?;
    pages.walk(times, &mut |found| {
        let Visit::Item { key, value } = found else { return Ok(()) };
        let revision = field(key, 0)?;
        let time_ms = field(value, 0)?;
        let clock_ms = field(value, 1)?;
        let written_bytes = field(value, 2)?;
        writer.put_time_sample(revision, Some(TimeSample { revision, time_ms, clock_ms, written_bytes }))
    })?;

    // Stored responses must be numbered without gaps, so only those after the last corrupt page are kept.
    let responses = pages.tree("answers")?;
    pages.walk(responses, &mut |found| match found {
        Visit::Item { key, value } => writer.put_response(field(key, 0)?, value),
        Visit::Lost { .. } => writer.evict_responses(u64::MAX),
    })
}
