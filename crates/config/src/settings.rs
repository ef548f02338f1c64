//! The settings as users write them. Each one is a flag, an environment variable and a line of a file. The
//! doc comments are the help texts, and the lines of `docs/reference/configuration.md`.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;

use super::listen::ListenSettings;
use super::{LogFormat, TlsSettings, units};
use bellwether_base::free_space;
use bellwether_base::types::{Ack, DEFAULT_LEADER_PRIORITY, DefaultConsistency, ElectionPolicy};

/// Bytes in a mebibyte, the unit of the defaults below.
const MIB: u64 = 1024 * 1024;
/// Large enough to make rotation rare, and small enough for purging to free space soon.
const LOG_SEGMENT_BYTES: u64 = 64 * MIB;
/// Far more than the default number of entries takes with small values.
const LOG_MAX_BYTES: u64 = 1024 * MIB;
/// The default of etcd.
const MAX_REQUEST_BYTES: usize = 3 << 19;
/// Seven heartbeats, so that a busy CPU or a slow sync does not start an election.
pub(super) const ELECTION_TIMEOUT_MS: u64 = 350;
/// The default of etcd: ten minutes.
const WATCH_PROGRESS_INTERVAL_MS: u64 = 10 * 60 * 1000;
/// Corruption is rare, and a comparison reads the whole database with a tenth of a core. With a few minutes in
/// between, nobody notices the comparisons, and a corrupt node does not serve for long.
const HASH_CHECK_INTERVAL_MS: u64 = 5 * 60 * 1000;
/// A scrub bypasses the cache, so more of them would keep an idle disk busy. A boot verifies the whole database, too.
const SCRUB_INTERVAL_MS: u64 = 24 * 60 * 60 * 1000;

#[derive(Clone, Debug, clap::Args)]
pub struct Settings {
    /// A TOML file with settings. They have the names of the flags, with `_` instead of `-`
    #[arg(long, env = "BELLWETHER_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// The name of this node, unique in the cluster: letters, digits, '-', '_' and '.' [default: the name
    /// in DATA_DIR; for a new node, node-1, or with BELLWETHER_JOIN the host name and the port, such as db2-4000]
    #[arg(long, env = "BELLWETHER_NODE_ID", value_name = "NAME")]
    pub node_id: Option<String>,

    /// The name that the web console shows for this cluster, such as production [default: the cluster's ID]
    #[arg(long, env = "BELLWETHER_CLUSTER_NAME", value_name = "NAME")]
    pub cluster_name: Option<String>,

    /// The port for clients, other members, health checks and metrics; 0 chooses a free port
    #[arg(long, env = "BELLWETHER_PORT", value_name = "PORT", default_value_t = 4000)]
    pub port: u16,

    #[command(flatten)]
    pub listen_urls: ListenSettings,

    /// The URLs of the other nodes, comma separated, such as http://node-2:4000; empty for a cluster of one
    /// node. The list may contain this node's own ADVERTISE_URL
    #[arg(long, env = "BELLWETHER_PEERS", value_name = "URLS", default_value = "")]
    pub peers: String,

    /// The names of the nodes in PEERS, in the same order. This node then reaches them only at those URLs, even
    /// if other members use others, for example behind tunnels. It no longer finds them if they move
    #[arg(long, env = "BELLWETHER_PEER_IDS", value_name = "NAMES", default_value = "")]
    pub peer_ids: String,
    /// URLs of members of a running cluster, comma separated: a node without data joins there instead of at
    /// PEERS, and never bootstraps a cluster. The list may contain the node itself
    #[arg(long, env = "BELLWETHER_JOIN", value_name = "URLS", default_value = "")]
    pub join: String,

    /// In Kubernetes, instead of PEERS: bootstrap or join the cluster of this pod's StatefulSet, and leave it when
    /// the set is scaled down. NODE_ID must be the pod's name, ADVERTISE_URL must begin with it, and the pod's
    /// service account must be allowed to get the set's scale
    #[arg(long, env = "BELLWETHER_FOLLOW_STATEFUL_SET", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub follow_stateful_set: bool,

    /// Let the leader promote learners to voters when they are up to date, and log a warning when a member
    /// seems to be lost
    #[arg(long, env = "BELLWETHER_AUTOPILOT", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub autopilot: bool,

    /// The maximum number of learners in the cluster. Operators can add no more, while new members that will
    /// vote do not count. Without this setting, there is no limit. Only the setting of the leader counts
    #[arg(long, env = "BELLWETHER_MAX_LEARNERS", value_name = "N")]
    pub max_learners: Option<usize>,

