//! For targets that send requests: most of them must be valid, or they would never get past the first check.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// One part of a request in this many is arbitrary.
const ARBITRARY_EVERY: u8 = 16;
/// The most bytes that an arbitrary part takes from the input.
const MAX_PART_BYTES: u8 = 8;

/// Reads an input as a series of choices. Once it is used up, each choice is the first one.
pub struct Choices<'a>(&'a [u8]);

impl<'a> Choices<'a> {
    pub fn new(input: &'a [u8]) -> Self {
        Self(input)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn byte(&mut self) -> u8 {
        self.0.split_off_first().copied().unwrap_or(0)
    }

    pub fn one_in(&mut self, count: u8) -> bool {
        self.byte() % count == count - 1
    }

    pub fn pick<T: Clone>(&mut self, options: &[T]) -> T {
        options[usize::from(self.byte()) % options.len()].clone()
    }

    /// Now and then, some bytes that should replace or corrupt a valid part.
    pub fn arbitrary(&mut self) -> Option<&'a [u8]> {
        if !self.one_in(ARBITRARY_EVERY) {
            return None;
        }
        let count = usize::from(1 + self.byte() % MAX_PART_BYTES).min(self.0.len());
        self.0.split_off(..count)
    }
}

/// The number of requests of each kind, and of those that have succeeded.
#[derive(Default)]
pub struct Successes(RefCell<BTreeMap<String, (u32, u32)>>);

impl Successes {
    pub fn count(&self, kind: &str, has_succeeded: bool) {
        let mut counts = self.0.borrow_mut();
        let (sent, succeeded) = counts.entry(kind.to_owned()).or_default();
        *sent += 1;
        *succeeded += u32::from(has_succeeded);
    }

    /// Fails unless a quarter of all requests have succeeded, and at least one of each of these kinds.
    #[track_caller]
    pub fn require<'a>(self, kinds: impl IntoIterator<Item = &'a str>) {
        // A single finding is being repeated.
        if std::env::var_os("TEST_FUZZ_INPUT").is_some() {
            return;
        }
        let counts = self.0.into_inner();
        let sent: u32 = counts.values().map(|(sent, _)| sent).sum();
        let succeeded: u32 = counts.values().map(|(_, succeeded)| succeeded).sum();
        println!("{succeeded} of {sent} requests have succeeded: {counts:?}");

        assert!(4 * succeeded >= sent, "too few requests succeed");
        let never =
            kinds.into_iter().filter(|kind| counts.get(*kind).is_none_or(|(_, succeeded)| *succeeded == 0));
        assert_eq!(Vec::from_iter(never), [""; 0], "no such request succeeds");
    }
}

#[test]
#[should_panic(expected = "no such request succeeds")]
fn a_kind_of_request_that_is_always_refused_is_noticed() {
    let successes = Successes::default();
    successes.count("get", true);
    successes.count("put", false);
    successes.require(["get", "put"]);
}
