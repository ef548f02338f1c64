//! The server.

mod application;
pub mod protocols;
pub mod routes;
pub mod serve;
pub mod transport;
