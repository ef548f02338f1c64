//! The store's vocabulary: rows, keys, replies, users and alarms, with their encodings.
//!
//! A [`row`] is one change of one key, and never changes once it is made. Nothing here knows the database or takes a
//! lock. An encoding that reaches the disk or another member must stay readable (`docs/internals/format.md`).

mod alarms;
mod applied;
pub(crate) mod author;
pub(crate) mod frame;
mod reply;
mod response;
mod row;
mod types;
pub(crate) mod users;
mod wire;

pub(crate) use alarms::{Alarms, StoredAlarm};
pub use alarms::{RaisedAlarm, grows};
pub use applied::{AppliedMembership, AppliedState};
pub use author::Author;
pub(crate) use author::SharedAuthor;
pub use reply::{AlarmSet, Deleted, Done, Granted, Incremented, PutDone, Reply, TxnDone, TxnReply};
pub(crate) use response::{Digest, HEAD_BYTES, ResponseHeader, decode_response};
pub use row::{HistoryPage, HistoryRow};
pub(crate) use row::{Key, Row, RowId, RowRef, TailRow, share_row};
pub(crate) use types::TimeSample;
pub use types::{
    Change, KeyHistory, KeyRange, KeyValue, KeyVersion, Lease, PageLimit, RangeQuery, RangeResult, ReadError,
    RevisionBounds, Sort, SortBy, StoreStats,
};
pub use users::{Access, Principal, ROOT, Users};
pub(crate) use users::{MissingPermission, UserPermissions, sorted_permissions};
