//! Measures how a user's writes suffer while an attacker guesses this user's password.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use bellwether_load::target::Address;
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_load::{self as load, ANSWER_TIMEOUT, Load, Outcome, Pace};
use serde::Serialize;
use tokio::runtime;
use tokio::sync::oneshot;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::{Secured, ask, credentials};
use crate::compare::loads::ensure_few_errors;
use crate::compare::{Plan, accepted};

/// The time between two guesses: 10,000 guesses per minute.
const STEP: Duration = Duration::from_millis(6);
/// Writes per second by the user whose password is guessed.
pub const WRITES: f64 = 500.0;
const WRITERS: usize = 16;
/// The measurement takes this many windows, because a 99th percentile needs some thousand writes.
const WINDOWS: u32 = 8;
/// The time in which servers must answer again if they still compare passwords.
const SETTLED: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_secs(1);

/// The latency of writes, without and with an attacker.
#[derive(Debug, Serialize)]
pub struct Guessed {
    pub calm_p99_ms: f64,
    pub p99_ms: f64,
    pub unanswered: u64,
    pub elections: u64,
    pub guesses: u64,
}

pub async fn run(side: &Secured, plan: &Plan) -> Result<Guessed> {
    let nodes = Address::parse_all_for(&side.cluster.urls(), &side.access)?;
    let target = EtcdTarget::of(nodes, None);
    let term = target.term().await?;
    let what = "without guesses";
    let calm = write(side, &target, plan, what).await?;
    ensure_few_errors(&calm, &format!("{}: {what}", side.title))?;
    let (end, until) = oneshot::channel::<()>();
    let (tell, told) = oneshot::channel();
    // The attacker has a separate thread, because this thread measures the answers to the writers.
    let nodes = Address::parse_all(&side.cluster.urls())?;
    std::thread::spawn(move || {
        // Fails only if the run was interrupted.
        let _ = tell.send(guess(&nodes, until));
    });
    let guessed = write(side, &target, plan, "10,000 wrong passwords a minute").await;
    drop(end);
    let guesses = told.await.context("the attacker panicked")??;
    let guessed = guessed?;
    let last_term = accepted::retry(SETTLED, PAUSE, async || target.term().await).await?;
    Ok(Guessed {
        calm_p99_ms: calm.p99_us as f64 / 1000.0,
        p99_ms: guessed.p99_us as f64 / 1000.0,
        unanswered: guessed.errors,
        elections: last_term.saturating_sub(term),
        guesses,
    })
}

async fn write(side: &Secured, target: &EtcdTarget, plan: &Plan, what: &str) -> Result<Outcome> {
    let load = Load {
        clients: WRITERS,
        spread_writes: true,
        keys: plan.keys,
        value_bytes: plan.value_bytes,
        pace: Pace::Open(WRITES),
        warmup: plan.warmup,
        extent: load::Extent::Time(plan.window * WINDOWS),
        ..Load::default()
    };
    let title = format!("{}: {what}", side.title);
    load::run(target, &load, &side.cluster.pids(), &title).await
}

/// Guesses until the sender of `end` is gone. Returns the number of guesses.
fn guess(nodes: &[Address], end: oneshot::Receiver<()>) -> Result<u64> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    let guesses = Rc::new(Cell::new(0));
    let guessing = async {
        let mut steps = interval(STEP);
        steps.set_missed_tick_behavior(MissedTickBehavior::Burst);
        for node in nodes.iter().cycle() {
            steps.tick().await;
            guesses.set(guesses.get() + 1);
            let (node, password) = (node.clone(), format!("guess-{}", guesses.get()));
            // The next guess does not wait for this answer.
            spawn_local(async move {
                let _ = timeout(ANSWER_TIMEOUT, ask(&node, "authenticate", &credentials(&password))).await;
            });
        }
    };
    LocalSet::new().block_on(&runtime, async {
        tokio::select! {
            () = guessing => {}
            _ = end => {}
        }
    });
    Ok(guesses.get())
}
