//! The page about ten million keys and a million watches.

use super::{Scale, Size, VALUE_BYTES, fill, watches};
use crate::compare::page::{self, Page};
use crate::number::{count, number};

impl Page for Scale {
    fn markdown(&self, _: Option<&str>) -> String {
        let about =
            "The operations whose cost depends on all data of a node. [The other benchmarks](ordinary.md).";
        let head = page::head("Ten times the usual size", about, &self.circumstances);
        let sizes: String = self.sizes.iter().map(table).collect();
        let watches = page::table(
            "## Watches\n\n| | created in, s | memory of each, bytes | from a write to its event, ms |\n\
            |---|---:|---:|---:|",
            self.watches.iter().map(|measured| {
                let kind = if measured.prefixes { "ranges" } else { "keys" };
                vec![
                    format!("{} {kind}", count(measured.watches)),
                    number(Some(measured.create_seconds), 1),
                    number(Some(measured.bytes_each), 0),
                    number(Some(measured.event_ms), 2),
                ]
            }),
        );
        format!("{head}\n\n{sizes}{watches}{}", method())
    }
}

fn table(Size { keys, disk_mib, steps }: &Size) -> String {
    let header = format!(
        "## {} keys, {} MiB on disk\n\n\
        | | took, s | CPU time, s | read from disk, MiB | no write accepted for, s | slowest `/livez`, s \
        | memory afterwards, MiB |\n\
        |---|---:|---:|---:|---:|---:|---:|",
        count(*keys),
        number(Some(*disk_mib), 0),
    );
    let rows = steps.iter().map(|step| {
        vec![
            step.title.clone(),
            number(Some(step.seconds), 1),
            number(Some(step.usage.cpu_seconds), 1),
            number(Some(step.usage.read_mib), 0),
            number(step.seen.as_ref().map(|seen| seen.gap_seconds), 2),
            number(step.seen.as_ref().map(|seen| seen.livez_seconds), 2),
            number(Some(step.memory_mib), 0),
        ]
    });
    page::table(&header, rows)
}

fn method() -> String {
    format!(
        "## How it is measured\n\n\
        - Each size is measured once, on one node with default settings. Keys have 15 bytes and values {value} bytes, \
        and are written in transactions of {together}.\n\
        - A restart ends with the first accepted write. During all other steps, another client writes every 5 ms.\n\
        - A second node joins with an empty directory, as the replacement of a member does, and is filled when it \
        answers a linearizable read. It stays for the last two steps, on the same disk.\n\
        - CPU time and reads are the sums of the nodes. A read from the page cache does not count.\n\
        - Memory is `VmRSS` of the largest node. Every watch has its own key or range, and the watches share {streams} \
        streams.\n",
        value = count(VALUE_BYTES as u64),
        together = fill::KEYS_PER_TXN,
        streams = watches::STREAMS,
    )
}
