//! One server, from its start until it has drained: the node and its listeners.
//!
//! [`run`] is the process. [`run_in`] does the same in any world, and simulations call it. Both can be called
//! again, because everything that they start ends with them. The node runs on the calling thread, which is
//! the core. The listeners and the connections of clients run on the serving threads
//! ([`bellwether_base::env::threads`]).
//!
//! The ports open first ([`Ports`]), and then the node reads its data. With a large store that takes minutes,
//! in which health checks are answered already: a supervisor must not take the node for a dead one.

mod check;
mod credentials;
mod signals;
mod stateful_set;
mod systemd;

use std::future::{Future, pending};
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::application::{MainApplication, Probes, Services};
use crate::transport::{self, BoundListener, ListenerSettings, TlsMode};
use bellwether_api::limits::{Limits, PROBE_CONNECTIONS, RESERVED_CONNECTIONS};
use bellwether_base::env::net::{Audience, Listener, bind_file};
use bellwether_base::env::threads::run_on;
use bellwether_base::env::{Security, Workers, World, open_files, platform, process};
use bellwether_base::metrics::Metrics;
use bellwether_etcd::takeover::take_over;
use bellwether_node::config::{Config, ListenAddress, ListenUrl, Listeners, Memory};
use bellwether_node::{Exit, Node};

pub use self::check::check_host;
pub use self::credentials::{certificate_warnings, check_files, net_of_member};
pub use self::stateful_set::{RestorePlan, RestoreRecord, plan_restore};
use self::systemd::Notifier;

/// File descriptors that a node needs in addition to its clients' connections: log segments (17 with the default sizes,
/// each opened twice), the database, a snapshot, connections to peers, and room for more segments.
const RESERVED_FILES: usize = 256;
/// The minimum of connections for clients, however few files the process may open.
const MIN_CONNECTIONS: usize = 16;
/// The time that a stopping node without a leader, or with a corrupt database, gives the requests that it can still
/// answer.
const REPLY_GRACE: Duration = Duration::from_millis(500);
/// The time in which clients finish their requests, before a node that leaves its cluster refuses writes.
const REQUEST_GRACE: Duration = Duration::from_millis(500);
/// A stop usually takes a fraction of a second, and container engines wait for ten.
const SLOW_STOP: Duration = Duration::from_secs(3);

/// Runs the server until SIGTERM or SIGINT, then drains it. The future is boxed for the same reason as that of
/// [`Node::run`].
pub fn run(mut config: Config) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        platform::disable_huge_pages();
        config.memory = Memory::within(process::memory_limit()).map_err(anyhow::Error::msg)?;
        fit_connections(&mut config);
        let world = World::real(&config.data_dir, config.serving_threads)
            .map_err(|error| anyhow::anyhow!("DATA_DIR {}: {error}", config.data_dir.display()))?;
        let security = credentials::load(&config)?;
        let world = world.beside_etcd(&config.data_dir)?.secured(security.clone());
        let stop = signals::until_stopped(security)?;
        run_notifying(config, world, stop, Notifier::of_process()).await
    })
}

/// Limits the connections to the files that the process can spare. A connection is an open file, and a node
/// without free files cannot create its next log segment and must stop.
fn fit_connections(config: &mut Config) {
    let limit = open_files::raise_limit();
    let probes = config.listeners.probes.len() * PROBE_CONNECTIONS;
    let kept = RESERVED_FILES + RESERVED_CONNECTIONS + probes;
    let spare = limit.saturating_sub(kept).max(MIN_CONNECTIONS);
    if spare < config.max_connections() {
        tracing::warn!(
            "BELLWETHER_MAX_CONNECTIONS is {spare} instead of {}: this process may open only {limit} files; raise that limit (ulimit -Hn, LimitNOFILE) or lower the setting",
            config.max_connections()
        );
        config.max_connections = Some(spare);
    }
}

/// Runs until `stop` is ready, then drains. An error says why the node could not continue.
pub async fn run_in(config: Config, world: World, stop: impl Future<Output = ()>) -> anyhow::Result<()> {
    run_notifying(config, world, stop, Notifier::default()).await
}

