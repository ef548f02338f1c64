//! Reads etcd's snapshot files. They have no keys of the v3 API, but the state of Raft and the store of the v2 API,
//! in which etcd keeps its members until version 3.5.
//!
//! ```text
//! 0000000000000002-000000000000186b.snap      the snapshot after entry 0x186b, which is of term 2
//! 000000000000186b.snap.db                    a database that came from the leader, and is not in use yet
//! ```

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;

use super::incomplete;
use bellwether_base::env::Disk;
use bellwether_base::types::LogIndex;

const DIRECTORY: &str = "member/snap";

#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(uint32, tag = "1")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Snapshot {
    /// The v2 store in JSON.
    #[prost(bytes = "bytes", tag = "1")]
    store: Bytes,
    #[prost(message, optional, tag = "2")]
    metadata: Option<Metadata>,
}

#[derive(Clone, PartialEq, Message)]
struct Metadata {
    #[prost(message, optional, tag = "1")]
    members: Option<RaftMembers>,
    #[prost(uint64, tag = "2")]
    index: LogIndex,
}

#[derive(Clone, PartialEq, Message)]
struct RaftMembers {
    #[prost(uint64, repeated, tag = "1")]
    voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    learners: Vec<u64>,
}

#[derive(Deserialize)]
struct V2Store {
    #[serde(rename = "Root")]
    root: V2Node,
}

/// A key or a directory of the v2 store.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct V2Node {
    pub value: String,
    children: Option<BTreeMap<String, V2Node>>,
}

impl V2Node {
    pub(crate) fn child(&self, name: &str) -> Option<&Self> {
        self.children.as_ref()?.get(name)
    }

    /// The nodes in the directory at this path below this node.
    pub(crate) fn list(&self, path: &[&str]) -> impl Iterator<Item = (&String, &Self)> {
        let directory = path.iter().try_fold(self, |node, name| node.child(name));
        directory.into_iter().flat_map(|directory| directory.children.iter().flatten())
    }
}

/// The default is the state before the first entry.
#[derive(Default)]
pub(crate) struct EtcdSnapshot {
    pub index: LogIndex,
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    pub store: V2Node,
}

impl EtcdSnapshot {
    /// The newest readable snapshot of a member whose log ends at `last`. Like etcd, this skips corrupt files, because
    /// an older snapshot and more of the log give the same state.
    pub(crate) fn newest(disk: &dyn Disk, last: LogIndex) -> io::Result<Self> {
        let names = disk.list(DIRECTORY)?;
        for name in names.iter().rev() {
            let index = name.strip_suffix(".snap").and_then(|name| name.split_once('-'));
            let Some(index) = index.and_then(|(_, index)| LogIndex::from_str_radix(index, 16).ok()) else {
                continue;
            };
            if index > last {
                // etcd was stopped while it received this snapshot, and has not acknowledged it.
                if names.contains(&format!("{index:016x}.snap.db")) {
                    continue;
                }
                return Err(incomplete(format_args!(
                    "etcd's log in member/wal ends at entry {last}, before its snapshot {DIRECTORY}/{name}"
                )));
            }

            let file = disk.open(&format!("{DIRECTORY}/{name}"), false)?;
            let mut bytes = vec![0; file.len()? as usize];
            file.read_at(0, &mut bytes)?;
            if let Some(snapshot) = Self::decode(bytes.into()) {
                return Ok(snapshot);
            }
        }
        Ok(Self::default())
    }

    fn decode(bytes: Bytes) -> Option<Self> {
        let envelope = Envelope::decode(bytes).ok().filter(|it| it.crc == crc32c::crc32c(&it.data))?;
        let Snapshot { store, metadata } = Snapshot::decode(envelope.data).ok()?;
        let Metadata { members, index } = metadata?;
        let RaftMembers { voters, learners } = members?;
        let V2Store { root } = serde_json::from_slice(&store).ok()?;
        Some(Self { index, voters, learners, store: root })
    }
}
