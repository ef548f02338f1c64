//! Nodes that restart on another port. The other nodes find them, and tell clients the new address.

use std::collections::BTreeSet;
use std::io;

use bellwether_base::env::net::MEMBER_PREFACE;
use bellwether_base::proto::peer as pb;
use bellwether_base::proto::peer::peer_client::PeerClient;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};

use crate::support::{Cluster, NO_SECRET, ProxiedCluster, Route, WAIT_TIMEOUT, eventually, id, others};

/// Waits until every node reports exactly these addresses.
async fn wait_for_urls(cluster: &Cluster, expected: &[String]) {
    let expected: BTreeSet<&str> = expected.iter().map(String::as_str).collect();
    eventually(WAIT_TIMEOUT, || async {
        for i in 0..cluster.len() {
            let status = cluster.status(i).await?;
            let members = status["members"].as_array().cloned().unwrap_or_default();
            let urls: BTreeSet<&str> = members.iter().filter_map(|member| member["url"].as_str()).collect();
            if urls != expected {
                return Err(format!("{} names {urls:?}, not {expected:?}", cluster.name(i)));
            }
        }
        Ok(())
    })
    .await;
}

async fn works(cluster: &Cluster, value: &str) {
    eventually(WAIT_TIMEOUT, || async {
        let leader = cluster.wait_leader().await;
        let reply = cluster.put(leader, "/key/moved?ack=all", value).await;
        // The node may no longer be the leader.
        if reply.status.is_success() { Ok(()) } else { Err(format!("{reply:?}")) }
    })
    .await;
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_may_move_at_once() {
    let cluster = Cluster::started(3, &[]).await;
    works(&cluster, "1").await;
    for i in 0..3 {
        cluster.stop(i).await;
    }
    (0..3).for_each(|i| cluster.move_to_another_port(i));
    cluster.start_all().await;
    works(&cluster, "2").await;
    wait_for_urls(&cluster, &cluster.urls()).await;
    // The nodes also find each other if all of them restart at the same time.
    (0..3).for_each(|i| cluster.kill9(i));
    cluster.start_all().await;
    works(&cluster, "3").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_may_move_while_the_others_run() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    for moved in [(leader + 1) % 3, leader] {
        cluster.stop(moved).await;
        cluster.move_to_another_port(moved);
        cluster.start(moved).await;
        works(&cluster, "1").await;
        wait_for_urls(&cluster, &cluster.urls()).await;

        // The leader says so. A follower may learn the address from the log before the node has called it.
        let line = format!("{} is reached at {}", cluster.name(moved), cluster.url(moved));
        eventually(WAIT_TIMEOUT, || async {
            let is_told = others(moved).iter().any(|&other| cluster.has_logged(other, &line));
            if is_told { Ok(()) } else { Err(format!("nobody has logged {line:?}")) }
        })
        .await;
    }
}

/// A node that joins this cluster must learn the new address.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_alone_finds_out_by_itself_that_it_moved() {
    let cluster = Cluster::started(1, &[]).await;
    works(&cluster, "1").await;
    cluster.stop(0).await;
    cluster.move_to_another_port(0);
    cluster.start(0).await;
    wait_for_urls(&cluster, &cluster.urls()).await;
}

/// After the first move, there is no leader to record the node's address. After the second move, the node
/// leads itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_moved_twice_is_not_advertised_at_its_stale_address() {
    let cluster = Cluster::started(3, &[("ELECTION", "highest-id")]).await;
    works(&cluster, "1").await;
    (0..3).for_each(|i| cluster.kill9(i));
    let moved = 2;
    cluster.move_to_another_port(moved);
    let mut slow = [cluster.env_of(0), cluster.env_of(moved)];
    slow.iter_mut().for_each(|env| env.push(("ELECTION_TIMEOUT_MS".to_owned(), "60000".to_owned())));
    cluster.start_with(0, &slow[0]).await;
    cluster.start_with(moved, &slow[1]).await;
    cluster.wait_logged(moved, &format!("node-3 is reached at {}", cluster.url(moved))).await;
    cluster.kill9(0);
    cluster.kill9(moved);
    cluster.move_to_another_port(moved);
    cluster.start_all().await;
    works(&cluster, "2").await;
    wait_for_urls(&cluster, &cluster.urls()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_advertise_url_is_taken_over_if_it_leads_to_the_node() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    let changed = (leader + 1) % 3;
    let advertised = format!("http://localhost:{}", cluster.port(changed));
    let mut expected = cluster.urls();
    expected[changed].clone_from(&advertised);
    // The second URL belongs to another member.
    for url in [advertised, cluster.url(leader)] {
        cluster.stop(changed).await;
        let mut env = cluster.env_of(changed);
        env.push(("ADVERTISE_URL".to_owned(), url));
        cluster.start_with(changed, &env).await;
        works(&cluster, "1").await;
        wait_for_urls(&cluster, &expected).await;
    }
    cluster.wait_logged(changed, "does not find this node there").await;
}

