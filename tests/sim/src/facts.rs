//! Checks reads that are not linearizable.
//!
//! The checker in `crates/checker` checks linearizable histories. All other reads guarantee less. This module checks
//! them by the revisions in the replies:
//!
//! - A change is a fact: its revision, key and value are the same in the replies of all nodes.
//! - The revision of a node's store never goes back, even across a restart.
//! - A read that must have seen revision N shows the key at N or later. N is the `min_revision` of the
//!   request, or the revision that this node had shown before the read began.
//! - A read at a revision, and a listing, show exactly the state at that revision.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// The value that a read found, and the revision of the key's last change. `None` if the key does not exist.
pub type Found = Option<(u64, u64)>;

/// Limit of violations of each kind in the output. One is enough to fail.
const MAX_REPORTED: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub key: String,
    /// `None` if the key was deleted.
    pub value: Option<u64>,
}

struct Claim {
    key: String,
    found: Found,
    /// The read must have seen all changes of the key up to this revision.
    at_least: u64,
    /// True if the read must not have seen any later change.
    exact: bool,
    source: String,
}

#[derive(Default)]
struct Observations {
    changes: BTreeMap<u64, Change>,
    /// Keys with a delete whose revision is unknown.
    perhaps_deleted: BTreeSet<String>,
    claims: Vec<Claim>,
    contradictions: Vec<String>,
}

pub struct Facts {
    known: RefCell<Observations>,
    /// The highest revision that each node's store is known to have reached.
    shown: RefCell<Vec<u64>>,
}

impl Facts {
    pub fn new(nodes: usize) -> Self {
        Self { known: RefCell::default(), shown: RefCell::new(vec![0; nodes]) }
    }

    /// The highest revision in any reply.
    pub fn newest(&self) -> u64 {
        self.known.borrow().changes.last_key_value().map_or(0, |(revision, _)| *revision)
    }

    /// All known changes, by revision.
    pub fn changes(&self) -> BTreeMap<u64, Change> {
        self.known.borrow().changes.clone()
    }

    /// The revision that the node's store has reached, according to its replies.
    pub fn shown_by(&self, node: usize) -> u64 {
        self.shown.borrow()[node]
    }

    /// Notes that a reply of the node showed its store at `revision`.
    pub fn note_shown(&self, node: usize, revision: u64) {
        let shown = &mut self.shown.borrow_mut()[node];
        *shown = revision.max(*shown);
    }

    /// Notes that a local read showed the node's store at `revision`. The node had shown `before` when the
    /// read began.
    pub fn note_local_read(&self, node: usize, before: u64, revision: u64, source: &str) {
        if revision < before {
            let why = format!("{source} showed revision {revision}, after the node had shown {before}");
            self.known.borrow_mut().contradictions.push(why);
        }
        self.note_shown(node, revision);
    }

    /// Notes that a reply showed a change of `key` at `revision`.
    pub fn note_change(&self, revision: u64, key: &str, value: Option<u64>) {
        let change = Change { key: key.to_owned(), value };
        let known = &mut *self.known.borrow_mut();
        let first = known.changes.entry(revision).or_insert_with(|| change.clone());
        if *first != change {
            known.contradictions.push(format!("revision {revision} is {first:?} and {change:?}"));
        }
    }

    /// Notes that a delete of `key` may have taken effect at an unknown revision.
    pub fn note_perhaps_deleted(&self, key: &str) {
        self.known.borrow_mut().perhaps_deleted.insert(key.to_owned());
    }

    /// Notes a read that must have seen everything up to `at_least`.
    pub fn saw_at_least(&self, at_least: u64, key: &str, found: Found, source: String) {
        self.claim(Claim { key: key.to_owned(), found, at_least, exact: false, source });
    }

    /// Notes a read of the state at exactly this revision.
    pub fn saw_at(&self, revision: u64, key: &str, found: Found, source: String) {
        self.claim(Claim { key: key.to_owned(), found, at_least: revision, exact: true, source });
    }

