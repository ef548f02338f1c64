//! Bellwether: a replicated key-value store with leader election.
//!
//! This crate is the program and its commands ([`cli`]). The parts of a node are the crates in `crates/`, which
//! ARCHITECTURE.md introduces, and the library for applications is `bellwether-client`.
//!
//! All other modules here are deprecated. They keep the paths and names of released versions working, and get no new
//! items. They name each item, because a glob or a whole module would turn every new item into a promise.

pub mod cli;

#[deprecated(since = "0.5.0", note = "use `bellwether_api`, `bellwether_http` or `bellwether_etcd`")]
#[path = "released/api.rs"]
pub mod api;

/// The settings of a node. Deprecated: use `bellwether_config`.
pub mod config {
    pub use bellwether_config::{
        AuthToken, Certificates, Config, JwtConfig, ListenAddress, ListenSettings, ListenUrl, Listeners,
        LogFormat, LogSettings, Memory, Pod, Problems, Settings, Source, TlsConfig, TlsSettings, TlsVersion,
        WrittenSettings, nearest_allowed, parse_node_url,
    };
}

#[path = "released/env.rs"]
pub mod env;

/// The reasons for which a request fails. Deprecated: use `bellwether_base::error`.
pub mod error {
    pub use bellwether_base::error::{Error, LeaderHint, MOVE_ASIDE, Refusal, Result, invalid};
}

#[path = "released/lab.rs"]
pub mod lab;

#[deprecated(since = "0.5.0", note = "use `bellwether_base::metrics`")]
#[path = "released/metrics.rs"]
pub mod metrics;

#[deprecated(since = "0.5.0", note = "use `bellwether_node`")]
#[path = "released/node.rs"]
pub mod node;

#[deprecated(since = "0.5.0", note = "use `bellwether_base::proto` or `bellwether_etcd_api`")]
#[path = "released/proto.rs"]
pub mod proto;

/// Runs a node. Deprecated: use `bellwether_server::serve`.
pub mod serve {
    pub use bellwether_server::serve::{
        OnlyDirectoryLost, RestorePlan, RestoreRecord, certificate_warnings, check_files, check_host,
        plan_restore, run, run_in,
    };
}

/// Ids, terms and revisions. Deprecated: use `bellwether_base::types`.
pub mod types {
    pub use bellwether_base::types::{
        Ack, ClusterId, Consistency, DEFAULT_LEADER_PRIORITY, ElectionPolicy, Incarnation, LogId, LogIndex,
        MAX_NAME_BYTES, MemberId, MemberName, Revision, Role, Term,
    };
}

/// The files of the web console. Deprecated: use `bellwether_web`.
pub mod web {
    pub use bellwether_web::{INDEX, file, recording};
}
