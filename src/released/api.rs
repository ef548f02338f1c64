//! The client protocols.

pub use bellwether_server::protocols::{Protocols, while_opening};

pub mod etcd {
    pub use bellwether_api::limits::MAX_TXN_OPS;
    pub use bellwether_etcd::{Direct, Refused, refused_over_json, services};
    pub use bellwether_etcd_api::{ETCD_CLUSTER_VERSION, ETCD_VERSION};
}

pub mod http {
    pub use bellwether_api::limits::{MAX_BODY_BYTES, MAX_KEY_BYTES, MAX_VALUE_BYTES};
    pub use bellwether_http::{
        Api, OPENING, forbidden, only_members, only_probes, parse_json, show, strip_bom as without_mark,
        while_opening,
    };

    #[doc(inline)]
    pub use crate::web;

    pub mod at {
        pub use bellwether_base::at::At;
    }

    pub mod routes {
        pub use bellwether_http::routes::{
            Found, HTTP, HttpSurface, KEY_PREFIX, LAB_PREFIX, Route, RouteMatch, RouteSpec, awaits_revision,
            find_http, is_for_diagnosis, is_on_peer_port, is_probe, methods_of,
        };

        pub mod params {
            pub use bellwether_http::routes::params::{
                ACK, AFTER, ALL, AT, BEFORE, BY, CONSISTENCY, CURSOR, END, ENDPOINT, EXCERPTS, EXCLUDE,
                FORWARD, INITIAL, KEEP, KEY, KEYS_ONLY, LEARNER, LEASE, LIMIT, MAX_ROWS, MAX_STATUS_KEYS,
                MAX_TIMEOUT_MS, MAX_TTL_S, MAX_WAIT_MS, MEMBERS, MIN_REVISION, MIN_TTL_S, PREFIX, PROBE,
                Param, ParamType, RECOVER, REDIRECT, REPLACES, REVISION, SERIALIZABLE, SINCE, START,
                STATUS_LIMIT, TIMEOUT, TO, TTL, TTL_OR_KEEP, Takes, URL, VERBOSE, VOTER, WAIT,
            };
        }
    }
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
        is_on_peer_port, is_probe, methods_of,
    };
    pub use bellwether_server::routes::{CALLS, deadline_class as life, find_call, unknown_call};

    #[doc(inline)]
    pub use crate::api::http::routes::params;
}
