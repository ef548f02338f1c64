//! Snapshots: the whole state as one stream of bytes.
//!
//! A stream has these parts:
//!
//! ```text
//! magic word | header | leases ... | responses ... | rows ... | footer
//! ```
//!
//! The header is the database's meta record. The parts with leases and rows are compressed with zstd,
//! and the rows are in order of their ids. The footer has the number and the hash of everything
//! before it. Every frame has a CRC32C, so a flipped bit is found in the frame where it is. A
//! stream that was cut off lacks its footer, even if the cut is between two frames.
//!
//! [`image`] makes the stream from one read transaction, while writes continue. [`receive`] writes the
//! received bytes to `snapshot.incoming`, checks them and builds a database. The caller decides how
//! to transfer the bytes, because the receiver accepts pieces of any size. `docs/internals/format.md` has the
//! layout.

mod image;
mod receive;

pub use image::SnapshotImage;
pub(crate) use receive::remove_leftovers;
pub use receive::{ReceivedSnapshot, SnapshotWriter};
