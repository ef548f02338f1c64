//! Network fault injection, for the lab and for tests. It delays, loses, duplicates or reorders messages to and from
//! single members, or cuts the link. Without the lab, messages do not pass through this module.
//!
//! The faults are above TCP, so a lost message never gets a response. Only entries are delayed, as on a link that is
//! slow but alive. Heartbeats, votes and responses pass at once. So if every node has the same delay, a write takes
//! longer by one delay, not by two.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::Either;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Notify;
use tokio::time::Instant;

use bellwether_base::env::random::rng;
use bellwether_base::types::MemberName;

use super::pool::Lane;

/// Limit of delayed messages, which bounds their memory. It is far above the number of messages that a node
/// sends in some seconds.
const MAX_DELAYED: usize = 4096;
/// The time for which others can overtake a message that is out of order.
const REORDER_BY: Duration = Duration::from_millis(30);

/// The error of an interrupted transfer.
pub const LINK_IS_CUT: &str = "the link is cut";

/// The faults of one direction of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rules {
    /// The additional delay of entries.
    pub delay: Duration,
    /// True if no message passes.
    pub cut: bool,
    /// The chances of a message, from 0 to 1, to be lost, duplicated or overtaken.
    pub loss: f64,
    pub duplicate: f64,
    pub reorder: f64,
}

impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::default() {
            return f.write_str("whole");
        }
        let chance = |name: &str, chance: f64| (chance > 0.0).then(|| format!("{name} {chance}"));
        let parts = [
            self.cut.then(|| "cut".to_owned()),
            (!self.delay.is_zero()).then(|| format!("delayed by {:?}", self.delay)),
            chance("loss", self.loss),
            chance("duplicate", self.duplicate),
            chance("reorder", self.reorder),
        ];
        f.write_str(&parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

/// The number of messages with each outcome. A test can check that its faults have really happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub passed: u64,
    pub delayed: u64,
    pub cut: u64,
    pub lost: u64,
    pub duplicated: u64,
    pub reordered: u64,
}

struct DirectionState {
    rules: Rules,
    counts: Counts,
    random: SmallRng,
}

/// One direction of a link.
pub struct Direction {
    state: Mutex<DirectionState>,
    changed: Notify,
}

impl Direction {
    fn new(rules: Rules) -> Self {
        let random = SmallRng::seed_from_u64(rng().random());
        let state = DirectionState { rules, counts: Counts::default(), random };
        Self { state: Mutex::new(state), changed: Notify::new() }
    }

    pub fn rules(&self) -> Rules {
        self.state.lock().rules
    }

    pub fn counts(&self) -> Counts {
        self.state.lock().counts
    }

    /// With the same seed, the same messages get the same faults.
    pub fn set(&self, rules: Rules, seed: Option<u64>) {
        let mut state = self.state.lock();
        state.rules = rules;
        if let Some(seed) = seed {
            state.random = SmallRng::seed_from_u64(seed);
        }
        drop(state);
        self.changed.notify_waiters();
    }

    /// Returns when the link is cut, and counts the interrupted transfer.
    async fn until_cut(&self) {
        loop {
            let changed = self.changed.notified();
            if self.interrupts() {
                return;
            }
            changed.await;
        }
    }

    fn interrupts(&self) -> bool {
        let mut state = self.state.lock();
        let cut = state.rules.cut;
        state.counts.cut += u64::from(cut);
        cut
    }

    /// The time that the next message takes. `None` means that it is lost.
    fn next_delay(&self, lane: Lane) -> Option<Duration> {
        let mut state = self.state.lock();
        let rules = state.rules;
        if rules.cut {
            state.counts.cut += 1;
            return None;
        }
        if state.happens(rules.loss) {
            state.counts.lost += 1;
            return None;
        }
        let mut takes = Duration::ZERO;
        if lane == Lane::Bulk && !rules.delay.is_zero() {
            state.counts.delayed += 1;
            takes += rules.delay;
        }
        if state.happens(rules.reorder) {
            state.counts.reordered += 1;
            takes += REORDER_BY;
        }
        state.counts.passed += 1;
        Some(takes)
    }

    /// Whether the next message is duplicated.
    pub(crate) fn duplicates(&self) -> bool {
        let mut state = self.state.lock();
        let chance = state.rules.duplicate;
        let duplicates = state.happens(chance);
        state.counts.duplicated += u64::from(duplicates);
        duplicates
    }