/// A proxy or a name server may be slower to start than the node.
#[tokio::test(flavor = "multi_thread")]
async fn an_advertise_url_that_failed_at_a_start_is_used_again_once_it_works() {
    let net = ProxiedCluster::start(Cluster::new(3, &[]), Route::default(), Some(3000)).await;
    let cluster = &net.cluster;
    let advertised: Vec<String> = net.proxies.iter().map(|proxy| proxy.url()).collect();
    let restarted = (cluster.wait_leader().await + 1) % 3;
    works(cluster, "1").await;

    cluster.stop(restarted).await;
    net.proxies[restarted].set(Route { largest_packet_bytes: Some(0), ..Route::default() });
    net.start_node(restarted).await;
    let mut guessed = advertised.clone();
    guessed[restarted] = cluster.url(restarted);
    wait_for_urls(cluster, &guessed).await;

    net.proxies[restarted].set(Route::default());
    wait_for_urls(cluster, &advertised).await;
    works(cluster, "2").await;
}

/// No node knows where the others are. Each node says what to do.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_moved_without_new_peers_say_so() {
    let cluster = Cluster::started(3, &[]).await;
    let peers: Vec<_> =
        (0..3).map(|i| cluster.env_of(i).into_iter().find(|(name, _)| name == "PEERS")).collect();
    // All nodes are killed first, because a running node would tell the addresses to those that return.
    (0..3).for_each(|i| cluster.kill9(i));
    for (i, peers) in peers.into_iter().enumerate() {
        cluster.move_to_another_port(i);
        let mut env = cluster.env_of(i);
        env.retain(|(name, _)| name != "PEERS");
        env.extend(peers);
        cluster.start_with(i, &env).await;
    }
    for i in 0..3 {
        cluster.wait_logged(i, "put its new URL into PEERS").await;
    }
}

/// Opens a connection like that of another member.
async fn call(cluster: &Cluster, i: usize) -> PeerClient<Channel> {
    let port = cluster.port(i);
    let connector = tower::service_fn(move |_: http::Uri| async move {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.write_all(MEMBER_PREFACE).await?;
        Ok::<_, io::Error>(TokioIo::new(stream))
    });
    let endpoint = Endpoint::from_shared(cluster.url(i)).expect("a URL");
    PeerClient::new(endpoint.connect_with_connector(connector).await.expect("it listens"))
}

/// A client that knows a member's ids and its boot id can send messages in its name, but cannot answer at its address,
/// whether the member is running or down.
#[tokio::test(flavor = "multi_thread")]
async fn an_impostor_cannot_change_a_member_s_address() {
    let cluster = Cluster::started(3, &[NO_SECRET]).await;
    let leader = cluster.wait_leader().await;
    let [member, other] = others(leader);
    let status = cluster.status(leader).await.expect("answers");
    let from = id(&cluster.status(member).await.expect("answers"), "memberId");
    let hello = call(&cluster, member).await.hello(pb::HelloRequest::default()).await.expect("an answer");
    let run = hello.into_inner().me.expect("it says who it is").run;
    let header = pb::Header {
        cluster: id(&status, "clusterId"),
        from,
        to: id(&status, "memberId"),
        run,
        ..pb::Header::default()
    };
    let register = async || {
        let request = pb::RegisterRequest {
            header: Some(header.clone()),
            url: cluster.url(other),
            port: cluster.port(other).into(),
            has_answered: true,
            version: Some(pb::Version {
                name: "this".to_owned(),
                format: bellwether_base::proto::BATCH_FORMAT,
            }),
            ..Default::default()
        };
        let reply = call(&cluster, leader).await.register(request).await.expect("a member's own run");
        reply.into_inner().reached_at
    };
    assert_eq!(register().await, cluster.url(member));
    cluster.kill9(member);
    assert_eq!(register().await, "", "somebody else answers there");
    let after = cluster.status(leader).await.expect("answers");
    let urls = |status: &Value| -> Vec<Value> {
        status["members"].as_array().expect("a list").iter().map(|member| member["url"].clone()).collect()
    };
    assert_eq!(urls(&after), urls(&status));
}
