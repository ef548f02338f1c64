//! Everything that a node's port serves: one table for plain HTTP, one for gRPC and its JSON gateway.
//!
//! A node refuses requests that are not in these tables. The server reads from them how long a request may
//! last; the protocols read which limit counts a request and which parameters it has; the metrics read its
//! name. `bellwether docs surfaces` prints the tables as a page.

pub mod params;
mod table;

use axum::body::Body;
use http::{Extensions, Method, Request, Response};
use tonic::Status;

use bellwether_base::metrics::etcd::CallLabels;

pub use crate::server::Life;
use params::Param;
pub use table::{CALLS, HTTP};

/// The permission that a request needs while authentication is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// No login.
    None,
    /// A login. The node's session judges which keys a user may read or write.
    Read,
    Write,
    /// The role root, which the operators of the cluster have.
    Root,
    /// A login to read, and the role root to change something. The session judges each request.
    RootToChange,
    /// A connection from another member of the cluster.
    Member,
}

/// The limit that counts a request while it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// No limit: operators need these requests most when the node is overloaded.
    None,
    /// The limit `MAX_INFLIGHT_REQUESTS`.
    Requests,
    /// The limit of streams, of downloads, and of calls that mostly wait.
    LongCalls,
}

/// The conditions under which a request is served.
#[derive(Clone, Copy, Debug)]
pub struct Terms {
    pub right: Right,
    pub life: Life,
    pub limit: Limit,
    /// A description in a few words.
    pub about: &'static str,
}

/// The handlers of plain HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    GetKey,
    PutKey,
    DeleteKey,
    Home,
    Page,
    Events,
    Status,
    Keys,
    Increment,
    History,
    DeleteKeys,
    Usage,
    Changes,
    Watch,
    Txn,
    GrantLease,
    Leases,
    Lease,
    RenewLease,
    RevokeLease,
    AcquireLock,
    Lock,
    RenewLock,
    ReleaseLock,
    Campaign,
    Election,
    Proclaim,
    Resign,
    Compact,
    MoveLeader,
    Members,
    AddMember,
    UpdateMember,
    RemoveMember,
    Snapshot,
    StateHash,
    Live,
    LiveCheck,
    Ready,
    ReadyCheck,
    Metrics,
    Health,
    Version,
    OpenApi,
    LabNetwork,
    LabHeal,
    LabLink,
    LabNodes,
    LabNode,
    LabLessons,
    LabPlay,
    LabVerdict,
    LabDisk,
    LabFailDisk,
    LabClock,
    LabCorrupt,
    LabStall,
}

/// A method and a path of plain HTTP.
#[derive(Debug)]
pub struct HttpSurface {
    pub route: Route,
    /// `HEAD` requests use the entry of `GET`.
    pub method: Method,
    /// May end with a parameter in braces, which stands for the whole rest of the path.
    pub path: &'static str,
    /// The parameters that the query may have.
    pub query: &'static [Param],
    pub terms: Terms,
}

/// A gRPC call.
#[derive(Debug)]
pub struct Call {
    /// `package.Service/Method`
    pub name: &'static str,
    /// The paths of this call in the JSON gateway.
    pub json: &'static [&'static str],
    pub terms: Terms,
}

/// The prefix of every key's path.
pub const KEY_PREFIX: &str = "/key/";
/// The prefix of every path of the laboratory.
pub const LAB_PREFIX: &str = "/v1/lab/";
/// The prefix of every path in the JSON gateway, and the prefix that older clients use instead.
pub const JSON_PREFIX: &str = "/v3/";
pub const OLD_JSON_PREFIX: &str = "/v3beta/";

/// The type of a call, in etcd's metrics, whose client sends several requests while it reads the replies.
const BOTH_STREAM: &str = "bidi_stream";

/// The result of looking up a method and a path of plain HTTP.
pub enum Found {
    Surface(&'static HttpSurface),
    /// A browser asks which requests it may send. Every path answers that.
    Preflight,
    /// The path exists, but not with this method.
    OtherMethod,
    Nothing,
}

impl HttpSurface {
    /// The path without its parameter.
    pub fn prefix(&self) -> &'static str {
        self.path.split('{').next().unwrap_or_default()
    }

    /// The name of the parameter at the end of the path.
    pub fn parameter(&self) -> Option<&'static str> {
        Some(self.path.split_once('{')?.1.trim_end_matches('}'))
    }

    /// Whether the request changes the cluster: its data, its members or its leader. Then a refusal says what
    /// became of the change.
    pub fn changes_cluster(&self) -> bool {
        !self.method.is_safe() && !self.path.starts_with(LAB_PREFIX)
    }

    fn is_at(&self, path: &str) -> bool {
        let prefix = self.prefix();
        if prefix.len() == self.path.len() { path == prefix } else { path.starts_with(prefix) }
    }
}

/// Expects `path` as the client sent it, still percent-encoded.
pub fn find_http(method: &Method, path: &str) -> Found {
    let method = match *method {
        Method::OPTIONS => return Found::Preflight,
        Method::HEAD => &Method::GET,
        _ => method,
    };
    let mut at_path = HTTP.iter().filter(|surface| surface.is_at(path)).peekable();
    if at_path.peek().is_none() {
        return Found::Nothing;
    }
    at_path.find(|surface| surface.method == *method).map_or(Found::OtherMethod, Found::Surface)
}

