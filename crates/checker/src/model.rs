//! One key as the client sees it: the sequential specification that the search replays.
//!
//! The revision of a write without a response is unknown, so a state may contain a value without a revision. A
//! condition on such a value may hold or fail, and both are allowed.

use crate::history::{Action, Condition, Outcome, ReadValue, Revision};

/// The content of the key between two operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct KeyState {
    pub value: Option<StoredValue>,
    /// The highest revision that any write of this key is known to have. The next write has a higher one.
    pub floor: Revision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct StoredValue {
    pub value: u64,
    pub revision: Option<Revision>,
}

/// An operation that the search can place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ModelOp {
    pub action: Action,
    pub outcome: Outcome,
    /// The revision of a write, from its own reply or from a read of its value.
    pub revision: Option<Revision>,
}

impl KeyState {
    /// The state after `op`, or `None` if the outcome of `op` is impossible here. For an unknown write, this
    /// is the state in which it took effect. The search itself covers the case in which it never does.
    pub(crate) fn after(&self, op: &ModelOp) -> Option<KeyState> {
        match (op.action, op.outcome) {
            (Action::Get, Outcome::Read(seen)) => self.read(seen),
            (Action::Put { value, when }, Outcome::Done { .. } | Outcome::Unknown) => {
                let held = StoredValue { value, revision: op.revision };
                self.may_hold(when).then(|| self.write(Some(held), op.revision)).flatten()
            }
            (Action::Delete { when }, Outcome::Done { .. } | Outcome::Unknown) => {
                let possible = self.value.is_some() && self.may_hold(when);
                possible.then(|| self.write(None, op.revision)).flatten()
            }
            (Action::Delete { .. }, Outcome::NotFound) => self.value.is_none().then_some(*self),
            (
                Action::Put { when: Some(when), .. } | Action::Delete { when: Some(when) },
                Outcome::PreconditionFailed,
            ) => self.may_fail(when).then_some(*self),
            _ => None,
        }
    }

    fn read(&self, seen: Option<ReadValue>) -> Option<KeyState> {
        match (self.value, seen) {
            (None, None) => Some(*self),
            (Some(held), Some(seen)) if held.value == seen.value => {
                match (held.revision, seen.revision) {
                    (Some(held), Some(seen)) => (held == seen).then_some(*self),
                    (_, None) => Some(*self),
                    // The read contains the revision that the write's own reply did not.
                    (None, Some(at)) => {
                        let held = StoredValue { revision: Some(at), ..held };
                        self.write(Some(held), Some(at))
                    }
                }
            }
            _ => None,
        }
    }

    fn write(&self, value: Option<StoredValue>, revision: Option<Revision>) -> Option<KeyState> {
        match revision {
            Some(at) if at <= self.floor => None,
            Some(at) => Some(KeyState { value, floor: at }),
            None => Some(KeyState { value, floor: self.floor }),
        }
    }

    fn may_hold(&self, when: Option<Condition>) -> bool {
        match (when, self.value) {
            (None, _) | (Some(Condition::Exists), Some(_)) | (Some(Condition::Absent), None) => true,
            (Some(Condition::Revision(at)), Some(held)) => held.revision.is_none_or(|held| held == at),
            _ => false,
        }
    }

    fn may_fail(&self, when: Condition) -> bool {
        match (when, self.value) {
            (Condition::Exists | Condition::Revision(_), None) | (Condition::Absent, Some(_)) => true,
            (Condition::Revision(at), Some(held)) => held.revision != Some(at),
            _ => false,
        }
    }
}
