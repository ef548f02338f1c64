//! The reserve: a few connections beyond the limit, which unknown clients must not keep from members.
//!
//! A new connection shows only by its first bytes whether it comes from a member. So every connection gets a
//! place in the reserve. If all places are taken, a new connection replaces the oldest one that has not
//! identified itself as a member.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::task::AbortHandle;

use super::activity::Activity;
use super::place::Place;

/// The connections in the reserve, oldest first.
#[derive(Default)]
pub struct Reserve(VecDeque<(Arc<Activity>, Arc<Place>, AbortHandle)>);

impl Reserve {
    /// Returns whether one more connection may come, with `places` in all. This may close another connection.
    pub fn make_room(&mut self, places: usize) -> bool {
        if self.0.len() < places {
            return true;
        }
        self.0.retain(|(_, place, task)| !task.is_finished() && !place.is_taken());
        if self.0.len() < places {
            return true;
        }
        let stranger = self.0.iter().position(|(activity, ..)| !activity.is_member());
        let Some((.., task)) = stranger.and_then(|place| self.0.remove(place)) else { return false };
        task.abort();
        true
    }

    pub fn add(&mut self, activity: Arc<Activity>, place: Arc<Place>, task: AbortHandle) {
        self.0.push_back((activity, place, task));
    }
}
