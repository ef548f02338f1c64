//! `/v1/tree`: a folder as one document, and its replacement in one revision.

use bellwether_client::{ApplyOptions, Error, ReadOptions, Value as Stored};
use serde_json::{Map, Value, json};

use crate::support::{Cluster, Request, Rng, client, seed};

async fn release(node: &Cluster, target: &str, document: Value) -> Value {
    node.put(0, &format!("/v1/tree/{target}"), &document.to_string()).await.expect(200).json()
}

fn revision(release: &Value) -> u64 {
    release["revision"].as_u64().expect("a revision")
}

async fn tree(node: &Cluster) -> Value {
    node.get(0, "/v1/tree/app/").await.expect(200).json()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_makes_the_folder_equal_to_the_document() {
    let node = Cluster::started(1, &[]).await;
    for key in ["apple", "app/old", "app/db", "app/db/port", "app/same", "app/alive?ttl=1h"] {
        node.put(0, &format!("/key/{key}"), "1").await.expect(200);
    }
    assert!(node.get(0, "/v1/tree/app/").await.expect(409).text().contains("app/db/port"));

    let document = json!({"db": {"port": 2, "hosts": ["a"]}, "same": 1});
    let plan = release(&node, "app?dry_run=true", document.clone()).await;
    let done = release(&node, "app/", document.clone()).await;
    assert_eq!((revision(&done), &done["changes"]), (revision(&plan) + 1, &plan["changes"]));
    let expected = json!([
        {"key": "app/db", "before": {"value": 1}},
        {"key": "app/db/hosts", "after": {"value": ["a"]}},
        {"key": "app/db/port", "before": {"value": 1}, "after": {"value": 2}},
        {"key": "app/old", "before": {"value": 1}},
    ]);
    assert_eq!(done["changes"], expected);

    let read = node.get(0, "/v1/tree/app/").await.expect(200);
    assert_eq!(
        (read.json(), read.header("x-bellwether-revision")),
        (document.clone(), Some(&*done["revision"].to_string()))
    );
    assert_eq!(
        release(&node, "app/?since=1", document).await,
        json!({"revision": done["revision"], "changes": []})
    );
    for key in ["apple", "app/alive"] {
        node.get(0, &format!("/key/{key}")).await.expect(200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_release_changes_nothing() {
    let node = Cluster::started(1, &[]).await;
    let reviewed = revision(&release(&node, "app/", json!({"a": 1, "b": 1})).await);
    node.put(0, "/key/app/alive?ttl=1h", "1").await.expect(200);
    release(&node, &format!("app/?since={reviewed}&dry_run=true"), json!({"a": 2})).await;
    node.delete(0, "/key/app/b").await.expect(200);

    let many: Map<String, Value> = (0..10_001).map(|number| (number.to_string(), 1.into())).collect();
    for (target, document, status, says) in [
        (format!("app/?since={reviewed}"), json!({"a": 2}), 412, "app/b"),
        ("app/".to_owned(), json!({"alive": 2}), 409, "app/alive"),
        ("app/".to_owned(), many.into(), 413, "10000 keys"),
        ("app/".to_owned(), json!([1]), 400, "object"),
        ("app/?all=true".to_owned(), json!({}), 400, "all=true"),
        (String::new(), json!({}), 400, "all=true"),
        ("/".to_owned(), json!({}), 400, "all=true"),
    ] {
        let refusal = node.put(0, &format!("/v1/tree/{target}"), &document.to_string()).await.expect(status);
        assert!(refusal.text().contains(says), "{target}: {}", refusal.text());
    }
    assert_eq!(tree(&node).await, json!({"a": 1}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_can_spare_what_its_user_has_not_seen() {
    let node = Cluster::started(1, &[]).await;
    let seen = revision(&release(&node, "app/", json!({"a": 1})).await);
    node.put(0, "/key/app/b", "1").await.expect(200);
    node.delete(0, &format!("/v1/keys?prefix=app/&since={seen}")).await.expect(412);
    let foreign = node.delete(0, &format!("/v1/keys?prefix=app/&since={}", seen + 2)).await;
    foreign.expect_json(400, json!({"code": "future-revision"}));
    let deleted = node.delete(0, &format!("/v1/keys?prefix=app/&since={}", seen + 1)).await;
    deleted.expect_json(200, json!({"deleted": 2, "revision": seen + 2}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_writes_no_more_than_a_release() {
    let node = Cluster::started(1, &[]).await;
    let puts = |count: usize| {
        let put = |key: usize| json!({"put": format!("app/{key}"), "value": "v".repeat(1_000_000)});
        json!({"then": Vec::from_iter((0..count).map(put))}).to_string()
    };
    node.post(0, "/v1/txn", &puts(4)).await.expect(413);
    assert_eq!(tree(&node).await, json!({}));
    node.post(0, "/v1/txn", &puts(3)).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_does_not_overturn_an_undo() {
    let node = Cluster::started(1, &[]).await;
    release(&node, "app/", json!({"a": 1})).await;
    for bad in [json!({"a": 2}), json!({"a": 1, "new": 1})] {
        let target = format!("app/?since={}", release(&node, "app/", json!({"a": 1})).await["revision"]);
        let released = revision(&release(&node, &target, bad.clone()).await);
        node.post(0, &format!("/v1/revert?prefix=app/&only={released}"), "").await.expect(200);
        node.put(0, &format!("/v1/tree/{target}"), &bad.to_string()).await.expect(412);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_promised_release_and_its_undo_are_one_revision_each() {
    let node = Cluster::started(1, &[]).await;
    let document = |name: &str| -> Value {
        (0..5_000)
            .map(|number| (format!("{name}{number}"), Value::from(name.repeat(200))))
            .collect::<Map<_, _>>()
            .into()
    };
    let first = revision(&release(&node, "app/", document("a")).await);
    assert_eq!(revision(&release(&node, "app/", document("b")).await), first + 1);

    let undone = node.post(0, &format!("/v1/revert?prefix=app/&only={}", first + 1), "").await.expect(200);
    assert_eq!(undone.header("x-bellwether-revision"), Some(&*(first + 2).to_string()));
    assert!(undone.json()["next"].is_null() && tree(&node).await == document("a"));
}

#[tokio::test(flavor = "multi_thread")]
async fn undos_step_back_but_keep_a_hotfix() {
    let node = Cluster::started(1, &[]).await;
    let documents = [json!({"a": 1, "gone": 1}), json!({"a": 2, "new": 1}), json!({"a": 3, "gone": 3})];
    let mut revisions = Vec::new();
    for document in &documents {
        revisions.push(revision(&release(&node, "app/", document.clone()).await));
    }
    let undo = async |at: usize| {
        node.post(0, &format!("/v1/revert?prefix=app/&only={}", revisions[at]), "").await.expect(200).text()
    };
    for at in [2, 1] {
        undo(at).await;
        assert_eq!(tree(&node).await, documents[at - 1]);
    }

    node.put(0, "/key/app/a", "9").await.expect(200);
    assert!(undo(0).await.contains("conflict"));
    assert_eq!(tree(&node).await, json!({"a": 9}));
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_clients_that_race_release_whole_documents() {
    let cluster = Cluster::started(3, &[]).await;
    let (client, options) = (client(&cluster), ApplyOptions::default());
    let document =
        |number: u64| Stored::Json(json!({"a": number, format!("only-{number}"): true}).to_string());
    let releases =
        futures::future::try_join_all((0..4).map(|number| client.apply("app", document(number), &options)));

    let releases = releases.await.expect("each gets its turn");
    for (number, release) in (0..).zip(&releases) {
        let at = ReadOptions { revision: Some(release.revision), ..ReadOptions::default() };
        assert_eq!(client.tree("app/", &at).await.expect("a folder").document, document(number));
    }
    let late = client.apply("app/", document(9), &ApplyOptions { since: Some(1), ..options }).await;
    assert!(matches!(late, Err(Error::PreconditionFailed { .. })), "{late:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_programs_get_their_folder_at_once() {
    let _alone = crate::support::exclusive().await;
    let node = Cluster::started(1, &[]).await;
    let document = Value::from_iter((0..1000).map(|key| (format!("{key:04}"), key)));
    release(&node, "app/", document).await;

    for target in ["/v1/tree/app/", "/v1/keys?prefix=app/&limit=1000"] {
        let read = Request::get(target).timeout(std::time::Duration::from_secs(120));
        let alone = node.ask(0, read.clone()).await.expect(200).body;
        for reply in futures::future::join_all((0..1000).map(|_| node.ask(0, read.clone()))).await {
            assert_eq!(reply.expect(200).body, alone);
        }
    }
}

async fn put_bytes(node: &Cluster, key: &str, value: &str) {
    let key = bellwether_client::internal::encode_key(key).expect("a key");
    let put = Request::put(format!("/key/{key}"), value.to_owned());
    node.ask(0, put.header("content-type", "application/octet-stream")).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn putting_back_the_tree_of_any_folder_writes_nothing() {
    const NAMES: [&str; 6] = ["a", "a-b", "b", "", "ü \"", "0"];
    const VALUES: [&str; 16] = [
        "text",
        "",
        " a\n\"b\"\u{1}",
        "1.10",
        "1e400",
        "123456789012345678901234567890",
        " 1\n",
        "null",
        r#""\u00e9\/""#,
        r#""\ud800""#,
        "[1,  {\"b\": 2.50, \"a\": 1}]",
        "{ }",
        "{\n  \"z\": {\"y\": 1},\n  \"a\": \"\\u0041\"\n}\n",
        r#"{"a/b":1,"a":2,"":{"":{}}}"#,
        r#"{"a":1,"a":2}"#,
        "{broken",
    ];
    let (node, mut rng) = (Cluster::started(1, &[]).await, Rng::new(seed()));
    let client = client(&node);
    let mut documents = 0;
    for folder in (0..60).map(|number| format!("f{number}/")) {
        for _ in 0..4 {
            let names = Vec::from_iter((0..=rng.below(3)).map(|_| NAMES[rng.below(NAMES.len())]));
            put_bytes(&node, &format!("{folder}{}", names.join("/")), VALUES[rng.below(VALUES.len())]).await;
        }
        // Some keys are both a value and a parent.
        let Ok(mut tree) = client.tree(&folder, &ReadOptions::default()).await else { continue };
        documents += 1;

        let options = ApplyOptions::default();
        let release = client.apply(&folder, tree.document.clone(), &options).await.expect("put back");
        assert_eq!((release.revision, release.changes.len()), (tree.revision, 0), "{tree:?}: {release:?}");
        tree.set("new/field", &Stored::string("x")).expect("an object");
        let release = client.apply(&folder, tree.document.clone(), &options).await.expect("edited");
        let changed = Vec::from_iter(release.changes.iter().map(|it| it.key.to_string()));
        assert_eq!(changed, [format!("{folder}new/field")], "{tree:?}");
    }
    assert!(documents > 15, "only {documents} folders were documents");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_keeps_the_form_of_its_key_unless_the_request_names_raw() {
    let node = Cluster::started(1, &[]).await;
    put_bytes(&node, "app/db", r#"{"port": 1, "host": "a"}"#).await;
    put_bytes(&node, "app/url", "http://a").await;
    let document = json!({"db": {"host": "a", "port": 2}, "url": "http://b"});
    let afters = |release: Value| {
        let changes = release["changes"].as_array().cloned().expect("changes").into_iter();
        Value::from_iter(
            changes.map(|row| (row["key"].as_str().expect("a key").to_owned(), row["after"].clone())),
        )
    };

    let exact = json!({"app/db": null, "app/db/host": {"value": "a"}, "app/db/port": {"value": 2}, "app/url": {"value": "http://b"}});
    assert_eq!(afters(release(&node, "app/?raw=false&dry_run=true", document.clone()).await), exact);
    let kept =
        json!({"app/db": {"value": document["db"]}, "app/url": {"value": "http://b", "encoding": "text"}});
    assert_eq!(afters(release(&node, "app/", document).await), kept);
}
