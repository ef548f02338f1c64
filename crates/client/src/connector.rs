//! Looks up a node's name and opens the TCP connection. This has no time limit, because the caller has one.

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::client::lock;
use crate::resolver::{Resolver, host_and_port};

/// The head start of one address over the next, as RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// A longer handshake was held up by an outage, and says nothing about the distance.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);
/// A download may wait long for its next part, but not for a host that is gone.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(10))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

#[derive(Clone, Default)]
pub(crate) struct Connector {
    pub resolver: Resolver,
    /// The time for the TCP handshake of the last connection.
    connect_time: Arc<Mutex<Duration>>,
    /// The hosts and ports that have ever accepted a connection.
    reached: Arc<Mutex<HashSet<(String, u16)>>>,
}

impl Connector {
    pub(crate) fn connect_time(&self) -> Duration {
        *lock(&self.connect_time)
    }

    /// Whether this URL has an address, which has never accepted a connection.
    pub(crate) fn is_unreachable(&self, url: &str) -> bool {
        url.parse()
            .is_ok_and(|uri| self.resolver.knows(&uri) && !lock(&self.reached).contains(&host_and_port(&uri)))
    }

    async fn connect(self, uri: Uri) -> io::Result<TokioIo<TcpStream>> {
        let addresses = self.resolver.resolve(&uri).await?;
        let began = Instant::now();
        let stream = connect_to_any(addresses).await?;
        *lock(&self.connect_time) = began.elapsed().min(MAX_ROUND_TRIP);
        lock(&self.reached).insert(host_and_port(&uri));

        // The connection also works on a system that lacks one of these options.
        let _ = stream.set_nodelay(true);
        let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
        Ok(TokioIo::new(stream))
    }
}

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.clone().connect(uri))
    }
}

/// Races the addresses of one name. hyper's connector gives one up before it tries the next of the same family.
async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut waiting = addresses.into_iter();
    let mut attempts = JoinSet::new();
    let mut failure = io::Error::other("the name has no address");
    loop {
        if let Some(address) = waiting.next() {
            attempts.spawn(TcpStream::connect(address));
        }
        let ended = tokio::select! { biased;
            ended = attempts.join_next() => ended.transpose()?,
            () = sleep(ATTEMPT_DELAY), if waiting.len() > 0 => continue,
        };
        match ended {
            Some(Ok(stream)) => return Ok(stream),
            // A refusal says more than the missing route of the other family.
            Some(Err(_)) if failure.kind() == io::ErrorKind::ConnectionRefused => {}
            Some(Err(error)) => failure = error,
            None => return Err(failure),
        }
    }
}
