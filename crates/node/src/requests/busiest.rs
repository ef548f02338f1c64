//! Finds the busiest clients and key prefixes of the last seconds, in memory of a fixed size.
//!
//! Each second has two tables of [`ROWS`] rows, which follow the Space-Saving algorithm (Metwally, Agrawal and El
//! Abbadi, 2005): a new name replaces the row with the lowest rank and inherits that rank. So a name with more than one
//! part in [`ROWS`] of a table's weight is always in it, however many other names there are. A row reports only the
//! requests that it has counted itself, because the inherited rank belongs to others.
//!
//! The tables need a lock, so a busy node samples. It counts the first [`SAMPLES_PER_STEP`] requests of a second, then
//! as many at one in two with a weight of two, then at one in four, and so on. For example, 30,000 requests in a second
//! take the lock about 1,000 times.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Excerpt, Finished, Kind};

/// Short enough to show a new load within seconds, and long enough to even out bursts.
const SECONDS: u64 = 10;
/// A name with a few percent of the requests is never lost, and a search of all rows takes less than a microsecond.
const ROWS: usize = 64;
/// The sampling error of a busy name is then a few percent.
const SAMPLES_PER_STEP: u64 = 128;
/// People do not read more rows than this.
const MAX_REPORTED_ROWS: usize = 20;
/// The bits of [`Summary::sampling`] that hold the step.
const STEP_BITS: u32 = 8;

/// The requests of a client, of a prefix, or of a whole node. On a busy node, the numbers are estimates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    pub reads: u64,
    pub writes: u64,
    /// The sum of the durations.
    pub time: Duration,
}

#[derive(Clone, Debug)]
pub struct BusyClient {
    pub address: IpAddr,
    /// `None` without a login. The text is safe for a terminal.
    pub user: Option<String>,
    pub load: Load,
}

#[derive(Clone, Debug)]
pub struct BusyPrefix {
    /// The first one or two segments of a key, as text that is safe for a terminal. A request counts for both.
    pub prefix: String,
    pub load: Load,
}

/// The recent requests of one node's own clients. Both lists have the most requests first.
#[derive(Clone, Debug)]
pub struct Busiest {
    /// The time that the numbers cover: about ten seconds, or less after a start. Never zero.
    pub window: Duration,
    pub total: Load,
    pub clients: Vec<BusyClient>,
    pub prefixes: Vec<BusyPrefix>,
}

impl Load {
    pub fn requests(&self) -> u64 {
        self.reads + self.writes
    }

    fn add(&mut self, other: Self) {
        self.reads += other.reads;
        self.writes += other.writes;
        self.time += other.time;
    }
}

struct Row<N> {
    name: N,
    /// The requests of this row, plus the rank of the row that it replaced.
    rank: u64,
    load: Load,
}

/// Invariant: at most [`ROWS`] rows.
struct Table<N>(Vec<Row<N>>);

impl<N: Copy + Ord> Table<N> {
    fn add(&mut self, name: N, load: Load) {
        let rows = &mut self.0;
        if let Some(row) = rows.iter_mut().find(|row| row.name == name) {
            row.rank += load.requests();
            row.load.add(load);
        } else if rows.len() < ROWS {
            rows.push(Row { name, rank: load.requests(), load });
        } else if let Some(lowest) = rows.iter_mut().min_by_key(|row| row.rank) {
            *lowest = Row { name, rank: lowest.rank + load.requests(), load };
        }
    }

    /// The names with the most requests in all these tables.
    fn top<'a>(tables: impl Iterator<Item = &'a Self>) -> impl Iterator<Item = (N, Load)>
    where
        N: 'a,
    {
        let mut sums = BTreeMap::<N, Load>::new();
        tables.flat_map(|table| &table.0).for_each(|row| sums.entry(row.name).or_default().add(row.load));
        let mut sums: Vec<_> = sums.into_iter().collect();
        sums.sort_by_key(|(_, load)| std::cmp::Reverse(load.requests()));
        sums.into_iter().take(MAX_REPORTED_ROWS)
    }
}

/// The requests of one second.
struct Second {
    /// Seconds since [`Summary::started`].
    number: u64,
    samples: u64,
    total: Load,
    clients: Table<(IpAddr, Option<Excerpt>)>,
    prefixes: Table<Excerpt>,
}

impl Second {
    fn new(number: u64) -> Self {
        let (clients, prefixes) = (Table(Vec::new()), Table(Vec::new()));
        Self { number, samples: 0, total: Load::default(), clients, prefixes }
    }
}

pub(crate) struct Summary {
    started: Instant,
    /// The number of the current second, followed by its step: one request in `2^step` is counted. Every request reads
    /// this, but it changes only a few times a second.
    sampling: AtomicU64,
    /// A ring, in which a second has the place of its number modulo [`SECONDS`].
    seconds: Mutex<Vec<Second>>,
}

impl Summary {
    pub(crate) fn new(started: Instant) -> Self {
        let seconds = Mutex::new((0..SECONDS).map(Second::new).collect());
        Self { started, sampling: AtomicU64::new(0), seconds }
    }

