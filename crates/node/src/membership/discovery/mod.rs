//! Finds other nodes.
//!
//! With `hello`, nodes ask each other who they are, and `hello_times` decides how long they wait for the answer.
//! `refused` finds out why a peer does not answer, and `addresses` finds members that have moved.

pub mod addresses;
pub mod hello;
mod hello_times;
pub mod refused;
