//! Passes the state at a *mark* in the log from the worker to the task that compares replicas.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::tail::TailEntry;
use crate::Store;
use crate::database::View;
use bellwether_base::types::{LogId, MemberId};

/// The number of marked states that can wait to be hashed. Each keeps old pages of the database alive.
/// So a marked state is skipped if another one already waits.
const WAITING_MARKS: usize = 1;

/// The database right after an entry with a mark.
pub struct MarkedState {
    pub at: LogId,
    /// The leader that asked for the comparison.
    pub proposer: MemberId,
    pub(crate) view: Arc<View>,
}

impl MarkedState {
    /// Returns `None` if the last flushed entry has no mark. `view` is the database after that entry.
    pub(crate) fn of(last: &TailEntry, view: &Arc<View>) -> Option<Self> {
        let (proposer, at) = (last.mark?, last.applied.last?);
        Some(Self { at, proposer, view: view.clone() })
    }
}

/// Passes marked states from the worker to the task that compares them, if there is one.
#[derive(Default)]
pub(crate) struct Marks(Mutex<Option<mpsc::Sender<MarkedState>>>);

impl Marks {
    pub(crate) fn publish(&self, marked: MarkedState) {
        let sender = self.0.lock().clone();
        // If no task compares states, or it is still busy, the state is dropped. The next mark will
        // be enough.
        let _ = sender.map(|sender| sender.try_send(marked));
    }
}

impl Store {
    /// Returns the database's state at each mark that is applied from now on. Marks are skipped while
    /// the receiver is busy. Only the last caller of this function receives states.
    pub fn follow_marks(&self) -> mpsc::Receiver<MarkedState> {
        let (sender, receiver) = mpsc::channel(WAITING_MARKS);
        *self.inner.shared.marks.0.lock() = Some(sender);
        receiver
    }
}