    pub(crate) fn note(&self, finished: &Finished<'_>) {
        let age = finished.ended - self.started;
        let sampling = self.sampling.load(Ordering::Relaxed);
        let step = if sampling >> STEP_BITS == age.as_secs() { sampling % (1 << STEP_BITS) } else { 0 };

        // The clock's nanoseconds serve as random numbers, so threads share no counter. The multiplication
        // (Fibonacci hashing) moves their variation into the highest bits.
        let random = u64::from(age.subsec_nanos()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        if u64::from(random.leading_ones()) >= step {
            self.count(finished, age.as_secs(), 1 << step.min(u64::from(u32::BITS - 1)));
        }
    }

    fn count(&self, finished: &Finished<'_>, number: u64, weight: u32) {
        let Some(address) = finished.address else { return };
        let (time, weight) = (finished.duration() * weight, u64::from(weight));
        let load = match finished.request.kind {
            Kind::Read | Kind::Access => Load { reads: weight, writes: 0, time },
            Kind::Write | Kind::Renewal => Load { reads: 0, writes: weight, time },
        };
        let client = (address.ip().to_canonical(), finished.user.map(|user| Excerpt::of(user.as_bytes())));

        let mut seconds = self.seconds.lock();
        let second = &mut seconds[(number % SECONDS) as usize];
        if second.number < number {
            *second = Second::new(number);
        }
        second.total.add(load);
        second.clients.add(client, load);
        if let Some(key) = &finished.request.key {
            let (outer, inner) = (key.prefix(1), key.prefix(2));
            second.prefixes.add(outer, load);
            if inner != outer {
                second.prefixes.add(inner, load);
            }
        }

        second.samples += 1;
        if second.samples.is_multiple_of(SAMPLES_PER_STEP) {
            let step = (second.samples / SAMPLES_PER_STEP).min(u64::from(u32::BITS - 1));
            self.sampling.fetch_max(number << STEP_BITS | step, Ordering::Relaxed);
        }
    }

    pub(crate) fn read(&self, now: Instant) -> Busiest {
        let age = now - self.started;
        let first = age.as_secs().saturating_sub(SECONDS - 1);
        let window = (age - Duration::from_secs(first)).max(Duration::from_millis(1));

        let seconds = self.seconds.lock();
        let recent = || seconds.iter().filter(|second| second.number >= first);
        let mut total = Load::default();
        recent().for_each(|second| total.add(second.total));
        let clients = Table::top(recent().map(|second| &second.clients))
            .map(|((address, user), load)| BusyClient { address, user: user.map(|it| it.text()), load });
        let prefixes = Table::top(recent().map(|second| &second.prefixes))
            .map(|(prefix, load)| BusyPrefix { prefix: prefix.text(), load });
        Busiest { window, total, clients: clients.collect(), prefixes: prefixes.collect() }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::requests::{Outcome, Request};

    fn put(summary: &Summary, client: u32, key: &str, ended: Instant) {
        let request = Request { began: ended, ..Request::begin("put", Kind::Write, Some(key.as_bytes())) };
        let address = Some(SocketAddr::from((Ipv4Addr::from(client), 4000)));
        summary.note(&Finished { address, user: None, request: &request, outcome: Outcome::Done, ended });
    }

    #[test]
    fn a_million_distinct_keys_and_clients_neither_grow_the_summary_nor_hide_a_busy_one() {
        let (started, mut rng) = (Instant::now(), rand::rngs::StdRng::seed_from_u64(1));
        let (summary, mut now) = (Summary::new(started), started);
        for number in 0..1_250_000 {
            now += Duration::from_nanos(rng.random_range(0..15_000));
            match number % 5 {
                0 => put(&summary, 1, &format!("hot/{number}"), now),
                _ => put(&summary, 2 + number, &format!("{number}/key"), now),
            }
        }

        let busiest = summary.read(now);
        let is_near = |load: Load, exact: u64| load.writes.abs_diff(exact) < exact / 10;
        assert!(is_near(busiest.total, 1_250_000), "{busiest:?}");
        assert_eq!(busiest.clients[0].address, Ipv4Addr::from(1));
        assert_eq!(busiest.prefixes[0].prefix, "hot/");
        assert!(is_near(busiest.clients[0].load, 250_000) && is_near(busiest.prefixes[0].load, 250_000));
        assert!(busiest.prefixes[1].load.writes < 2_500, "a rare key must not look busy: {busiest:?}");
        for second in summary.seconds.lock().iter() {
            assert!(second.clients.0.capacity() <= ROWS && second.prefixes.0.capacity() <= ROWS);
            assert!(second.samples < 2_000, "{} requests of one second took the lock", second.samples);
        }
    }

    #[test]
    fn few_requests_are_counted_exactly_and_forgotten_later() {
        let started = Instant::now();
        let (summary, at) = (Summary::new(started), |ms| started + Duration::from_millis(ms));
        (0..100_000).for_each(|number| put(&summary, 1, "burst", started + Duration::from_micros(number)));
        (0..50).for_each(|number| put(&summary, 2, "calm", at(1_000 + 100 * number)));

        let writes = |ms| -> Vec<_> {
            summary.read(at(ms)).prefixes.into_iter().map(|row| (row.prefix, row.load.writes)).collect()
        };
        assert_eq!(writes(9_999).len(), 2);
        assert_eq!(writes(10_000), [("calm".to_owned(), 50)]);
        assert_eq!(writes(16_000), []);
    }
}
