//! Looks names up, and remembers the results, so that a slow name server delays only the first connection.
//!
//! For example, if the first of two name servers is silent, each lookup takes five seconds. That is more than the
//! holder of a lock can spend on a failover.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use http::Uri;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// A result is used this long without a new lookup, and whenever the new one takes longer than this.
const LOOKUP_GRACE: Duration = Duration::from_millis(250);

#[derive(Clone, Default)]
pub(crate) struct Resolver(watch::Sender<HashMap<(String, u16), Lookup>>);

struct Lookup {
    ended_at: Instant,
    addresses: Vec<SocketAddr>,
}

impl Resolver {
    pub(crate) fn has_resolved(&self) -> bool {
        !self.0.borrow().is_empty()
    }

    pub(crate) fn knows(&self, uri: &Uri) -> bool {
        self.0.borrow().contains_key(&host_and_port(uri))
    }

    /// Returns when one of these URLs has an address, or none can have one.
    pub(crate) async fn resolve_any(&self, urls: &[String]) {
        let mut lookups = JoinSet::new();
        for uri in urls.iter().filter_map(|url| url.parse().ok()) {
            let resolver = self.clone();
            lookups.spawn(async move { resolver.resolve(&uri).await });
        }
        while !self.has_resolved() && lookups.join_next().await.is_some() {}
    }

    pub(crate) async fn resolve(&self, uri: &Uri) -> io::Result<Vec<SocketAddr>> {
        let name = host_and_port(uri);
        if let Some(known) = self.0.borrow().get(&name).filter(|it| it.ended_at.elapsed() < LOOKUP_GRACE) {
            return Ok(known.addresses.clone());
        }

        // As a task, it goes on for the next caller if this one gives up.
        let lookup = tokio::spawn(self.clone().look_up(name.clone()));
        let mut results = self.0.subscribe();
        let earlier = async {
            sleep(LOOKUP_GRACE).await;
            let known = results.wait_for(|known| known.contains_key(&name)).await;
            known.expect("this resolver is a sender")[&name].addresses.clone()
        };
        tokio::select! { biased;
            addresses = lookup => addresses?,
            addresses = earlier => Ok(addresses),
        }
    }

    async fn look_up(self, name: (String, u16)) -> io::Result<Vec<SocketAddr>> {
        let addresses = Vec::from_iter(lookup_host(name.clone()).await?);
        let lookup = Lookup { ended_at: Instant::now(), addresses: addresses.clone() };
        self.0.send_modify(|known| drop(known.insert(name, lookup)));
        Ok(addresses)
    }
}

pub(crate) fn host_and_port(uri: &Uri) -> (String, u16) {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    (host.to_owned(), uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 }))
}
