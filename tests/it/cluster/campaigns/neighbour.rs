//! A campaign in which a second cluster, new or restored, has taken over an address of the first. Whatever happens to
//! one of them, the other keeps its service, its members and its keys.

use super::repeat;
use crate::cluster::neighbours::{PRODUCTION, STAGING, Site};
use crate::support::Rng;

const ACTIONS: usize = 4;

async fn episode(seed: u64) -> Option<usize> {
    let mut rng = Rng::new(seed);
    let site = Site::new(rng.below(2) == 0, rng.below(2) == 0).await;
    let first = rng.below(3);
    for turn in 0..3 {
        site.spawn(STAGING[(first + turn) % 3]);
        site.expect_whole(&PRODUCTION, "production").await;
    }
    site.wait_voters(&STAGING).await;
    site.write(STAGING[0], "owner", "staging").await;

    let clusters = [(&PRODUCTION[..], "production"), (&STAGING[..], "staging")];
    for _ in 0..ACTIONS {
        let chosen = rng.below(2);
        let ((all, _), (others, owner)) = (clusters[chosen], clusters[1 - chosen]);
        let nodes = &all[rng.below(all.len())..];
        let is_wiped = nodes == &STAGING[2..] && rng.below(2) == 0;
        println!("restart {nodes:?}, wiped: {is_wiped}");

        nodes.iter().for_each(|i| site.machines.kill9(*i));
        site.expect_whole(others, owner).await;
        nodes.iter().filter(|_| is_wiped).for_each(|i| site.machines.wipe(*i));
        nodes.iter().for_each(|i| site.spawn(*i));
        for (nodes, owner) in clusters {
            site.expect_whole(nodes, owner).await;
        }
    }
    Some(ACTIONS)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/run faults"]
async fn a_neighbour_never_stops_a_cluster() {
    repeat("a_neighbour_never_stops", episode).await;
}
