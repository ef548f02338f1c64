//! The command line and the client library, as users run them.

use std::process::{Command, Output};

use bellwether_client::Client;

use super::Cluster;

pub fn bellwether(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_bellwether")).args(arguments).env_clear().output().expect("it runs")
}

/// Everything that a command has printed.
pub fn told(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// A client of all nodes.
pub fn client(cluster: &Cluster) -> Client {
    Client::new(cluster.urls()).expect("valid")
}