/// The methods of a path, for the header `Allow`.
pub fn methods_of(path: &str) -> String {
    let mut methods = String::new();
    for surface in HTTP.iter().filter(|surface| surface.is_at(path)) {
        methods.push_str(surface.method.as_str());
        methods.push_str(if surface.method == Method::GET { ", HEAD, " } else { ", " });
    }
    methods + "OPTIONS"
}

/// Whether a path is for health checks or metrics. The addresses of `LISTEN_METRICS_URLS` serve only these.
pub fn is_probe(path: &str) -> bool {
    use Route::{Health, Live, LiveCheck, Metrics, Ready, ReadyCheck};
    let is_probe = |route: Route| matches!(route, Live | LiveCheck | Ready | ReadyCheck | Health | Metrics);
    HTTP.iter().any(|surface| is_probe(surface.route) && surface.is_at(path))
}

/// Whether an address for members also serves this path to clients: as in etcd the version, which tells why
/// a member refuses another one, and health checks.
pub fn is_on_peer_port(path: &str) -> bool {
    let is_at = |route: Route| route.surface().is_at(path);
    is_at(Route::Version) || (is_probe(path) && !is_at(Route::Metrics))
}

impl Route {
    pub fn surface(self) -> &'static HttpSurface {
        HTTP.iter().find(|surface| surface.route == self).expect("a test sees to it")
    }

    /// The parameters that the route's query may have.
    pub fn query(self) -> &'static [Param] {
        self.surface().query
    }
}

impl Call {
    /// The labels that etcd's metrics have for this call.
    pub fn labels(&self) -> CallLabels {
        let (grpc_service, grpc_method) = self.name.split_once('/').unwrap_or_default();
        let grpc_type = match self.name {
            "etcdserverpb.Watch/Watch" | "etcdserverpb.Lease/LeaseKeepAlive" => BOTH_STREAM,
            "etcdserverpb.KV/RangeStream"
            | "grpc.health.v1.Health/Watch"
            | "etcdserverpb.Maintenance/Snapshot"
            | "v3electionpb.Election/Observe" => "server_stream",
            _ => "unary",
        };
        CallLabels { grpc_type, grpc_service, grpc_method }
    }

    /// The name without its package, such as `KV/Range`. Our metrics use it as a label.
    pub fn label(&self) -> &'static str {
        self.name.rsplit('.').next().unwrap_or_default()
    }
}

/// Finds the call at a path of gRPC.
pub fn find_call(path: &str) -> Option<&'static Call> {
    let name = path.strip_prefix('/')?;
    CALLS.iter().find(|call| call.name == name)
}

/// A layer for the gRPC services. It refuses calls that are not in the table, and tells the handler which
/// call it serves ([`call_of`]).
pub async fn name_call(mut request: Request<Body>) -> Result<Request<Body>, Response<Body>> {
    let Some(call) = find_call(request.uri().path()) else {
        return Err(unknown_call(request.uri().path()).into_http());
    };
    request.extensions_mut().insert(call);
    Ok(request)
}

/// The call that [`name_call`] found for the request with these extensions.
pub fn call_of(request: &Extensions) -> &'static Call {
    request.get::<&Call>().expect("no service is without the layer")
}

/// Finds the call at a path of the JSON gateway.
pub fn find_json(path: &str) -> Option<&'static Call> {
    let rest = path.strip_prefix(JSON_PREFIX).or_else(|| path.strip_prefix(OLD_JSON_PREFIX))?;
    let is_there = |path: &str| path.strip_prefix(JSON_PREFIX) == Some(rest);
    CALLS.iter().find(|call| call.json.iter().any(|path| is_there(path)))
}

/// Whether the JSON gateway serves this path over a WebSocket, too.
pub fn has_socket(path: &str) -> bool {
    find_json(path).is_some_and(|call| call.labels().grpc_type == BOTH_STREAM)
}

/// The status of a call that no service has.
pub fn unknown_call(path: &str) -> Status {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let is_served =
        CALLS.iter().any(|call| call.name.split_once('/').is_some_and(|(name, _)| name == service));
    Status::unimplemented(match is_served {
        true => format!("unknown method {method} for service {service}"),
        false => format!("unknown service {service}"),
    })
}

