//! The handlers of all routes. Each one takes a [`Request`](crate::request::Request), calls the node's session, and
//! builds a [`reply`](crate::reply).

pub mod cluster;
pub mod elections;
pub mod keys;
pub mod lab;
pub mod leases;
pub mod lock_holder;
pub mod lock_list;
pub mod locks;
pub mod observe;
pub mod page;
pub mod token;
