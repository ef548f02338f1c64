//! Searches for an order of one key's operations that explains every reply.
//!
//! A configuration is the set of operations that are already placed, and the state that they lead to. The
//! next operation can be any one that began before the first unplaced operation ended. The search never
//! enters the same configuration twice (Lowe 2017), so its time is linear for usual histories. A limit of
//! steps bounds unusual ones.
//!
//! Two rules keep the search small. A read or a refused write that fits the current state is placed
//! immediately, as the only choice: it changes nothing, so placing it later cannot explain more. An unknown
//! write is tried after the answered ones, and stays unplaced unless it makes a difference.

use std::collections::{BTreeMap, HashSet};

use crate::history::{Action, Op, Outcome, Revision, Time, ValueId};
use crate::model::{KeyState, ModelOp};
use crate::report::Verdict;

/// Limit of steps in the search of one key. It also bounds the memory, because a configuration takes about
/// 100 bytes. A correct history of 300 operations by ten clients takes a few thousand steps.
pub const DEFAULT_STEPS: u64 = 2_000_000;

/// A failing history is shortened by one operation at a time, with a new search for each. Longer histories
/// are shown whole.
const MAX_MINIMIZED_OPS: usize = 400;
/// Limit of steps in each of these searches. If the search does not decide, the operation is shown.
const MINIMIZE_STEPS: u64 = 5_000;

