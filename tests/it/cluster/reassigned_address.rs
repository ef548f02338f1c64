//! An address that leads to another node for a while, as when a host's address is given away.

use crate::support::{Cluster, ProxiedCluster, Request, Route, others};

/// The other node refuses and keeps the connections open.
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_to_the_wrong_member_is_given_up() {
    let ProxiedCluster { cluster, proxies, .. } =
        ProxiedCluster::start(Cluster::new(3, &[]), Route::default(), Some(1000)).await;
    let leader = cluster.wait_leader().await;
    let [follower, other] = others(leader);
    let proxy = &proxies[follower];
    cluster.put(leader, "/key/before?ack=all", "1").await.expect(200);

    proxy.set_target(cluster.port(other));
    proxy.cut_connections();
    let (meant, found) = (cluster.name(follower), cluster.name(other));
    cluster.wait_logged(leader, &format!("the address of {meant} leads to another member, {found}")).await;
    proxy.set_target(cluster.port(follower));
    cluster.ask_until(leader, Request::put("/key/after?ack=all&timeout=1000", "1"), 200).await;
    cluster.wait_equal_hashes().await;
}
