//! Power cuts at every point of a script, and disks that fail or ignore syncs.

use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;

/// How often each crash point is tried. Each crash keeps and tears a random part of the writes.
const VARIANTS: u64 = 6;

/// Half of the histories have segments and entries that are larger by this factor. Their segments
/// have several blocks, and each append writes the last block again. In the other histories a
/// segment is smaller than a block.
const LARGE: usize = 8;

/// The size of the history with this seed, compared with the small ones.
fn scale(seed: u64) -> usize {
    if seed.is_multiple_of(2) { 1 } else { LARGE }
}

fn open_scaled(disk: &FakeDisk, scale: usize) -> io::Result<Log> {
    let LogOptions { segment_bytes, cache_bytes, reserve_bytes } = OPTIONS;
    let options = LogOptions {
        segment_bytes: segment_bytes * scale as u64,
        cache_bytes: cache_bytes * scale,
        reserve_bytes,
    };
    Log::open(Arc::new(disk.clone()), &TASKS, options, Arc::default())
}

/// The changes that a history made, and those that were acknowledged.
struct Expectations {
    /// The states of the log: empty at first, then one state after each change.
    states: Vec<LogModel>,
    /// The index of the last acknowledged state. A crash must not bring back an older one.
    acknowledged: usize,
    /// The committed marks that were saved.
    marks: Vec<Option<LogId>>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct LogModel {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: Vec<LogId>,
}

impl LogModel {
    fn of(log: &Log) -> Self {
        let ids = everything(log).into_iter().map(|read| {
            assert_eq!(read, entry(read.id, read.payload.len()), "the payload follows from the id");
            read.id
        });
        Self { vote: log.vote(), purged: log.last_purged(), entries: ids.collect() }
    }
}

type SharedExpectations = Arc<Mutex<Expectations>>;

/// Notes a change before the log gets it. Returns the number with which to acknowledge the change.
fn record_change(expected: &SharedExpectations, change: impl FnOnce(&mut LogModel)) -> usize {
    let mut expected = expected.lock();
    let mut held = expected.states.last().expect("it begins with one").clone();
    change(&mut held);
    expected.states.push(held);
    expected.states.len() - 1
}

fn acknowledge(expected: &SharedExpectations, number: usize) {
    let mut expected = expected.lock();
    expected.acknowledged = expected.acknowledged.max(number);
}

fn append_noted(log: &Log, expected: &SharedExpectations, new: Vec<Entry>) -> io::Result<()> {
    let number = record_change(expected, |held| held.entries.extend(new.iter().map(|e| e.id)));
    let expected = expected.clone();
    log.append(new, Box::new(move |result| result.iter().for_each(|()| acknowledge(&expected, number))))
}

async fn vote_noted(log: &Log, expected: &SharedExpectations, term: Term) -> io::Result<()> {
    let number = record_change(expected, |held| held.vote = Some(vote(term)));
    log.save_vote(vote(term)).await?;
    acknowledge(expected, number);
    Ok(())
}

async fn truncate_noted(log: &Log, expected: &SharedExpectations, last: LogId) -> io::Result<()> {
    let number = record_change(expected, |held| held.entries.retain(|id| id.index <= last.index));
    log.truncate_after(Some(last)).await?;
    acknowledge(expected, number);
    Ok(())
}

async fn purge_noted(log: &Log, expected: &SharedExpectations, upto: LogId) -> io::Result<()> {
    record_change(expected, |held| {
        held.purged = Some(upto);
        held.entries.retain(|id| id.index > upto.index);
    });
    log.purge(upto).await
}

/// Saves a mark and has it written alone, at the place of the next frame.
async fn mark(log: &Log, expected: &SharedExpectations, committed: LogId) -> io::Result<()> {
    expected.lock().marks.push(Some(committed));
    log.flush().await?;
    log.save_committed(Some(committed))?;
    linger(log).await;
    Ok(())
}

/// Appends, votes, truncates and purges over several segments. Ends at the first error.
async fn script(disk: &FakeDisk, expected: &SharedExpectations, scale: usize) -> io::Result<()> {
    let log = open_scaled(disk, scale)?;
    vote_noted(&log, expected, 1).await?;
    append_noted(&log, expected, entries(1, 0..3, scale * 30))?;
    append_noted(&log, expected, entries(1, 3..4, scale * 700))?;
    mark(&log, expected, id(1, 2)).await?;
    append_noted(&log, expected, entries(1, 4..8, scale * 200))?;
    vote_noted(&log, expected, 2).await?;
    truncate_noted(&log, expected, id(1, 5)).await?;
    append_noted(&log, expected, entries(2, 6..9, scale * 300))?;
    log.flush().await?;
    mark(&log, expected, id(1, 3)).await?;
    mark(&log, expected, id(1, 4)).await?;
    purge_noted(&log, expected, id(1, 3)).await?;
    append_noted(&log, expected, entries(2, 9..12, scale * 400))?;
    vote_noted(&log, expected, 3).await?;
    mark(&log, expected, id(2, 9)).await?;
    append_noted(&log, expected, entries(3, 12..13, scale * 3 * SEGMENT_BYTES as usize))?;
    purge_noted(&log, expected, id(2, 10)).await?;
    log.flush().await?;
    truncate_noted(&log, expected, id(2, 11)).await?;
    append_noted(&log, expected, entries(4, 12..20, scale * 150))?;
    log.flush().await?;
    vote_noted(&log, expected, 4).await
}

/// Makes changes in a random order. Most of them begin while earlier ones are still in progress:
/// for example a vote between an append and its truncation, and a purge after both.
async fn random_script(
    disk: &FakeDisk,
    expected: &SharedExpectations,
    seed: u64,
    scale: usize,
) -> io::Result<()> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let log = open_scaled(disk, scale)?;
    let mut term = 1;
    let mut waiting = FuturesUnordered::new();
    for _ in 0..30 {
        let last = log.last_id().map_or(0, |id| id.index + 1);
        let held = expected.lock().states.last().expect("it begins with one").clone();
        let middle = held.entries.get(held.entries.len() / 2).copied();
        match (rng.random_range(0..8), middle) {
            (0, _) => {
                term += 1;
                waiting.push(vote_noted(&log, expected, term).boxed_local());
            }
            (1, Some(middle)) => waiting.push(truncate_noted(&log, expected, middle).boxed_local()),
            (2, Some(middle)) => purge_noted(&log, expected, middle).await?,
            (3, _) => {
                while let Some(done) = waiting.next().await {
                    done?
                }
            }
            _ => {
                let bytes = scale * rng.random_range(1..600);
                append_noted(&log, expected, entries(term, last..last + rng.random_range(1..4), bytes))?;
            }
        }
        // The changes have been made in this order. A change becomes durable when the worker writes it.
        while let Some(Some(done)) = waiting.next().now_or_never() {
            done?;
        }
    }
    while let Some(done) = waiting.next().await {
        done?;
    }
    log.flush().await
}

