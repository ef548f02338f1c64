use http::Request;
use http::request::Parts;
use serde_json::{Value, json};

use super::*;
use crate::reply::body_of;
use bellwether_base::types::{LogId, MemberName, Role};

fn parts(headers: &[(&str, &str)]) -> Parts {
    let mut request = Request::builder().uri("/key/a");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(()).expect("valid request").into_parts().0
}

fn found(value: &'static [u8]) -> KeyValue {
    let (key, value) = (Bytes::from_static(b"a"), Bytes::from_static(value));
    KeyValue { key, value, create_revision: 2, mod_revision: 7, version: 3, lease: 0 }
}

fn here() -> RoleStatus {
    RoleStatus { role: Role::Follower, term: 4, leader: None, recovered: true }
}

fn written<T>(reply: Option<T>) -> Written<T> {
    let leader = MemberName::parse("node-1").expect("valid name");
    let acked = [leader.clone()].into();
    Written { reply, replayed: false, at: LogId { term: 4, index: 9 }, leader, acked }
}

async fn got(headers: &[(&str, &str)], value: &'static [u8]) -> Response<Body> {
    get_reply(parts(headers).headers, "a", &found(value), None, &here()).expect("found")
}

#[tokio::test]
async fn the_chapters_read() {
    let response = got(&[], b"\"Alice\"").await;
    assert_eq!(response.headers()[header::ETAG], "\"7\"");
    let body = body_of(response).await;
    let expected = json!({
        "key": "a", "value": "Alice", "nodeRole": "follower", "revision": 7, "createRevision": 2, "version": 3
    });
    assert_eq!(body, expected);
}

#[tokio::test]
async fn digits_are_read_back_as_they_were_written() {
    let bytes = axum::body::to_bytes(got(&[], b"1.10e400").await.into_body(), 4096).await.expect("a body");
    assert!(String::from_utf8_lossy(&bytes).contains("\"value\":1.10e400,"));
}

#[tokio::test]
async fn raw_bytes_out_and_bytes_shown() {
    let raw = got(&[("accept", OCTETS)], b"\xff\x00").await;
    assert_eq!(raw.headers()[header::CONTENT_TYPE], OCTETS);
    assert_eq!(&axum::body::to_bytes(raw.into_body(), 9).await.expect("a body")[..], b"\xff\x00");
    let shown = body_of(got(&[], b"\xff\x00").await).await;
    assert_eq!((&shown["value"], &shown["encoding"]), (&json!("/wA="), &json!("base64")));
}

#[tokio::test]
async fn a_cache_keeps_json_and_bytes_apart() {
    let requests: [&[(&str, &str)]; 3] = [&[], &[("accept", OCTETS)], &[("if-none-match", "\"7\"")]];
    for headers in requests {
        assert_eq!(got(headers, b"1").await.headers()[header::VARY], "Accept", "{headers:?}");
    }
}

#[tokio::test]
async fn unmodified_is_304_with_its_tag() {
    let same = got(&[("if-none-match", "\"7\"")], b"1").await;
    assert_eq!(
        (same.status().as_u16(), &same.headers()[header::ETAG]),
        (304, &HeaderValue::from_static("\"7\""))
    );
    assert_eq!(got(&[("if-none-match", "\"6\"")], b"1").await.status(), StatusCode::OK);
}

fn put(body: &'static str, raw: bool, reply: Option<PutDone>) -> ApiResult {
    let body = Bytes::from_static(body.as_bytes());
    let sent = PutValue::parse(raw, &body)?;
    // The value is stored without a copy: its bytes lie within the request's body.
    assert!(body.as_ptr_range().contains(&sent.bytes(&body).as_ptr()));
    Ok(put_reply(HeaderMap::new(), "name", &sent, &KeyLease::default(), &written(reply), Ack::Quorum, None))
}

#[tokio::test]
async fn the_chapters_write() {
    let response = put(
        " \"Alice\" ",
        false,
        Some(PutDone { revision: 5, create_revision: 5, version: 1, previous: None }),
    )
    .expect("written");
    assert_eq!(response.headers()[header::ETAG], "\"5\"");
    let expected = json!({
        "success": true, "key": "name", "value": "Alice", "leaderId": "node-1", "ack": "quorum", "acked": ["node-1"],
        "revision": 5, "createRevision": 5, "version": 1
    });
    assert_eq!(body_of(response).await, expected);
}

#[tokio::test]
async fn a_write_acknowledged_by_the_leader_alone_has_no_revision() {
    let response = put("1", false, None).expect("written");
    assert!(!response.headers().contains_key(header::ETAG));
    assert_eq!(body_of(response).await.get("revision"), None);
}

#[tokio::test]
async fn an_overwrite_increments_the_version_and_raw_is_not_echoed() {
    let reply = PutDone { revision: 9, create_revision: 2, version: 4, previous: None };
    let body = body_of(put("not json", true, Some(reply)).expect("written")).await;
    assert_eq!(
        (&body["createRevision"], &body["version"], &body["bytes"]),
        (&json!(2), &json!(4), &json!(8))
    );
    assert_eq!(body.get("value"), None);
}

#[test]
fn bad_bodies() {
    assert_eq!(put("{", false, None).expect_err("no JSON").status(), StatusCode::BAD_REQUEST);
    let large = Bytes::from(vec![b'1'; MAX_VALUE_BYTES + 1]);
    assert_eq!(PutValue::parse(true, &large).err().map(|e| e.status()), Some(StatusCode::PAYLOAD_TOO_LARGE));
}

#[tokio::test]
async fn deleting() {
    let deleted = |deleted| Some(Deleted { revision: 8, deleted, previous: Vec::new() });
    let done = delete_reply("a", &written(deleted(1)), Ack::Quorum).expect("deleted");
    let expected = json!({"success": true, "key": "a", "leaderId": "node-1", "ack": "quorum", "acked": ["node-1"], "revision": 8});
    assert_eq!(body_of(done).await, expected);
    let nothing = delete_reply("a", &written(deleted(0)), Ack::Quorum).expect_err("nothing there");
    let body: Value = body_of(nothing.into_response(true, false)).await;
    assert_eq!((&body["error"], &body["key"]), (&json!("Key not found"), &json!("a")));
}
