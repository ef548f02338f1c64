use super::*;

fn txn(body: &str) -> Result<Txn, ApiError> {
    let body = Bytes::copy_from_slice(body.as_bytes());
    TxnBody::parse(&body)?.txn()
}

#[test]
fn conditions_and_operations() {
    let asked = r#"{
            "if": [{"key":"a","revision":4}, {"key":"b","exists":false}, {"key":"c","value":null},
                   {"key":"d","is":">","version":2}, {"key":"e","lease":null}],
            "then": [{"put":"a","value": null}, {"put":"t","value":"x y","encoding":"text"}, {"delete":"b"},
                     {"deletePrefix":"tmp/"}, {"get":"c"}, {"getPrefix":""}]
        }"#;
    let txn = txn(asked).expect("valid");
    let compares: Vec<_> = txn.compares.iter().map(|it| (it.comparison, it.with.clone())).collect();
    let expected = [
        (Comparison::Equal, With::ModRevision(4)),
        (Comparison::Equal, With::Version(0)),
        (Comparison::Equal, With::Value("null".into())),
        (Comparison::Greater, With::Version(2)),
        (Comparison::Equal, With::Lease(0)),
    ];
    assert_eq!(compares, expected);
    let values = txn.success.iter().filter_map(|operation| match operation {
        TxnOp::Put(put) => Some(&put.value[..]),
        _ => None,
    });
    assert_eq!(values.collect::<Vec<_>>(), [&b"null"[..], b"x y"]);
    assert_eq!(txn.success.len(), 6);
    assert!(!only_reads(&txn));
}

#[test]
fn each_mistake_is_named() {
    let many = format!(r#"{{"then":[{}{{"get":"a"}}]}}"#, r#"{"get":"a"},"#.repeat(MAX_TXN_OPS));
    for (body, says) in [
        (r#"{"when":[]}"#, "`if`, `then`, `else`"),
        (r#"{"if":[{"key":"a","rev":1}]}"#, "createRevision"),
        (r#"{"if":[{"key":"a"}]}"#, "exactly one of"),
        (r#"{"if":[{"key":"a","version":1,"exists":true}]}"#, "exactly one of"),
        (r#"{"if":[{"key":"a","exists":true,"is":"<"}]}"#, "exists"),
        (r#"{"if":[{"key":"a","is":"<","value":10}]}"#, "as text"),
        (r#"{"if":[{"key":"a","is":">","value": -1.5}]}"#, "as text"),
        (r#"{"if":[{"key":"","exists":true}]}"#, "1 to 4096 bytes"),
        (r#"{"if":[{"key":"a","lease":"none"}]}"#, "hexadecimal"),
        (r#"{"then":[{"put":"a"}]}"#, "no value"),
        (r#"{"then":[{"get":"a","delete":"a"}]}"#, "exactly one of"),
        (r#"{"then":[{}]}"#, "exactly one of"),
        (r#"{"then":[{"get":"a","value":1}]}"#, "only a put"),
        (r#"{"then":[{"put":"a","value":1,"encoding":"text"}]}"#, "string"),
        (r#"{"then":[{"put":"a","value":"?","encoding":"base64"}]}"#, "base64"),
        (r#"{"then":[{"deletePrefix":""}]}"#, "empty"),
        (r#"{"then":[{"put":"a","value":1},{"put":"a","value":2}]}"#, "only once"),
        (r#"{"then":[{"put":"ab","value":1},{"deletePrefix":"a"}]}"#, "only once"),
        (&many, "at most 128"),
        (&format!(r#"{{"then":[{}]}}"#, ["{}"; 10_001].join(",")), "at most 10000"),
        ("[", "Invalid JSON"),
    ] {
        let error = txn(body).expect_err(body);
        assert!(error.text().contains(says), "{body}: {}", error.text());
    }
    assert!(txn(r#"{"then":[{"put":"a","value":1}],"else":[{"put":"a","value":2}]}"#).is_ok());
}
