//! The addresses of a node besides `LISTEN` and `PORT`.
//!
//! One port is enough for clients and members. Clients can also have addresses of their own, as in etcd: with
//! `ADVERTISE_CLIENT_URLS`, they use those of `LISTEN_CLIENT_URLS`, and `PORT` is only for members.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

use super::TlsConfig;
use super::validate::{SettingsCheck, parse_node_url, parts};

#[derive(Clone, Debug, clap::Args)]
pub struct ListenSettings {
    /// Additional URLs to listen on for clients, comma separated, such as http://0.0.0.0:2379 or
    /// unix:///run/bellwether.sock. At a URL with http, clients need no TLS, even if the node has a
    /// certificate
    #[arg(long, env = "BELLWETHER_LISTEN_CLIENT_URLS", value_name = "URLS", default_value = "")]
    pub listen_client_urls: String,

    /// Additional URLs to listen on for other members, comma separated
    #[arg(long, env = "BELLWETHER_LISTEN_PEER_URLS", value_name = "URLS", default_value = "")]
    pub listen_peer_urls: String,

    /// The URLs at which clients reach this node, comma separated, if they do not use PORT. Then PORT serves
    /// only members and health checks, and BELLWETHER_LISTEN_CLIENT_URLS serves the clients
    #[arg(long, env = "BELLWETHER_ADVERTISE_CLIENT_URLS", value_name = "URLS", default_value = "")]
    pub advertise_client_urls: String,

    /// Additional URLs to listen on, comma separated, such as http://0.0.0.0:4001. They serve only health
    /// checks and metrics. At a URL with http, a client needs no certificate
    #[arg(long, env = "BELLWETHER_LISTEN_METRICS_URLS", value_name = "URLS", default_value = "")]
    pub listen_metrics_urls: String,
}

/// The valid settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listeners {
    /// `LISTEN_CLIENT_URLS`
    pub clients: Vec<ListenUrl>,
    /// `LISTEN_PEER_URLS`
    pub members: Vec<ListenUrl>,
    /// `LISTEN_METRICS_URLS`
    pub probes: Vec<ListenUrl>,
    /// `ADVERTISE_CLIENT_URLS`
    pub client_urls: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenAddress {
    Tcp(SocketAddr),
    /// A socket in the file system.
    Unix(PathBuf),
}

/// A URL to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenUrl {
    pub address: ListenAddress,
    /// True for `https` and `unixs`.
    pub uses_tls: bool,
}

impl ListenUrl {
    /// Whether other machines can reach it.
    pub fn is_beyond_loopback(&self) -> bool {
        matches!(self.address, ListenAddress::Tcp(at) if !at.ip().is_loopback())
    }
}

impl FromStr for ListenUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bad = || {
            format!(
                "{text:?}: write it with an IP address and a port, such as http://0.0.0.0:4001, or as unix:///run/bellwether.sock"
            )
        };
        let (scheme, rest) = text.split_once("://").ok_or_else(bad)?;
        let address = match scheme {
            "http" | "https" => {
                let rest = rest.trim_end_matches('/');
                // This name needs no lookup, and etcd's defaults contain it.
                let local = rest.strip_prefix("localhost:").map(|port| format!("127.0.0.1:{port}"));
                let address = local.as_deref().unwrap_or(rest).parse();
                ListenAddress::Tcp(address.map_err(|_| bad())?)
            }
            "unix" | "unixs" if !rest.is_empty() => ListenAddress::Unix(rest.into()),
            _ => return Err(bad()),
        };
        Ok(Self { address, uses_tls: matches!(scheme, "https" | "unixs") })
    }
}

impl fmt::Display for ListenUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secure = if self.uses_tls { "s" } else { "" };
        match &self.address {
            ListenAddress::Tcp(address) => write!(f, "http{secure}://{address}"),
            ListenAddress::Unix(path) => write!(f, "unix{secure}://{}", path.display()),
        }
    }
}

