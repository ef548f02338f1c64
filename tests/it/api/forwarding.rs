//! Writes and reads at nodes that do not lead.

use serde_json::json;

use crate::support::{Cluster, Request};

const ROUNDS: usize = 100;

/// Many concurrent requests to all nodes, as etcd's clients send them.
#[tokio::test(flavor = "multi_thread")]
async fn batched_writes_each_get_their_own_response() {
    let cluster = std::sync::Arc::new(Cluster::started(3, &[]).await);
    let leader = cluster.wait_leader().await;
    let writes = (0..ROUNDS).map(|number| {
        let cluster = cluster.clone();
        tokio::spawn(async move {
            let node = (leader + 1 + number % 2) % 3;
            let key = format!("/key/k{number}?forward=true");
            // The condition refuses every second write, and must not affect the others.
            let write = Request::put(key, number.to_string()).header("if-none-match", "*");
            let first = cluster.ask(node, write.clone()).await.expect(200);
            cluster.ask(node, write).await.expect(412);
            let read = cluster.get(node, &format!("/key/k{number}")).await;
            assert_eq!(read.etag(), first.etag());
            read.expect_json(200, json!({"value": number}));
        })
    });
    for write in writes.collect::<Vec<_>>() {
        write.await.expect("no panic");
    }
    cluster.wait_equal_hashes().await;
}
