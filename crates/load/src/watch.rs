//! Measures how many events reach watchers while clients write.
//!
//! Every watcher watches all keys, so each write causes one event for each watcher. The values contain the
//! time at which they were sent. A latency runs from the start of a write until a watcher receives its event.
//! It is taken from the first event of each message, which has waited longest. At the end, every watcher must
//! have received every write.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep, timeout};

use crate::client::{Client, RunningLoad};
use crate::keys::KEY_PREFIX;
use crate::load::Load;
use crate::outcome::Outcome;
use crate::tally::{Tally, bump};
use crate::target::etcd::{EtcdTarget, Watcher, event_value};
use crate::target::{Route, Target, spawn_each};
use crate::window::measure;

/// How long to wait for the remaining events after the last write.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Like [`crate::run()`], but the operations are the events that reached a watcher.
pub async fn run(target: &EtcdTarget, load: &Load, servers: &[u32], title: &str) -> Result<Outcome> {
    let shared = RunningLoad::new(load, Rc::default())?;
    let received = Rc::new(ReceivedEvents { tally: Tally::new(load.extent)?, events: Cell::default() });
    let tasks = LocalSet::new();
    for watcher in target.watch(KEY_PREFIX, Route::Spread, load.watchers).await? {
        tasks.spawn_local(listen(watcher, shared.clone(), received.clone()));
    }
    let groups = target.sessions(load.route(), load.clients).await?;
    let writer = |session, number| Ok(Client::new(session, shared.clone(), number)?.run());
    let writers = spawn_each(groups, &tasks, writer)?;
    let measuring = async {
        let measured = measure(load, servers, title, &shared.tally).await?;
        for writer in writers {
            let ended = timeout(DRAIN_TIMEOUT, writer).await.context("a writer got no answer")?;
            ended.context("a writer panicked")?;
        }
        wait_for_all_events(&shared, &received).await?;
        anyhow::Ok(measured)
    };
    let measured = tasks.run_until(measuring).await?;
    received.tally.take_failures(&shared.tally);
    Ok(Outcome::new(load, &received.tally, &measured))
}

/// The events that watchers received. The writers have a separate tally, which ends the window.
struct ReceivedEvents {
    tally: Rc<Tally>,
    /// The number of events in the whole run, including the warm-up.
    events: Cell<u64>,
}

async fn listen(mut watcher: Watcher, shared: Rc<RunningLoad>, received: Rc<ReceivedEvents>) {
    loop {
        let events = match watcher.events().await {
            Ok(events) => events,
            Err(error) => return received.tally.fail(&error),
        };
        bump(&received.events, events.len() as u64);
        if !shared.tally.is_open() {
            continue;
        }
        bump(&received.tally.operations, events.len() as u64);
        match events.into_iter().next().map(|event| sent_at(event, shared.start)) {
            Some(Ok(sent)) => received.tally.record(sent, Instant::now()),
            Some(Err(error)) => received.tally.fail(&error),
            None => (),
        }
    }
}

/// Waits until all watchers have received all writes. After a write with an unknown outcome, it does not
/// wait, because that write may cause no event.
async fn wait_for_all_events(shared: &RunningLoad, received: &ReceivedEvents) -> Result<()> {
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    let expected = shared.expected_events.get() * shared.load.watchers as u64;
    let sure = || shared.tally.errors.get() == 0;
    while sure() && received.events.get() < expected && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
    let events = received.events.get();
    ensure!(!sure() || events >= expected, "{events} events came of {expected}");
    Ok(())
}

/// Returns a value of the same length that contains the time of sending, if there is room for it.
pub(crate) fn stamped(value: &Bytes, start: Instant) -> Bytes {
    let mut stamped = BytesMut::with_capacity(value.len().max(size_of::<u64>()));
    stamped.put_u64(u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX));
    stamped.extend_from_slice(value.get(size_of::<u64>()..).unwrap_or_default());
    stamped.freeze()
}

fn sent_at(event: Bytes, start: Instant) -> Result<Instant> {
    let mut value = event_value(event)?;
    ensure!(value.len() >= size_of::<u64>(), "an event of somebody else's write");
    Ok(start + Duration::from_nanos(value.get_u64()))
}