/// Checks that the log is in its last acknowledged state or in a later one.
fn check_expectations(expected: &SharedExpectations, log: &Log) -> Result<(), String> {
    let expected = expected.lock();
    let allowed = &expected.states[expected.acknowledged..];
    if !expected.marks.contains(&log.committed()) {
        return Err(format!("committed is {:?}, which was never saved", log.committed()));
    }
    let held = LogModel::of(log);
    if allowed.contains(&held) { Ok(()) } else { Err(format!("{held:?} is none of {allowed:?}")) }
}

/// Checks that the log works after the crash and keeps the entries that it acknowledges from then on.
async fn check_rest(log: Log, disk: &FakeDisk, scale: usize) -> Result<(), String> {
    let next = log.last_id().map_or(0, |id| id.index + 1);
    append(&log, entries(9, next..next + 5, scale * 300)).await.map_err(|error| error.to_string())?;
    let before = LogModel::of(&log);
    drop(log);
    let after = LogModel::of(&open_scaled(disk, scale).map_err(|error| error.to_string())?);
    if before == after { Ok(()) } else { Err(format!("after one more restart {before:?} is {after:?}")) }
}

#[derive(Clone, Copy, Debug)]
enum Script {
    Written,
    Random(u64),
}

/// Runs a script up to a power cut and starts the log again. Another power cut interrupts the first
/// start. Returns `None` if the script ended before the first power cut.
fn crash_at(disk: &FakeDisk, operations: u64, seed: u64, which: Script) -> Option<Result<(), String>> {
    bellwether_base::env::random::seed(Some(seed));
    let mut rng = SmallRng::seed_from_u64(seed);
    let scale = scale(seed);
    simulate(async {
        let expected = Expectations { states: vec![LogModel::default()], acknowledged: 0, marks: vec![None] };
        let expected = Arc::new(Mutex::new(expected));
        disk.stop_after(operations);
        let ended = match which {
            Script::Written => script(disk, &expected, scale).await,
            Script::Random(seed) => random_script(disk, &expected, seed, scale).await,
        };
        if !disk.stopped() {
            ended.expect("nothing fails before the cut");
            return None;
        }
        disk.crash(&mut rng);
        disk.stop_after(seed % 5);
        drop(open_scaled(disk, scale));
        disk.crash(&mut rng);
        let log = match open_scaled(disk, scale) {
            Ok(log) => log,
            Err(error) => return Some(Err(error.to_string())),
        };
        if let Err(why) = check_expectations(&expected, &log) {
            return Some(Err(why));
        }
        Some(check_rest(log, disk, scale).await)
    })
}

