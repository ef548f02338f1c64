//! The sizes of caches and buffers.
//!
//! The OOM killer terminates a process that needs more memory than its container may use. After a restart, the same
//! load would get it killed again. So a node with such a limit has smaller caches and buffers, and
//! [`Memory`] is the only place that decides how small.
//!
//! Example: in a container of 128 MiB, the node itself takes 32 MiB. An eighth of the other 96 MiB is
//! for values that were read recently, and another eighth for writes that wait.

const MIB: usize = 1024 * 1024;
/// The memory of a node without data and clients: its program, its threads, and the page cache of its database.
const OWN_BYTES: usize = 32 * MIB;
/// The lowest limit with which a node starts. With less memory, a few large values could get it killed.
const MIN_LIMIT_BYTES: usize = 64 * MIB;
/// The memory that an old revision takes in the key index.
const REVISION_BYTES: usize = 20;
/// The memory of a watch with a short key.
const WATCH_BYTES: usize = 500;
/// The number of watches that even a small node allows. Unlike a cache, watches do not fill their share by
/// themselves, so it is not set aside for them.
const MIN_WATCHES: usize = 100_000;
/// The memory of a connection with a small request.
const CONNECTION_BYTES: usize = 48 * 1024;
/// The memory of a small request, or of a stream, that shares its connection.
const CALL_BYTES: usize = 24 * 1024;
/// HTTP/2 allows no smaller frames.
const MIN_BUFFER_BYTES: usize = 16 * 1024;

/// The most memory that each part of a node may take, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// Values that were read recently, unless `READ_CACHE_BYTES` is set.
    pub read_cache_bytes: usize,
    /// The newest log entries, for apply and replication.
    pub log_cache_bytes: usize,
    /// Changes that are not in the database yet. Above this size, a leader's writes, a follower's entries and the
    /// replay at a start wait for the disk.
    pub tail_bytes: usize,
    /// Writes that wait for their turn. Above this size, clients are told to come back later.
    pub queue_bytes: usize,
    /// Encoded events that watchers have not taken yet. A watcher that is further behind reads from the
    /// store.
    pub watch_bytes: usize,
    /// Bodies of requests, from their arrival until they are answered.
    pub body_bytes: usize,
    /// Replies that clients have not read yet.
    pub reply_bytes: usize,
    /// Messages of streams that clients have not read yet. Like watches, they have no share that is set aside.
    pub stream_bytes: usize,
    /// The keys and values of one page of `/v1`.
    pub page_bytes: usize,
    /// The keys and values of a range that etcd's API returns as a whole. It sends most ranges in parts,
    /// but not sorted ones through its JSON gateway.
    pub range_bytes: usize,
    /// The revisions to keep, unless `HISTORY_REVISIONS` is set.
    pub history_revisions: usize,
    /// The number of watches: as many as fit into a quarter of the memory.
    pub watches: usize,
    /// The number of connections, unless `MAX_CONNECTIONS` is set: as many as fit into half of the memory.
    pub connections: usize,
    /// The number of requests at once, unless `MAX_INFLIGHT_REQUESTS` is set.
    pub requests: usize,
    /// The number of streams, downloads and waiting calls.
    pub long_calls: usize,
    /// The largest frame of a client's connection. Its buffers grow to about this size, and never shrink. Its windows
    /// in HTTP/2 follow this size, too.
    pub buffer_bytes: usize,
    /// A request that needs more than this at once can never be served.
    pub request_bytes: usize,
    /// Rows that backups and snapshots read ahead. They get what the other parts leave.
    pub read_ahead_bytes: usize,
}

impl Memory {
    /// The sizes without a limit.
    pub const FULL: Self = Self {
        // Room for a hundred thousand small values, which is all that most clusters hold.
        read_cache_bytes: 64 * MIB,
        log_cache_bytes: 4 * MIB,
        tail_bytes: 64 * MIB,
        queue_bytes: 64 * MIB,
        // Some seconds of writes.
        watch_bytes: 16 * MIB,
        // 85 of the largest bodies at once, which clients on a gigabit link send in a second.
        body_bytes: 128 * MIB,
        // 32 of the longest pages.
        reply_bytes: 256 * MIB,
        stream_bytes: 256 * MIB,
        page_bytes: 8 * MIB,
        range_bytes: usize::MAX,
        // With small values, this many revisions take about 100 MB of memory and 2 GB of disk.
        history_revisions: 5_000_000,
        // A gigabyte, which a machine can usually spare. A higher limit of memory allows more.
        watches: 2_000_000,
        connections: 8192,
        requests: 4096,
        long_calls: 16 * 1024,
        buffer_bytes: 256 * 1024,
        request_bytes: usize::MAX,
        // Each doubling gains less than the one before.
        read_ahead_bytes: 64 * MIB,
    };

