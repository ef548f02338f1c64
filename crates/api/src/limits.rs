//! The limits for clients, each with its reason.
//!
//! A `PUT` meets these limits, in this order. Each refuses the write before anything has changed, except the last.
//!
//! | limit | set by | enforced in |
//! |---|---|---|
//! | open connections | `MAX_CONNECTIONS`, [`RESERVED_CONNECTIONS`] | server: `transport` |
//! | time and size of the head | [`HEADER_READ_TIMEOUT`], [`MAX_HEADER_BYTES`] | server: `transport` |
//! | requests at once | `MAX_INFLIGHT_REQUESTS` | [`crate::admission`] |
//! | length of the key | [`MAX_KEY_BYTES`] | http: `key` |
//! | time and size of the body | `BODY_TIMEOUT`, [`MAX_BODY_BYTES`], [`MAX_VALUE_BYTES`] | http: `body`, `key` |
//! | memory of all bodies | the memory budget | [`crate::memory`] |
//! | long values that wait to be parsed | [`MAX_WAITING`](crate::long_reads::MAX_WAITING) | [`crate::long_reads`] |
//! | room in the store and on the disk | `QUOTA_BACKEND_BYTES`, `MIN_FREE_BYTES` | node: `writes` |
//! | writes that wait | `MAX_QUEUED_WRITES`, the memory budget | node: `writes::queue` |
//! | applied rows that the disk lacks | `MAX_DISK_WAIT`, the memory budget | node: `writes` |
//! | time until the commit | `REQUEST_TIMEOUT_MS` | node: `writes` |

use std::time::Duration;

pub use bellwether_base::limits::{
    MAX_KEY_BYTES, MAX_RELEASE_BYTES, MAX_RELEASE_KEYS, MAX_TXN_OPS, MAX_VALUE_BYTES,
};
use bellwether_node::config::{Config, Memory};

/// The largest request body in bytes: a value and the white space around it.
pub const MAX_BODY_BYTES: usize = MAX_VALUE_BYTES + MAX_VALUE_BYTES / 2;
/// The largest body of a transaction or a folder: a release, and the JSON around its keys.
pub const MAX_RELEASE_BODY_BYTES: usize = 8 << 20;
/// The minimum TTL of a lease, in seconds. etcd derives the same minimum from its default election timeout.
pub const MIN_TTL_S: i64 = 2;
/// The maximum TTL of a lease, in seconds, as in etcd: nearly three centuries.
pub const MAX_TTL_S: i64 = 9_000_000_000;

/// The default for servers without a configuration. A node takes `MAX_CONNECTIONS` from its settings.
pub const MAX_CONNECTIONS: usize = 4096;
/// Connections beyond the limit that are still served, so that members get through and clients get a 503
/// instead of silence. If these are also taken, a new connection replaces the oldest one that is not a
/// member's. With 1,000 unknown connections per second, each of them has an eighth of a second to identify
/// itself, which is far more than a member needs.
pub const RESERVED_CONNECTIONS: usize = 128;
/// Connections to one address of `LISTEN_METRICS_URLS`. A supervisor and a few scrapers need one or two each.
pub const PROBE_CONNECTIONS: usize = 64;
/// The time until the first byte. A starved client that opens hundreds of connections at once needs this long.
pub(crate) const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for the TLS handshake, if any, and a whole request head, from the first byte. It outlasts a client that
/// stalls for half a minute, and still cuts off a trickled head within a minute.
pub(crate) const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(45);
/// Each of these two while the connection limit is reached. Ten seconds cover lost packets.
const OPENING_TIMEOUT_WHEN_FULL: Duration = Duration::from_secs(10);
/// The idle time between two requests on one connection. It is longer than the 60 s after which proxies commonly close
/// their idle connections, so that the proxy closes first and never sends into a closing connection.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// The idle timeout while the connection limit is reached. It is enough for busy clients, while idle clients make room
/// for others.
pub(crate) const IDLE_TIMEOUT_WHEN_FULL: Duration = Duration::from_secs(5);
/// The time from a request's head to the last byte of its reply. It exceeds the longest wait that a client
/// may ask for plus the time for a body, so only a client that does not read its reply reaches it. Transfers
/// and endless replies have [`UNREAD_TIMEOUT`] instead.
pub const MAX_REQUEST_DURATION: Duration = Duration::from_secs(120);
/// The time for which a transfer or an endless reply may stay unread. A client that reads at all, however
/// slowly, reads something in this time. A client that was stopped can connect again later.
pub(crate) const UNREAD_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of a request head. A key of 4 KiB takes 12 KiB percent-encoded, and the rest is for headers.
pub const MAX_HEADER_BYTES: usize = 64 * 1024;
/// Limit of header fields in one head.
pub(crate) const MAX_HEADERS: usize = 100;
/// The time that a stopping server gives its current requests. It is below the 10 s after which container
/// engines kill a process.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The frames that one HTTP/2 stream may have in transit. With the largest frames, that is one whole value.
pub const H2_STREAM_WINDOW_FRAMES: u32 = 4;
/// The frames that one HTTP/2 connection may have in transit.
pub const H2_CONNECTION_WINDOW_FRAMES: u32 = 16;
/// The memory for unread HTTP/2 frames of one connection, of which `h2` counts up to 256 bytes each. It closes a
/// connection that needs more. This much holds a stream's window of tiny messages, such as a burst of requests
/// that create watches or renew leases.
pub const H2_SMALL_FRAMES_BYTES: usize = 32 << 20;
/// The windows of another member are larger by this factor. A stream carries at most one window in each round
/// trip, which is then 14 MB/s at 300 ms.
pub const H2_MEMBER_WINDOW_FACTOR: u32 = 4;
/// The size of a member's HTTP/2 frame, which is read as a whole. A leader's message with many writes then fits into
/// one frame, instead of one frame for each 16 KiB.
pub const H2_FRAME_BYTES: u32 = 256 << 10;
/// Limit of concurrent requests, watches and waiting calls on one HTTP/2 connection. Clients put everything
/// on one connection, and a request beyond the announced limit waits in the client without any error. So the
/// limit is far higher than what clients open.
pub(crate) const H2_MAX_STREAMS: u32 = 10_000;
/// This many requests beyond the limit are accepted, and get an error that there are too many.
pub const H2_REFUSED_STREAMS: u32 = 1_000;
/// An idle HTTP/2 connection gets a ping this often ...
pub(crate) const H2_PING_INTERVAL: Duration = Duration::from_secs(10);
/// ... and is closed if the acknowledgement takes longer than this, if it is a member's or connections are scarce.
pub(crate) const H2_PING_TIMEOUT: Duration = Duration::from_secs(10);

