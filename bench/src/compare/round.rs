//! The beginning of a round, in which each system has a new cluster.

use std::path::Path;

use anyhow::Result;
use bellwether_testkit::Cluster;

use super::client::Client;
use super::ratios::Results;
use super::system::System;

/// One system in a round.
pub struct Side<'a, Round> {
    pub system: &'a System,
    pub cluster: Cluster,
    pub client: Client<'a>,
    pub round: &'a mut Round,
}

/// Prepares the clusters below `dir`, and adds a round to the results of each system. Each round begins with another
/// system. `program` is the client, which uses so many `keys`.
pub fn begin<'a, Round: Default>(
    systems: &'a [System],
    results: &'a mut [Results<Round>],
    dir: &Path,
    program: &'a Path,
    keys: u64,
) -> Result<Vec<Side<'a, Round>>> {
    let earlier_rounds = results[0].rounds.len();
    let mut sides = Vec::new();
    for (number, (system, results)) in systems.iter().zip(results).enumerate() {
        let cluster = system.cluster(&dir.join(format!("system-{number}")))?;
        let client = Client { program, kind: system.kind, keys };
        sides.push(Side { system, cluster, client, round: results.rounds.push_mut(Round::default()) });
    }
    sides.rotate_left(earlier_rounds % systems.len());
    Ok(sides)
}
