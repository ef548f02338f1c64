//! What every part of Bellwether shares.

pub mod env;
pub mod error;
pub mod metrics;
pub mod proto;
pub mod types;
