//! Refuses requests under a name that may belong to somebody else.
//!
//! The owner of `news.example` can point that name to 127.0.0.1 after a browser has loaded the page (DNS rebinding).
//! The page then shares its origin with the node, and only `Host` gives it away. Nobody can own an address or a name
//! without dots. The rule is not needed with TLS or with authentication, because the page has neither a certificate
//! nor a login.

use std::net::Ipv4Addr;

use http::{Request, Version, header};
use url::Url;

use crate::routes;
use bellwether_http::routes::{Route, is_probe};
use bellwether_node::config::Config;

/// The names with dots under which this node is served. `None` means all.
pub(crate) struct Hosts(Option<Vec<String>>);

impl Hosts {
    pub(crate) fn of(config: &Config) -> Self {
        if config.is_opened() || config.cors_origins.iter().any(|origin| origin == "*") {
            return Self(None);
        }
        let urls = config.advertise_url.iter().chain(&config.peers).chain(&config.listeners.client_urls);
        let names = urls.chain(&config.cors_origins).filter_map(|url| name_in(url));
        Self(Some(names.chain([config.name.to_string()]).collect()))
    }

    /// Returns the name in the request, if the settings do not have it.
    pub(crate) fn refuses<'a, B>(&self, request: &'a Request<B>) -> Option<&'a str> {
        let (known, authority) = (self.0.as_ref()?, authority_of(request)?);
        let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
        if authority.starts_with('[') || !host.contains('.') || host.parse::<Ipv4Addr>().is_ok() {
            return None;
        }

        let path = request.uri().path();
        let is_grpc = request.version() == Version::HTTP_2 && routes::find_call(path).is_some();
        // No page speaks gRPC, and the others show no keys. A member asks for the version under any name.
        let is_exempt = is_grpc || is_probe(path) || Route::Version.surface().is_at(path);
        let is_known = is_localhost(host) || known.iter().any(|name| is_same_name(name, host));
        (!is_known && !is_exempt).then_some(host)
    }
}

/// The host and the port that the request names.
pub(crate) fn authority_of<B>(request: &Request<B>) -> Option<&str> {
    let sent = || request.headers().get(header::HOST)?.to_str().ok();
    request.uri().authority().map(|authority| authority.as_str()).or_else(sent)
}

/// Whether the name is `localhost` or below it. These always lead to this machine (RFC 6761, section 6.3).
pub(crate) fn is_localhost(name: &str) -> bool {
    name.trim_end_matches('.').rsplit('.').next().is_some_and(|last| last.eq_ignore_ascii_case("localhost"))
}

/// Whether `url` has this host.
pub(crate) fn is_host_of(url: &str, host: &str) -> bool {
    name_in(url).is_some_and(|name| is_same_name(&name, host))
}

fn name_in(url: &str) -> Option<String> {
    Url::parse(url).ok()?.host_str().map(str::to_owned)
}

fn is_same_name(one: &str, other: &str) -> bool {
    one.trim_end_matches('.').eq_ignore_ascii_case(other.trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_refused(version: Version, path: &str, host: &str) -> bool {
        let request = Request::get(path).version(version).header(header::HOST, host).body(());
        Hosts(Some(vec!["kv.example.org".to_owned()])).refuses(&request.expect("a request")).is_some()
    }

    #[test]
    fn a_name_with_dots_must_be_known() {
        let served = "127.0.0.1:1 192.0.2.1 [::1]:1 [::ffff:192.0.2.1] node-1:1 localhost.:1 app.localhost \
                      kv.example.org:1 KV.example.org.";
        for host in served.split(' ') {
            assert!(!is_refused(Version::HTTP_11, "/key/a", host), "{host}");
        }
        for host in "news.test:1 news. 127.0.0.1.news.test localhost.news.test a.kv.example.org".split(' ') {
            assert!(is_refused(Version::HTTP_11, "/key/a", host), "{host}");
        }
    }

    #[test]
    fn grpc_health_checks_and_metrics_take_any_name() {
        for (version, path, expected) in [
            (Version::HTTP_11, "/readyz", false),
            (Version::HTTP_11, "/metrics", false),
            (Version::HTTP_2, "/etcdserverpb.KV/Range", false),
            (Version::HTTP_11, "/etcdserverpb.KV/Range", true),
            (Version::HTTP_2, "/key/a", true),
            (Version::HTTP_11, "/status", true),
        ] {
            assert_eq!(is_refused(version, path, "news.test"), expected, "{version:?} {path}");
        }
    }
}
