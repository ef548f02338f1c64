//! Measures how other clients are affected while heavy requests are served.
//!
//! One client writes a small value to the nodes in turn, and measures the [`gaps`] between accepted writes.
//! Meanwhile the nodes are asked for `/livez`, and their memory is observed. The Raft term before and after the
//! requests shows whether there were elections.
//!
//! All this runs on a separate thread, because the main thread is busy with the heavy replies.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use bellwether_etcd_api::etcdserverpb::PutRequest;
use bellwether_load::probe::process::resident_bytes;
use bellwether_load::target::etcd::grpc::Channel;
use bellwether_load::target::etcd::{EtcdTarget, PUT};
use bellwether_load::target::{Address, Driver};
use bytes::Bytes;
use http::Method;
use serde::Serialize;
use tokio::runtime;
use tokio::sync::oneshot;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, interval, sleep};

use crate::compare::gaps::{self, Accepted, WRITE_INTERVAL};

/// The time after which a write is given up.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time between two samples of a node's memory, and between two probes.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time after the heavy requests in which their late effects are observed.
const AFTER_EFFECTS_WINDOW: Duration = Duration::from_secs(1);
/// The time after the requests in which the cluster must accept a write again.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Observer {
    /// Dropped when the heavy requests have ended.
    ended: oneshot::Sender<()>,
    seen: oneshot::Receiver<Result<Observations>>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Observations {
    /// The longest time without an accepted write.
    pub gap_seconds: f64,
    /// True if the cluster still accepted no writes when the observer gave up.
    pub is_silent: bool,
    /// The slowest response of any node to `/livez`.
    pub livez_seconds: f64,
    /// `None` if no node reported its term in time.
    pub elections: Option<u64>,
    /// The growth of the node that grew most.
    pub growth_mib: f64,
}

impl Observer {
    pub fn start(urls: Vec<String>, pids: Vec<u32>) -> Self {
        let (ended, until) = oneshot::channel();
        let (tell, seen) = oneshot::channel();
        std::thread::spawn(move || {
            // Fails only if the run was interrupted.
            let _ = tell.send(observe(&urls, &pids, until));
        });
        Self { ended, seen }
    }

    /// Ends the observation after the heavy requests. Returns when writes are accepted again.
    pub async fn finish(self) -> Result<Observations> {
        drop(self.ended);
        self.seen.await.context("the observer panicked")?
    }
}

fn observe(urls: &[String], pids: &[u32], ended: oneshot::Receiver<()>) -> Result<Observations> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, async {
        let target = EtcdTarget::new(urls, None)?;
        let before = target.term().await.ok();
        let (accepted, growth) = (Rc::new(Accepted::default()), Rc::new(Cell::new(0)));
        let writers: Vec<_> = Address::parse_all(urls)?.into_iter().map(Writer::new).collect();
        let writes = writers.into_iter().cycle().map(Writer::write);
        spawn_local(gaps::keep_writing(writes, WRITE_TIMEOUT, accepted.clone()));
        spawn_local(track_memory(pids.to_vec(), growth.clone()));
        let slowest = Rc::new(Cell::new(Duration::ZERO));
        for node in Address::parse_all(urls)? {
            spawn_local(keep_probing(node, slowest.clone()));
        }
        // An error means that the sender was dropped, which is the same signal.
        let _ = ended.await;
        let is_silent = !recovers(&accepted).await;
        let gap = accepted.longest_gap().context("no write was ever accepted")?;
        Ok(Observations {
            gap_seconds: gap.as_secs_f64(),
            is_silent,
            livez_seconds: slowest.get().as_secs_f64(),
            elections: before.zip(target.term().await.ok()).map(|(before, now)| now.saturating_sub(before)),
            growth_mib: growth.get() as f64 / (1024.0 * 1024.0),
        })
    })
}

/// Whether writes are accepted again from now on.
async fn recovers(accepted: &Accepted) -> bool {
    let ended = Instant::now();
    sleep(AFTER_EFFECTS_WINDOW).await;
    while !accepted.any_since(ended) && ended.elapsed() < RECOVERY_TIMEOUT {
        sleep(WRITE_INTERVAL).await;
    }
    accepted.any_since(ended)
}

/// The connection for the writes to one node.
struct Writer {
    address: Address,
    /// `None` until a write has succeeded, and after a failed write.
    channel: RefCell<Option<Channel>>,
}

impl Writer {
    fn new(address: Address) -> Rc<Self> {
        Rc::new(Self { address, channel: RefCell::new(None) })
    }

    async fn write(self: Rc<Self>) -> Result<()> {
        let kept = self.channel.borrow().clone();
        let mut channel = match kept {
            Some(channel) => channel,
            None => Channel::open(&self.address, Driver::Runtime).await?,
        };
        let (key, value) = ("observer".into(), Bytes::from_static(b"1"));
        let request = PutRequest { key, value, ..PutRequest::default() };
        let written: Result<()> = channel.call(PUT, &request).await;
        *self.channel.borrow_mut() = written.is_ok().then_some(channel);
        written
    }
}

/// Asks for `/livez` on a new connection each time, as Kubernetes does, and records the slowest response.
async fn keep_probing(node: Address, slowest: Rc<Cell<Duration>>) {
    loop {
        let began = Instant::now();
        // Only the time counts: a node that has ended is reported elsewhere.
        let _ = node.send(Method::GET, "/livez", Bytes::new()).await;
        slowest.set(slowest.get().max(began.elapsed()));
        sleep(POLL_INTERVAL).await;
    }
}

/// Records the largest growth of any node, in bytes.
async fn track_memory(pids: Vec<u32>, growth: Rc<Cell<u64>>) {
    // A node that has ended counts as 0 bytes.
    let weigh = |pid: &u32| resident_bytes(*pid).unwrap_or(0);
    let before: Vec<u64> = pids.iter().map(weigh).collect();
    let mut steps = interval(POLL_INTERVAL);
    loop {
        steps.tick().await;
        let grown = pids.iter().zip(&before).map(|(pid, before)| weigh(pid).saturating_sub(*before));
        growth.set(growth.get().max(grown.max().unwrap_or(0)));
    }
}