async fn run_notifying(
    mut config: Config,
    world: World,
    stop: impl Future<Output = ()>,
    notifier: Notifier,
) -> anyhow::Result<()> {
    let mut stop = pin!(stop);
    let accepting = world.threads.next_serving();
    loop {
        // A port that the system has chosen stays the same when the node starts again.
        let ports;
        (ports, config) = Ports::open(&config, &world, &accepting).await?;
        let (metrics, servers) = (ports.metrics.clone(), ports.servers.clone());
        let opening = async {
            stateful_set::prepare(&mut config, world.disk.as_ref()).await?;
            log_startup(&config);
            take_over(&config, &world).await?;
            anyhow::Ok(Node::open_or_repair(config.clone(), world.clone(), metrics).await?)
        };
        let node = tokio::select! { biased;
            node = opening => node?,
            never = notifier.keep_extending() => never,
            // The directory is left as after a crash, from which every boot can recover.
            () = stop.as_mut() => {
                tracing::info!("Stopped");
                return Ok(());
            }
        };
        let classify = |error: anyhow::Error| match node.has_lost_the_only_directory() {
            true => OnlyDirectoryLost(format!("{error:#}")).into(),
            false => error,
        };
        match run_once(&node, ports, &world, stop.as_mut(), &notifier).await.map_err(classify)? {
            End::Stopped => return Ok(()),
            End::StartAfresh => node.close().await.map_err(|error| classify(error.into()))?,
        }
        // An aborted server keeps its port until its own thread has dropped it.
        servers.wait().await;
        tracing::info!("Starting again");
    }
}

/// The servers of a node's ports.
struct Ports {
    /// Empty until the node has read its data. Until then, the servers answer only health checks.
    services: Arc<OnceLock<Services>>,
    /// The metrics of the node, and of the server for clients and members.
    metrics: Arc<Metrics>,
    serving: AbortOnDropHandle<io::Result<()>>,
    /// Closes the connections of clients after their current requests.
    client_shutdown: CancellationToken,
    /// Closes the ports for clients and members when it is dropped.
    close: oneshot::Sender<()>,
    /// The servers of `LISTEN_METRICS_URLS`, which answer until the very end.
    probed: Vec<AbortOnDropHandle<io::Result<()>>>,
    /// The tasks of `serving` and `probed`.
    servers: TaskTracker,
}

impl Ports {
    /// Also returns the configuration with the port that was chosen.
    async fn open(config: &Config, world: &World, accepting: &Handle) -> anyhow::Result<(Self, Config)> {
        let World { threads, security, .. } = world;
        let listener = bind(world, accepting, &config.listen, config.port, "PORT").await?;
        let config = Config { port: listener.local_addr()?.port(), ..config.clone() };
        let audience = if config.separates_clients() { Audience::Members } else { Audience::Everybody };
        let settings =
            ListenerSettings { audience, is_protected: config.is_protected(), ..Default::default() };
        let mut listeners = vec![BoundListener { listener, settings }];
        let Listeners { members, clients, probes, .. } = &config.listeners;
        for url in members {
            let listener = listen(world, accepting, url, "BELLWETHER_LISTEN_PEER_URLS").await?;
            let settings = ListenerSettings { audience: Audience::Members, ..Default::default() };
            listeners.push(BoundListener { listener, settings });
        }
        for (index, url) in clients.iter().enumerate() {
            // One address may be there twice, with http and with https.
            if clients[..index].iter().any(|other| other.address == url.address) {
                continue;
            }
            let listener = listen(world, accepting, url, "BELLWETHER_LISTEN_CLIENT_URLS").await?;
            let is_there = |uses_tls| clients.contains(&ListenUrl { uses_tls, ..url.clone() });
            let tls = match (is_there(true), is_there(false)) {
                (true, true) => TlsMode::Both,
                (true, false) => TlsMode::ByCertificate,
                (false, _) => TlsMode::Plain,
            };
            let is_opened = url.is_beyond_loopback();
            let settings =
                ListenerSettings { audience: Audience::Clients, tls, is_protected: false, is_opened };
            listeners.push(BoundListener { listener, settings });
        }
        let services = Arc::<OnceLock<Services>>::default();
        let metrics = Arc::<Metrics>::default();
        let client_shutdown = CancellationToken::new();
        let (close, closed) = oneshot::channel::<()>();
        let until_closed = async {
            // The sender was dropped or has sent, which both mean that the server must close.
            let _ = closed.await;
        };
        // h2 forgets reset streams by the real clock, on which a simulated history must not depend.
        let reset_stream_duration = matches!(world.workers, Workers::Tasks { .. }).then_some(Duration::MAX);
        let serving = transport::serve(
            listeners,
            MainApplication {
                services: services.clone(),
                client_shutdown: client_shutdown.clone(),
                net: world.net.clone(),
                advertise_url: config.advertise_url.clone(),
            },
            Limits { reset_stream_duration, ..Limits::from(&config) },
            metrics.clone(),
            threads.clone(),
            security.clone(),
            until_closed,
        );
        let servers = TaskTracker::new();
        let serving = AbortOnDropHandle::new(servers.spawn_on(serving, accepting));
        let mut probed = Vec::new();
        for url in probes {
            let serving = transport::serve(
                vec![listen(world, accepting, url, "BELLWETHER_LISTEN_METRICS_URLS").await?.into()],
                Probes(services.clone()),
                Limits::for_probes(),
                // The node's metrics count only connections of clients and members.
                Arc::default(),
                threads.clone(),
                if url.uses_tls { security.clone() } else { Security::default() },
                pending(),
            );
            probed.push(AbortOnDropHandle::new(servers.spawn_on(serving, accepting)));
        }
        servers.close();
        Ok((Self { services, metrics, serving, client_shutdown, close, probed, servers }, config))
    }
}

