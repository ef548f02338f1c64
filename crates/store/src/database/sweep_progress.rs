//! The progress of the sweep that removes compacted rows. The meta record stores it.

use crate::model::RowId;
use bellwether_base::types::Revision;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sweep {
    /// The current pass has looked at the rows from here...
    pub began: RowId,
    /// ...to here...
    pub reached: RowId,
    /// ...and removed those that were replaced up to this revision. 0 if an older version made the
    /// pass, without a goal.
    pub goal: Revision,
}

impl Sweep {
    /// The progress after a complete pass over a database without replaced rows.
    pub(crate) fn nothing_left(compacted: Revision) -> Self {
        Self { began: RowId::default(), reached: RowId::last_of(compacted), goal: compacted }
    }

    /// Whether there are rows left to look at.
    pub(crate) fn is_behind(&self, compacted: Revision) -> bool {
        self.reached < RowId::last_of(compacted)
    }

    /// Whether the sweep has removed the value in row `version`, which row `next` replaced.
    pub(crate) fn has_removed(&self, version: RowId, next: RowId) -> bool {
        let was_looked_at = (self.began..=self.reached).contains(&version);
        next <= self.reached || was_looked_at && next.revision <= self.goal
    }

    /// Continues the current pass. If that pass is complete, begins the next one, up to `goal`.
    pub(crate) fn toward(self, goal: Revision) -> Self {
        let is_over = self.goal == 0 || self.reached >= RowId::last_of(self.goal);
        if is_over { Self { began: self.next_row(), goal, ..self } } else { self }
    }

    /// The first row of the next step.
    pub(crate) fn next_row(&self) -> RowId {
        let RowId { revision, sub } = self.reached;
        match self.reached == RowId::last_of(revision) {
            // A complete pass has left the tombstones of its last revision.
            true => RowId::first_of(revision),
            false => RowId { revision, sub: sub + 1 },
        }
    }
}
