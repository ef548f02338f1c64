//! Rebuilds the state in memory from the database.
//!
//! [`preflight`] checks the directory without changing it, and [`load`] then builds the index from the rows. A
//! [`checkpoint`] only saves reading most of them: the result is the same without it.

pub(crate) mod checkpoint;
pub(crate) mod load;
mod preflight;

pub use preflight::{CheckedDatabase, CorruptDatabase};
