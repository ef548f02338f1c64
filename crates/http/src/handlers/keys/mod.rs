//! Keys: [`one`] of them, [`many`], several in a [`txn`], their changes, and their past.

pub(crate) mod changes;
pub(crate) mod compact;
pub(crate) mod history;
pub(crate) mod increment;
pub(crate) mod many;
pub(crate) mod one;
mod prefix_history;
pub(crate) mod revert;
pub(crate) mod revision;
pub(crate) mod tree;
mod ttl;
pub(crate) mod txn;
pub(crate) mod usage;
pub(crate) mod watch;