enum End {
    Stopped,
    StartAfresh,
}

/// Binds a port on the thread that will accept its connections. `setting` names the port's setting in errors.
async fn bind(
    world: &World,
    accepting: &Handle,
    ip: &str,
    port: u16,
    setting: &str,
) -> anyhow::Result<Box<dyn Listener>> {
    let (net, host) = (world.net.clone(), ip.to_owned());
    let bound = run_on(accepting, async move { net.bind(&host, port).await }).await?;
    bound.map_err(|error| match error.kind() {
        io::ErrorKind::AddrInUse => anyhow::anyhow!(
            "port {port} is in use by another process: stop it, or set {setting} to another one"
        ),
        _ => anyhow::anyhow!("cannot listen on {ip}:{port}: {error}; check LISTEN and {setting}"),
    })
}

/// Listens on one of the additional addresses. `setting` names its setting in errors.
async fn listen(
    world: &World,
    accepting: &Handle,
    url: &ListenUrl,
    setting: &str,
) -> anyhow::Result<Box<dyn Listener>> {
    match &url.address {
        ListenAddress::Tcp(address) => {
            bind(world, accepting, &address.ip().to_string(), address.port(), setting).await
        }
        ListenAddress::Unix(path) => {
            let path = path.clone();
            let bound = run_on(accepting, async move { bind_file(&path).await }).await?;
            bound.map_err(|error| anyhow::anyhow!("cannot listen on {url}: {error}; check {setting}"))
        }
    }
}

/// Logs the first lines, as in the course chapter.
fn log_startup(config: &Config) {
    tracing::info!("Store Node listening on port {}", config.port);
    let peers = if config.peers.is_empty() { "none".to_owned() } else { config.peers.join(", ") };
    tracing::info!("Peers: {peers}");
    tracing::info!("Data: {}", config.data_dir.display());
    for url in &config.listeners.clients {
        tracing::info!("Clients: {url}");
    }
    for url in &config.listeners.probes {
        tracing::info!("Health checks and metrics: {url}");
    }
    let address = config.listen.parse::<IpAddr>();
    // With peers, a node learns its address from them.
    let is_unnamed = config.advertise_url.is_none() && config.peers.is_empty() && !config.separates_clients();
    if is_unnamed && address.as_ref().is_ok_and(IpAddr::is_unspecified) {
        tracing::warn!(
            "This node tells clients that it is at {}, so those on other machines fail if they follow the member list: set BELLWETHER_ADVERTISE_URL",
            config.own_url()
        );
    }
    if config.keeps_clients_out() {
        tracing::info!("Clients on other machines are served only while authentication is on");
    } else if config.is_protected() {
        tracing::info!(
            "While authentication is off, clients on other machines are served only at the client URLs"
        );
    }
    // Authentication closes the port of a single node to members, but neither that of a cluster nor one for members.
    let has_members = config.separates_clients() || !config.peers.is_empty();
    if has_members && !config.verifies_members() && !config.listens_on_loopback() {
        tracing::warn!(
            "Everyone who can reach this port can act as a member of the cluster: set the same BELLWETHER_CLUSTER_SECRET_FILE on all nodes"
        );
    }
}

