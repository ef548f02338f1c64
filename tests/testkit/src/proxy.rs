//! A port that forwards its connections to another port, and simulates a high RTT, low bandwidth or packet loss.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{Cluster, free_ports};

/// The link to one node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Route {
    pub round_trip: Duration,
    /// The rate at which bytes reach the node, over all its connections.
    pub bytes_per_second: Option<f64>,
    /// Whether the node's replies share that rate.
    pub limits_replies: bool,
    /// A larger burst never reaches the node, and neither does anything after it on the same connection.
    pub largest_packet_bytes: Option<usize>,
}

/// Forwards connections to a port that can be changed.
pub struct Proxy {
    port: u16,
    target: Arc<AtomicU16>,
    cut: Arc<Notify>,
    connections: Arc<AtomicUsize>,
    link: Arc<Link>,
}

struct Link {
    route: Mutex<Route>,
    /// The time at which the link has carried everything so far.
    free_at: Mutex<Instant>,
}

impl Link {
    async fn carry(&self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf, is_inbound: bool) {
        let (queue, mut queued) = mpsc::unbounded_channel();
        let reading = async move {
            let mut buffer = vec![0; 16 * 1024];
            while let Ok(bytes @ 1..) = from.read(&mut buffer).await {
                let route = *self.route.lock();
                if is_inbound && route.largest_packet_bytes.is_some_and(|largest| bytes > largest) {
                    std::future::pending::<()>().await;
                }
                if let Some(rate) = route.bytes_per_second.filter(|_| is_inbound || route.limits_replies) {
                    let carried_at = {
                        let mut free_at = self.free_at.lock();
                        *free_at = free_at.max(Instant::now()) + Duration::from_secs_f64(bytes as f64 / rate);
                        *free_at
                    };
                    sleep_until(carried_at).await;
                }
                let _ = queue.send((Instant::now() + route.round_trip / 2, buffer[..bytes].to_vec()));
            }
        };
        let writing = async move {
            while let Some((due, bytes)) = queued.recv().await {
                sleep_until(due).await;
                if to.write_all(&bytes).await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(reading, writing);
    }

    async fn connect(&self, caller: TcpStream, port: u16) {
        // TCP's own handshake.
        let round_trip = self.route.lock().round_trip;
        sleep(round_trip).await;
        let Ok(called) = TcpStream::connect(("127.0.0.1", port)).await else { return };
        for stream in [&caller, &called] {
            let _ = stream.set_nodelay(true);
        }
        let ((from_caller, to_caller), (from_called, to_called)) = (caller.into_split(), called.into_split());
        tokio::join!(self.carry(from_caller, to_called, true), self.carry(from_called, to_caller, false));
    }
}

/// A cluster whose members reach each other only through proxies. The test reaches them directly.
pub struct ProxiedCluster {
    pub cluster: Cluster,
    /// The proxy in front of each node.
    pub proxies: Vec<Proxy>,
    /// Replaces the long timeout of other tests. `None` is the default of the product.
    election_timeout_ms: Option<u64>,
}

impl ProxiedCluster {
    pub async fn start(cluster: Cluster, route: Route, election_timeout_ms: Option<u64>) -> Self {
        let proxied = Self::new(cluster, route, election_timeout_ms).await;
        for i in 0..proxied.cluster.len() {
            proxied.start_node(i).await;
        }
        proxied
    }

    /// Starts only the proxies.
    pub async fn new(cluster: Cluster, route: Route, election_timeout_ms: Option<u64>) -> Self {
        let mut proxies = Vec::new();
        for port in cluster.ports() {
            let proxy = Proxy::to(port).await;
            proxy.set(route);
            proxies.push(proxy);
        }
        Self { cluster, proxies, election_timeout_ms }
    }

    pub async fn start_node(&self, i: usize) {
        self.cluster.start_with(i, &self.env_of(i)).await;
    }

    /// The environment of a node, with the addresses of the proxies.
    pub fn env_of(&self, i: usize) -> Vec<(String, String)> {
        let url = |j: usize| {
            self.cluster
                .url(j)
                .replace(&format!(":{}", self.cluster.port(j)), &format!(":{}", self.proxies[j].port))
        };
        let peers: Vec<String> = (0..self.cluster.len()).filter(|j| *j != i).map(url).collect();
        let mut env = self.cluster.env_of(i);
        env.retain(|(name, _)| name != "PEERS" && name != "ELECTION_TIMEOUT_MS");
        env.extend([("PEERS".to_owned(), peers.join(",")), ("ADVERTISE_URL".to_owned(), url(i))]);
        env.extend(self.election_timeout_ms.map(|ms| ("ELECTION_TIMEOUT_MS".to_owned(), ms.to_string())));
        env
    }
}

impl Proxy {
    pub async fn to(target: u16) -> Self {
        let port = free_ports(1)[0];
        let listener = TcpListener::bind(("127.0.0.1", port)).await.expect("a free port");
        let target = Arc::new(AtomicU16::new(target));
        let link = Arc::new(Link { route: Mutex::default(), free_at: Mutex::new(Instant::now()) });
        let proxy = Self { port, target, cut: Arc::default(), connections: Arc::default(), link };
        let (target, cut) = (proxy.target.clone(), proxy.cut.clone());
        let (connections, link) = (proxy.connections.clone(), proxy.link.clone());
        tokio::spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                connections.fetch_add(1, Ordering::Relaxed);
                let (port, cut, link) = (target.load(Ordering::Relaxed), cut.clone(), link.clone());
                tokio::spawn(async move {
                    tokio::select! {
                        () = link.connect(caller, port) => {}
                        () = cut.notified() => {}
                    }
                });
            }
        });
        proxy
    }

    /// Changes the link, also for open connections.
    pub fn set(&self, route: Route) {
        *self.link.route.lock() = route;
    }

    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Forwards new connections to this port. Open connections stay as they are.
    pub fn set_target(&self, port: u16) {
        self.target.store(port, Ordering::Relaxed);
    }

    pub fn cut_connections(&self) {
        self.cut.notify_waiters();
    }

    /// The number of connections so far.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }
}
