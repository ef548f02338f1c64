//! The HTTP API, for clients that behave and for those that do not.

mod console;
mod contract;
mod early_responses;
mod forwarding;
mod hostile;
mod idempotency;
mod locks;
mod long_lived_clients;
mod openapi;
mod relay;
mod tree;
mod txn;
mod watch;