/// How long a request to this path may last. The server calls this function for every request, and does not
/// tell the method: a path where one method may wait gives that time to all. The others end by themselves.
pub fn life(path: &str) -> Life {
    if path.starts_with(KEY_PREFIX) {
        return Life::Bounded;
    }
    let call = || find_json(path).or_else(|| find_call(path)).map(|call| call.terms.life);
    let plain = HTTP.iter().filter(|surface| surface.is_at(path)).map(|surface| surface.terms.life).max();
    plain.or_else(call).unwrap_or(Life::Bounded)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::api::etcd::descriptors;

    #[test]
    fn every_call_that_the_descriptors_have_is_in_the_table() {
        let known: BTreeSet<&str> = CALLS.iter().map(|call| call.name).collect();
        assert_eq!(known.len(), CALLS.len(), "one is there twice");
        for (name, is_stream) in descriptors() {
            let call =
                CALLS.iter().find(|call| call.name == name).unwrap_or_else(|| panic!("{name} is missing"));
            assert_eq!(call.labels().grpc_type != "unary", is_stream, "{name}");
            // A stream may be longer than any other reply.
            assert!(!is_stream || call.terms.limit == Limit::LongCalls, "{name} is a stream");
            assert!(!is_stream || life(&format!("/{name}")) != Life::Bounded, "{name} is a stream");
        }
    }

    #[test]
    fn every_message_between_members_is_in_the_table() {
        let methods = include_str!("../../../../proto/peer.proto").lines().filter_map(|line| {
            let (name, _) = line.trim().strip_prefix("rpc ")?.split_once('(')?;
            Some(format!("/bellwether.peer.v1.Peer/{name}"))
        });
        let missing: Vec<_> = methods.filter(|path| find_call(path).is_none()).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }

    #[test]
    fn a_call_lasts_as_long_over_json_as_over_grpc() {
        for path in [
            "/v3/watch",
            "/v3/lock/lock",
            "/v3/election/campaign",
            "/v3/election/observe",
            "/v1/watch",
            "/v1/locks/jobs",
        ] {
            assert_eq!(life(path), Life::Client, "{path}");
        }
        for path in ["/v3/kv/range", "/v3", "/key/etcdserverpb.Watch/Watch", "/etcdserverpb.KV/Range"] {
            assert_eq!(life(path), Life::Bounded, "{path}");
        }
    }

    #[test]
    fn streams_of_requests_have_a_socket() {
        for path in ["/v3/watch", "/v3beta/watch", "/v3/lease/keepalive"] {
            assert!(has_socket(path), "{path}");
        }
        for path in ["/v3/kv/range", "/v3/election/observe", "/v1/watch", "/key/v3/watch", "/"] {
            assert!(!has_socket(path), "{path}");
        }
    }

    /// With a large store, each of these requests may take longer than any deadline.
    #[test]
    fn what_moves_all_data_has_no_deadline() {
        for path in [
            "/v1/snapshot",
            "/v3/maintenance/snapshot",
            "/etcdserverpb.Maintenance/Snapshot",
            "/etcdserverpb.Maintenance/Defragment",
            "/etcdserverpb.KV/RangeStream",
            "/etcdserverpb.KV/Compact",
        ] {
            assert_eq!(life(path), Life::Transfer, "{path}");
        }
    }

    #[test]
    fn every_handler_has_its_place() {
        let routes: Vec<Route> = HTTP.iter().map(|surface| surface.route).collect();
        for route in &routes {
            assert_eq!(route.surface().route, *route);
            assert_eq!(routes.iter().filter(|other| *other == route).count(), 1, "{route:?}");
        }
    }

    #[test]
    fn a_refused_change_of_the_cluster_has_an_outcome() {
        use Route::*;
        for route in [
            PutKey,
            DeleteKey,
            Txn,
            DeleteKeys,
            Increment,
            AcquireLock,
            Proclaim,
            RevokeLease,
            Compact,
            MoveLeader,
            AddMember,
            UpdateMember,
            RemoveMember,
        ] {
            assert!(route.surface().changes_cluster(), "{route:?}");
        }
        for route in [GetKey, Changes, Watch, Lock, Members, Snapshot, StateHash, LabFailDisk] {
            assert!(!route.surface().changes_cluster(), "{route:?}");
        }
    }

    fn route(method: Method, path: &str) -> Option<Route> {
        match find_http(&method, path) {
            Found::Surface(surface) => Some(surface.route),
            _ => None,
        }
    }

    #[test]
    fn the_chapters_paths_and_no_others() {
        assert_eq!(route(Method::GET, "/status"), Some(Route::Status));
        assert_eq!(route(Method::HEAD, "/key/a"), Some(Route::GetKey));
        assert_eq!(route(Method::PUT, "/key/a/../b"), Some(Route::PutKey));
        assert_eq!(route(Method::DELETE, "/key/"), Some(Route::DeleteKey));
        assert_eq!(route(Method::PUT, "/v1/lab/network/node-2"), Some(Route::LabLink));
        for path in ["/key", "/status/", "/Status", "//status", "/keys/a", "/v1/key/a", "/internal/replicate"]
        {
            assert!(matches!(find_http(&Method::GET, path), Found::Nothing), "{path}");
        }
    }

    #[test]
    fn a_known_path_names_its_methods() {
        assert_eq!(methods_of("/key/a"), "GET, HEAD, PUT, DELETE, OPTIONS");
        assert_eq!(methods_of("/v1/compact"), "POST, OPTIONS");
        for (method, path) in
            [(Method::POST, "/key/a"), (Method::PUT, "/status"), (Method::GET, "/v1/compact")]
        {
            assert!(matches!(find_http(&method, path), Found::OtherMethod), "{method} {path}");
        }
    }
}
