//! Runs a history or a scenario so that it depends on nothing but its seed.

use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, SystemTime};

use bellwether_base::env::{planted, random};
use parking_lot::Mutex;
use tracing_subscriber::layer::SubscriberExt;

use crate::cluster::Cluster;
use crate::panics;
use crate::plan::Plan;
use crate::trace::{self, TraceLayer};
use crate::world::set_sync_times;

/// The granularity of simulated time, and tokio's own.
const TICK: Duration = Duration::from_millis(1);
/// The latency of clients in one direction. The range lets messages of different connections overtake each other.
const LATENCY: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(8));
/// Limit of segments in transit on a connection. Beyond it, turmoil drops the connection.
const TCP_CAPACITY: usize = 1 << 16;
/// Additional time after the plan's end, for convergence and the last reads.
const EXTRA_TIME: Duration = Duration::from_secs(300);
/// The number of lists over which tokio distributes the tasks of a runtime, by their ids.
const TASK_LISTS: u64 = 4;
/// The real time in which a history makes at least one step, even on a very busy machine.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Only one history runs at a time, because the ids of tasks are unique within the whole process.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
/// The simulated milliseconds of all histories together.
static STEPS: AtomicU64 = AtomicU64::new(0);

/// Runs `work` in its own thread, because the generator, the trace and the engine's state belong to a
/// thread. `command` repeats it.
///
/// Simulated time passes when every task waits. A task that never waits would keep the history from ending.
/// In that case this function panics, because the thread cannot be stopped.
pub fn in_own_thread<T: Send + 'static>(command: &str, work: impl FnOnce() -> T + Send + 'static) -> T {
    let _alone = ONE_AT_A_TIME.lock();
    let (sender, report) = mpsc::channel();
    let thread = std::thread::spawn(move || {
        // Fails only after this function has panicked.
        let _ = sender.send(work());
    });
    let mut steps = STEPS.load(Ordering::Relaxed);
    loop {
        match report.recv_timeout(STALL_TIMEOUT) {
            Ok(report) => {
                // The state of the thread must be gone before the next history begins.
                drop(thread.join());
                return report;
            }
            Err(RecvTimeoutError::Disconnected) => panic!("the history panicked\n{command}"),
            Err(RecvTimeoutError::Timeout) => {
                let before = std::mem::replace(&mut steps, STEPS.load(Ordering::Relaxed));
                assert!(steps > before, "simulated time stands still: some task never waits\n{command}");
            }
        }
    }
}

/// Seeds this thread, begins its trace, and lets `execute` run a new simulation. A panic becomes an error.
pub fn simulate(
    plan: &Plan,
    trace_file: Option<&Path>,
    execute: impl FnOnce(turmoil::Sim<'static>) -> Result<(), String>,
) -> Result<(), String> {
    align_task_ids();
    random::seed(Some(plan.seed));
    planted::plant(plan.bug);
    panics::listen();
    trace::begin(trace_file).expect("the trace file can be made");
    set_sync_times(plan.syncs.clone(), plan.environment.quick_sync_ms);

    let subscriber = tracing_subscriber::registry().with(TraceLayer::new());
    let executed = tracing::subscriber::with_default(subscriber, || {
        std::panic::catch_unwind(AssertUnwindSafe(|| execute(simulation(plan))))
    });
    executed.unwrap_or_else(|panic| Err(format!("panicked: {}", panic_text(panic.as_ref()))))
}

/// Like [`Cluster::step`], but also fails if a task has panicked.
pub fn step(cluster: &mut Cluster<'_>) -> Result<bool, String> {
    let ended = cluster.step()?;
    STEPS.fetch_add(1, Ordering::Relaxed);
    panics::first().map_or(Ok(ended), |panic| Err(format!("a task {panic}")))
}

fn simulation<'a>(plan: &Plan) -> turmoil::Sim<'a> {
    let mut builder = turmoil::Builder::new();
    // In a random order, both a request and its reply may miss their receiver's turn.
    if plan.environment.has_latency() {
        builder.enable_random_order();
    }
    builder
        .rng_seed(plan.seed)
        .simulation_duration(plan.ends + EXTRA_TIME)
        .tick_duration(TICK)
        .min_message_latency(LATENCY.0)
        .max_message_latency(LATENCY.1)
        .tcp_capacity(TCP_CAPACITY)
        .epoch(SystemTime::UNIX_EPOCH)
        .build()
}

/// tokio drops the tasks of a runtime in an order that depends on their ids, and these ids are unique within
/// the whole process. So every history must begin at the same position among the lists.
fn align_task_ids() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime without drivers");
    let next = || runtime.spawn(async {}).id().to_string().parse::<u64>().expect("task ids are numbers");
    while next() % TASK_LISTS != TASK_LISTS - 1 {}
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no message".to_owned())
}
