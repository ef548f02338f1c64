//! The differential test: random sequences of requests go to both systems, and every reply is compared.
//!
//! 1. [`generate`] draws a sequence from a seed. Symbols stand for the numbers that servers choose.
//! 2. [`pair`] sends it to both [`side`]s step by step. Each side turns [`symbols`] into its own numbers and
//!    back. [`watches`] makes the moment at which events are compared exact.
//! 3. [`normal`] removes the parts that may differ. The rest must be equal as text.
//! 4. [`shrink`] makes a failing sequence small. Its seed and the positions of the remaining operations
//!    reproduce it.
//!
//! One request in four goes through the JSON [`gateway`].
//!
//! [`coverage`] reports which replies a run has seen, and [`alter`] proves that the test notices errors. Each
//! sequence begins by deleting the data of the previous one, so thousands of sequences can run on one pair of
//! clusters.

pub mod alter;
pub mod coverage;
mod gateway;
pub mod generate;
mod normal;
pub mod op;
pub mod pair;
mod proto;
pub mod run;
pub mod shrink;
pub mod side;
mod speaker;
mod symbols;
mod users;
mod watches;
