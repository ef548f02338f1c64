//! The routes of plain HTTP, and how a request finds its route.
//!
//! A node refuses requests that are not in the [`table`]. The dispatcher, the deadlines, the limits, the metrics,
//! `/openapi.json` and `bellwether docs routes` all read that table, so a new route needs one entry there.

mod failures;
pub(crate) mod schema;
mod table;

use http::Method;

use crate::request::Contract;
pub use crate::request::params;
use bellwether_api::policy::RequestPolicy;
use params::Param;
pub(crate) use table::handle;
pub use table::{HTTP, Route};

/// A method and a path of plain HTTP.
#[derive(Debug)]
pub struct RouteSpec {
    pub route: Route,
    /// `HEAD` requests use the entry of `GET`.
    pub method: Method,
    /// May end with a parameter in braces, which stands for the whole rest of the path.
    pub path: &'static str,
    /// The parameters that the query may have.
    pub query: &'static [Param],
    pub terms: RequestPolicy,
}

/// The prefix of every key's path.
pub const KEY_PREFIX: &str = "/key/";
/// The prefix of every path of the lab.
pub const LAB_PREFIX: &str = "/v1/lab/";
/// The result of looking up a method and a path of plain HTTP.
pub(crate) enum RouteMatch {
    Surface(&'static RouteSpec),
    /// A browser asks which requests it may send. Every path answers that.
    Preflight,
    /// The path exists, but not with this method.
    OtherMethod,
    Nothing,
}

impl RouteSpec {
    /// The path without its parameter.
    pub fn prefix(&self) -> &'static str {
        &self.path[..self.route.contract().prefix_bytes]
    }

    /// The name of the parameter at the end of the path.
    pub fn parameter(&self) -> Option<&'static str> {
        Some(self.path.split_once('{')?.1.trim_end_matches('}'))
    }

    /// Whether the request changes the cluster: its data, its members or its leader. Then a refusal says what
    /// became of the change.
    pub(crate) fn changes_cluster(&self) -> bool {
        !self.method.is_safe() && !self.path.starts_with(LAB_PREFIX) && self.route != Route::Diagnosis
    }

    pub fn is_at(&self, path: &str) -> bool {
        let prefix = self.prefix();
        if prefix.len() == self.path.len() { path == prefix } else { path.starts_with(prefix) }
    }
}

/// Expects `path` as the client sent it, still percent-encoded.
pub(crate) fn find_http(method: &Method, path: &str) -> RouteMatch {
    let method = match *method {
        Method::OPTIONS => return RouteMatch::Preflight,
        Method::HEAD => &Method::GET,
        _ => method,
    };
    let mut at_path = HTTP.iter().filter(|spec| spec.is_at(path)).peekable();
    if at_path.peek().is_none() {
        return RouteMatch::Nothing;
    }
    at_path.find(|spec| spec.method == *method).map_or(RouteMatch::OtherMethod, RouteMatch::Surface)
}

/// The methods of a path, for the header `Allow`.
pub(crate) fn methods_of(path: &str) -> String {
    let mut methods = String::new();
    for spec in HTTP.iter().filter(|spec| spec.is_at(path)) {
        methods.push_str(spec.method.as_str());
        methods.push_str(if spec.method == Method::GET { ", HEAD, " } else { ", " });
    }
    methods + "OPTIONS"
}

/// Whether a path is for health checks or metrics. The addresses of `LISTEN_METRICS_URLS` serve only these.
pub fn is_probe(path: &str) -> bool {
    use Route::{Health, Live, LiveCheck, Metrics, Ready, ReadyCheck};
    let is_probe = |route: Route| matches!(route, Live | LiveCheck | Ready | ReadyCheck | Health | Metrics);
    HTTP.iter().any(|spec| is_probe(spec.route) && spec.is_at(path))
}

/// Whether the path is one of those that `bellwether doctor`, `status` and `top` ask.
pub fn is_for_diagnosis(path: &str) -> bool {
    [Route::Diagnosis, Route::Facts, Route::Status, Route::Top]
        .iter()
        .any(|route| route.surface().is_at(path))
}

/// Whether a request with this query waits for a revision, which may never come.
pub fn awaits_revision(query: &str) -> bool {
    query.split('&').any(|pair| pair.split('=').next() == Some(crate::request::params::MIN_REVISION.name))
}

/// Whether an address for members also serves this path to clients: as in etcd the version, which tells why
/// a member refuses another one, and health checks.
pub fn is_on_peer_port(path: &str) -> bool {
    let is_at = |route: Route| route.surface().is_at(path);
    is_at(Route::Version) || (is_probe(path) && !is_at(Route::Metrics))
}

impl Route {
    pub fn surface(self) -> &'static RouteSpec {
        &HTTP[self as usize]
    }

    pub(crate) fn contract(self) -> &'static Contract {
        &table::CONTRACTS[self as usize]
    }

    /// The parameters that the route's query may have.
    pub fn query(self) -> &'static [Param] {
        self.surface().query
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            FinishUpgrade,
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
            RouteMatch::Surface(spec) => Some(spec.route),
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
            assert!(matches!(find_http(&Method::GET, path), RouteMatch::Nothing), "{path}");
        }
    }

    #[test]
    fn a_known_path_names_its_methods() {
        assert_eq!(methods_of("/key/a"), "GET, HEAD, PUT, DELETE, OPTIONS");
        assert_eq!(methods_of("/v1/compact"), "POST, OPTIONS");
        for (method, path) in
            [(Method::POST, "/key/a"), (Method::PUT, "/status"), (Method::GET, "/v1/compact")]
        {
            assert!(matches!(find_http(&method, path), RouteMatch::OtherMethod), "{method} {path}");
        }
    }
}