    /// As a learner, refuse the calls of etcd's API that a learner of etcd refuses, so that its clients go to a
    /// voter. `bellwether etcd` turns this on
    #[arg(long, env = "BELLWETHER_STRICT_LEARNER", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub strict_learner: bool,

    /// The directory for the data of this node [default: ./bellwether-data/<NODE_ID>]
    #[arg(long, env = "BELLWETHER_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// The IP address to listen on. Unless you set it, clients on other machines are refused while authentication
    /// is off [default: :: (all interfaces, IPv4 and IPv6) with BELLWETHER_CLUSTER_SECRET_FILE,
    /// otherwise 127.0.0.1 (this machine only)]
    #[arg(long, env = "BELLWETHER_LISTEN", value_name = "IP")]
    pub listen: Option<String>,

    /// A file with a secret of at least 16 bytes, which identifies members to each other. Use the same
    /// secret on every node. The node creates the file if it is missing. A cluster needs it for authentication
    #[arg(long, env = "BELLWETHER_CLUSTER_SECRET_FILE", value_name = "FILE")]
    pub cluster_secret_file: Option<PathBuf>,

    /// The URL at which other nodes and clients reach this node [default: the URL in the PEERS of the other
    /// nodes]
    #[arg(long, env = "BELLWETHER_ADVERTISE_URL", value_name = "URL")]
    pub advertise_url: Option<String>,

    /// How a new leader is elected when the old one fails
    #[arg(long, env = "BELLWETHER_ELECTION", value_enum, value_name = "POLICY", default_value_t)]
    pub election: ElectionPolicy,

    /// This node's priority for leadership, from 0 to 1000. A healthy voter with a higher priority takes over,
    /// and a node with 0 leads only if no other can. It counts only with the election policy raft
    #[arg(long, env = "BELLWETHER_LEADER_PRIORITY", value_name = "N", default_value_t = DEFAULT_LEADER_PRIORITY)]
    pub leader_priority: u32,

    /// As the leader, transfer leadership to a voter of the same priority with a much lower round-trip time (RTT)
    /// to a majority. With false, RTT never causes a leader change
    #[arg(long, env = "BELLWETHER_LEADER_PLACEMENT", value_name = "BOOL", default_value = "true", action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub leader_placement: bool,

    /// When a write is acknowledged, unless the request chooses otherwise
    #[arg(long, env = "BELLWETHER_ACK", value_enum, value_name = "WHEN", default_value_t)]
    pub ack: Ack,

    /// As a follower, forward HTTP writes to the leader instead of refusing them, unless the request chooses
    /// otherwise. Set it in production, so that clients can use any node
    #[arg(long, env = "BELLWETHER_FORWARD", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub forward: bool,

    /// The consistency of HTTP reads, unless the request chooses otherwise
    #[arg(long, env = "BELLWETHER_CONSISTENCY", value_enum, value_name = "LEVEL", default_value_t)]
    pub consistency: DefaultConsistency,

    /// The time between two heartbeats of the leader. Use the same value on every node
    #[arg(long, env = "BELLWETHER_HEARTBEAT_MS", value_name = "MS", value_parser = units::milliseconds, default_value_t = 50)]
    pub heartbeat_ms: u64,

    /// After this time without a heartbeat, the leader counts as lost. Each node then waits another 30 to
    /// 100 percent of it, at random, before it starts an election. Unless you set it, the measured round-trip time
    /// between the members is added. Use the same value on every node
    #[arg(long, env = "BELLWETHER_ELECTION_TIMEOUT_MS", value_name = "MS", value_parser = units::milliseconds, default_value_t = ELECTION_TIMEOUT_MS)]
    pub election_timeout_ms: u64,

    /// Start an election as soon as the leader's port is closed, because its process has ended. With false,
    /// only a missing heartbeat counts
    #[arg(long, env = "BELLWETHER_EARLY_ELECTION", value_name = "BOOL", default_value = "true", action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub early_election: bool,

    /// The timeout of a request, unless the request sets its own
    #[arg(long, env = "BELLWETHER_REQUEST_TIMEOUT_MS", value_name = "MS", value_parser = units::milliseconds, default_value_t = 5000)]
    pub request_timeout_ms: u64,

