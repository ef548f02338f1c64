//! The load generator: many clients of one running cluster, and the cost of serving them.
//!
//! - A [`Load`] describes the requests: the [`Workload`], the number of clients, their [`Pace`], and the
//!   duration.
//! - A [`target`] is the cluster, in one of two protocols: our HTTP API, or etcd's protocol, in which the
//!   same code talks to Bellwether and to etcd.
//! - [`run`](fn@run) sends a load to a target, and [`watch`] does the same for watchers. Both count into a
//!   tally and return an [`Outcome`], which [`report`] prints.
//!
//! Everything runs on one thread. The generator shares its cores with the servers that it measures, so it
//! must be small, and it reports its own cost.

mod any_target;
mod client;
mod keys;
mod load;
mod outcome;
mod pace;
pub mod probe;
pub mod report;
mod run;
mod tally;
pub mod target;
pub mod watch;
mod window;

pub use any_target::AnyTarget;
pub use keys::{Distribution, KEY_BYTES, Values};
pub use load::{Extent, Load, Pace, RESPONSE_TIMEOUT, Workload};
pub use outcome::Outcome;
pub use run::{fill, run};
