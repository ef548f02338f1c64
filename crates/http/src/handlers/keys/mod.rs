//! Keys: [`one`] of them, [`many`], several in a [`txn`], their changes, and their past.

pub mod changes;
pub mod compact;
pub mod history;
pub mod increment;
pub mod many;
pub mod one;
mod prefix_history;
pub mod revert;
pub mod revision;
mod ttl;
pub mod txn;
pub mod usage;
pub mod watch;