/// The limits of one server. The defaults are the constants above.
#[derive(Clone, Debug)]
pub struct Limits {
    pub max_connections: usize,
    pub reserved_connections: usize,
    pub max_long_calls: usize,
    /// [`Memory::buffer_bytes`]
    pub buffer_bytes: usize,
    pub first_byte_timeout: Duration,
    pub header_read_timeout: Duration,
    pub idle_timeout: Duration,
    pub idle_timeout_when_full: Duration,
    pub max_request_duration: Duration,
    pub unread_timeout: Duration,
    pub max_header_bytes: usize,
    pub max_headers: usize,
    /// The limit for one HTTP/2 connection.
    pub max_streams: u32,
    pub drain_timeout: Duration,
    pub ping_interval: Duration,
    pub ping_timeout: Duration,
    /// The time for which HTTP/2 remembers a stream that the server has reset. `None` leaves it to h2.
    pub reset_stream_duration: Option<Duration>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_connections: MAX_CONNECTIONS,
            reserved_connections: RESERVED_CONNECTIONS,
            max_long_calls: Memory::FULL.long_calls,
            buffer_bytes: Memory::FULL.buffer_bytes,
            first_byte_timeout: FIRST_BYTE_TIMEOUT,
            header_read_timeout: HEADER_READ_TIMEOUT,
            idle_timeout: IDLE_TIMEOUT,
            idle_timeout_when_full: IDLE_TIMEOUT_WHEN_FULL,
            max_request_duration: MAX_REQUEST_DURATION,
            unread_timeout: UNREAD_TIMEOUT,
            max_header_bytes: MAX_HEADER_BYTES,
            max_headers: MAX_HEADERS,
            max_streams: H2_MAX_STREAMS,
            drain_timeout: DRAIN_TIMEOUT,
            ping_interval: H2_PING_INTERVAL,
            ping_timeout: H2_PING_TIMEOUT,
            reset_stream_duration: None,
        }
    }
}

impl From<&Config> for Limits {
    fn from(config: &Config) -> Self {
        let Memory { long_calls: max_long_calls, buffer_bytes, .. } = config.memory;
        Self { max_connections: config.max_connections(), max_long_calls, buffer_bytes, ..Self::default() }
    }
}

impl Limits {
    /// The limits of a port that serves only health checks and metrics. No member uses it.
    pub fn for_probes() -> Self {
        Self { max_connections: PROBE_CONNECTIONS, reserved_connections: 0, ..Self::default() }
    }

    /// The time for the first byte or for a head, which is `usual` unless the connection limit is reached.
    pub fn opening_timeout(usual: Duration, is_full: bool) -> Duration {
        if is_full { usual.min(OPENING_TIMEOUT_WHEN_FULL) } else { usual }
    }

    /// The interval at which a connection's deadlines are checked. A timeout fires at most this late, and an idle
    /// connection wakes up once per interval. The shorter idle timeout of a full server is not checked more often.
    pub fn check_interval(&self) -> Duration {
        let shortest = self.first_byte_timeout.min(self.header_read_timeout).min(OPENING_TIMEOUT_WHEN_FULL);
        shortest.min(self.idle_timeout).min(self.max_request_duration).min(self.unread_timeout) / 2
    }
}