    /// Returns when a single message has arrived, or `None` at once if it is lost.
    pub async fn deliver(&self, lane: Lane) -> Option<()> {
        let takes = self.next_delay(lane)?;
        if !takes.is_zero() {
            tokio::time::sleep(takes).await;
        }
        Some(())
    }

    /// Returns when a single message has arrived. Never returns if the message is lost.
    pub async fn carry(&self, lane: Lane) {
        if self.deliver(lane).await.is_none() {
            std::future::pending().await
        }
    }
}

impl DirectionState {
    fn happens(&mut self, chance: f64) -> bool {
        chance > 0.0 && self.random.random_bool(chance.min(1.0))
    }
}

/// Both directions between this node and another.
pub struct Link {
    pub send: Direction,
    pub receive: Direction,
}

impl Link {
    /// The delay of entries to the other node, and therefore of their responses.
    pub fn delay(&self) -> Duration {
        self.send.rules().delay
    }

    /// Runs a long transfer. Returns `None` if either direction is cut, as TCP does without a response to its pings.
    /// Lost messages have no effect here, because TCP sends them again.
    pub async fn carry_transfer<T>(&self, transfer: impl Future<Output = T>) -> Option<T> {
        tokio::select! { biased;
            () = self.send.until_cut() => None,
            () = self.receive.until_cut() => None,
            done = transfer => Some(done),
        }
    }
}

/// The links of a node. `None` without the lab.
#[derive(Clone, Default)]
pub struct Faults(Option<Arc<Links>>);

struct Links {
    by_peer: Mutex<BTreeMap<MemberName, Arc<Link>>>,
    /// The faults of messages on each new link.
    initial: Rules,
}

impl Faults {
    /// Allows faults, and replicates with this delay from the start.
    pub fn possible(delay: Duration) -> Self {
        let initial = Rules { delay, ..Rules::default() };
        Self(Some(Arc::new(Links { by_peer: Mutex::default(), initial })))
    }

    /// The link to `peer`, if faults are allowed.
    pub fn link(&self, peer: &MemberName) -> Option<Arc<Link>> {
        let Links { by_peer, initial } = self.0.as_deref()?;
        let new =
            || Arc::new(Link { send: Direction::new(*initial), receive: Direction::new(Rules::default()) });
        Some(by_peer.lock().entry(peer.clone()).or_insert_with(new).clone())
    }

    /// Ends all faults, also those of members that have left, because they may return.
    pub fn heal(&self) {
        let Some(links) = &self.0 else { return };
        for link in links.by_peer.lock().values() {
            link.send.set(Rules::default(), None);
            link.receive.set(Rules::default(), None);
        }
    }
}

/// Applies the faults of one direction of a link to a stream of messages. `lane` is [`Lane::Bulk`] for entries, and
/// [`Lane::Control`] for their responses. A delayed message does not delay the messages after it.
pub fn through<T, S>(
    link: Option<Arc<Link>>,
    direction: fn(&Link) -> &Direction,
    lane: Lane,
    messages: S,
) -> impl Stream<Item = T>
where
    T: Clone,
    S: Stream<Item = T> + Unpin,
{
    match link {
        None => Either::Left(messages),
        Some(link) => Either::Right(delayed(link, direction, lane, messages)),
    }
}

