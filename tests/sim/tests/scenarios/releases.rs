//! A release is one entry of the log, so nobody sees a part of it, whatever fails.

use std::collections::BTreeMap;

use bellwether_testkit::Rng;

use crate::prelude::*;

/// Each release has its number in all values, and one key that no other has.
fn document(number: u64) -> Value {
    json!({"a": number, "db": {"host": number, format!("only-{number}"): number}, "z": number})
}

fn expect_whole(tree: &Value) {
    assert_eq!(*tree, document(tree["a"].as_u64().unwrap_or_else(|| panic!("a mix: {tree}"))));
}

#[test]
fn releases_that_race_never_mix() {
    Scenario::lab().run(|cluster| {
        let (mut rng, mut numbers) = (Rng::new(cluster.seed()), 1..);
        cluster.put(cluster.wait_leader(), "/v1/tree/app/", &document(0).to_string()).expect(200);

        let mut acknowledged = BTreeMap::new();
        for round in 0..12 {
            let leader = cluster.wait_leader();
            let mut begin = |node| {
                let number = numbers.next().expect("endless");
                let put = Request::put("/v1/tree/app/?forward=true&timeout=2s", document(number).to_string());
                (number, cluster.begin(node, put))
            };
            let releases: Vec<_> = cluster.nodes().map(&mut begin).collect();
            let reads: Vec<_> = cluster
                .nodes()
                .map(|node| cluster.begin(node, Request::get("/v1/tree/app/?consistency=stale")))
                .collect();

            cluster.sleep(Duration::from_millis(rng.below(8) as u64));
            match round % 3 {
                1 => cluster.set_all_faults(leader, cut()),
                2 => {
                    cluster.pause(leader);
                    cluster.sleep(2 * SECOND);
                    cluster.resume(leader);
                }
                _ => {}
            }

            for (number, release) in releases {
                let reply = release.wait();
                assert!(reply.status == 200 || round % 3 != 0, "{}", reply.text());
                if reply.status == 200 {
                    acknowledged.insert(reply.json()["revision"].as_u64().expect("a revision"), number);
                }
            }
            reads.into_iter().for_each(|read| expect_whole(&read.wait().expect(200).json()));
            cluster.heal();
        }

        // A watcher gets these changes, so the folder must be whole after each revision of them.
        let leader = cluster.wait_leader();
        let page =
            cluster.ask_until(leader, Request::get("/v1/changes?prefix=app/&since=1&limit=1000"), 200).json();
        let changes = page["changes"].as_array().expect("changes");
        for changes in changes.chunk_by(|one, other| one["revision"] == other["revision"]) {
            let revision = changes[0]["revision"].as_u64().expect("a revision");
            let tree = cluster.get(leader, &format!("/v1/tree/app/?revision={revision}")).expect(200).json();
            expect_whole(&tree);
            assert!(acknowledged.remove(&revision).is_none_or(|number| tree["a"] == number));
        }
        assert!(acknowledged.is_empty(), "lost releases: {acknowledged:?}");
        cluster.expect_healthy();
    });
}