async fn run_once(
    node: &Node,
    ports: Ports,
    world: &World,
    stop: impl Future<Output = ()>,
    notifier: &Notifier,
) -> anyhow::Result<End> {
    let Ports { services, metrics, serving, client_shutdown, close, probed: _probed, .. } = ports;
    // These ports belong to this node alone, so their services are set only here.
    let _ = services.set(Services::of(node));
    let World { security, workers, .. } = world;
    let certificates = security.tls.clone().map(|tls| tls.keep_current(workers.clone(), metrics.clone()));
    let _certificates = certificates.map(|fresh| AbortOnDropHandle::new(tokio::spawn(fresh)));
    let keys = security.tokens.as_ref().map(|tokens| {
        let (files, metrics) = (tokens.keys().clone(), metrics.clone());
        let note = move |_: &_| metrics.background.note("reload its token keys", &files.last_reload());
        tokens.keys().clone().keep(workers.clone(), note)
    });
    let _keys = keys.map(|fresh| AbortOnDropHandle::new(tokio::spawn(fresh)));
    let spawn = |task: BoxFuture<'static, ()>| AbortOnDropHandle::new(tokio::spawn(task));
    let _notifying = spawn(notifier.clone().until_ready(node.clone()).boxed());
    let _scaling = spawn(stateful_set::follow(node.clone()).boxed());
    let mut serving = pin!(serving.map(|ended| ended.map_err(io::Error::other).flatten()));
    let mut running = pin!(node.run());
    let end = tokio::select! { biased;
        () = node.until_damaged() => End::StartAfresh,
        exit = &mut running => return ended(exit, End::StartAfresh),
        served = &mut serving => return Err(served.err().map_or_else(|| anyhow::anyhow!("the server ended"), Into::into)),
        () = stop => {
            tracing::info!("Stopping: draining requests");
            notifier.send("STOPPING=1");
            End::Stopped
        }
    };
    // Runs on a serving thread, because the core may be the thread that is blocked on the disk.
    let _explaining =
        AbortOnDropHandle::new(world.threads.next_serving().spawn(explain_slow_stop(node.clone())));
    let draining = async {
        let departure = match end {
            End::Stopped => stateful_set::until_safe_to_stop(node).await,
            End::StartAfresh => None,
        };
        // A node that leaves must go on answering members, but can do nothing for clients once it is removed.
        if departure.is_some() {
            client_shutdown.cancel();
            tokio::time::sleep(REQUEST_GRACE).await;
        }
        node.drain().await;
        if let Some(departure) = departure {
            departure.leave(node).await;
        }
        drop(close);
        tokio::select! { biased;
            served = serving => served,
            // The ports stay closed until the next start, so no slow client may delay a repair.
            () = tokio::time::sleep(REPLY_GRACE), if matches!(end, End::StartAfresh) => Ok(()),
            () = async { node.leaderless().await; tokio::time::sleep(REPLY_GRACE).await } => {
                // For example, all nodes stop at once.
                tracing::warn!("Closing connections: there is no leader who could answer the last requests");
                Ok(())
            }
        }
    };
    tokio::select! { biased;
        exit = &mut running => return ended(exit, end),
        drained = draining => drained?,
    }
    node.stop().await;
    if matches!(end, End::Stopped) {
        node.close().await?;
        tracing::info!("Stopped");
    }
    Ok(end)
}

/// Logs a warning periodically while a stalled disk delays the shutdown.
async fn explain_slow_stop(node: Node) {
    loop {
        tokio::time::sleep(SLOW_STOP).await;
        let stalled = node.disk_stalled_for();
        if stalled >= SLOW_STOP / 2 {
            tracing::warn!(
                "Still stopping: the disk has not finished a write for {stalled:.0?}. SIGKILL loses no acknowledged write"
            );
        }
    }
}