fn delayed<T, S>(
    link: Arc<Link>,
    direction: fn(&Link) -> &Direction,
    lane: Lane,
    messages: S,
) -> impl Stream<Item = T>
where
    T: Clone,
    S: Stream<Item = T> + Unpin,
{
    let mut messages = messages.fuse();
    async_stream::stream! {
        let mut delayed = VecDeque::<(Instant, T)>::new();
        while !(delayed.is_empty() && messages.is_done()) {
            let due = delayed.front().map(|(due, _)| *due);
            let room = delayed.len() < MAX_DELAYED && !messages.is_done();
            let next = tokio::select! { biased;
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => None,
                next = messages.next(), if room => Some(next),
            };
            match next {
                None => if let Some((_, message)) = delayed.pop_front() { yield message },
                Some(None) => {}
                Some(Some(message)) => if let Some(takes) = direction(&link).next_delay(lane) {
                    let due = Instant::now() + takes;
                    let place = delayed.partition_point(|(other, _)| *other <= due);
                    if direction(&link).duplicates() {
                        delayed.insert(place, (due, message.clone()));
                    }
                    delayed.insert(place, (due, message));
                },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn direction(rules: Rules) -> Direction {
        let direction = Direction::new(rules);
        direction.set(rules, Some(7));
        direction
    }

    async fn arriving(rules: Rules, count: u32) -> (Vec<u32>, Counts) {
        arriving_on(Lane::Bulk, rules, count).await
    }

    async fn arriving_on(lane: Lane, rules: Rules, count: u32) -> (Vec<u32>, Counts) {
        let peer = MemberName::parse("b").expect("a name");
        let link = Faults::possible(Duration::ZERO).link(&peer).expect("a link");
        link.send.set(rules, Some(7));
        let stream = through(Some(link.clone()), |link| &link.send, lane, futures::stream::iter(0..count));
        let arrived = stream.collect().await;
        (arrived, link.send.counts())
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_messages_all_arrive_after_one_delay() {
        let began = Instant::now();
        let (arrived, counts) =
            arriving(Rules { delay: Duration::from_secs(1), ..Rules::default() }, 100).await;
        assert_eq!(arrived, (0..100).collect::<Vec<_>>());
        assert_eq!(began.elapsed(), Duration::from_secs(1));
        assert_eq!((counts.delayed, counts.passed), (100, 100));
    }

    #[tokio::test(start_paused = true)]
    async fn answers_are_not_delayed() {
        let began = Instant::now();
        let slow = Rules { delay: Duration::from_secs(1), ..Rules::default() };
        let (arrived, counts) = arriving_on(Lane::Control, slow, 100).await;
        assert_eq!((arrived.len(), counts.delayed, began.elapsed()), (100, 0, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn faults_have_their_chances_and_repeat_with_the_same_seed() {
        let faulty = Rules { loss: 0.2, duplicate: 0.2, reorder: 0.2, ..Rules::default() };
        let (arrived, counts) = arriving(faulty, 1000).await;
        for count in [counts.lost, counts.duplicated, counts.reordered] {
            assert!((100..300).contains(&count), "{counts:?}");
        }
        assert_eq!(arrived.len() as u64, 1000 - counts.lost + counts.duplicated);
        assert!(!arrived.is_sorted(), "some are overtaken");
        assert_eq!(arriving(faulty, 1000).await, (arrived, counts));
    }

    #[tokio::test(start_paused = true)]
    async fn a_cut_link_lets_no_message_pass_and_a_healthy_one_all() {
        assert_eq!(arriving(Rules { cut: true, ..Rules::default() }, 9).await.0, Vec::<u32>::new());
        assert_eq!(arriving(Rules::default(), 9).await.0, (0..9).collect::<Vec<_>>());
        let cut = direction(Rules { cut: true, ..Rules::default() });
        let waited = tokio::time::timeout(Duration::from_secs(60), cut.carry(Lane::Control)).await;
        assert!(waited.is_err() && cut.counts().cut == 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_cut_in_either_direction_interrupts_a_transfer() {
        let peer = MemberName::parse("b").expect("a name");
        let link = Faults::possible(Duration::ZERO).link(&peer).expect("a link");
        let cut = Rules { cut: true, ..Rules::default() };
        assert_eq!(link.carry_transfer(async { 1 }).await, Some(1));
        for direction in [&link.send, &link.receive] {
            direction.set(Rules { loss: 1.0, ..Rules::default() }, None);
            assert_eq!(link.carry_transfer(async { 2 }).await, Some(2));
            let cutting = async { direction.set(cut, None) };
            let (broken, ()) = tokio::join!(link.carry_transfer(std::future::pending::<()>()), cutting);
            assert_eq!(broken, None);
            assert_eq!(link.carry_transfer(async { 3 }).await, None);
            assert_eq!(direction.counts().cut, 2);
            direction.set(Rules::default(), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_are_not_delayed() {
        let slow = direction(Rules { delay: Duration::from_secs(5), ..Rules::default() });
        let began = Instant::now();
        slow.carry(Lane::Control).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        slow.carry(Lane::Bulk).await;
        assert_eq!(began.elapsed(), Duration::from_secs(5));
    }
}