/// Returns all crash points that violate a guarantee, each with the call that reproduces it.
fn violations(disk: impl Fn() -> FakeDisk) -> Vec<String> {
    let mut broken = Vec::new();
    for operations in 0.. {
        for variant in 0..VARIANTS {
            let seed = operations * VARIANTS + variant;
            match crash_at(&disk(), operations, seed, Script::Written) {
                Some(Ok(())) => {}
                Some(Err(why)) => broken.push(format!("crash_at(_, {operations}, {seed}): {why}")),
                None => {
                    assert!(operations > 60, "the script does little: {operations} operations");
                    return broken;
                }
            }
        }
    }
    broken
}

#[test]
fn nothing_acknowledged_is_lost_wherever_the_power_goes() {
    let broken = violations(FakeDisk::new);
    assert!(broken.is_empty(), "{} violations, such as\n{}", broken.len(), broken[0]);
}

/// The number of random scripts, and the number of power cuts in each.
const RANDOM_SCRIPTS: u64 = 40;
const CUTS: u64 = 25;

#[test]
fn no_order_of_changes_loses_what_was_acknowledged() {
    let mut cuts_injected = 0;
    for seed in 0..RANDOM_SCRIPTS {
        for cut in 0..CUTS {
            // The first cuts are close together, because a script creates its files at the beginning.
            let operations = cut * cut / 4;
            match crash_at(&FakeDisk::new(), operations, seed * CUTS + cut, Script::Random(seed)) {
                Some(Ok(())) => cuts_injected += 1,
                Some(Err(why)) => {
                    panic!("crash_at(_, {operations}, {}, Random({seed})): {why}", seed * CUTS + cut)
                }
                None => {}
            }
        }
    }
    assert!(cuts_injected > RANDOM_SCRIPTS * CUTS / 3, "{cuts_injected} cuts were injected");
}

/// The counter-test: if the disk ignores syncs, the tests above find lost entries.
#[test]
fn without_syncs_acknowledged_entries_are_lost() {
    let broken = violations(|| {
        let disk = FakeDisk::new();
        disk.ignore_syncs(true);
        disk
    });
    assert!(!broken.is_empty());
}

