//! Our client libraries, as programs use them.

mod one_queue;
mod replaced_cluster;
mod rust_client;
