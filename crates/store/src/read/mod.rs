//! Reads of one [`key`], of a [`range`], and of the history of [`changes`].
//!
//! A read takes the lock only to find its rows in the index and to get the view that holds them, and reads the database
//! without it. A long read works in steps, and pins its revision so that no sweep removes its rows.

mod changes;
mod follow;
mod key;
mod plan;
pub(crate) mod range;
mod range_history;
mod scan;
mod sort;
mod txn;

pub use follow::HistoryReader;
pub(crate) use plan::{Compared, Plan, PlannedOperation, holds_for_missing_key, refusal_of};
pub use range::{Pace, RangeRead};
pub use range_history::{FoundChange, RangeHistory};
pub(crate) use scan::Scan;
