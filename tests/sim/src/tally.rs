//! Counts the events of a history by kind. A test then notices kinds that never happen.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

pub type Counts = BTreeMap<&'static str, u64>;

/// All clones share their counts.
#[derive(Clone, Default)]
pub struct Tally(Rc<RefCell<Counts>>);

impl Tally {
    pub fn add(&self, kind: &'static str) {
        *self.0.borrow_mut().entry(kind).or_default() += 1;
    }

    pub fn counts(&self) -> Counts {
        self.0.borrow().clone()
    }
}
