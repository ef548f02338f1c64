//! Several reads at one revision, for the commands that make a file or an environment from keys.

mod changes;
mod settings;

use std::collections::BTreeMap;

use bellwether_client::{Client, Error, KeyRange, KeyValue, ReadOptions};

pub(crate) use self::changes::next_change;
pub(crate) use self::settings::{Folder, FolderReader, Role};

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
}

/// The prefix of a folder. `config/web` must not include `config/webshop`.
pub(crate) fn folder_prefix(folder: &str) -> String {
    if folder.is_empty() || folder.ends_with('/') { folder.to_owned() } else { format!("{folder}/") }
}
