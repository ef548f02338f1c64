//! Finds other nodes.
//!
//! With `hello`, nodes exchange their identities, and `hello_times` decides how long they wait for the response.
//! `refused` finds out why a peer does not respond, and `addresses` finds members that have moved.
//! `roster` notices settings that no longer lead to the members.

pub(crate) mod addresses;
pub(crate) mod hello;
mod hello_times;
pub(crate) mod refused;
pub(crate) mod roster;
