//! Bellwether: a replicated key-value store with leader election.
//!
//! This crate is the program and its commands ([`cli`]). The parts of a node are the crates in `crates/`, which
//! ARCHITECTURE.md introduces, and the library for applications is `bellwether-client`.
//!
//! All other modules here are deprecated. They keep the paths and names of released versions working, and get no new
//! items. They name each item, because a glob would turn every new public item of a crate into a promise.

pub mod cli;

#[deprecated(since = "0.5.0", note = "use `bellwether_base`")]
pub use bellwether_base::{env, error, types};
#[deprecated(since = "0.5.0", note = "use `bellwether_http::web`")]
pub use bellwether_http::web;
#[deprecated(since = "0.5.0", note = "use `bellwether_lab`")]
pub use bellwether_lab as lab;
#[deprecated(since = "0.5.0", note = "use `bellwether_node::config`")]
pub use bellwether_node::config;
#[deprecated(since = "0.5.0", note = "use `bellwether_server::serve`")]
pub use bellwether_server::serve;

/// The client protocols.
#[deprecated(since = "0.5.0", note = "use `bellwether_api`, `bellwether_http` or `bellwether_etcd`")]
pub mod api {
    pub use bellwether_server::protocols::{Protocols, while_opening};

    pub mod etcd {
        pub use bellwether_api::limits::MAX_TXN_OPS;
        pub use bellwether_etcd::{Direct, Refused, refused_over_json, services};
        pub use bellwether_etcd_api::{ETCD_CLUSTER_VERSION, ETCD_VERSION};
    }

    pub mod http {
        pub use bellwether_api::limits::{MAX_BODY_BYTES, MAX_KEY_BYTES, MAX_VALUE_BYTES};
        pub use bellwether_http::{
            Api, OPENING, at, forbidden, only_members, only_probes, parse_json, routes, show,
            strip_bom as without_mark, web, while_opening,
        };
    }

    pub mod surfaces {
        pub use bellwether_api::policy::{
            AccessLevel as Right, Call, DeadlineClass as Life, Limit, RequestPolicy as Terms,
        };
        pub use bellwether_etcd::calls::{
            JSON_PREFIX, OLD_JSON_PREFIX, call_of, find_json, has_socket, name_call,
        };
        pub use bellwether_http::routes::{
            HTTP, KEY_PREFIX, LAB_PREFIX, Route, RouteMatch as Found, RouteSpec as HttpSurface, find_http,
            is_on_peer_port, is_probe, methods_of, params,
        };
        pub use bellwether_server::routes::{CALLS, deadline_class as life, find_call, unknown_call};
    }
}

/// The node's counters and histograms.
#[deprecated(since = "0.5.0", note = "use `bellwether_base::metrics`")]
pub mod metrics {
    pub use bellwether_base::metrics::{
        CertificateLabels, Counted, Counts, Metrics, PeerMetrics, Peers, Pending, RefusalLabels,
        RequestLabels, Timings, Total, Traffic, VerdictLabels, as_gauge, quantile, request_histogram,
        requests, scrape,
    };

    pub mod etcd {
        pub use bellwether_base::metrics::{Counts as EtcdMetrics, PeerMetrics, Pending};
        pub use bellwether_etcd::metrics::{CallLabels, CallMetrics, CallTable};
    }
}

/// A member of a cluster.
#[deprecated(since = "0.5.0", note = "use `bellwether_node`")]
pub mod node {
    pub use bellwether_etcd::takeover::{EtcdMember, StoppedEtcd, take_over};
    pub use bellwether_node::{
        Alarm, BackupFile, Caller, CreatedWatch, Delivery, ENGINE_LOG_TARGET, Exit, HashCheck, LogFormats,
        MemberStatus, Node, RefusedWatch, RelayError, RelayHandler, RelayedBody, Restored,
        RoleStatus as Leadership, SLOW_LOG_TARGET, Session, Status, Subject, Survivor, WRITES_LOG_TARGET,
        WatchEndReason as Ended, WatchSpec, bootstrap_from as found_with, config, has_node, session,
        still_opening, takeover,
    };
}

/// Our protobuf messages, and etcd's.
#[deprecated(since = "0.5.0", note = "use `bellwether_base::proto` or `bellwether_etcd_api`")]
pub mod proto {
    pub use bellwether_base::proto::{BATCH_FORMAT, FIRST_FORMAT, data, log, peer};
    pub use bellwether_etcd_api::{
        ETCD_CLUSTER_VERSION, ETCD_DESCRIPTORS, ETCD_VERSION, authpb, etcdserverpb, health, mvccpb,
        v3electionpb, v3lockpb,
    };
}