/// The error of a single node whose directory is gone. No supervisor should start it again by itself.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct OnlyDirectoryLost(String);

/// Maps a node's exit to the server's. `wanted` applies if the node could restart, so one that was told to stop does
/// not.
fn ended(exit: Exit, wanted: End) -> anyhow::Result<End> {
    match exit {
        Exit::StartAfresh => Ok(wanted),
        Exit::Failed(why) => Err(anyhow::anyhow!(why)),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::sync::mpsc;
    use std::time::Duration;

    use clap::Parser;
    use parking_lot::Mutex;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use bellwether_base::env::clock::SystemClock;
    use bellwether_base::env::fake_disk::FakeDisk;
    use bellwether_base::env::net::{Net, RealNet};
    use bellwether_base::env::{Disk, File, Threads};
    use bellwether_node::config::Settings;

    #[derive(clap::Parser)]
    struct Cli {
        #[command(flatten)]
        settings: Settings,
    }

    /// A disk that lists no files until the other end of the channel is dropped.
    struct SlowDisk(FakeDisk, Mutex<mpsc::Receiver<()>>);

    impl Disk for SlowDisk {
        fn open(&self, path: &str, create: bool) -> io::Result<Arc<dyn File>> {
            self.0.open(path, create)
        }

        fn rename(&self, from: &str, to: &str) -> io::Result<()> {
            self.0.rename(from, to)
        }

        fn remove(&self, path: &str) -> io::Result<()> {
            self.0.remove(path)
        }

        fn list(&self, dir: &str) -> io::Result<Vec<String>> {
            let _ = self.1.lock().recv();
            self.0.list(dir)
        }

        fn sync_dir(&self, dir: &str) -> io::Result<()> {
            self.0.sync_dir(dir)
        }

        fn free_bytes(&self) -> Option<u64> {
            self.0.free_bytes()
        }
    }

    /// The whole reply to a request without a body. Waits until the port listens.
    async fn ask(port: u16, request: &str) -> String {
        let address = format!("127.0.0.1:{port}");
        let mut stream = loop {
            match RealNet.connect(&address).await {
                Ok(stream) => break stream,
                Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        };
        let head = format!("{request} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
        stream.write_all(head.as_bytes()).await.expect("sent");
        let mut reply = String::new();
        stream.read_to_string(&mut reply).await.expect("a reply");
        reply
    }

    #[tokio::test]
    async fn health_checks_are_answered_while_the_node_reads_its_data() {
        let free = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
        let [port, probes] = free.map(|listener| listener.local_addr().expect("bound").port());
        let (port_flag, probes_flag) =
            (format!("--port={port}"), format!("--listen-metrics-urls=http://127.0.0.1:{probes}"));
        let settings = Cli::parse_from([
            "x",
            "--listen=127.0.0.1",
            "--log-segment-bytes=65536",
            &port_flag,
            &probes_flag,
        ])
        .settings;
        let (release, held) = mpsc::channel();
        let world = World {
            net: Arc::new(RealNet),
            disk: Arc::new(SlowDisk(FakeDisk::new(), Mutex::new(held))),
            etcd: None,
            clock: Arc::new(SystemClock),
            usable_memory: || None,
            workers: Workers::Threads,
            threads: Threads::default(),
            security: Security::default(),
        };
        let (stop, stopped) = oneshot::channel::<()>();
        let running = tokio::spawn(run_in(settings.validate().expect("valid"), world, stopped.map(drop)));
        for port in [port, probes] {
            assert!(ask(port, "GET /livez").await.starts_with("HTTP/1.1 200"));
            let ready = ask(port, "GET /readyz").await;
            assert!(ready.starts_with("HTTP/1.1 503") && ready.contains("still reads its data"), "{ready}");
        }
        let written = ask(port, "DELETE /key/a").await;
        assert!(written.starts_with("HTTP/1.1 503") && written.contains("not_applied"), "{written}");
        drop(release);
        while !ask(probes, "GET /readyz").await.starts_with("HTTP/1.1 200") {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        stop.send(()).expect("it runs");
        running.await.expect("no panic").expect("it stops in order");
    }
}