    /// Log a warning for requests that take at least this long, with their client and key; 0 turns this off
    #[arg(long, env = "BELLWETHER_SLOW_REQUEST_MS", value_name = "MS", value_parser = units::milliseconds, default_value_t = 300)]
    pub slow_request_ms: u64,

    /// Append a JSON line to this file for each change, login and denied request that this node receives.
    /// `-` is standard output. Without this setting, there is no audit log
    #[arg(long, env = "BELLWETHER_AUDIT_LOG_FILE", value_name = "FILE")]
    pub audit_log_file: Option<PathBuf>,

    /// The number of threads that serve clients, in addition to the thread for consensus. With 0, one
    /// thread does everything [default: one per remaining CPU, at least 1]
    #[arg(long, env = "BELLWETHER_SERVING_THREADS", value_name = "N")]
    pub serving_threads: Option<usize>,

    /// The size of a log file. When it is reached, the log continues in a new file
    #[arg(long, env = "BELLWETHER_LOG_SEGMENT_BYTES", value_name = "BYTES", value_parser = units::bytes::<u64>, default_value_t = LOG_SEGMENT_BYTES)]
    pub log_segment_bytes: u64,

    /// The number of log entries to keep for slow followers. A follower that is further behind receives a
    /// snapshot
    #[arg(long, env = "BELLWETHER_LOG_KEEP_ENTRIES", value_name = "N", default_value_t = 10_000)]
    pub log_keep_entries: u64,

    /// The maximum size of the log on disk. Above it, old entries are deleted, even if fewer than
    /// BELLWETHER_LOG_KEEP_ENTRIES remain
    #[arg(long, env = "BELLWETHER_LOG_MAX_BYTES", value_name = "BYTES", value_parser = units::bytes::<u64>, default_value_t = LOG_MAX_BYTES)]
    pub log_max_bytes: u64,

    /// The number of log entries after which the state is written to disk, so that older entries can be
    /// deleted
    #[arg(long, env = "BELLWETHER_SNAPSHOT_EVERY_ENTRIES", value_name = "N", default_value_t = 20_000)]
    pub snapshot_every_entries: u64,

    /// The maximum memory for the cache of recently read values [default: 67108864, or less in a container
    /// with little memory]
    #[arg(long, env = "BELLWETHER_READ_CACHE_BYTES", value_name = "BYTES", value_parser = units::bytes::<u64>)]
    pub read_cache_bytes: Option<u64>,

    /// The maximum number of requests in progress. Further requests get status 429 [default: 4096, or less in
    /// a container with little memory]
    #[arg(long, env = "BELLWETHER_MAX_INFLIGHT_REQUESTS", value_name = "N")]
    pub max_inflight_requests: Option<usize>,

    /// The maximum size of a write over etcd's API, measured as in etcd: the encoded request
    #[arg(long, env = "BELLWETHER_MAX_REQUEST_BYTES", value_name = "BYTES", value_parser = units::bytes::<usize>, default_value_t = MAX_REQUEST_BYTES)]
    pub max_request_bytes: usize,

    /// The maximum number of operations, and of comparisons, in a transaction over etcd's API
    #[arg(long, env = "BELLWETHER_MAX_TXN_OPS", value_name = "N", default_value_t = 128)]
    pub max_txn_ops: usize,

    /// How often an idle watch that asks for progress notifications receives the newest revision
    #[arg(long, env = "BELLWETHER_WATCH_PROGRESS_NOTIFY_INTERVAL_MS", value_name = "MS", value_parser = units::milliseconds, default_value_t = WATCH_PROGRESS_INTERVAL_MS)]
    pub watch_progress_notify_interval_ms: u64,

    /// Origins whose web pages may read and write, comma separated, such as https://kv.example.org; * allows all.
    /// The members' own pages always may, and pages on localhost may read
    #[allow(rustdoc::bare_urls, reason = "this is the text of the help")]
    #[arg(long, env = "BELLWETHER_CORS_ORIGINS", value_name = "ORIGINS", default_value = "")]
    pub cors_origins: String,

    /// The maximum number of open connections, including idle ones. Further connections get status 503 and
    /// are closed [default: 8192, or less in a container with little memory]
    #[arg(long, env = "BELLWETHER_MAX_CONNECTIONS", value_name = "N")]
    pub max_connections: Option<usize>,

    /// The minimum of free disk space. Below it, writes that grow the data are refused
    #[arg(long, env = "BELLWETHER_MIN_FREE_BYTES", value_name = "BYTES", value_parser = units::bytes::<u64>, default_value_t = free_space::RESERVE_BYTES)]
    pub min_free_bytes: u64,

