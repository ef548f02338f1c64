//! The address of a node, for every protocol.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
pub(crate) use bellwether_base::env::dial::Stream;
use bellwether_base::env::dial::dial;
use http::Uri;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::uri::{Authority, Scheme};
use tokio_rustls::rustls::ClientConfig;

/// The header in which etcd expects a token. Bellwether also accepts it over HTTP.
const TOKEN: HeaderName = HeaderName::from_static("token");

/// Everything that a connection needs beside the node's address.
#[derive(Clone, Default)]
pub struct Access {
    /// Required for `https://`.
    pub tls: Option<Arc<ClientConfig>>,
    /// The token of a login.
    pub token: Option<HeaderValue>,
}

/// A node's host and port.
#[derive(Clone)]
pub struct Address {
    /// `host:port`
    pub(super) authority: Authority,
    /// The value of the header `Host`, which HTTP/1.1 sends with every request.
    pub(super) header: HeaderValue,
    /// Set if the node uses TLS.
    tls: Option<Arc<ClientConfig>>,
    token: Option<HeaderValue>,
}

impl Address {
    /// Parses `http://host:port`, for a node without authentication.
    pub fn parse(url: &str) -> Result<Self> {
        Self::parse_for(url, &Access::default())
    }

    pub(crate) fn parse_for(url: &str, access: &Access) -> Result<Self> {
        let uri: Uri = url.trim().parse().with_context(|| {
            format!("{url:?} is not a URL; write it as http://host:port, such as http://localhost:4001")
        })?;
        let authority = uri.authority().with_context(|| format!("{url} names no host"))?.clone();
        ensure!(uri.port_u16().is_some(), "{url} names no port; add one, such as {url}:4001");
        let tls = match (uri.scheme_str(), &access.tls) {
            (Some("http"), _) => None,
            (Some("https"), Some(tls)) => Some(tls.clone()),
            _ => bail!("{url}: only http:// is spoken here"),
        };
        let header =
            HeaderValue::from_str(authority.as_str()).with_context(|| format!("{url} as a header"))?;
        Ok(Self { authority, header, tls, token: access.token.clone() })
    }

    /// Parses a list of URLs, one for each node.
    pub fn parse_all<S: AsRef<str>>(urls: &[S]) -> Result<Vec<Self>> {
        Self::parse_all_for(urls, &Access::default())
    }

    pub fn parse_all_for<S: AsRef<str>>(urls: &[S], access: &Access) -> Result<Vec<Self>> {
        ensure!(!urls.is_empty(), "no nodes are named");
        urls.iter().map(|url| Self::parse_for(url.as_ref(), access)).collect()
    }

    /// `protocol` is the name of the protocol in the TLS handshake (ALPN).
    pub(super) async fn connect(&self, protocol: &[u8]) -> Result<Stream> {
        let authority = self.authority.as_str();
        dial(authority, self.tls.as_deref(), protocol)
            .await
            .with_context(|| format!("connecting to {authority}"))
    }

    pub(super) fn scheme(&self) -> Scheme {
        if self.tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP }
    }

    /// Adds the token to a request's headers.
    pub(super) fn add_token(&self, headers: &mut HeaderMap) {
        if let Some(token) = &self.token {
            headers.insert(TOKEN, token.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_http_urls_with_a_port() {
        assert_eq!(Address::parse(" http://127.0.0.1:4001/").expect("fine").authority, "127.0.0.1:4001");
        for bad in ["https://a:1", "http://a", "a:1", ""] {
            assert!(Address::parse(bad).is_err(), "{bad}");
        }
    }
}
