//! Tests of watches: each change comes once and in order, whatever happens to the nodes.

use std::time::Duration;

use bellwether_client::{Change, Client, Error, KeyRange};

use crate::mock::{Behavior, MockNode, closed_port};

fn change(revision: u64) -> String {
    let row = format!(r#"{{"type":"put","key":"a","value":{revision},"revision":{revision}}}"#);
    format!("id: {revision}\nevent: change\ndata: {{\"revision\":{revision},\"changes\":[{row}]}}\n\n")
}

/// The revision after which a request wants the changes.
fn since(line: &str) -> u64 {
    let since = line.split("since=").nth(1).and_then(|rest| rest.split('&').next());
    since.and_then(|since| since.parse().ok()).unwrap_or_else(|| panic!("no cursor in {line}"))
}

#[tokio::test]
async fn a_watch_goes_on_with_the_next_node() {
    // The first node ends within an event. The second one repeats a revision. Later ones send one change each.
    let half = change(10);
    let first = MockNode::start(move |line| match since(line) {
        8 => Behavior::EventsThenBreak(change(9) + &half[..half.len() - 1]),
        after => Behavior::EventsThenBreak(change(after + 1)),
    })
    .await;
    let second = MockNode::start(|line| match since(line) {
        9 => Behavior::EventsThenBreak(change(9) + &change(10)),
        after => Behavior::EventsThenBreak(change(after + 1)),
    })
    .await;
    let client = Client::new([&first.url, &closed_port().await, &second.url]).expect("valid");
    let mut watch = client.watch(&KeyRange::prefix("a"), Some(8)).await.expect("a watch");
    for revision in 9..30 {
        let changes = watch.next().await.expect("a change");
        assert_eq!((changes.revision, watch.revision()), (revision, revision));
        assert!(matches!(&changes.changes[..], [Change::Put(entry)] if entry.revision == revision));
    }
}

#[tokio::test]
async fn a_progress_event_advances_a_watch() {
    let mock = MockNode::start(|line| match since(line) {
        8 => Behavior::EventsThenBreak(": hello\n\nid: 20\n\n".to_owned()),
        after => Behavior::Events(change(after + 1)),
    })
    .await;
    let client = Client::new([&mock.url]).expect("valid");
    let mut watch = client.watch(&KeyRange::key("a"), Some(8)).await.expect("a watch");
    assert_eq!(watch.next().await.expect("a change").revision, 21);
}

/// Otherwise a change could be missed if the first connection breaks before its first event.
#[tokio::test]
async fn a_watch_from_now_on_has_a_cursor_from_the_beginning() {
    let mock = MockNode::start(|line| match line.starts_with("GET /v1/keys") {
        true => Behavior::Reply(200, r#"{"revision":8,"count":0,"more":false,"keys":[]}"#.to_owned()),
        false => Behavior::Events(change(since(line) + 1)),
    })
    .await;
    let client = Client::new([&mock.url]).expect("valid");
    let mut watch = client.watch(&KeyRange::prefix("a"), None).await.expect("a watch");
    assert_eq!(watch.next().await.expect("a change").revision, 9);
    assert!(mock.seen()[0].contains("consistency=linearizable"), "{:?}", mock.seen());
}

#[tokio::test]
async fn errors_say_what_to_do_next() {
    let problem = r#"{"status":410,"error":"Compacted","code":"compacted","oldestRevision":40}"#;
    let (reply, event) =
        (Behavior::Reply(410, problem.to_owned()), format!("event: error\ndata: {problem}\n\n"));
    let mock =
        MockNode::start(
            move |line| if since(line) == 8 { reply.clone() } else { Behavior::Events(event.clone()) },
        )
        .await;
    let client = Client::new([&mock.url]).expect("valid");
    let is_compacted = |error| matches!(error, Error::Compacted { oldest: Some(40), .. });
    let refused = client.watch(&KeyRange::All, Some(8)).await.map(|_| ()).expect_err("compacted");
    assert!(is_compacted(refused));
    let mut watch = client.watch(&KeyRange::All, Some(9)).await.expect("a watch");
    assert!(is_compacted(watch.next().await.expect_err("compacted")));

    let client =
        Client::new([MockNode::start(|_| Behavior::Reply(401, "{}".to_owned())).await.url]).expect("valid");
    let refused = client.watch(&KeyRange::All, Some(8)).await.map(|_| ());
    assert!(matches!(refused, Err(Error::Unauthenticated { .. })), "{refused:?}");
}

#[tokio::test]
async fn a_watch_without_a_node_says_so_and_can_go_on() {
    let mock = MockNode::start(|line| match since(line) {
        8 => Behavior::EventsThenBreak(change(9)),
        _ => Behavior::Reply(503, r#"{"error":"Not ready"}"#.to_owned()),
    })
    .await;
    let client = Client::new([&mock.url]).expect("valid");
    let mut watch = client.watch(&KeyRange::key("a"), Some(8)).await.expect("a watch");
    watch.set_reconnect_timeout(Duration::from_millis(100));
    watch.next().await.expect("a change");
    for _ in 0..2 {
        let error = watch.next().await.expect_err("nobody is ready");
        assert!(error.is_temporary() && watch.revision() == 9, "{error:?}");
    }
}
