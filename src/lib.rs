//! Bellwether: a replicated key-value store with leader election.
//!
//! This crate is the program and its commands ([`cli`]). The parts of a node are the crates in `crates/`, which
//! ARCHITECTURE.md introduces. The other modules here keep the paths of released versions working. They name
//! each item, because a glob would turn every new public item of a crate into a promise.

pub mod cli;

pub use bellwether_base::{env, error, types};
pub use bellwether_http::web;
pub use bellwether_lab as lab;
pub use bellwether_node::config;
pub use bellwether_server::serve;

/// The client protocols.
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
            Api, OPENING, at, forbidden, only_members, only_probes, parse_json, routes, show, web,
            while_opening, without_mark,
        };
    }

    pub mod surfaces {
        pub use bellwether_api::policy::{Call, DeadlineClass, Limit, AccessLevel, RequestPolicy};
        pub use bellwether_etcd::calls::{
            JSON_PREFIX, OLD_JSON_PREFIX, call_of, find_json, has_socket, name_call,
        };
        pub use bellwether_http::routes::{
            Found, HTTP, HttpSurface, KEY_PREFIX, LAB_PREFIX, Route, find_http, is_on_peer_port, is_probe,
            methods_of, params,
        };
        pub use bellwether_server::routes::{CALLS, deadline_class, find_call, unknown_call};
    }
}

/// The node's counters and histograms.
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
pub mod node {
    pub use bellwether_etcd::takeover::{EtcdMember, StoppedEtcd, take_over};
    pub use bellwether_node::{
        Alarm, BackupFile, Caller, CreatedWatch, Delivery, ENGINE_LOG_TARGET, WatchEndReason, Exit, HashCheck,
        RoleStatus, LogFormats, MemberStatus, Node, RefusedWatch, RelayError, RelayHandler, RelayedBody,
        Restored, SLOW_LOG_TARGET, Session, Status, Subject, Survivor, WRITES_LOG_TARGET, WatchSpec, config,
        bootstrap_from, has_node, session, still_opening, takeover,
    };
}

/// Our protobuf messages, and etcd's.
pub mod proto {
    pub use bellwether_base::proto::{BATCH_FORMAT, FIRST_FORMAT, data, log, peer};
    pub use bellwether_etcd_api::{
        ETCD_CLUSTER_VERSION, ETCD_DESCRIPTORS, ETCD_VERSION, authpb, etcdserverpb, health, mvccpb,
        v3electionpb, v3lockpb,
    };
}
