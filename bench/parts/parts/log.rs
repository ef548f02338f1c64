//! Appends to the log: many together, or one after the other.

use std::sync::Arc;

use bellwether_base::types::{LogId, LogIndex};
use bellwether_wal::{Entry, EntryKind, Log, LogOptions};
use bytes::Bytes;
use tokio::runtime::Runtime;

use super::{MANY, VALUE_BYTES, WORKERS, opened, value};

const OPTIONS: LogOptions = LogOptions { segment_bytes: 4 << 20, cache_bytes: 1 << 20, reserve_bytes: 0 };

pub struct Appending {
    runtime: Runtime,
    log: Log,
    payload: Bytes,
    next: LogIndex,
}

impl Appending {
    pub fn new() -> Self {
        let (runtime, log) = opened(|disk| Log::open(disk, &WORKERS, OPTIONS, Arc::default()));
        Self { runtime, log, payload: value(VALUE_BYTES), next: 0 }
    }

    /// Appends [`MANY`] entries, and then writes all of them at once.
    pub fn together(&mut self) {
        for _ in 0..MANY {
            self.append();
        }
        self.flush();
    }

    /// Appends [`MANY`] entries, and writes each one before the next.
    pub fn one_by_one(&mut self) {
        for _ in 0..MANY {
            self.append();
            self.flush();
        }
    }

    fn append(&mut self) {
        let id = LogId { term: 1, index: self.next };
        let entry = Entry { id, kind: EntryKind::Batch, payload: self.payload.clone() };
        self.log.append(vec![entry], Box::new(|flushed| flushed.expect("memory"))).expect("in order");
        self.next += 1;
    }

    fn flush(&mut self) {
        self.runtime.block_on(self.log.flush()).expect("memory does not fail");
    }
}
