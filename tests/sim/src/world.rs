//! The simulated world of a node: network and clock on top of turmoil, and the time that a disk takes. The
//! disk itself is the `FakeDisk` of the node's crate.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bellwether_base::env::net::{BoxFuture, BoxStream, Listener, MEMBER_PREFACE, Stream};
use bellwether_base::env::random::rng;
use bellwether_base::env::{Clock, Net};
use parking_lot::Mutex;
use rand::RngExt;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, Sleep};

use crate::cluster::node_at;
use crate::environment::Environment;
use crate::trace;

/// The wall-clock time at which every history begins, in milliseconds since the epoch.
const EPOCH_MS: i64 = 1_800_000_000_000;
/// The longest time until a connection is refused. If refusals took no time, a loop that reconnects could run
/// forever without any simulated time passing.
const MAX_REFUSAL_MS: u64 = 60;
/// The most bytes that a node sends on one connection before its other connections get a turn.
const BURST_BYTES: usize = 4096;

/// TCP on top of turmoil. Hosts are addressed by name.
pub struct SimNet;

/// A host of the simulation has one runtime, so its streams never move.
struct SimStream(turmoil::net::TcpStream);

impl Stream for SimStream {
    fn adopt(self: Box<Self>) -> io::Result<BoxStream> {
        Ok(self)
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

struct SimListener(turmoil::net::TcpListener);

impl Listener for SimListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        Box::pin(async {
            let (stream, addr) = self.0.accept().await?;
            Ok((Box::new(SimStream(stream)) as BoxStream, addr))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

impl Net for SimNet {
    fn bind<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = turmoil::net::TcpListener::bind((host, port)).await?;
            Ok(Box::new(SimListener(listener)) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let connected = turmoil::net::TcpStream::connect(authority).await;
            if let Err(error) = &connected {
                let pause = rng().random_range(1..MAX_REFUSAL_MS);
                tokio::time::sleep(Duration::from_millis(pause)).await;
                trace::event(|| format!("connect {authority}: {:?}", error.kind()));
            }
            connected.map(|stream| Box::new(SimStream(stream)) as BoxStream)
        })
    }
}

/// The network of a node. Its connections to other members have a handshake, and share its bandwidth.
pub struct NodeNet {
    node: usize,
    environment: Environment,
    /// The time at which the node's link has sent everything so far.
    free_at: Arc<Mutex<Instant>>,
}

impl NodeNet {
    pub fn new(node: usize, environment: Environment) -> Self {
        Self { node, environment, free_at: Arc::new(Mutex::new(Instant::now())) }
    }
}

impl Net for NodeNet {
    fn bind<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        SimNet.bind(host, port)
    }

    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let connected = SimNet.connect(authority).await;
            // turmoil delays only the first half of TCP's handshake.
            tokio::time::sleep(self.latency_to(authority)).await;
            connected
        })
    }

    fn connect_as_member<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let mut stream = self.connect(authority).await?;
            stream.write_all(MEMBER_PREFACE).await?;
            tokio::time::sleep(self.latency_to(authority) * 2 * self.environment.handshake_round_trips).await;
            let (free_at, bytes_per_second) = (self.free_at.clone(), self.environment.bytes_per_second);
            Ok(Box::new(Throttled { stream, free_at, bytes_per_second, busy: None }) as BoxStream)
        })
    }
}

impl NodeNet {
    fn latency_to(&self, authority: &str) -> Duration {
        let other = node_at(authority).filter(|other| *other != self.node);
        other.map_or(Duration::ZERO, |other| self.environment.latency(self.node, other))
    }
}

/// A stream whose next write waits until the link has sent its previous one.
struct Throttled {
    stream: BoxStream,
    free_at: Arc<Mutex<Instant>>,
    bytes_per_second: f64,
    busy: Option<Pin<Box<Sleep>>>,
}

impl Stream for Throttled {
    fn adopt(self: Box<Self>) -> io::Result<BoxStream> {
        Ok(self)
    }
}

impl AsyncRead for Throttled {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Throttled {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if let Some(busy) = &mut self.busy {
            ready!(busy.as_mut().poll(cx));
        }
        let bytes = ready!(Pin::new(&mut self.stream).poll_write(cx, &buf[..buf.len().min(BURST_BYTES)]))?;
        let now = Instant::now();
        let free_at = {
            let mut free_at = self.free_at.lock();
            *free_at = free_at.max(now) + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second);
            *free_at
        };
        // A sleep lasts a whole tick at least.
        let is_busy = free_at - now >= Duration::from_millis(1);
        self.busy = is_busy.then(|| Box::pin(tokio::time::sleep_until(free_at)));
        Poll::Ready(Ok(bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// The simulated time, plus the error of this node's clock.
#[derive(Clone, Default)]
pub struct SimClock {
    skew_ms: Arc<AtomicI64>,
}

impl SimClock {
    pub fn set_skew_ms(&self, skew: i64) {
        self.skew_ms.store(skew, Ordering::Relaxed);
    }
}

impl Clock for SimClock {
    fn now_ms(&self) -> u64 {
        let elapsed = turmoil::sim_elapsed().unwrap_or_default().as_millis() as i64;
        let now = EPOCH_MS + elapsed + self.skew_ms.load(Ordering::Relaxed);
        u64::try_from(now).unwrap_or_default()
    }
}

/// The time that disks take for a sync.
#[derive(Clone, Debug)]
pub struct SyncTimes {
    /// One sync in this many is slow. All others are quick.
    pub slow_odds: u64,
    /// The time of a slow sync, in milliseconds.
    pub slow_ms: RangeInclusive<u64>,
}

impl Default for SyncTimes {
    /// Good disks: even a slow sync takes less than the election timeout, so healthy clusters do not elect.
    fn default() -> Self {
        Self { slow_odds: 100, slow_ms: 0..=80 }
    }
}

thread_local! {
    /// The slow syncs, and the longest time of a quick one in milliseconds.
    static SYNC_TIMES: RefCell<(SyncTimes, u64)> = RefCell::default();
}

/// Sets the times of all disks in this thread's simulation.
pub fn set_sync_times(times: SyncTimes, quick_ms: u64) {
    SYNC_TIMES.set((times, quick_ms));
}

/// The time that the next batch of a disk worker takes.
pub fn sync_delay() -> Duration {
    let mut rng = rng();
    let ms = SYNC_TIMES.with_borrow(|(times, quick_ms)| match rng.random_range(0..times.slow_odds) {
        0 => rng.random_range(times.slow_ms.clone()),
        _ => rng.random_range(0..=*quick_ms),
    });
    Duration::from_millis(ms)
}
