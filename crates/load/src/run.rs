//! Runs a load on a target, and fills a store before that.
//!
//! All clients run as tasks of one thread and share one tally. After a warm-up, the measurement window opens. Counts,
//! latencies, and the CPU time of the servers and of this process are measured between the two ends of the window. Only
//! requests that *end* inside the window count.

use std::cell::Cell;
use std::rc::Rc;

use anyhow::{Context, Result};
use tokio::task::LocalSet;
use tokio::time::{sleep, timeout};

use crate::client::{Client, ERROR_BACKOFF, RunningLoad};
use crate::keys::{Values, write_key};
use crate::load::{Load, RESPONSE_TIMEOUT, Workload};
use crate::outcome::Outcome;
use crate::target::{Route, Session, Target, spawn_each};
use crate::window::measure;

/// Runs the load and measures it. `servers` are the ids of the processes whose time and memory count.
pub async fn run<T: Target>(target: &T, load: &Load, servers: &[u32], title: &str) -> Result<Outcome> {
    let seen =
        if load.workload == Workload::Txn { read_mod_revisions(target, load).await? } else { Rc::default() };
    let groups = target.sessions(load.route(), load.clients).await?;
    let shared = RunningLoad::new(load, seen)?;
    let clients = LocalSet::new();
    spawn_each(groups, &clients, |session, number| Ok(Client::new(session, shared.clone(), number)?.run()))?;
    let measured = clients.run_until(measure(load, servers, title, &shared.tally)).await?;
    let outcome = Outcome::new(load, &shared.tally, &measured);
    // The clients notice the end at their next response. A client that never gets one is dropped.
    drop(clients);
    Ok(outcome)
}

/// Reads the revision at which each key was last modified. Otherwise the first swap of each key would fail
/// without any competing client.
async fn read_mod_revisions<T: Target>(target: &T, load: &Load) -> Result<Rc<[Cell<u64>]>> {
    let seen: Rc<[Cell<u64>]> = (0..load.keys).map(|_| Cell::new(0)).collect();
    let found = seen.clone();
    let read = async move |session: &mut T::Session, number: u64, key: &str| {
        found[number as usize].set(session.modified(key).await?);
        Ok(())
    };
    with_each_key(target, Route::Spread, load.keys, load.clients, read).await.context("reading the keys")?;
    Ok(seen)
}

/// Limit of attempts for each key, with a pause between them, because a busy machine may change its leader.
const ATTEMPTS: usize = 500;

/// Writes every key once, with this many clients.
pub async fn fill<T: Target>(target: &T, keys: u64, value_bytes: usize, clients: usize) -> Result<()> {
    let values = Values::new(value_bytes, keys);
    let write = async move |session: &mut T::Session, number: u64, key: &str| {
        session.put(key, values.get(number)).await
    };
    with_each_key(target, Route::Leader, keys, clients, write).await.context("filling the store")
}

/// Calls `work` once for every key and its number, with this many clients.
async fn with_each_key<T: Target>(
    target: &T,
    route: Route,
    keys: u64,
    clients: usize,
    work: impl AsyncFn(&mut T::Session, u64, &str) -> Result<()> + 'static,
) -> Result<()> {
    let (work, next) = (Rc::new(work), Rc::new(Cell::new(0)));
    let tasks = LocalSet::new();
    let groups = target.sessions(route, clients).await?;
    let running = spawn_each(groups, &tasks, |mut session, _| {
        let (work, next) = (work.clone(), next.clone());
        Ok(async move {
            let mut key = String::new();
            while next.get() < keys {
                let number = next.replace(next.get() + 1);
                write_key(&mut key, number);
                for attempt in 1.. {
                    let done = timeout(RESPONSE_TIMEOUT, work(&mut session, number, &key)).await;
                    let done = done.with_context(|| format!("no answer within {RESPONSE_TIMEOUT:?}"))?;
                    if done.is_ok() || attempt == ATTEMPTS {
                        done?;
                        break;
                    }
                    sleep(ERROR_BACKOFF).await;
                    session.recover().await;
                }
            }
            anyhow::Ok(())
        })
    })?;
    tasks.await;
    for task in running {
        task.await.context("a client panicked")??;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
