//! Every setting of a server: typed, with its default beside its field, and validated once.
//!
//! [`Settings`] is what users write, in flags, environment variables or a file. [`WrittenSettings`] collects
//! it from these sources. [`Settings::validate`] turns it into a [`Config`], whose values are all usable, or
//! reports what to fix. A node sees only [`Config`]. Messages name a setting in the form in which
//! the user wrote it, and otherwise as a variable that works when it is pasted. `docs/reference/configuration.md`
//! is generated from [`Settings`] (see `cli::docs`).
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests are real"))]

mod exposure;
mod listen;
mod memory;
mod pod;
mod sections;
mod settings;
mod sources;
mod tls;
mod tokens;
mod units;
mod validate;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bellwether_base::types::{Ack, DefaultConsistency, ElectionPolicy, MemberName};

pub use bellwether_base::env::jwt::JwtConfig;
pub use bellwether_base::env::tls::{Certificates, TlsConfig, TlsVersion};
pub use exposure::ChosenBy;
pub use listen::{ListenAddress, ListenSettings, ListenUrl, Listeners};
pub use memory::Memory;
pub use pod::Pod;
pub use settings::{LogSettings, Settings};
pub use sources::{Source, WrittenSettings};
pub use tls::TlsSettings;
pub use tokens::AuthToken;
pub use validate::{Problems, nearest_allowed, parse_node_url};

/// The format in which the server writes its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Text for people, such as `[node-1] Became LEADER for term 1`
    #[default]
    Human,
    /// One JSON object per line
    Json,
    /// One JSON object per line, with etcd's names, such as `msg` and `ts`
    Etcd,
}

