//! For tests and the simulation: checks that a running store equals one that was just opened on the same database.
//!
//! A leak changes no response, and a restart hides it. So this compares the contents of the structures in memory,
//! their counts and their allocated sizes.

use std::cell::RefCell;
use std::fmt::Debug;
use std::io;
use std::sync::{Arc, Weak};

use crate::boot::load::{LoadedKeys, LoadedRow};
use crate::database::{View, redb_error};
use crate::index::KeyIndex;
use crate::model::RowId;
use crate::state::{Leases, SharedStore, StoreState};

/// A running index may have spare capacity, up to this many times the size of a new one...
const MAX_GROWTH: usize = 2;
/// ...plus what its hash tables and lists keep even when they are nearly empty.
const SPARE_BYTES: usize = 16 * 1024;

thread_local! {
    /// Like a planted bug, the stores of a simulation belong to its thread.
    static OPENED: RefCell<Vec<Weak<SharedStore>>> = const { RefCell::new(Vec::new()) };
}

pub(super) fn register(shared: &Arc<SharedStore>) {
    OPENED.with_borrow_mut(|opened| opened.push(Arc::downgrade(shared)));
}

/// Checks the stores of this thread that have flushed and swept everything. Returns their number, or the first
/// difference.
pub fn compare_settled_stores() -> Result<usize, String> {
    let stores: Vec<_> = OPENED.with_borrow(|opened| opened.iter().filter_map(Weak::upgrade).collect());
    let mut compared = 0;
    for shared in stores {
        let state = shared.state.read();
        let is_settled = !state.tail.has_changes() && !state.view.meta.needs_sweep();
        // The disk of a simulated node may fail.
        if is_settled && let Ok(reopened) = reopen(&state.view) {
            compare(&state, &reopened)?;
            compared += 1;
        }
    }
    Ok(compared)
}

/// Reads all rows through redb and in the order of their revisions, which a boot does not.
pub(super) fn reopen(view: &View) -> io::Result<(KeyIndex, Leases)> {
    let rows = view.all_rows()?.map(|entry| {
        let (id, encoded) = entry.map_err(redb_error)?;
        LoadedRow::decode(RowId::from_key(id.value()), encoded.value())
    });
    let mut keys = LoadedKeys::default();
    keys.add(rows.collect::<io::Result<_>>()?);
    keys.finish(view)
}

/// The database must have all changes of the running store.
pub(super) fn compare(running: &StoreState, (index, leases): &(KeyIndex, Leases)) -> Result<(), String> {
    expect_equal("counts of the index", running.index.counts(), index.counts())?;
    for ((key, ours), (other_key, theirs)) in running.index.after(None).zip(index.after(None)) {
        expect_equal(
            "histories",
            (key, ours.latest(), Vec::from_iter(ours.older())),
            (other_key, theirs.latest(), Vec::from_iter(theirs.older())),
        )?;
        expect_equal("hashed keys", running.index.history(key).map(|it| it.latest()), Some(theirs.latest()))?;
    }
    expect_equal("leases", running.leases.contents(), leases.contents())?;

    let (allocated, needed) = (running.index.allocated_bytes(), index.allocated_bytes());
    match allocated <= MAX_GROWTH * needed + SPARE_BYTES {
        true => Ok(()),
        false => Err(format!("the running index has allocated {allocated} bytes, and a new one {needed}")),
    }
}

fn expect_equal<T: PartialEq + Debug>(what: &str, running: T, reopened: T) -> Result<(), String> {
    match running == reopened {
        true => Ok(()),
        false => Err(format!("the {what} differ: {running:?} while running, but {reopened:?} when opened")),
    }
}
