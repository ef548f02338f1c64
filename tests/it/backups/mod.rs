//! Backups: how they are saved, followed, read and restored.

mod faults;
mod follow;
mod limits;
pub mod reads;
pub mod restores;
mod schedule;
mod with_users;
