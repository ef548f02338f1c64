//! Several reads at one revision, for the commands that make a file or an environment from keys.

mod changes;

use std::collections::BTreeMap;

use bellwether_client::{Client, Error, Key, KeyRange, KeyValue, ReadOptions, Value};
use bytes::Bytes;

pub(crate) use self::changes::next_change;

/// A read of one key, or of all keys with a prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Call {
    Get(String),
    List(String),
}

impl Call {
    pub(crate) fn start(&self) -> &str {
        let (Call::Get(start) | Call::List(start)) = self;
        start
    }

    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        match self {
            Call::Get(own) => key == own.as_bytes(),
            Call::List(prefix) => key.starts_with(prefix.as_bytes()),
        }
    }

    pub(crate) fn range(&self) -> KeyRange {
        match self {
            Call::Get(key) => KeyRange::key(key),
            Call::List(prefix) => KeyRange::prefix(prefix),
        }
    }
}

/// The keys that a command has read.
#[derive(Default)]
pub(crate) struct Keys {
    pub found: BTreeMap<Call, Vec<KeyValue>>,
    /// The revision of all keys. `None` before the first one is read.
    pub revision: Option<u64>,
    /// A local read waits until the node has this revision.
    pub min_revision: Option<u64>,
}

impl Keys {
    pub(crate) async fn read(&mut self, client: &Client, call: Call) -> Result<Vec<KeyValue>, Error> {
        if !self.found.contains_key(&call) {
            let options = ReadOptions {
                revision: self.revision,
                min_revision: self.revision.or(self.min_revision),
                ..ReadOptions::default()
            };
            let listing = client.list(&call.range(), &options).await?;
            self.revision = Some(listing.revision);
            self.found.insert(call.clone(), listing.entries);
        }
        Ok(self.found[&call].clone())
    }

    /// The keys with a lease or a TTL.
    pub(crate) fn leased(&self) -> impl Iterator<Item = &KeyValue> {
        self.found.values().flatten().filter(|entry| entry.lease.is_some())
    }
}

/// The keys of a folder, each by its name in there. Locks and other keys with a lease are no configuration.
pub(crate) fn permanent_keys(entries: Vec<KeyValue>, folder: &str) -> impl Iterator<Item = (Key, Value)> {
    let name = move |key: &Key| Key::from(Bytes::copy_from_slice(&key.as_bytes()[folder.len()..]));
    entries
        .into_iter()
        .filter(|entry| entry.lease.is_none())
        .map(move |entry| (name(&entry.key), entry.value))
}

/// The prefix of a folder. `config/web` must not include `config/webshop`.
pub(crate) fn folder_prefix(folder: &str) -> String {
    if folder.is_empty() || folder.ends_with('/') { folder.to_owned() } else { format!("{folder}/") }
}