#[test]
fn a_failed_sync_acknowledges_nothing_and_is_final() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        append(&log, entries(1, 0..3, 10)).await.expect("append");
        log.flush().await.expect("flush");
        disk.fail_syncs(true);
        assert!(append(&log, entries(1, 3..6, 10)).await.is_err());
        disk.fail_syncs(false);
        let syncs = disk.stats().syncs;
        assert!(append(&log, entries(1, 6..7, 10)).await.is_err());
        assert!(log.save_vote(vote(5)).await.is_err());
        assert!(log.save_committed(Some(id(1, 0))).is_err());
        assert!(log.truncate_after(Some(id(1, 0))).await.is_err());
        assert!(log.purge(id(1, 0)).await.is_err());
        let error = log.flush().await.expect_err("final").to_string();
        assert!(error.contains("failed to sync"), "{error}");
        assert_eq!(log.failure().map(|failure| failure.to_string()), Some(error));
        assert_eq!(log.durable_id(), Some(id(1, 2)));
        assert_eq!(disk.stats().syncs, syncs, "nothing is tried again");
    });
}

/// The kernel reports a failed sync once, and has then dropped the data. A second sync would
/// succeed without that data.
#[test]
fn data_lost_in_a_failed_sync_is_never_called_durable() {
    for seed in 0..20 {
        simulate(async {
            let disk = FakeDisk::new();
            let log = open(&disk).expect("open");
            append(&log, entries(1, 0..3, 10)).await.expect("append");
            disk.fail_next_sync();
            assert!(append(&log, entries(1, 3..6, 10)).await.is_err());
            assert!(append(&log, entries(1, 3..6, 10)).await.is_err(), "not even anew");
            assert_eq!(log.durable_id(), Some(id(1, 2)));
            drop(log);
            disk.crash(&mut SmallRng::seed_from_u64(seed));
            assert_eq!(everything(&open(&disk).expect("open")), entries(1, 0..3, 10));
        });
    }
}

/// If a process is killed between a write and its sync, the next process can read the bytes, but a
/// power cut can still remove them.
#[test]
fn entries_called_durable_at_a_start_survive_a_power_cut() {
    for seed in 0..20 {
        simulate(async {
            let disk = FakeDisk::new();
            let log = open(&disk).expect("open");
            append(&log, entries(1, 0..3, 10)).await.expect("append");
            disk.fail_syncs(true);
            assert!(append(&log, entries(1, 3..6, 10)).await.is_err());
            disk.fail_syncs(false);
            drop(log);
            let durable = open(&disk).expect("open").durable_id();
            disk.crash(&mut SmallRng::seed_from_u64(seed));
            assert_eq!(open(&disk).expect("open").last_id(), durable);
        });
    }
}

#[test]
fn a_full_disk_fails_the_append_and_loses_nothing_before_it() {
    simulate(async {
        let disk = FakeDisk::new();
        let log = open(&disk).expect("open");
        disk.set_capacity(Some(4 * SEGMENT_BYTES));
        let mut held = 0;
        while append(&log, entries(1, held..held + 1, 200)).await.is_ok() {
            held += 1;
        }
        assert!(held > 20);
        drop(log);
        disk.set_capacity(None);
        let log = open(&disk).expect("open");
        assert_eq!(everything(&log), entries(1, 0..held, 200));
        append(&log, entries(1, held..held + 20, 200)).await.expect("there is room again");
    });
}

/// A segment made ahead of time must leave the space that deletes and votes need.
#[test]
fn the_reserve_is_not_spent_on_a_segment_ahead() {
    for (reserve_bytes, spares) in [(4 * SEGMENT_BYTES, 0), (0, 1)] {
        simulate(async {
            let disk = FakeDisk::new();
            disk.set_capacity(Some(5 * SEGMENT_BYTES));
            let options = LogOptions { reserve_bytes, ..OPTIONS };
            let log = Log::open(Arc::new(disk.clone()), &TASKS, options, Arc::default()).expect("open");
            let names = || disk.list(segment::DIRECTORY).expect("list");
            let made = || names().iter().filter(|name| name.ends_with(".spare")).count();
            // A worker makes the spare later.
            for _ in 0..100 {
                tokio::time::sleep(Duration::from_millis(1)).await;
                if made() > 0 {
                    break;
                }
            }
            assert_eq!(made(), spares, "with {reserve_bytes} bytes in reserve: {:?}", names());
            // These appends need the next segment, which is made on demand if there is no spare.
            append(&log, entries(1, 0..12, 200)).await.expect("append");
            append(&log, entries(1, 12..14, 200)).await.expect("append");
        });
    }
}