    fn claim(&self, claim: Claim) {
        if let Some((value, revision)) = claim.found {
            self.note_change(revision, &claim.key, Some(value));
        }
        self.known.borrow_mut().claims.push(claim);
    }

    /// A description of each violation.
    pub fn verdict(&self) -> Vec<String> {
        let known = self.known.borrow();
        let broken = known.claims.iter().filter_map(|claim| known.broken(claim));
        known.contradictions.iter().take(MAX_REPORTED).cloned().chain(broken.take(MAX_REPORTED)).collect()
    }
}

impl Observations {
    fn broken(&self, claim: &Claim) -> Option<String> {
        let Claim { key, found, at_least, exact, source } = claim;
        let last = self.changes.range(..=at_least).rev().find(|(_, change)| change.key == *key);
        let said = || format!("{key}, {source}, showed {found:?}");
        match (found, last) {
            (Some((_, revision)), _) if *exact && revision > at_least => {
                Some(format!("{} although revision {at_least} was asked for", said()))
            }
            (Some((_, revision)), Some((newer, _))) if newer > revision => Some(format!(
                "{} although the key was changed at {newer}, and {at_least} was reached",
                said()
            )),
            (None, Some((at, Change { value: Some(_), .. })))
                if (*exact || !self.deleted_after(key, *at)) && !self.perhaps_deleted.contains(key) =>
            {
                Some(format!("{} although the key was written at {at}, and {at_least} was reached", said()))
            }
            _ => None,
        }
    }

    fn deleted_after(&self, key: &str, revision: u64) -> bool {
        self.changes.range(revision..).any(|(_, change)| change.key == key && change.value.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts() -> Facts {
        let facts = Facts::new(1);
        facts.note_change(2, "a", Some(10));
        facts.note_change(3, "b", Some(11));
        facts.note_change(4, "a", Some(12));
        facts.note_change(6, "a", None);
        facts
    }

    #[track_caller]
    fn check_claim(claim: impl FnOnce(&Facts), passes: bool) {
        let facts = facts();
        claim(&facts);
        assert_eq!(facts.verdict().is_empty(), passes, "{:?}", facts.verdict());
    }

    fn at_least(revision: u64, found: Found) -> impl FnOnce(&Facts) {
        move |facts| facts.saw_at_least(revision, "a", found, "a test".to_owned())
    }

    fn exactly(revision: u64, found: Found) -> impl FnOnce(&Facts) {
        move |facts| facts.saw_at(revision, "a", found, "a test".to_owned())
    }

    #[test]
    fn a_read_shows_what_was_reached_or_later() {
        check_claim(at_least(3, Some((10, 2))), true);
        check_claim(at_least(3, Some((12, 4))), true);
        check_claim(at_least(4, Some((10, 2))), false);
        check_claim(at_least(4, None), true);
        check_claim(at_least(6, Some((12, 4))), false);
    }

    #[test]
    fn a_node_does_not_go_back_in_time() {
        check_claim(|facts| facts.note_local_read(0, 4, 4, "a test"), true);
        check_claim(|facts| facts.note_local_read(0, 4, 3, "a test"), false);
    }

    #[test]
    fn a_read_at_a_revision_shows_exactly_that() {
        check_claim(exactly(3, Some((10, 2))), true);
        check_claim(exactly(3, Some((12, 4))), false);
        check_claim(exactly(5, Some((10, 2))), false);
        check_claim(exactly(5, None), false);
        check_claim(exactly(6, None), true);
        check_claim(exactly(1, None), true);
    }

    #[test]
    fn a_revision_is_one_change() {
        check_claim(|facts| facts.note_change(3, "b", Some(11)), true);
        check_claim(|facts| facts.note_change(3, "b", Some(12)), false);
        check_claim(|facts| facts.note_change(6, "a", Some(1)), false);
    }

    #[test]
    fn a_delete_that_nobody_answered_explains_an_absence() {
        check_claim(|facts| facts.saw_at_least(3, "b", None, String::new()), false);
        check_claim(
            |facts| {
                facts.note_perhaps_deleted("b");
                facts.saw_at_least(3, "b", None, String::new());
            },
            true,
        );
    }
}
