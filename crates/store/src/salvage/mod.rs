//! Makes a sound table from the readable pages of a damaged one, for a node that has no member to ask.
//!
//! A row is a whole version of its key. So a lost page costs only the keys whose newest change was on it: each has
//! its state from before that change. For example, `a` was written at revisions 5 and 90, and `b` at 6 and 7. If the
//! page with revisions 1 to 6 is lost, both keys keep their values.

mod pages;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bellwether_base::env::Disk;
use bellwether_base::types::Revision;
use bytes::Bytes;

use self::pages::{Found, Pages};
use super::compression::StoredRow;
use super::meta::Meta;
use super::part::{Filling, Part};
use super::relink::{Relinker, SUBSTITUTE_LEASE};
use super::row::{Row, RowId};
use super::sweep::Sweep;
use super::table::{STATE_FILE, Table, Writer, invalid};
use super::times::Moment;
use super::types::Lease;

/// The repairs and the losses of a salvage.
#[derive(Debug, Default)]
pub struct Salvaged {
    /// The pages in which one flipped bit was put right. Nothing of them is lost.
    pub mended_pages: u64,
    pub lost: Vec<LostRows>,
    /// The keys that the damaged pages seem to name, unless a later change of theirs was saved.
    pub keys: Vec<Bytes>,
    /// The leases that were on damaged pages. Their keys go after a minute, unless somebody renews them.
    pub lost_leases: u64,
}

/// Changes are missing between these revisions, perhaps also of the two themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostRows {
    pub from: Revision,
    pub to: Revision,
}

/// Replaces the table on the disk, which must therefore be a copy. Fails if the pages that describe the table as a
/// whole are lost.
pub fn salvage(disk: &Arc<dyn Disk>) -> io::Result<Salvaged> {
    let file = disk.open(STATE_FILE, false)?;
    let mut pages = Pages::open(&*file)?;
    let mut meta = read_meta(&mut pages)?;

    let (table, mut rows) = (Table::create_new(disk, 0, Default::default())?, Relinker::default());
    let mut salvaged = copy_rows(&mut pages, &table, &mut rows, &mut meta)?;
    // The sweep begins again, because the links have changed.
    meta.set_sweep(Sweep::default());
    table.write(|writer| {
        salvaged.lost_leases = copy_leases(&mut pages, writer, &rows, meta.lease_clock_ms)?;
        copy_times_and_answers(&mut pages, writer)?;
        Ok((meta.in_new_table(), ()))
    })?;
    table.publish()?;
    Ok(Salvaged { mended_pages: pages.mended, ..salvaged })
}

fn read_meta(pages: &mut Pages<'_>) -> io::Result<Meta> {
    let (tree, mut meta) = (pages.tree("meta")?, None);
    pages.walk(tree, &mut |found| {
        if let Found::Item { value, .. } = found {
            meta = Some(Meta::read(value)?);
        }
        Ok(())
    })?;
    meta.ok_or_else(|| invalid("the page with its revision and its users is damaged"))
}

/// One of the numbers of eight bytes that a key or a value consists of.
fn field(bytes: &[u8], place: usize) -> io::Result<u64> {
    let field = bytes.get(8 * place..).and_then(|rest| rest.first_chunk());
    field.map(|field| u64::from_le_bytes(*field)).ok_or_else(|| invalid("a sound page has an unknown layout"))
}

fn copy_rows(
    pages: &mut Pages<'_>,
    table: &Table,
    rows: &mut Relinker,
    meta: &mut Meta,
) -> io::Result<Salvaged> {
    let (mut part, mut filling, tree) =
        (Part::default(), Filling::of(table, meta.compresses()), pages.tree("rows")?);
    let (mut lost, mut keys) = (Vec::<LostRows>::new(), BTreeSet::<Bytes>::new());
    let (mut reached, mut is_in_gap) = (1, false);
    pages.walk(tree, &mut |found| match found {
        Found::Lost { values } => {
            if !std::mem::replace(&mut is_in_gap, true) {
                lost.push(LostRows { from: reached, to: meta.revision });
            }
            let named = values.into_iter().filter_map(|value| StoredRow::decode(value).ok());
            keys.extend(named.map(|row| Bytes::copy_from_slice(row.without_value().key)));
            Ok(())
        }
        Found::Item { key, value } => {
            let sub = key.last_chunk().map_or(0, |sub| u32::from_le_bytes(*sub));
            let id = RowId { revision: field(key, 0)?, sub };
            let row = StoredRow::decode(value)?.read(|row| row.to_row())?;
            if let Some(gap) = lost.last_mut().filter(|_| std::mem::take(&mut is_in_gap)) {
                gap.to = id.revision;
            }
            reached = id.revision;
            keys.remove(&row.key);

            let row = rows.link(id, Row { previous: None, ..row });
            let full = row.and_then(|row| part.add(id, |part| row.as_ref().encode(part)));
            full.map_or(Ok(()), |full| filling.add(&full).map(drop))
        }
    })?;
    filling.add(&part)?;
    meta.set_rows(filling.row_bytes());
    if meta.row_bytes == 0 && !lost.is_empty() {
        return Err(invalid("none of its keys can be read"));
    }
    Ok(Salvaged { lost, keys: keys.into_iter().collect(), ..Salvaged::default() })
}

/// Returns the number of leases that keys have, but the sound pages do not.
fn copy_leases(
    pages: &mut Pages<'_>,
    writer: &mut Writer<'_>,
    rows: &Relinker,
    clock_ms: u64,
) -> io::Result<u64> {
    let (mut needed, tree) = (rows.leases(), pages.tree("leases")?);
    pages.walk(tree, &mut |found| {
        let Found::Item { key, value } = found else { return Ok(()) };
        let id = field(key, 0)?.cast_signed();
        needed.remove(&id);
        writer.put_lease(id, Some(Lease::decode(value)?))
    })?;

    let lease = Lease { deadline_ms: clock_ms + SUBSTITUTE_LEASE.deadline_ms, ..SUBSTITUTE_LEASE };
    needed.iter().try_for_each(|id| writer.put_lease(*id, Some(lease)))?;
    Ok(needed.len() as u64)
}

fn copy_times_and_answers(pages: &mut Pages<'_>, writer: &mut Writer<'_>) -> io::Result<()> {
    let times = pages.tree("times")?;
    pages.walk(times, &mut |found| {
        let Found::Item { key, value } = found else { return Ok(()) };
        let (revision, time_ms) = (field(key, 0)?, field(value, 0)?);
        let (clock_ms, written_bytes) = (field(value, 1)?, field(value, 2)?);
        writer.put_moment(revision, Some(Moment { revision, time_ms, clock_ms, written_bytes }))
    })?;

    // The numbers of the answers have no gaps, so only those after the last damaged page stay.
    let answers = pages.tree("answers")?;
    pages.walk(answers, &mut |found| match found {
        Found::Item { key, value } => writer.put_answer(field(key, 0)?, value),
        Found::Lost { .. } => writer.forget_answers(u64::MAX),
    })
}
