//! The reserve: a few connections beyond the limit, which unknown clients must not keep from members.
//!
//! Only the first bytes of a new connection show whether it comes from a member. So every connection gets a slot in the
//! reserve. If all slots are taken, a new connection replaces the oldest one that has not identified itself as a
//! member.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::task::AbortHandle;

use super::activity::Activity;
use super::slot::Slot;

/// The connections in the reserve, oldest first.
#[derive(Default)]
pub(crate) struct Reserve(VecDeque<(Arc<Activity>, Arc<Slot>, AbortHandle)>);

impl Reserve {
    /// Returns whether one more connection may come, with `slots` in all. This may close another connection.
    pub(crate) fn make_room(&mut self, slots: usize) -> bool {
        if self.0.len() < slots {
            return true;
        }
        self.0.retain(|(_, slot, task)| !task.is_finished() && !slot.is_taken());
        if self.0.len() < slots {
            return true;
        }
        let stranger = self.0.iter().position(|(activity, ..)| !activity.is_member());
        let Some((.., task)) = stranger.and_then(|index| self.0.remove(index)) else { return false };
        task.abort();
        true
    }

    pub(crate) fn add(&mut self, activity: Arc<Activity>, slot: Arc<Slot>, task: AbortHandle) {
        self.0.push_back((activity, slot, task));
    }
}
