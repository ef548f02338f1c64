//! The handlers of all routes. Each one takes a [`Request`](crate::request::Request), calls the node's session, and
//! builds a [`reply`](crate::reply).

pub(crate) mod cluster;
pub(crate) mod elections;
pub(crate) mod keys;
pub(crate) mod lab;
pub(crate) mod leases;
pub(crate) mod lock_holder;
pub(crate) mod lock_list;
pub(crate) mod locks;
pub(crate) mod observe;
pub(crate) mod page;
pub(crate) mod token;
