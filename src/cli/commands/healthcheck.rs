//! `bellwether healthcheck`: the health check of a container, which checks only the node inside it.
//!
//! It finds that node by the node's own settings, and sends no credentials. A learner is healthy, too.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use http::Method;

use bellwether_client::{Client, Tls};
use bellwether_config::{Config, ListenAddress, WrittenSettings};

use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call};
use crate::cli::local::settings;
use crate::cli::ui::output;

#[derive(Debug, clap::Args)]
pub(crate) struct Healthcheck {
    /// The node's URL, if flags of `serve` choose its port or TLS [default: from the variables and the file that
    /// configure the node]
    #[arg(long, value_name = "URL")]
    url: Option<String>,
}

impl Healthcheck {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let url = match self.url {
            Some(url) => url,
            None => {
                let mut written = WrittenSettings::default();
                settings::complete(&mut written);
                local_url(&written.resolve().map_err(Failure::usage)?.1)
            }
        };

        // The certificate has the node's external name, and the response is not confidential.
        let tls = Tls { trusts_anybody: url.starts_with("https:"), ..Tls::default() };
        let client = Client::with([url], None, &tls)?;
        let asking = client.exchange(&client.endpoints()[0], Method::GET, "/readyz/replica", String::new());
        let explain = |failure: Failure| match tls.trusts_anybody {
            true => failure
                .hint("if the node demands client certificates, give it BELLWETHER_LISTEN_METRICS_URLS"),
            false => failure.hint("is the node running? `--url` names another address"),
        };
        match endpoints::request(Call::Read, asking).map_err(explain)? {
            (200, _) => output::line("ok"),
            (_, why) => Err(Failure::error(output::cell(&why))),
        }
    }
}

/// An address for health checks if there is one, because it asks for no client certificate.
fn local_url(config: &Config) -> String {
    let mut listeners = config.listeners.probes.iter().chain(&config.listeners.clients);
    let extra = listeners.find_map(|url| match url.address {
        ListenAddress::Tcp(address) => Some((address, url.uses_tls)),
        ListenAddress::Unix(_) => None,
    });
    let ip: IpAddr = config.listen.parse().expect("the settings are valid");
    let (mut address, uses_tls) =
        extra.unwrap_or((SocketAddr::new(ip, config.port), config.tls.clients.is_some()));

    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    format!("{}://{address}", if uses_tls { "https" } else { "http" })
}
