//! The state in memory that apply, readers and the worker share: the index, the [`tail`] of rows that are not flushed
//! yet, [`leases`], stored [`responses`] and the [`times`] of revisions.
//!
//! Index, tail and view change together, under one lock. So a reader that takes the lock once gets one consistent
//! state: every row that the index names is in the tail or in that view.

mod accessors;
mod leases;
mod marks;
mod pins;
mod queues;
pub(crate) mod responses;
mod schedule;
mod shared;
mod tail;
mod timeline;
pub(crate) mod times;

pub(crate) use leases::Leases;
pub use leases::{implicit_lease_id, is_implicit_lease};
pub use marks::MarkedState;
pub(crate) use pins::Pin;
pub(crate) use queues::BatchWrites;
pub use queues::queue_of;
pub(crate) use responses::ResponseCache;
pub(crate) use schedule::Schedule;
pub(crate) use shared::{SharedStore, StoreState, read_row};
pub use tail::written_bytes;
pub(crate) use tail::{Tail, TailEntry};
pub use timeline::{MAX_CLOCK_SKEW_MS, NoRevision, TimelineContext};
pub use times::Times;
