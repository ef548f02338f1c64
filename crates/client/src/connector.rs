//! Looks up a node's name and opens the TCP connection. This has no time limit, because the caller has one.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::client::lock;

/// The head start of one address over the next, as RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// A download may wait long for its next part, but not for a host that is gone.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(10))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

#[derive(Clone, Default)]
pub(crate) struct Connector(Arc<Mutex<History>>);

#[derive(Default)]
struct History {
    has_resolved: bool,
    /// The time for the lookup and the TCP handshake of the last connection.
    connect_time: Option<Duration>,
}

impl Connector {
    pub fn connect_time(&self) -> Duration {
        lock(&self.0).connect_time.unwrap_or_default()
    }

    /// Whether addresses have been tried, and none has ever accepted a connection.
    pub fn reaches_no_host(&self) -> bool {
        let history = lock(&self.0);
        history.has_resolved && history.connect_time.is_none()
    }

    async fn connect(self, uri: Uri) -> io::Result<TokioIo<TcpStream>> {
        let began = Instant::now();
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
        let addresses = lookup_host((host, port)).await?.collect();
        lock(&self.0).has_resolved = true;

        let stream = connect_to_any(addresses).await?;
        lock(&self.0).connect_time = Some(began.elapsed());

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
