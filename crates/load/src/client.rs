//! One client: it draws a key, sends a request, waits for the response, and counts it.

use std::cell::Cell;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout};

use crate::keys::{Keys, Values, write_key};
use crate::load::{Load, Workload};
use crate::pace::{Schedule, SendSlot};
use crate::tally::{RequestResult, Tally, bump};
use crate::target::{Session, Swap};
use crate::watch::stamped;

/// The pause of a client after an error, so that it does not flood a dead server with requests.
pub(crate) const ERROR_BACKOFF: Duration = Duration::from_millis(10);

/// The state that all clients of a load share.
pub(crate) struct RunningLoad {
    pub load: Load,
    pub tally: Rc<Tally>,
    pub values: Values,
    /// The next key, if the keys are written in sequence.
    next_key: Rc<Cell<u64>>,
    /// The revision at which each key was last modified, according to the replies. Only compare-and-swaps
    /// need it.
    seen: Rc<[Cell<u64>]>,
    /// The number of writes that watchers must report.
    pub expected_events: Cell<u64>,
    pub start: Instant,
}

impl RunningLoad {
    pub(crate) fn new(load: &Load, seen: Rc<[Cell<u64>]>) -> Result<Rc<Self>> {
        Ok(Rc::new(Self {
            load: load.clone(),
            tally: Tally::new(load.extent)?,
            values: Values::new(load.value_bytes, load.seed),
            next_key: Rc::default(),
            seen,
            expected_events: Cell::default(),
            start: Instant::now(),
        }))
    }
}

pub(crate) struct Client<S> {
    session: S,
    shared: Rc<RunningLoad>,
    keys: Keys,
    rng: SmallRng,
    schedule: Schedule,
    /// The current key. The buffer is reused, so no request allocates memory for its key.
    key: String,
}

impl<S: Session> Client<S> {
    pub(crate) fn new(session: S, shared: Rc<RunningLoad>, number: usize) -> Result<Self> {
        let load = &shared.load;
        Ok(Self {
            session,
            keys: Keys::new(load.distribution, load.keys, &shared.next_key)?,
            rng: SmallRng::seed_from_u64(load.seed.wrapping_add(number as u64)),
            schedule: Schedule::new(load.pace, shared.start, number, load.clients),
            key: String::new(),
            shared,
        })
    }

    /// Sends requests until the tally needs no more.
    pub(crate) async fn run(mut self) {
        // One timer serves all requests, because moving it to a later time costs next to nothing.
        let mut deadline = pin!(sleep_until(self.shared.start));
        let mut responded_at = None;
        loop {
            let SendSlot { since, now } = self.schedule.next_slot(responded_at.take()).await;
            let Some(ticket) = self.shared.tally.begin() else { return };
            deadline.as_mut().reset(now + self.shared.load.timeout);
            let response = self.request_until(deadline.as_mut()).await;
            let now = Instant::now();
            self.shared.tally.end(ticket, since, now, &response);
            responded_at = response.is_ok().then_some(now);
            if response.is_err() {
                sleep(ERROR_BACKOFF).await;
                // A node that hangs may also hang here. Then the next request fails, too.
                let _ = timeout(self.shared.load.timeout, self.session.recover()).await;
            }
        }
    }

    async fn request_until(&mut self, deadline: Pin<&mut Sleep>) -> Result<RequestResult> {
        tokio::select! { biased;
            response = self.request() => response,
            () = deadline => {
                self.session.give_up();
                let limit = self.shared.load.timeout;
                Err(anyhow!("no answer within {limit:?}: whether it was carried out is unknown"))
            }
        }
    }

    async fn request(&mut self) -> Result<RequestResult> {
        let load = &self.shared.load;
        let number = self.keys.draw(&mut self.rng);
        write_key(&mut self.key, number);
        match load.workload {
            Workload::Get => self.get().await,
            Workload::Mixed if !self.rng.random_ratio(1, 10) => self.get().await,
            Workload::Put | Workload::Mixed => {
                let value = self.shared.values.get(self.rng.random());
                self.session.put(&self.key, value).await.map(|()| RequestResult::Done)
            }
            Workload::Watch => self.put_timestamped().await,
            Workload::Txn => self.swap(number).await,
            Workload::Range => self.range(number).await,
            Workload::Lease => self.session.keep_alive().await.map(|()| RequestResult::Done),
        }
    }

    async fn get(&mut self) -> Result<RequestResult> {
        let found = self.session.get(&self.key, self.shared.load.freshness).await?;
        Ok(if found { RequestResult::Done } else { RequestResult::Missing })
    }

    async fn range(&mut self, first: u64) -> Result<RequestResult> {
        let load = &self.shared.load;
        let mut end = String::new();
        write_key(&mut end, load.keys.min(first + u64::from(load.range_size)));
        let found = self.session.range(&self.key, &end, load.range_size, load.freshness).await?;
        Ok(if found > 0 { RequestResult::Done } else { RequestResult::Missing })
    }

    async fn put_timestamped(&mut self) -> Result<RequestResult> {
        let value = stamped(self.shared.values.get(self.rng.random()), self.shared.start);
        self.session.put(&self.key, &value).await?;
        bump(&self.shared.expected_events, 1);
        Ok(RequestResult::Done)
    }

    async fn swap(&mut self, number: u64) -> Result<RequestResult> {
        let value = self.shared.values.get(self.rng.random());
        let seen = &self.shared.seen[number as usize];
        let (revision, response) = match self.session.swap(&self.key, value, seen.get()).await? {
            Swap::Done(revision) => (revision, RequestResult::Done),
            Swap::Lost(revision) => (revision, RequestResult::Lost),
        };
        // Replies may arrive out of order, and an older one must not replace a newer one.
        seen.set(seen.get().max(revision));
        Ok(response)
    }
}
