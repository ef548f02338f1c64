//! Keeps a slow or failing DNS server from delaying connections between members.
//!
//! A resolver whose first server is down answers after five seconds, which is longer than any deadline of an
//! election. So a lookup is never cancelled, and if it is slow or fails, the connection goes to the address from the
//! previous lookup. A stale address does no harm, because each message names the member for which it is meant.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::Shared;
use parking_lot::Mutex;

use super::net::{BoxFuture, BoxStream, Listener, Net, RealNet, connect_to_any};

/// How long a connection waits for a fresh lookup before it uses the cached addresses.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(25);
/// How long a comparison of names waits for a name that is not cached.
const COMPARISON_TIMEOUT: Duration = Duration::from_millis(250);
/// Limit of cached names. A cluster has far fewer members, but a joining node may name any address.
const MAX_NAMES: usize = 1024;

type LookupResult = Result<Vec<SocketAddr>, Arc<io::Error>>;
type Lookup = Shared<BoxFuture<'static, LookupResult>>;

#[derive(Default)]
struct Name {
    /// The result of the last successful lookup.
    known: Vec<SocketAddr>,
    running: Option<Lookup>,
    /// The address of the last connection. It is tried first, so that a firewalled address delays only one connection.
    reached: Option<SocketAddr>,
}

/// TCP through the operating system, with a cache of DNS results.
pub(crate) struct ResolvingNet {
    look_up: fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>,
    /// By `host:port`.
    names: Arc<Mutex<BTreeMap<String, Name>>>,
}

impl Default for ResolvingNet {
    fn default() -> Self {
        Self {
            look_up: |authority| Box::pin(async { Ok(tokio::net::lookup_host(authority).await?.collect()) }),
            names: Arc::default(),
        }
    }
}

impl ResolvingNet {
    async fn resolve(&self, authority: &str) -> LookupResult {
        if let Ok(address) = authority.parse() {
            return Ok(vec![address]);
        }
        let (lookup, known) = {
            let mut names = self.names.lock();
            if names.len() >= MAX_NAMES {
                names.clear();
            }
            let name = names.entry(authority.to_owned()).or_default();
            (name.running.get_or_insert_with(|| self.start(authority.to_owned())).clone(), name.known.clone())
        };
        match known.is_empty() {
            true => lookup.await,
            false => Ok(tokio::time::timeout(REFRESH_TIMEOUT, lookup)
                .await
                .ok()
                .and_then(Result::ok)
                .unwrap_or(known)),
        }
    }

    fn start(&self, authority: String) -> Lookup {
        let (names, answer) = (self.names.clone(), (self.look_up)(authority.clone()));
        let lookup: BoxFuture<'static, LookupResult> = Box::pin(async move {
            let answer = answer.await.map_err(Arc::new);
            if let Some(name) = names.lock().get_mut(&authority) {
                name.running = None;
                if let Ok(addresses) = &answer {
                    name.known.clone_from(addresses);
                }
            }
            answer
        });
        let lookup = lookup.shared();
        tokio::spawn(lookup.clone());
        lookup
    }
}

impl Net for ResolvingNet {
    fn bind<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        RealNet.bind(host, port)
    }

    fn look_up<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, Vec<SocketAddr>> {
        let lookup = tokio::time::timeout(COMPARISON_TIMEOUT, self.resolve(authority));
        Box::pin(async { lookup.await.ok().and_then(Result::ok).unwrap_or_default() })
    }

    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let addresses = self.resolve(authority).await;
            let mut addresses = addresses.map_err(|error| io::Error::new(error.kind(), error.to_string()))?;
            let reached = self.names.lock().get(authority).and_then(|name| name.reached);
            addresses.sort_by_key(|address| Some(*address) != reached);

            let (stream, address) = connect_to_any(&addresses).await?;
            if let Some(name) = self.names.lock().get_mut(authority) {
                name.reached = Some(address);
            }
            Ok(stream)
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lookup_that_fails_at_once_keeps_the_last_address() {
        let net = ResolvingNet {
            look_up: |_| Box::pin(async { Err(io::Error::other("SERVFAIL")) }),
            names: Arc::default(),
        };
        assert!(net.resolve("node-2:4000").await.is_err());
        let known = vec![([10, 0, 0, 7], 4000).into()];
        net.names.lock().insert("node-2:4000".to_owned(), Name { known: known.clone(), ..Name::default() });
        assert_eq!(net.resolve("node-2:4000").await.expect("remembered"), known);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_connection_waits_for_a_slow_lookup_and_it_may_give_up() {
        const SLOW: Duration = Duration::from_secs(5);
        let net = ResolvingNet {
            look_up: |_| Box::pin(tokio::time::sleep(SLOW).map(|()| Ok(vec![([10, 0, 0, 7], 4000).into()]))),
            names: Arc::default(),
        };
        let began = Instant::now();
        assert!(tokio::time::timeout(SLOW / 2, net.resolve("node-2:4000")).await.is_err());
        let first = net.resolve("node-2:4000").await.expect("found");
        assert_eq!(began.elapsed(), SLOW, "the first lookup went on");

        assert_eq!(net.resolve("node-2:4000").await.expect("remembered"), first);
        assert_eq!(began.elapsed(), SLOW + REFRESH_TIMEOUT);
    }
}