/// Searches the history of every key. If several keys fail, the result shows the one with the fewest
/// operations.
pub fn check_linearizable(history: &[Op], steps: u64) -> Verdict {
    let mut keys: BTreeMap<&str, Vec<&Op>> = BTreeMap::new();
    for op in history {
        keys.entry(&op.key).or_default().push(op);
    }
    let mut worst: Option<(usize, &str, Vec<&Op>)> = None;
    let mut undecided = None;
    for (key, mut ops) in keys {
        ops.sort_by_key(|op| op.invoked_at);
        match decide(&ops, steps) {
            SearchResult::Order => {}
            SearchResult::OutOfSteps => undecided = undecided.or(Some(key)),
            SearchResult::Nothing if worst.as_ref().is_none_or(|(len, ..)| ops.len() < *len) => {
                worst = Some((ops.len(), key, ops));
            }
            SearchResult::Nothing => {}
        }
    }
    match (worst, undecided) {
        (Some((_, key, ops)), _) => explain(key, &ops, steps),
        (None, Some(key)) => Verdict::Unknown { key: key.to_owned(), steps },
        (None, None) => Verdict::Ok,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SearchResult {
    Order,
    Nothing,
    OutOfSteps,
}

/// One operation in the form that the search needs.
struct Candidate {
    begins: Time,
    ends: Time,
    /// False for an unknown write, which may stay unplaced. All other operations were answered.
    required: bool,
    model_op: ModelOp,
}

fn decide(ops: &[&Op], steps: u64) -> SearchResult {
    let candidates = prepare(ops);
    Search::new(&candidates, steps).run()
}

/// Removes operations that cannot matter, and adds the revisions that reads contain to the writes.
fn prepare(ops: &[&Op]) -> Vec<Candidate> {
    let revisions = revisions_of_values(ops);
    let only_puts_and_gets =
        ops.iter().all(|op| matches!(op.action, Action::Get | Action::Put { when: None, .. }));
    let read: HashSet<ValueId> = ops.iter().filter_map(|op| seen_value(op)).collect();
    let matters = |op: &&&Op| match (op.action, op.effective_outcome()) {
        (_, Outcome::NotApplied) | (Action::Get, Outcome::Unknown) => false,
        // The value was never read and no reply depends on it, so the write makes no difference.
        (Action::Put { value, .. }, Outcome::Unknown) => !only_puts_and_gets || read.contains(&value),
        _ => true,
    };
    // No reply tells the values that were never read apart, so the first of them stands for all.
    let mut unread = None;
    let mut canonical = |action| match action {
        Action::Put { value, when } if !read.contains(&value) => {
            Action::Put { value: *unread.get_or_insert(value), when }
        }
        _ => action,
    };
    ops.iter()
        .filter(matters)
        .map(|op| Candidate {
            begins: op.invoked_at,
            ends: op.ends(),
            required: op.effective_outcome() != Outcome::Unknown,
            model_op: ModelOp {
                action: canonical(op.action),
                outcome: op.effective_outcome(),
                revision: op.written_at().or_else(|| match op.action {
                    Action::Put { value, .. } => revisions.get(&value).copied(),
                    _ => None,
                }),
            },
        })
        .collect()
}

/// The revision at which each value was read, for values that only one put writes.
fn revisions_of_values(ops: &[&Op]) -> BTreeMap<ValueId, Revision> {
    let mut writers: BTreeMap<ValueId, usize> = BTreeMap::new();
    for op in ops {
        if let Action::Put { value, .. } = op.action {
            *writers.entry(value).or_default() += 1;
        }
    }
    let known = ops.iter().filter_map(|op| match op.effective_outcome() {
        Outcome::Read(Some(seen)) => Some((seen.value, seen.revision?)),
        _ => None,
    });
    known.filter(|(value, _)| writers.get(value) == Some(&1)).collect()
}

fn seen_value(op: &Op) -> Option<ValueId> {
    match op.effective_outcome() {
        Outcome::Read(seen) => seen.map(|seen| seen.value),
        _ => None,
    }
}

/// The operations placed so far, one bit each.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Placed(Box<[u64]>);

impl Placed {
    fn has(&self, i: usize) -> bool {
        self.0[i / 64] & (1 << (i % 64)) != 0
    }

    fn flip(&mut self, i: usize) {
        self.0[i / 64] ^= 1 << (i % 64);
    }

    fn first_missing(&self) -> usize {
        let full = self.0.iter().take_while(|word| **word == u64::MAX).count();
        full * 64 + self.0.get(full).map_or(0, |word| word.trailing_ones() as usize)
    }
}

struct Frame {
    state: KeyState,
    choices: Vec<usize>,
    tried: usize,
}

struct Search<'a> {
    ops: &'a [Candidate],
    placed: Placed,
    /// The number of answered operations that are not placed yet. With 0, the search has found an order.
    required_left: usize,
    seen: HashSet<(Placed, KeyState)>,
    steps_left: u64,
}

impl<'a> Search<'a> {
    fn new(ops: &'a [Candidate], steps: u64) -> Self {
        Self {
            ops,
            placed: Placed(vec![0; ops.len().div_ceil(64).max(1)].into()),
            required_left: ops.iter().filter(|op| op.required).count(),
            seen: HashSet::new(),
            steps_left: steps,
        }
    }

    fn run(mut self) -> SearchResult {
        let mut frames = vec![self.frame(KeyState::default())];
        let mut path = Vec::new();
        while self.required_left > 0 {
            let Some(frame) = frames.last_mut() else { return SearchResult::Nothing };
            let Some(&choice) = frame.choices.get(frame.tried) else {
                frames.pop();
                if let Some(last) = path.pop() {
                    self.backtrack(last);
                }
                continue;
            };
            frame.tried += 1;
            if self.steps_left == 0 {
                return SearchResult::OutOfSteps;
            }
            self.steps_left -= 1;
            let Some(next) = frame.state.after(&self.ops[choice].model_op) else { continue };
            if !self.is_detour(&frames, &path, choice, next) && self.place(choice, next) {
                path.push(choice);
                frames.push(self.frame(next));
            }
        }
        SearchResult::Order
    }

    /// Whether `choice` also leads to `next` without some of the unknown writes at the end of the path. The search
    /// tries that shorter path too, on which those writes are still available. Otherwise each dead end would make
    /// it try every subset of the unknown writes.
    fn is_detour(&self, frames: &[Frame], path: &[usize], choice: usize, next: KeyState) -> bool {
        // Each frame has the state before the operation at the same position of the path.
        debug_assert_eq!(frames.len(), path.len() + 1);
        let mut unknown = path.iter().zip(frames).rev().take_while(|(i, _)| !self.ops[**i].required);
        unknown.any(|(_, before)| before.state.after(&self.ops[choice].model_op) == Some(next))
    }

    /// Returns false if the search has already been in this configuration.
    fn place(&mut self, i: usize, next: KeyState) -> bool {
        self.placed.flip(i);
        if !self.seen.insert((self.placed.clone(), next)) {
            self.placed.flip(i);
            return false;
        }
        self.required_left -= usize::from(self.ops[i].required);
        true
    }

    fn backtrack(&mut self, i: usize) {
        self.placed.flip(i);
        self.required_left += usize::from(self.ops[i].required);
    }

    fn frame(&self, state: KeyState) -> Frame {
        let mut choices: Vec<usize> = Vec::new();
        let mut first_end = Time::MAX;
        for i in (self.placed.first_missing()..self.ops.len()).filter(|i| !self.placed.has(*i)) {
            let op = &self.ops[i];
            // Operations are sorted by their beginnings, so the rest begins even later.
            if op.begins > first_end {
                break;
            }
            first_end = first_end.min(op.ends);
            // Equal unknown writes are interchangeable once they have begun, because they never end.
            if op.required || choices.iter().all(|other| self.ops[*other].model_op != op.model_op) {
                choices.push(i);
            }
        }
        let fits = |i: &usize| {
            let op = &self.ops[*i];
            let writes = matches!(op.model_op.outcome, Outcome::Done { .. } | Outcome::Unknown);
            !writes && state.after(&op.model_op) == Some(state)
        };
        if let Some(read) = choices.iter().copied().find(fits) {
            choices = vec![read];
        }
        self.prune_by_revision(&mut choices);
        choices.sort_by_key(|i| (!self.ops[*i].required, self.ops[*i].ends));
        Frame { state, choices, tried: 0 }
    }
}

impl Search<'_> {
    /// Among the answered writes with a known revision, only the one with the lowest revision can be next.
    fn prune_by_revision(&self, choices: &mut Vec<usize>) {
        let known = |i: &usize| self.ops[*i].model_op.revision.filter(|_| self.ops[*i].required);
        let Some(lowest) = choices.iter().filter_map(known).min() else { return };
        choices.retain(|i| self.ops[*i].model_op.revision.is_none_or(|at| at <= lowest));
    }
}