impl ListenSettings {
    pub(super) fn validate(&self, check: &mut SettingsCheck, tls: &TlsConfig) -> Listeners {
        let (for_clients, for_members) = (tls.clients.is_some(), tls.members.is_some());
        let clients = listen_urls(check, "LISTEN_CLIENT_URLS", &self.listen_client_urls, for_clients);
        let members = listen_urls(check, "LISTEN_PEER_URLS", &self.listen_peer_urls, for_members);
        let probes = listen_urls(check, "LISTEN_METRICS_URLS", &self.listen_metrics_urls, for_clients);
        let client_urls: Result<Vec<_>, _> = parts(&self.advertise_client_urls).map(client_url).collect();
        let client_urls = check.value("ADVERTISE_CLIENT_URLS", client_urls).unwrap_or_default();
        if !client_urls.is_empty() && clients.is_empty() {
            let why = "PORT does not serve clients then: set BELLWETHER_LISTEN_CLIENT_URLS, too";
            check.problem("ADVERTISE_CLIENT_URLS", why);
        }
        Listeners { clients, members, probes, client_urls }
    }
}

impl Listeners {
    /// Every address that a node binds, with the setting that chooses it. `main` is that of `LISTEN` and `PORT`.
    pub fn addresses(&self, main: SocketAddr) -> Vec<(&'static str, ListenAddress)> {
        let mut all = vec![("PORT", ListenAddress::Tcp(main))];
        for url in &self.clients {
            // One address may be there twice, with http and with https.
            let client = ("LISTEN_CLIENT_URLS", url.address.clone());
            if !all.contains(&client) {
                all.push(client);
            }
        }
        all.extend(self.members.iter().map(|url| ("LISTEN_PEER_URLS", url.address.clone())));
        all.extend(self.probes.iter().map(|url| ("LISTEN_METRICS_URLS", url.address.clone())));
        all
    }

    /// Reports overlapping addresses. Otherwise the OS would only say that the second address is in use, as if
    /// another process had it.
    pub(super) fn check_overlaps(&self, check: &mut SettingsCheck, main: SocketAddr) {
        let all = self.addresses(main);
        for (index, (setting, address)) in all.iter().enumerate() {
            if let Some((first, taken)) = all[..index].iter().find(|(_, other)| other.overlaps(address)) {
                check.problem(setting, format!("{address} overlaps {taken} of {first}: choose another one"));
            }
        }
    }
}

impl ListenAddress {
    fn overlaps(&self, other: &Self) -> bool {
        let (Self::Tcp(a), Self::Tcp(b)) = (self, other) else { return self == other };
        // `::` includes IPv4. Other systems let a specific address be bound beside a wildcard.
        let includes = |all: &SocketAddr, one: &SocketAddr| {
            cfg!(target_os = "linux") && all.ip().is_unspecified() && (all.is_ipv6() || one.is_ipv4())
        };
        a.port() == b.port() && a.port() != 0 && (a == b || includes(a, b) || includes(b, a))
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix(path) => path.display().fmt(f),
        }
    }
}

/// Parses the URLs of a setting. `has_certificate` says whether they may use TLS.
fn listen_urls(
    check: &mut SettingsCheck,
    setting: &str,
    text: &str,
    has_certificate: bool,
) -> Vec<ListenUrl> {
    let urls: Result<Vec<ListenUrl>, _> = parts(text).map(str::parse).collect();
    let urls = check.value(setting, urls).unwrap_or_default();
    if let Some(url) = urls.iter().find(|url| url.uses_tls && !has_certificate) {
        check.problem(
            setting,
            format!("{url} needs a certificate: set BELLWETHER_CERT_FILE, or write the URL with http"),
        );
    }
    urls
}

/// Clients on the same machine may use a socket in the file system.
fn client_url(text: &str) -> Result<String, String> {
    if text.starts_with("unix") { Ok(text.to_owned()) } else { parse_node_url(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_to_listen_on_names_an_address_or_a_file() {
        for (text, shown) in [
            ("http://0.0.0.0:2379", "http://0.0.0.0:2379"),
            ("https://localhost:2379/", "https://127.0.0.1:2379"),
            ("https://[::]:2379", "https://[::]:2379"),
            ("unix:///run/a.sock", "unix:///run/a.sock"),
            ("unixs://a.sock", "unixs://a.sock"),
        ] {
            assert_eq!(text.parse::<ListenUrl>().expect(text).to_string(), shown);
        }
        for bad in ["", "0.0.0.0:1", "http://node-1:1", "http://0.0.0.0", "ftp://0.0.0.0:1", "unix://"] {
            assert!(bad.parse::<ListenUrl>().expect_err(bad).contains("an IP address"));
        }
    }
}
