//! Who belongs to the cluster, and who this node is in it.
//!
//! - `bootstrap` founds the cluster or finds it, and `join` lets a node with an empty directory in.
//! - `changes` lists the members and changes them: for operators, and by itself.
//! - `directory` finds out what a data directory holds, and whether a node may use it.
//! - `identity` is the record that a data directory has of itself. With `hello`, nodes ask each other who they
//!   are, and `refused` finds out why a peer does not answer.
//! - `addresses` finds members that have moved.
//! - `register` tells every member about each start, and `admission` refuses copies of a directory. `runs` remembers
//!   the last start of each member. `small_files` writes such records while the node runs.
//! - `repair` gets a new table from another member, if the directory's own is damaged.
//! - `restore` founds a cluster with the content of a backup, and `takeover` with the data of a stopped etcd.
//!   `survivors` reads the directories of a cluster without a majority.

pub mod addresses;
mod admission;
pub mod bootstrap;
pub mod changes;
pub mod directory;
pub mod hello;
mod hello_times;
pub mod identity;
pub mod join;
mod refused;
pub mod register;
pub mod repair;
pub mod restore;
pub mod runs;
mod small_files;
mod steps;
pub mod survivors;
pub mod takeover;

use bellwether_base::error::invalid;
