//! The routes with which the other scenarios break links.

use crate::prelude::*;

/// Without `--lab`, no client can cause faults.
#[test]
fn the_lab_is_off_by_default() {
    Scenario::new(1).run(|cluster| {
        cluster.wait_leader();
        for request in [
            Request::get("/v1/lab/network"),
            Request::put("/v1/lab/network/n2", cut().to_string()),
            Request::delete("/v1/lab/network"),
        ] {
            let reply = cluster.ask(0, request).expect_json(404, json!({"error": "Not found"}));
            assert!(reply.text().contains("--lab"), "{}", reply.text());
        }
    });
}

#[test]
fn the_lab_refuses_invalid_requests() {
    Scenario::lab().run(|cluster| {
        cluster.wait_leader();
        for (peer, rules) in [
            ("n9", "{}"),
            ("n1", "{}"),
            ("n2", r#"{"send":{"loss":2}}"#),
            ("n2", r#"{"send":{"delayMs":-1}}"#),
            ("n2", r#"{"both":{}}"#),
            ("n2", "delay"),
        ] {
            cluster.put(0, &format!("/v1/lab/network/{peer}"), rules).expect(400);
        }
        assert_eq!(cluster.fault_hits(0, "cut"), 0);
    });
}
