//! Finds the keys of etcd's v2 API, which a node does not take over. They are not in etcd's database, but in its
//! snapshots and its log.

use std::collections::BTreeSet;

use prost::Message;

use crate::takeover::files::{EtcdSnapshot, LogEntry};

/// The directory of the users' keys in the v2 store. Directory `/0` is etcd's own.
const KEYS: &str = "/1/";

/// A request of the v2 API.
#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(string, tag = "3")]
    path: String,
}

fn decode_write(entry: &LogEntry) -> Option<Request> {
    let request = Request::decode(entry.data.clone()).ok()?;
    (["PUT", "POST", "DELETE"].contains(&&request.method[..]) && request.path.starts_with(KEYS))
        .then_some(request)
}

pub(crate) fn is_write(entry: &LogEntry) -> bool {
    decode_write(entry).is_some()
}

/// The top-level keys and directories of the store after these entries. Conditions and TTLs are ignored, because the
/// result is only for a warning.
pub(crate) fn top_names(snapshot: &EtcdSnapshot, entries: &[LogEntry]) -> BTreeSet<String> {
    let mut names: BTreeSet<String> = snapshot.store.list(&["1"]).map(|(name, _)| name.clone()).collect();
    for Request { method, path } in entries.iter().filter_map(decode_write) {
        let path = &path[KEYS.len()..];
        match method.as_str() {
            "DELETE" => names.remove(path),
            _ => names.insert(path.split('/').next().unwrap_or_default().to_owned()),
        };
    }
    names
}