    /// The maximum size of keys and history. Above it, writes that grow the data are refused; 0 means no
    /// limit other than the disk
    #[arg(long, env = "BELLWETHER_QUOTA_BACKEND_BYTES", value_name = "BYTES", value_parser = units::bytes::<u64>, default_value_t = 0)]
    pub quota_backend_bytes: u64,

    /// How often the nodes compare their data. A node whose data differs raises an alarm and stops serving.
    /// 0 turns the check off; the setting of the leader decides how often
    #[arg(long, env = "BELLWETHER_HASH_CHECK_INTERVAL_MS", value_name = "MS", value_parser = units::milliseconds, default_value_t = HASH_CHECK_INTERVAL_MS)]
    pub hash_check_interval_ms: u64,

    /// The pause between two scrubs, each of which reads the whole database from the disk at up to 4 MiB per second to
    /// detect corruption. 0 turns scrubbing off; data that is read is verified in any case
    #[arg(long, env = "BELLWETHER_SCRUB_INTERVAL_MS", value_name = "MS", value_parser = units::milliseconds, default_value_t = SCRUB_INTERVAL_MS)]
    pub scrub_interval_ms: u64,

    /// How long old versions of keys can be read and watched. Then they are compacted. 0 means no limit of
    /// age. Only the setting of the leader counts [default: 31 days, and less if the changes take more than
    /// 256 MiB or a quarter of the free space, but at least an hour if that fits the memory]
    #[arg(long, env = "BELLWETHER_HISTORY_AGE_MS", value_name = "MS", value_parser = units::milliseconds)]
    pub history_age_ms: Option<u64>,

    /// The maximum number of revisions to keep, whatever their age; up to an eighth more can remain for a
    /// while. 0 means no limit of number. Only the setting of the leader counts [default: 5000000, or less
    /// in a container with little memory]
    #[arg(long, env = "BELLWETHER_HISTORY_REVISIONS", value_name = "N")]
    pub history_revisions: Option<u64>,

    /// An additional delay of the replication to each follower, for experiments. With --lab, it can be
    /// changed while the node runs
    #[arg(long, env = "BELLWETHER_REPLICATION_DELAY_MS", value_name = "MS", value_parser = units::milliseconds, default_value_t = 0)]
    pub replication_delay_ms: u64,

    /// Turn on the lab: everyone who can reach this node can cause faults in it, through the requests
    /// under /v1/lab. While authentication is on, that takes the role root. For classes and tests, never
    /// with important data
    #[arg(long, env = "BELLWETHER_LAB", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub lab: bool,

    /// The kind of token that a login returns: simple, which only the members can verify, or
    /// jwt,sign-method=ES256,pub-key=FILE,priv-key=FILE,ttl=5m for JSON Web Tokens
    #[arg(long, env = "BELLWETHER_AUTH_TOKEN", value_name = "KIND", default_value = "simple")]
    pub auth_token: String,

    /// The number of seconds for which a simple token is valid after its last use. JSON Web Tokens have
    /// their own ttl
    #[arg(long, env = "BELLWETHER_AUTH_TOKEN_TTL", value_name = "SECONDS", value_parser = units::seconds, default_value_t = 300)]
    pub auth_token_ttl: u64,

    /// Require authentication for /metrics, too, while authentication is on
    #[arg(long, env = "BELLWETHER_METRICS_NEED_LOGIN", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub metrics_need_login: bool,

    #[command(flatten)]
    pub tls: TlsSettings,

    #[command(flatten)]
    pub log: LogSettings,
}

/// The settings of the process's log. They are not part of [`super::Config`], because a node does not know
/// where its log goes.
#[derive(Clone, Debug, clap::Args)]
pub struct LogSettings {
    /// The format of the log, which goes to standard error
    #[arg(long, env = "BELLWETHER_LOG_FORMAT", value_enum, value_name = "FORMAT", default_value_t)]
    pub log_format: LogFormat,

    /// The log level: error, warn, info, debug or trace, or a filter such as info,bellwether::writes=debug,
    /// which shows the keys and values of a few writes a second, and only counts the others
    #[arg(long, env = "BELLWETHER_LOG_LEVEL", value_name = "FILTER", default_value = "info")]
    pub log_level: String,

    /// Begin each line with the time. JSON lines always contain it
    #[arg(long, env = "BELLWETHER_LOG_TIME", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub log_time: bool,
}
