//! Alarms that operators raise and clear through etcd's API.

use serde_json::{Value, json};

use crate::support::{Cluster, WAIT_TIMEOUT, eventually};

const PUT: &str = r#"{"key":"YQ==","value":"MQ=="}"#;
const DELETE: &str = r#"{"key":"bm9ib2R5"}"#;

/// Sends one request about alarms, and returns the alarms in its reply.
async fn alarm(cluster: &Cluster, i: usize, action: &str, kind: &str) -> Value {
    let body = format!(r#"{{"action":"{action}","memberID":"7","alarm":"{kind}"}}"#);
    let reply = cluster.post(i, "/v3/maintenance/alarm", &body).await.expect(200).json();
    reply.get("alarms").cloned().unwrap_or_else(|| json!([]))
}

fn raised(kind: &str) -> Value {
    json!([{"memberID": "7", "alarm": kind}])
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_forbids_what_it_says_on_every_node_until_it_is_cleared() {
    let cluster = Cluster::started(3, &[]).await;
    cluster.put(0, "/key/a?forward=true", "1").await.expect(200);
    // The member may be a follower or the leader.
    assert_eq!(alarm(&cluster, 1, "ACTIVATE", "NOSPACE").await, raised("NOSPACE"));
    for i in 0..3 {
        assert_eq!(alarm(&cluster, i, "GET", "NONE").await, raised("NOSPACE"));
        assert_eq!(alarm(&cluster, i, "GET", "CORRUPT").await, json!([]));
        let refused = cluster.post(i, "/v3/kv/put", PUT).await;
        assert_eq!(refused.json()["message"], "etcdserver: mvcc: database space exceeded");
        let refused = cluster.put(i, "/key/a?forward=true", "2").await;
        assert_eq!(
            (refused.status.as_u16(), &refused.json()["code"]),
            (507, &json!("alarm")),
            "{}",
            refused.text()
        );
        cluster.post(i, "/v3/kv/deleterange", DELETE).await.expect(200);
        let health = cluster.get(i, "/health").await;
        assert_eq!((health.status.as_u16(), &health.json()["reason"]), (503, &json!("ALARM NOSPACE")));
        cluster.get(i, "/health?exclude=NOSPACE").await.expect(200);
        let status = cluster.post(i, "/v3/maintenance/status", "{}").await.json();
        assert_eq!(status["errors"], json!(["memberID:7 alarm:NOSPACE"]));
    }
    // A write that is acknowledged early could not be refused later.
    let early = cluster.put(cluster.wait_leader().await, "/key/a?ack=leader", "2").await;
    assert_eq!(early.status.as_u16(), 507, "{}", early.text());

    assert_eq!(alarm(&cluster, 2, "ACTIVATE", "CORRUPT").await, raised("CORRUPT"));
    let refused = cluster.post(0, "/v3/kv/deleterange", DELETE).await;
    assert_eq!((refused.status.as_u16(), &refused.json()["code"]), (500, &json!(15)), "{}", refused.text());
    for path in ["/readyz", "/readyz/data_corruption", "/health?exclude=NOSPACE&serializable=true"] {
        let failed = cluster.get(0, path).await.expect(503).text();
        assert!(failed.contains("CORRUPT"), "{path}: {failed}");
    }
    for path in ["/readyz?exclude=data_corruption", "/livez", "/livez/serializable_read"] {
        cluster.get(0, path).await.expect(200);
    }

    assert_eq!(alarm(&cluster, 0, "DEACTIVATE", "CORRUPT").await, raised("CORRUPT"));
    assert_eq!(alarm(&cluster, 0, "DEACTIVATE", "CORRUPT").await, json!([]), "it was cleared before");
    assert_eq!(alarm(&cluster, 0, "DEACTIVATE", "NOSPACE").await, raised("NOSPACE"));
    cluster.put(1, "/key/a?forward=true", "3").await.expect(200);
    cluster.get(0, "/health").await.expect(200);
}

/// The alarm is part of the state, so it survives a restart and is part of a snapshot.
#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_survives_restarts_and_reaches_a_node_that_lost_its_disk() {
    let cluster = Cluster::started(3, &[("SNAPSHOT_EVERY_ENTRIES", "20"), ("LOG_KEEP_ENTRIES", "0")]).await;
    alarm(&cluster, 0, "ACTIVATE", "NOSPACE").await;
    // The writes purge the log entry with the alarm.
    for _ in 0..100 {
        cluster.post(0, "/v3/kv/deleterange", DELETE).await.expect(200);
    }
    cluster.kill9(2);
    cluster.wipe(2);
    cluster.start(2).await;
    for i in [0, 1] {
        cluster.kill9(i);
        cluster.start(i).await;
    }
    for i in 0..3 {
        eventually(WAIT_TIMEOUT, || async {
            let reply = cluster.post(i, "/v3/maintenance/alarm", "{}").await;
            match reply.status.is_success() && reply.json()["alarms"] == raised("NOSPACE") {
                true => Ok(()),
                false => Err(reply.text()),
            }
        })
        .await;
    }
}