/// Shows the shortest prefix that fails. Its last response is the one that no order explains.
fn explain(key: &str, ops: &[&Op], steps: u64) -> Verdict {
    let mut ends: Vec<Time> = ops.iter().filter_map(|op| op.completed_at).collect();
    ends.sort_unstable();
    // Every prefix of a linearizable history is linearizable. So all failing prefixes follow the correct
    // ones, and a binary search finds the first.
    let first_bad = ends.partition_point(|at| may_be_linearizable(&cut(ops, *at), steps));
    let Some(&at) = ends.get(first_bad) else {
        return Verdict::illegal(key, "no order explains these replies".into(), ops.to_vec());
    };
    let mut prefix = cut(ops, at);
    minimize(&mut prefix, at, steps.min(MINIMIZE_STEPS));
    let why = match prefix.iter().find(|op| op.completed_at == Some(at)) {
        Some(last) => format!("no order explains the reply of client {}'s {}", last.client, describe(last)),
        None => "no order explains these replies".to_owned(),
    };
    Verdict::illegal(key, why, prefix.iter().collect())
}

fn may_be_linearizable(ops: &[Op], steps: u64) -> bool {
    decide(&ops.iter().collect::<Vec<_>>(), steps) != SearchResult::Nothing
}

/// The history as it was at that moment: later calls had not begun, and unanswered calls were still unknown.
fn cut(ops: &[&Op], at: Time) -> Vec<Op> {
    let began = ops.iter().filter(|op| op.invoked_at <= at);
    began
        .map(|op| {
            let mut op = (*op).clone();
            op.completed_at = op.completed_at.filter(|end| *end <= at);
            op
        })
        .collect()
}

/// Removes operations that the contradiction does not need. Removing a read is always correct, because an
/// order of all operations is also an order of the rest. Removing a write is correct only if no reply depends
/// on it. So only puts that were never read are removed, and only if the history consists of plain puts and
/// gets.
fn minimize(ops: &mut Vec<Op>, culprit_ends: Time, steps: u64) {
    if ops.len() > MAX_MINIMIZED_OPS {
        return;
    }
    let plain = ops.iter().all(|op| matches!(op.action, Action::Get | Action::Put { when: None, .. }));
    let mut i = 0;
    while i < ops.len() {
        let op = &ops[i];
        let unread = |value| ops.iter().all(|op| seen_value(op) != Some(value));
        let is_removable = match op.action {
            Action::Get => true,
            Action::Put { value, .. } => plain && unread(value),
            Action::Delete { .. } => false,
        };
        if !is_removable || op.completed_at == Some(culprit_ends) {
            i += 1;
            continue;
        }
        let left_out = ops.remove(i);
        if may_be_linearizable(ops, steps) {
            ops.insert(i, left_out);
            i += 1;
        }
    }
}

fn describe(op: &Op) -> String {
    match (op.action, op.effective_outcome()) {
        (Action::Get, Outcome::Read(Some(seen))) => format!("get, which returned {}", seen.value),
        (Action::Get, _) => "get, which found no such key".to_owned(),
        (Action::Put { value, .. }, _) => format!("put {value}"),
        (Action::Delete { .. }, _) => "delete".to_owned(),
    }
}
