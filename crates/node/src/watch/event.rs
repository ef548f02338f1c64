//! Events in their wire format. Each event is encoded once and shared by all its watchers.

use bytes::Bytes;
use prost::Message;

use bellwether_base::types::Revision;
use bellwether_etcd_api::mvccpb::{Event, KeyValue, event::EventType};
use bellwether_store::Change;

/// One change of one key, as an encoded `mvccpb.Event`.
#[derive(Clone, Debug)]
pub(crate) struct Encoded {
    pub revision: Revision,
    pub bytes: Bytes,
}

impl Encoded {
    pub(crate) fn new(change: &Change, previous: Option<bellwether_store::KeyValue>) -> Self {
        let (kind, kv) = match change {
            Change::Put(kv) => (EventType::Put, kv.clone().into()),
            Change::Delete { key, revision } => {
                let mod_revision = revision.cast_signed();
                (EventType::Delete, KeyValue { key: key.clone(), mod_revision, ..KeyValue::default() })
            }
        };
        let event = Event { r#type: kind.into(), kv: Some(kv), prev_kv: previous.map(KeyValue::from) };
        Self { revision: change.revision(), bytes: event.encode_to_vec().into() }
    }

    /// The approximate memory use in bytes.
    pub(crate) fn cost(&self) -> usize {
        self.bytes.len() + 2 * size_of::<Self>()
    }
}
