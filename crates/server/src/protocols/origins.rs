//! Decides what a web page may do on this node, by the origin that its browser names. Other clients send no origin.
//!
//! | page | may |
//! |---|---|
//! | a member's, this node's at an address, or one in `CORS_ORIGINS` | read and write |
//! | on a loopback address, such as a student's, or this node's under another name | read |
//! | any other | nothing |
//!
//! The request is refused, because CORS headers only hide the reply, and browsers send a simple `POST` without asking.

use http::{HeaderName, Method, Request, header};
use url::{Host, Url};

use super::hosts::{authority_of, is_localhost};
use bellwether_api::FromSocket;
use bellwether_api::policy::AccessLevel;
use bellwether_etcd::calls;
use bellwether_http::routes::Route;
use bellwether_node::config::Config;

const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Origins whose pages may write.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origins {
    allowed: Vec<String>,
}

/// A page that must not make its request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RefusedPage<'a> {
    pub origin: &'a str,
    pub may_read: bool,
}

impl Origins {
    /// The origins of `--cors-origins`, and the URLs of the members.
    pub(crate) fn of(config: &Config) -> Self {
        let own = config.advertise_url.iter().chain(&config.peers);
        let allowed = config.cors_origins.iter().chain(own);
        Self { allowed: allowed.flat_map(|url| [Some(url.clone()), by_name(url)]).flatten().collect() }
    }

    pub(crate) fn refuses<'a, B>(&self, request: &'a Request<B>) -> Option<RefusedPage<'a>> {
        let origin = match request.headers().get(header::ORIGIN) {
            Some(origin) => origin.to_str().unwrap_or("null"),
            None if is_embedded(request) => "null",
            None => return None,
        };
        if self.allowed.iter().any(|allowed| allowed == "*" || allowed == origin) {
            return None;
        }

        let url = Url::parse(origin).ok();
        let (is_loopback, is_address) = match url.as_ref().and_then(Url::host) {
            Some(Host::Domain(name)) => (is_localhost(name), name == "localhost"),
            // `python -m http.server` prints the unspecified address, which leads to this machine.
            Some(Host::Ipv4(ip)) => (ip.is_loopback() || ip.is_unspecified(), true),
            Some(Host::Ipv6(ip)) => (ip.is_loopback() || ip.is_unspecified(), true),
            None => (false, false),
        };
        let is_own = origin.split_once("://").is_some_and(|(_, page)| Some(page) == authority_of(request));
        // A name proves nothing: its owner can point it to this machine after the page was loaded (DNS rebinding).
        if is_own && is_address {
            return None;
        }

        // A proxy may have replaced the host, but it passes on the browser's own verdict.
        let is_same_origin = request.headers().get(SEC_FETCH_SITE).is_some_and(|it| it == "same-origin");
        let may_read = is_loopback || is_own || is_same_origin || is_console_file(request);
        (!may_read || is_for_own_pages(request)).then_some(RefusedPage { origin, may_read })
    }
}

/// Whether pages at `url` have this origin.
pub(crate) fn is_origin_of(url: &str, origin: &str) -> bool {
    url == origin || by_name(url).as_deref() == Some(origin)
}

/// The URL with `localhost` in place of `127.0.0.1`: a browser may have opened the page by either name.
fn by_name(url: &str) -> Option<String> {
    url.contains("://127.0.0.1:").then(|| url.replacen("127.0.0.1", "localhost", 1))
}

/// Whether a page of another site loads this as an object, a script or the like. The browser then names no origin, and
/// the page learns whether the request has succeeded, and so whether a key exists.
fn is_embedded<B>(request: &Request<B>) -> bool {
    let header = |name| request.headers().get(name);
    header(SEC_FETCH_SITE).is_some_and(|site| site == "cross-site")
        && header(HeaderName::from_static("sec-fetch-dest")).is_some_and(|it| it != "document")
}

/// These are the same on every node, and a browser names the origin when it loads a script as a module.
fn is_console_file<B>(request: &Request<B>) -> bool {
    Route::Page.surface().is_at(request.uri().path())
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
    fn another_site_may_link_to_a_key_but_not_embed_it() {
        for (destination, is_refused) in [("document", false), ("object", true), ("script", true)] {
            let request = Request::get("/key/a").header(SEC_FETCH_SITE, "cross-site");
            let request = request.header("sec-fetch-dest", destination).body(()).expect("a request");
            assert_eq!(Origins::default().refuses(&request).is_some(), is_refused, "{destination}");
        }
    }

    #[test]
    fn a_local_page_reads_and_a_foreign_one_gets_nothing() {
        const LOCAL: [&str; 5] = [
            "http://0.0.0.0:8000",
            "http://localhost:3000",
            "https://app.localhost",
            "http://127.0.0.2:80",
            "http://[::1]:3000",
        ];
        const FOREIGN: [&str; 6] = [
            "http://elsewhere.example",
            "null",
            "http://localhost.elsewhere.example",
            "http://127.0.0.1.elsewhere.example",
            "http://notlocalhost",
            "http://192.0.2.1:4001",
        ];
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
            ("GET", "/metrics", false),
            ("POST", "/v1/txn", true),
            ("POST", "/v1/locks/a", true),
            ("DELETE", "/v1/keys", true),
        ] {
            let is_refused = |origin| refused(method, path, origin, "localhost:4001");
            assert_eq!(LOCAL.map(Some).map(is_refused), [write; 5], "{method} {path}");
            assert_eq!(FOREIGN.map(Some).map(is_refused), [true; 6], "{method} {path}");
            assert!(!is_refused(Some("https://tools.example")) && !is_refused(None), "{method} {path}");
        }
    }

    #[test]
    fn a_page_of_this_node_writes_unless_its_name_may_belong_to_somebody_else() {
        assert!(!refused("PUT", "/key/a", Some("http://localhost:4001"), "localhost:4001"));
        assert!(!refused("PUT", "/key/a", Some("http://[::1]:4001"), "[::1]:4001"));
        assert!(refused("PUT", "/key/a", Some("http://localhost:3000"), "localhost:4001"));
        assert!(refused("PUT", "/key/a", Some("http://rebound.example:4001"), "rebound.example:4001"));
    }

    #[test]
    fn the_console_loads_and_logs_in_behind_a_proxy_that_no_setting_names() {
        let origin = Some("https://kv.example");
        assert!(!refused("POST", "/v3/auth/authenticate", origin, "kv.example"));
        assert!(!refused("GET", "/ui/main.js", origin, "node-1:4000"));
        assert!(refused("POST", "/v3/auth/authenticate", origin, "node-1:4000"));

        let request = Request::post("/v3/auth/authenticate").header(header::ORIGIN, "https://kv.example");
        let request = request.header("sec-fetch-site", "same-origin").body(()).expect("a request");
        assert_eq!(Origins::default().refuses(&request), None);
    }
}
