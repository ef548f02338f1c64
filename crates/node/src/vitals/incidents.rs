//! The crashes and elections of the last ten minutes, in a file, because a crash loop would clear any counter.
//!
//! The file is only advisory. So it is not synced, nothing waits for it, and a missing or corrupt one means that no
//! incident is known.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use bellwether_base::env::workers::Steps;
use bellwether_base::env::{Clock, Disk, World};
use bellwether_base::types::Term;

const FILE: &str = "incidents";
const RETENTION_MS: u64 = 600_000;
/// Limit of each list. Ten are serious already.
const MAX_INCIDENTS: usize = 100;
/// Far more than two full lists need.
const MAX_FILE_BYTES: u64 = 64 * 1024;

/// Times are milliseconds since the Unix epoch, and the oldest comes first.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Lists {
    crashes: Vec<u64>,
    elections: Vec<(u64, Term)>,
}

pub(crate) struct Incidents {
    lists: Arc<Mutex<Lists>>,
    clock: Arc<dyn Clock>,
    /// One worker, so that an older list never overwrites a newer one.
    writer: Arc<Steps<io::Result<()>>>,
}

impl Incidents {
    pub(crate) fn load(world: &World) -> Self {
        let lists = Arc::new(Mutex::new(read(world.disk.as_ref()).unwrap_or_default()));
        let (disk, saved) = (world.disk.clone(), lists.clone());
        let writer = world.workers.steps("incidents", move || {
            let text = serde_json::to_vec(&*saved.lock())?;
            let file = disk.open(FILE, true)?;
            file.write_at(0, &text)?;
            file.set_len(text.len() as u64)
        });
        Self { lists, clock: world.clock.clone(), writer: Arc::new(writer) }
    }

    /// Notes that this boot follows one that did not stop cleanly.
    pub(crate) fn note_crash(&self) {
        self.change(|lists, now_ms| push(&mut lists.crashes, now_ms));
    }

    pub(crate) fn note_election(&self, term: Term) {
        self.change(|lists, now_ms| push(&mut lists.elections, (now_ms, term)));
    }

    fn change(&self, change: impl FnOnce(&mut Lists, u64)) {
        change(&mut self.lists.lock(), self.clock.now_ms());
        let writer = self.writer.clone();
        tokio::spawn(async move {
            if let Err(error) = writer.next().await.flatten() {
                tracing::debug!(%error, "cannot record a crash or an election; a restart will forget it");
            }
        });
    }

    /// The age of an incident that still counts. One in the future is from before the clock was corrected.
    fn age_ms(&self, time_ms: u64) -> Option<u64> {
        self.clock.now_ms().checked_sub(time_ms).filter(|age_ms| *age_ms <= RETENTION_MS)
    }

    /// The age of each in seconds.
    pub(crate) fn crashes(&self) -> Vec<u64> {
        self.lists.lock().crashes.iter().filter_map(|time_ms| Some(self.age_ms(*time_ms)? / 1000)).collect()
    }

    pub(crate) fn election_terms(&self) -> Vec<Term> {
        let lists = self.lists.lock();
        lists.elections.iter().filter_map(|(time_ms, term)| self.age_ms(*time_ms).and(Some(*term))).collect()
    }
}

fn push<T>(list: &mut Vec<T>, incident: T) {
    list.push(incident);
    list.drain(..list.len().saturating_sub(MAX_INCIDENTS));
}

fn read(disk: &dyn Disk) -> io::Result<Lists> {
    let file = disk.open(FILE, false)?;
    let mut text = vec![0; file.len()?.min(MAX_FILE_BYTES) as usize];
    file.read_at(0, &mut text)?;
    Ok(serde_json::from_slice(&text)?)
}