    /// Returns the sizes for a process that may use `limit` bytes of memory, or the reason why a node
    /// cannot work with so little. `None` means that there is no limit.
    pub fn within(limit: Option<u64>) -> Result<Self, String> {
        let limit = limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
        if limit < MIN_LIMIT_BYTES {
            return Err(format!(
                "this process may use only {} MiB of memory, and a node needs at least {} MiB: raise the limit of its container or service (resources.limits.memory in Kubernetes, --memory in Docker, MemoryMax in systemd)",
                limit / MIB,
                MIN_LIMIT_BYTES / MIB
            ));
        }
        let free = limit - OWN_BYTES;
        let full = Self::FULL;
        let others = Self {
            read_cache_bytes: full.read_cache_bytes.min(free / 8),
            log_cache_bytes: full.log_cache_bytes.min(free / 16),
            tail_bytes: full.tail_bytes.min(free / 8),
            queue_bytes: full.queue_bytes.min(free / 8),
            watch_bytes: full.watch_bytes.min(free / 16),
            body_bytes: full.body_bytes.min(free / 8),
            reply_bytes: full.reply_bytes.min(free / 8),
            stream_bytes: full.stream_bytes.min((free - OWN_BYTES / 2) / 4),
            page_bytes: full.page_bytes.min(free / 32),
            range_bytes: if limit == usize::MAX { full.range_bytes } else { free / 16 },
            history_revisions: full.history_revisions.min(free / 8 / REVISION_BYTES),
            watches: if limit == usize::MAX { full.watches } else { MIN_WATCHES.max(free / 4 / WATCH_BYTES) },
            connections: full.connections.min(free / 2 / CONNECTION_BYTES),
            requests: full.requests.min(free / 2 / CALL_BYTES),
            long_calls: full.long_calls.min(free / 2 / CALL_BYTES),
            buffer_bytes: (free / 8192).clamp(MIN_BUFFER_BYTES, full.buffer_bytes),
            request_bytes: if limit == usize::MAX { full.request_bytes } else { free },
            read_ahead_bytes: 0,
        };
        Ok(Self { read_ahead_bytes: full.read_ahead_bytes.min(limit - others.total()), ..others })
    }

    /// The memory that a node takes when every part of it is full. An unlimited range does not count.
    fn total(&self) -> usize {
        OWN_BYTES
            + self.read_cache_bytes
            + self.log_cache_bytes
            + self.tail_bytes
            + self.queue_bytes
            + self.watch_bytes
            + self.body_bytes
            + self.reply_bytes
            + self.page_bytes
            + if self.range_bytes == usize::MAX { 0 } else { self.range_bytes }
            + self.history_revisions * REVISION_BYTES
            + self.read_ahead_bytes
    }

    /// The memory that the key index may take before the leader compacts early. `limit` is that of the container or
    /// the machine, and `peak_live_bytes` the most that existing keys have taken.
    pub fn index_bytes(limit: u64, peak_live_bytes: u64) -> u64 {
        // Logins and full buffers need more than an idle node. And one that installs a snapshot has two indexes.
        let share = limit.saturating_sub(MIN_LIMIT_BYTES as u64) / 3;
        // However many keys there are, they may have their `history_revisions`. Deleting them takes no memory, and
        // so must not cost the history that can undo it.
        share.max(peak_live_bytes + limit.saturating_sub(OWN_BYTES as u64) / 7)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_parts_together_fit_into_the_limit() {
        for mib in [64, 65, 100, 128, 256, 512, 1024, 4096, 65_536] {
            let limit = mib * MIB;
            let memory = Memory::within(Some(limit as u64)).expect("enough");
            assert!(memory.total() <= limit, "{mib} MiB: {memory:?}");
            assert!(memory.page_bytes >= MIB, "{mib} MiB: a page has room for the largest value");
            assert!(memory.read_ahead_bytes >= MIB, "{mib} MiB: {memory:?}");
        }
    }

    #[test]
    fn with_much_memory_or_no_limit_the_sizes_are_full() {
        assert_eq!(Memory::within(None), Ok(Memory::FULL));
        let much = Memory::within(Some(4 << 30)).expect("enough");
        let Memory { range_bytes, request_bytes, watches, .. } = Memory::FULL;
        assert_eq!(Memory { range_bytes, request_bytes, watches, ..much }, Memory::FULL);
    }

    #[test]
    fn the_number_of_watches_follows_the_limit() {
        let watches = |mib: usize| Memory::within(Some((mib * MIB) as u64)).expect("enough").watches;
        assert_eq!(watches(128), MIN_WATCHES);
        assert!((1_000_000..1_100_000).contains(&watches(2048)));
        assert!(watches(20 * 1024) > 10_000_000);
    }

    #[test]
    fn a_node_with_too_little_memory_says_how_to_give_it_more() {
        let refused = Memory::within(Some(MIN_LIMIT_BYTES as u64 - 1)).expect_err("too little");
        for part in ["63 MiB", "64 MiB", "resources.limits.memory", "MemoryMax"] {
            assert!(refused.contains(part), "{part:?} is missing in {refused}");
        }
    }
}
