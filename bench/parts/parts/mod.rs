//! The parts of a node that the benches measure. Each part runs alone, on a disk in memory and in one thread. The
//! clock stands still while there is something to do, so a part does the same work every time.

mod disk;
pub mod log;
pub mod store;
pub mod watch;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bellwether_base::env::{Disk, Workers};
use bellwether_base::proto::BATCH_FORMAT;
use bellwether_base::proto::log::{Command, CommandBatch, Put, command::Op};
use bytes::Bytes;
use tokio::runtime::Runtime;

/// Bytes in a value, as in `bellwether bench`.
pub const VALUE_BYTES: usize = 256;
/// The number of commands that are measured together.
pub const MANY: u64 = 64;

/// The workers are tasks of the runtime.
pub const WORKERS: Workers = Workers::Tasks { delay: || Duration::ZERO };

/// Opens a part on an empty disk. Returns it with the runtime of its workers.
pub fn opened<T>(open: impl FnOnce(Arc<dyn Disk>) -> io::Result<T>) -> (Runtime, T) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    // Time passes only when there is nothing else to do, and then immediately.
    let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
    let entered = runtime.enter();
    let opened = open(Arc::new(disk::MemoryDisk::default())).expect("an empty disk");
    drop(entered);
    (runtime, opened)
}

pub fn key(number: u64) -> Bytes {
    format!("k{number:09}").into()
}

pub fn value(bytes: usize) -> Bytes {
    let letters = (0..bytes - 2).map(|at| char::from(b'a' + (at % 26) as u8));
    format!("\"{}\"", letters.collect::<String>()).into()
}

fn put(key: Bytes, value: Bytes) -> Command {
    Command::from(Op::Put(Put { key, value, ..Put::default() }))
}

/// A batch of `count` puts. Their keys are numbered, beginning with `from`.
pub fn puts(from: u64, count: u64) -> CommandBatch {
    let value = value(VALUE_BYTES);
    batch((from..from + count).map(|number| put(key(number), value.clone())).collect())
}

fn batch(commands: Vec<Command>) -> CommandBatch {
    CommandBatch { format: BATCH_FORMAT, time_ms: 0, commands, lease_clock_ms: 0 }
}