/// A valid configuration: everything that a node needs to know about itself.
#[derive(Clone, Debug)]
pub struct Config {
    /// `NODE_ID`
    pub name: MemberName,
    /// `LISTEN`: the IP address to listen on.
    pub listen: String,
    pub listen_chosen_by: ChosenBy,
    /// `CLUSTER_SECRET_FILE`: the file with the secret by which members identify each other.
    pub cluster_secret_file: Option<PathBuf>,
    /// `CERT_FILE` and the related settings.
    pub tls: TlsConfig,
    /// `AUTH_TOKEN`
    pub auth_token: AuthToken,
    /// `AUTH_TOKEN_TTL`: the time after its last use for which a simple token is valid.
    pub auth_token_ttl: Duration,
    /// `METRICS_NEED_LOGIN`
    pub metrics_need_login: bool,
    /// `CLUSTER_NAME`
    pub cluster_name: Option<String>,
    /// `PORT`
    pub port: u16,
    /// The additional addresses of this node, and its URLs for clients.
    pub listeners: Listeners,
    /// `PEERS`: the other nodes as `http://host:port` without a trailing slash, or with `https` if this node
    /// uses TLS.
    pub peers: Vec<String>,
    /// `PEER_IDS`: the members that are reached only at their URLs in `PEERS`.
    pub fixed_peers: BTreeMap<MemberName, String>,
    /// `JOIN`: true if the peers belong to a running cluster that this node must join.
    pub joins: bool,
    /// `FOLLOW_STATEFUL_SET`: this node's place in its set. The server then fills in `peers` at each boot.
    pub pod: Option<Pod>,
    /// `AUTOPILOT`
    pub autopilot: bool,
    /// `MAX_LEARNERS`. `None` means no limit.
    pub max_learners: Option<usize>,
    /// `STRICT_LEARNER`
    pub strict_learner: bool,
    /// `DATA_DIR`
    pub data_dir: PathBuf,
    /// `ADVERTISE_URL`: the URL of this node for others, if their own `PEERS` do not name it.
    pub advertise_url: Option<String>,
    /// `ELECTION`
    pub election: ElectionPolicy,
    /// `LEADER_PRIORITY`
    pub leader_priority: u32,
    /// `LEADER_PLACEMENT`: true if this node transfers leadership to a voter with a much lower RTT to a majority.
    pub leader_placement: bool,
    /// `ACK`: the default acknowledgement, for requests that do not choose one.
    pub ack: Ack,
    /// `FORWARD`: whether a follower forwards the HTTP writes that do not choose.
    pub forward: bool,
    /// `CONSISTENCY`
    pub consistency: DefaultConsistency,
    /// `HEARTBEAT_MS`
    pub heartbeat: Duration,
    /// `ELECTION_TIMEOUT_MS`: after this silence, a node considers its leader lost. It is also the longest
    /// random wait before a campaign after that.
    pub election_timeout: Duration,
    /// True if `ELECTION_TIMEOUT_MS` is set. Otherwise the RTT between the members is added to it.
    pub election_timeout_is_fixed: bool,
    pub early_election: bool,
    /// `REQUEST_TIMEOUT_MS`: the time that a request may wait, unless it chooses another one.
    pub request_timeout: Duration,
    /// `SLOW_REQUEST_MS`: requests that take this long are logged. Zero means none.
    pub slow_request: Duration,
    /// `AUDIT_LOG_FILE`. `None`: there is no audit log.
    pub audit_log_file: Option<PathBuf>,
    /// `SERVING_THREADS`: the threads that serve clients, in addition to the thread for consensus. With 0,
    /// one thread does everything. `None` derives the number from the CPU count.
    pub serving_threads: Option<usize>,
    /// `LOG_SEGMENT_BYTES`
    pub log_segment_bytes: u64,
    /// `LOG_KEEP_ENTRIES`: entries that remain after the last flush, for followers that lag.
    pub log_keep_entries: u64,
    /// `LOG_MAX_BYTES`: the log is trimmed above this size on disk, even if it has few entries. At least
    /// three segments, because the open one and the spare one always stay.
    pub log_max_bytes: u64,
    /// `SNAPSHOT_EVERY_ENTRIES`: the number of entries after which the log may be purged.
    pub snapshot_every_entries: u64,
    /// The sizes of caches and buffers. They follow from the container's memory limit, not from settings.
    pub memory: Memory,
    /// `READ_CACHE_BYTES`: memory for values that were read recently. `None`: as [`Memory`] says.
    pub read_cache_bytes: Option<u64>,
    /// `MAX_INFLIGHT_REQUESTS`, `MAX_CONNECTIONS`. `None`: as many as fit into the memory.
    pub max_inflight_requests: Option<usize>,
    pub max_connections: Option<usize>,
    /// `MAX_REQUEST_BYTES`, `MAX_TXN_OPS`: the limits of a write over etcd's API.
    pub max_request_bytes: usize,
    pub max_txn_ops: usize,
    /// `WATCH_PROGRESS_NOTIFY_INTERVAL_MS`
    pub watch_progress_interval: Duration,
    /// `CORS_ORIGINS`: origins in the form that browsers send, or `*`.
    pub cors_origins: Vec<String>,
    /// `MIN_FREE_BYTES`: with less free disk space, the leader refuses writes that need more.
    pub min_free_bytes: u64,
    /// `QUOTA_BACKEND_BYTES`. 0 means no quota.
    pub quota_backend_bytes: u64,
    /// `HASH_CHECK_INTERVAL_MS`: the time between two comparisons of the nodes' states. Zero means never.
    pub hash_check_interval: Duration,
    /// `SCRUB_INTERVAL_MS`: the interval between two scrubs of the database file. Zero turns them off.
    pub scrub_interval: Duration,
    /// `HISTORY_AGE_MS`, `HISTORY_REVISIONS`: the history that compaction keeps. Zero means no limit. Without
    /// an age, it depends on the size of the history. Without a number of revisions, [`Memory`] has it.
    pub history_age: Option<Duration>,
    pub history_revisions: Option<u64>,
    /// `REPLICATION_DELAY_MS`: an additional delay of the replication to each follower.
    pub replication_delay: Duration,
    /// `LAB`: true if clients may cause network faults through the API.
    pub lab: bool,
    /// The newest format of log entries that this node claims to read. Tests use it to act as another
    /// version.
    pub newest_format: u32,
    /// Variables of the process that have the name of a setting, but lack the prefix and have no effect.
    pub ignored_variables: Vec<String>,
    /// The control socket of the `up` that runs this node.
    pub supervisor: Option<PathBuf>,
}

impl Config {
    pub fn max_inflight_requests(&self) -> usize {
        self.max_inflight_requests.unwrap_or(self.memory.requests)
    }

    pub fn max_connections(&self) -> usize {
        self.max_connections.unwrap_or(self.memory.connections)
    }

    /// Whether `PORT` is only for members, because clients have URLs of their own.
    pub fn separates_clients(&self) -> bool {
        !self.listeners.client_urls.is_empty()
    }

    /// Whether this node may become a member under a name that the cluster does not know yet.
    pub fn may_be_new(&self) -> bool {
        self.joins || self.pod.is_some()
    }

    /// Whether `PORT` accepts connections only from this machine.
    pub fn listens_on_loopback(&self) -> bool {
        self.listen.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// The URL of a node, in the form that all members use, and clients, too, unless they have their own.
    pub fn url(&self, host: &str, port: impl std::fmt::Display) -> String {
        let tls = if self.separates_clients() { &self.tls.members } else { &self.tls.clients };
        let scheme = if tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{host}:{port}")
    }

    /// The address of this node, according to its settings.
    pub fn own_url(&self) -> String {
        let host = match self.listen.as_str() {
            "0.0.0.0" | "::" => "127.0.0.1".to_owned(),
            host if host.contains(':') => format!("[{host}]"),
            host => host.to_owned(),
        };
        self.advertise_url.clone().unwrap_or_else(|| self.url(&host, self.port))
    }
}
