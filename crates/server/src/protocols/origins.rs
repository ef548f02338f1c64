//! Decides what web pages of other origins may do on this node: they may read keys, but not write.
//!
//! For example, a page of `http://elsewhere.example` may send `GET /key/a`, but its `PUT /key/a` is refused.
//! Every reply carries `Access-Control-Allow-Origin: *`, as in the course chapter, so any page may read. A
//! page may write only if `--cors-origins` lists its origin. Without this rule, every page that a user opens
//! could change the data that the user's own machine serves, because browsers send a simple `POST` without a
//! preflight. Browsers name the page's origin in each such request; other clients send no origin.

use http::{Method, Request, header};

use bellwether_api::FromSocket;
use bellwether_api::policy::AccessLevel;
use bellwether_etcd::calls;
use bellwether_http::routes::Route;
use bellwether_node::config::Config;

/// Origins whose pages may write.
#[derive(Clone, Debug, Default)]
pub struct Origins {
    allowed: Vec<String>,
}

impl Origins {
    /// The origins of `--cors-origins`, and the URLs of the members.
    pub fn of(config: &Config) -> Self {
        let own = config.advertise_url.iter().chain(&config.peers);
        let allowed = config.cors_origins.iter().chain(own);
        Self { allowed: allowed.flat_map(|url| [Some(url.clone()), by_name(url)]).flatten().collect() }
    }

    /// Returns the page's origin if the page must not make this request.
    pub fn refuses<'a, B>(&self, request: &'a Request<B>) -> Option<&'a str> {
        let origin = request.headers().get(header::ORIGIN)?.to_str().unwrap_or("null");
        let allowed = self.allowed.iter().any(|allowed| allowed == "*" || allowed == origin);
        let refused = !allowed && !is_own(origin, request) && is_for_own_pages(request);
        refused.then_some(origin)
    }
}

/// Whether pages at `url` have this origin.
pub fn is_origin_of(url: &str, origin: &str) -> bool {
    url == origin || by_name(url).as_deref() == Some(origin)
}

/// The URL with `localhost` in place of `127.0.0.1`: a browser may have opened the page by either name.
fn by_name(url: &str) -> Option<String> {
    url.contains("://127.0.0.1:").then(|| url.replacen("127.0.0.1", "localhost", 1))
}

/// Whether this node served the page. Only addresses and `localhost` count, because a domain name proves
/// nothing: its owner can point the name to this machine after the page was loaded (DNS rebinding).
fn is_own<B>(origin: &str, request: &Request<B>) -> bool {
    let sent = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let host = request.uri().authority().map(|authority| authority.as_str()).or(sent);
    let Ok(url) = url::Url::parse(origin) else { return false };
    let is_address = match url.host() {
        Some(url::Host::Domain(name)) => name == "localhost",
        Some(url::Host::Ipv4(_) | url::Host::Ipv6(_)) => true,
        None => false,
    };
    is_address && origin.split_once("://").map(|(_, authority)| authority) == host
}

/// Whether only the cluster's own pages may make this request: it changes something, or it opens the event
/// stream of the cluster's page. No page speaks gRPC, so every gRPC call counts.
fn is_for_own_pages<B>(request: &Request<B>) -> bool {
    // Browsers send certificates and passwords with a WebSocket, and let every page read what comes back.
    if request.extensions().get::<FromSocket>().is_some() {
        return true;
    }
    let path = request.uri().path();
    match calls::find_json(path) {
        // A preflight changes nothing. The request that follows it is checked separately.
        Some(_) if request.method() == Method::OPTIONS => false,
        Some(call) => !matches!(call.terms.right, AccessLevel::None | AccessLevel::Read),
        None => !request.method().is_safe() || path == Route::Events.surface().path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(method: &str, path: &str, origin: Option<&str>, host: &str) -> bool {
        let origins = Origins { allowed: vec!["https://tools.example".to_owned()] };
        let mut request = Request::builder().method(method).uri(path).header(header::HOST, host);
        if let Some(origin) = origin {
            request = request.header(header::ORIGIN, origin);
        }
        origins.refuses(&request.body(()).expect("a request")).is_some()
    }

    #[test]
    fn a_page_from_elsewhere_reads_and_does_not_write() {
        for (method, path, write) in [
            ("GET", "/key/a", false),
            ("PUT", "/key/a", true),
            ("DELETE", "/key/a", true),
            ("OPTIONS", "/key/a", false),
            ("POST", "/v3/kv/range", false),
            ("POST", "/v3/kv/put", true),
            ("OPTIONS", "/v3/kv/put", false),
            ("POST", "/v3beta/kv/put", true),
            ("POST", "/v1/compact", true),
            ("POST", "/etcdserverpb.KV/Put", true),
            ("GET", "/v1/events", true),
            ("GET", "/v1/changes", false),
            ("GET", "/v1/watch", false),
            ("POST", "/v1/txn", true),
            ("POST", "/v1/locks/a", true),
            ("DELETE", "/v1/keys", true),
        ] {
            assert_eq!(
                refused(method, path, Some("http://elsewhere.example"), "localhost:4001"),
                write,
                "{path}"
            );
            assert_eq!(refused(method, path, Some("null"), "localhost:4001"), write, "{path}");
            assert!(!refused(method, path, Some("https://tools.example"), "localhost:4001"), "{path}");
            assert!(!refused(method, path, None, "localhost:4001"), "{path}");
        }
    }

    #[test]
    fn a_page_of_this_node_writes_unless_its_name_may_belong_to_somebody_else() {
        assert!(!refused("PUT", "/key/a", Some("http://localhost:4001"), "localhost:4001"));
        assert!(!refused("PUT", "/key/a", Some("http://[::1]:4001"), "[::1]:4001"));
        assert!(refused("PUT", "/key/a", Some("http://localhost:3000"), "localhost:4001"));
        assert!(refused("PUT", "/key/a", Some("http://rebound.example:4001"), "rebound.example:4001"));
    }
}
