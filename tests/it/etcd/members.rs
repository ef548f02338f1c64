//! Learners, new members and the transfer of the leadership, as etcd's clients see them.

use bellwether_etcd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use bellwether_etcd_api::etcdserverpb::{RangeRequest, StatusRequest};
use serde_json::{Value, json};
use tonic::Code;

use crate::support::{Cluster, Etcd, Request, WAIT_TIMEOUT, eventually};

async fn post(cluster: &Cluster, i: usize, path: &str, body: &Value) -> (u16, Value) {
    let reply = cluster.ask(i, Request::post(path, body.to_string())).await;
    (reply.status.as_u16(), reply.json())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_answers_as_etcds_do_until_it_votes() {
    let cluster = Cluster::new(2, &[("STRICT_LEARNER", "true")]);
    cluster.start_alone(0).await;
    cluster.put(0, "/key/a", "1").await.expect(200);
    let learner = json!({"peerURLs": [cluster.url(1)], "isLearner": true});
    assert_eq!(post(&cluster, 0, "/v3/cluster/member/add", &learner).await.0, 200);
    cluster.start_with(1, &cluster.env_to_join(1, 0)).await;
    let etcd = Etcd::at(&cluster, 1);
    eventually(WAIT_TIMEOUT, || async {
        let local = RangeRequest { key: "a".into(), serializable: true, ..RangeRequest::default() };
        let found = etcd.kv().range(local).await.map_err(|status| status.to_string())?.into_inner();
        if found.count == 1 { Ok(()) } else { Err("it has no data yet".to_owned()) }
    })
    .await;

    for refused in [
        etcd.get("a").await.map(drop),
        etcd.put("a", "2", 0).await.map(drop),
        etcd.grant(10).await.map(drop),
        etcd.keep_alive(7).await.map(drop),
        etcd.watch().await.map(drop),
    ] {
        let refused = refused.expect_err("a learner");
        assert_eq!(
            (refused.code(), refused.message()),
            (Code::FailedPrecondition, "etcdserver: rpc not supported for learner")
        );
    }
    let mut maintenance = MaintenanceClient::connect(cluster.url(1)).await.expect("it listens");
    let status = maintenance.status(StatusRequest {}).await.expect("a status").into_inner();
    assert!(status.is_learner, "{status:?}");
    for (path, status) in [
        ("/health", 200),
        ("/health?serializable=true", 200),
        ("/livez", 200),
        ("/readyz", 503),
        ("/readyz?exclude=non_learner", 200),
    ] {
        let reply = cluster.get(1, path).await;
        assert_eq!(reply.status.as_u16(), status, "{path}: {}", reply.text());
    }
    let (code, refused) = post(&cluster, 1, "/v3/kv/range", &json!({"key": "YQ=="})).await;
    assert_eq!((code, &refused["code"]), (400, &json!(9)), "{refused}");
    assert_eq!(post(&cluster, 1, "/v3/kv/range", &json!({"key": "YQ==", "serializable": true})).await.0, 200);
    // The command line and the web page work on every node.
    cluster.get(1, "/key/a").await.expect(200);
    for path in ["/v3/auth/status", "/v3/maintenance/alarm", "/v3/lease/leases"] {
        assert_eq!(post(&cluster, 1, path, &json!({})).await.0, 200, "{path}");
    }

    let promote = Request::new(http::Method::PUT, "/v1/members/node-2?voter=true");
    cluster.ask_until(0, promote, 200).await;
    cluster.wait_leader().await;
    etcd.get("a").await.expect("a voter");
    let new = json!({"targetID": status.header.expect("a header").member_id.to_string()});
    let transfer = Request::post("/v3/maintenance/transfer-leadership", new.to_string());
    assert_eq!(cluster.ask_until(0, transfer, 200).await.json(), json!({}), "etcd's reply has no header");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_the_clusters_data_reports_no_revision() {
    let cluster = Cluster::new(3, &[]);
    let revision = async || {
        let (_, status) = post(&cluster, 0, "/v3/maintenance/status", &json!({})).await;
        status["header"]["revision"].clone()
    };
    // Three nodes bootstrap a cluster only together.
    cluster.start(0).await;
    assert_eq!(revision().await, Value::Null);
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.wait_leader().await;
    assert_eq!(revision().await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_of_serve_reads_and_writes() {
    let cluster = Cluster::new(2, &[]);
    cluster.start_alone(0).await;
    let learner = json!({"peerURLs": [cluster.url(1)], "isLearner": true});
    assert_eq!(post(&cluster, 0, "/v3/cluster/member/add", &learner).await.0, 200);
    cluster.start_with(1, &cluster.env_to_join(1, 0)).await;
    cluster.wait_text(1, "/readyz", "is a learner").await;

    assert_eq!(post(&cluster, 1, "/v3/kv/put", &json!({"key": "YQ==", "value": "MQ=="})).await.0, 200);
    assert_eq!(post(&cluster, 1, "/v3/kv/range", &json!({"key": "YQ=="})).await.1["count"], "1");
    let linearizable = RangeRequest { key: "a".into(), ..RangeRequest::default() };
    assert_eq!(Etcd::at(&cluster, 1).kv().range(linearizable).await.expect("read").into_inner().count, 1);
}
