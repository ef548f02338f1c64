//! The dumps of other stores, in which values are base64: `etcdctl get -w json`, `consul kv export`, and Consul's
//! `/v1/kv/?recurse`. They are valid JSON, so a dump is recognised by its fields. Its rows may also be JSON Lines.

use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use bellwether_client::Value;
use serde_json::Value as Json;

use super::Entry;
use bellwether_base::text;

/// `None` if the text is no dump. `note` gets a line about each kind of data that is left out.
pub fn read(text: &str, note: fn(String)) -> Option<Result<Vec<Entry>, String>> {
    // Most files are no dumps, and need not be parsed twice.
    ["\"cluster_id\"", "\"create_revision\"", "\"flags\"", "\"Flags\""]
        .iter()
        .find(|field| text.contains(*field))?;
    let dump: Json = serde_json::from_str(text).ok()?;
    let rows = match &dump {
        Json::Array(rows) if rows.first().is_some_and(is_row) => rows,
        _ if is_reply_of_etcd(&dump) => match rows_of_etcd(&dump) {
            Ok(rows) => rows,
            Err(why) => return Some(Err(format!("this dump of etcd {why}"))),
        },
        _ => return None,
    };

    for (field, what) in [("lease", "lease"), ("Session", "session"), ("flags", "flags"), ("Flags", "flags")]
    {
        let count = rows.iter().filter(|row| !row[field].is_null() && row[field] != 0).count();
        if count > 0 {
            note(format!("note: the import leaves out the {what} of {}", text::keys(count as u64)));
        }
    }
    let numbered = |(number, row)| entry(row, None).map_err(|why| format!("row {number} of the dump: {why}"));
    Some((1..).zip(rows).map(numbered).collect())
}

/// `None` if the line is no row of a dump.
pub fn read_line(text: &str, line: usize) -> Option<Result<Entry, String>> {
    ["\"create_revision\"", "\"flags\"", "\"Flags\""].iter().find(|field| text.contains(*field))?;
    let row: Json = serde_json::from_str(text).ok()?;
    if is_reply_of_etcd(&row) {
        return Some(Err("this is a whole dump of etcd, which needs --format json".to_owned()));
    }
    is_row(&row).then(|| entry(&row, Some(line)))
}

fn is_reply_of_etcd(dump: &Json) -> bool {
    let is_known = |name: &String| ["header", "kvs", "count", "more"].contains(&name.as_str());
    !dump["header"]["cluster_id"].is_null()
        && dump.as_object().is_some_and(|fields| fields.keys().all(is_known))
}

fn is_row(row: &Json) -> bool {
    let has = |key: &str, number: &str| row[key].is_string() && !row[number].is_null();
    has("key", "create_revision") || (has("key", "flags") && row["flags"].is_u64()) || has("Key", "Flags")
}

/// Refuses a dump that lacks a part, because an import would delete keys or empty their values.
fn rows_of_etcd(dump: &Json) -> Result<&[Json], &'static str> {
    let rows = dump["kvs"].as_array().map_or(&[][..], Vec::as_slice);
    if dump["more"] == true || (rows.is_empty() && !dump["count"].is_null()) {
        return Err("is incomplete; repeat `etcdctl get` without --limit and --count-only");
    }
    if !rows.is_empty() && rows.iter().all(|row| row["value"].is_null()) {
        return Err("has no values; repeat `etcdctl get` without --keys-only");
    }
    Ok(rows)
}

fn entry(row: &Json, line: Option<usize>) -> Result<Entry, String> {
    let store = if row["create_revision"].is_null() { "Consul" } else { "etcd" };
    let field = |names: [&str; 2]| names.into_iter().map(|name| &row[name]).find(|field| !field.is_null());
    let decoded = |field: &Json, what: &str| {
        let bytes = field.as_str().and_then(|text| BASE64.decode(text).ok());
        bytes.ok_or_else(|| format!("the {what} is not base64, as it is in a dump of {store}"))
    };

    let key = field(["key", "Key"]).filter(|_| is_row(row)).ok_or("it has no key with its metadata")?;
    let key = match store {
        "etcd" => String::from_utf8(decoded(key, "key")?).map_err(
            |_| "the key is not text; `bellwether import --etcd` copies any key from a running etcd",
        )?,
        _ => key.as_str().unwrap_or_default().to_owned(),
    };
    // Both stores leave an empty value out.
    let value = field(["value", "Value"]).map(|value| decoded(value, "value")).transpose()?;
    // etcd leaves out the lease 0, and Consul a missing session.
    let is_leased =
        field(["lease", "Session"]).is_some_and(|lease| *lease != 0 && *lease != "0" && *lease != "");
    Ok(Entry {
        key,
        value: Value::bytes(value.unwrap_or_default()),
        line,
        is_leased,
        slashes_in_names: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    type Pairs = Vec<(String, Vec<u8>)>;

    fn pairs(text: &str) -> Option<Result<Pairs, String>> {
        let pair = |entry: Entry| (entry.key, entry.value.as_bytes().to_vec());
        Some(read(text, drop)?.map(|entries| entries.into_iter().map(pair).collect()))
    }

    fn of_etcd(rest: &str) -> String {
        format!(r#"{{"header":{{"cluster_id":14841639068965178418,"revision":3}}{rest}}}"#)
    }

    #[test]
    fn values_keep_their_bytes() {
        let expected = Some(Ok(vec![("a/b".to_owned(), b" 1\xff".to_vec()), ("c".to_owned(), Vec::new())]));
        let kvs =
            r#"[{"key":"YS9i","create_revision":2,"value":"IDH/"},{"key":"Yw==","create_revision":"3"}]"#;
        for dump in [
            of_etcd(&format!(r#","kvs":{kvs},"count":2"#)),
            kvs.to_owned(),
            r#"[{"key":"a/b","flags":0,"value":"IDH/"},{"key":"c","flags":0,"value":""}]"#.to_owned(),
            r#"[{"Key":"a/b","Flags":0,"Value":"IDH/"},{"Key":"c","Flags":0,"Value":null}]"#.to_owned(),
        ] {
            assert_eq!(pairs(&dump), expected, "{dump}");
        }
        assert_eq!(pairs(&of_etcd("")), Some(Ok(Vec::new())));
    }

    #[test]
    fn a_partial_or_corrupt_dump_is_refused() {
        for (dump, cause) in [
            (of_etcd(r#","count":2"#), "--count-only"),
            (of_etcd(r#","kvs":[{"key":"YQ==","create_revision":2,"value":"MQ=="}],"more":true"#), "--limit"),
            (of_etcd(r#","kvs":[{"key":"YQ==","create_revision":2}]"#), "--keys-only"),
            (of_etcd(r#","kvs":[{"key":"/w==","create_revision":2,"value":"MQ=="}]"#), "--etcd"),
            (r#"[{"key":"a","flags":0,"value":"not base64"}]"#.to_owned(), "Consul"),
            (r#"[{"key":"a","flags":0,"value":""},7]"#.to_owned(), "row 2"),
        ] {
            assert!(pairs(&dump).is_some_and(|read| read.is_err_and(|why| why.contains(cause))), "{dump}");
        }
    }

    #[test]
    fn configuration_with_the_same_words_is_no_dump() {
        for text in
            [r#"{"header":{"cluster_id":1},"port":2}"#, r#"{"key":"a","flags":0}"#, r#"[{"flags":1}]"#]
        {
            assert_eq!(pairs(text), None, "{text}");
        }
        assert_eq!(read_line(r#"{"key":"a","value":{"flags":0}}"#, 1), None);
    }
}
