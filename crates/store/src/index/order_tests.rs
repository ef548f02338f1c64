use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use proptest::prelude::*;

use super::*;
use crate::model::Key;

/// Keys that are close to each other, so that blocks fill up and become empty.
fn key(number: u16) -> Key {
    Key::from(format!("key-{number:05}").into_bytes())
}

fn slotted(key: Key) -> SlottedKey {
    SlottedKey { key, slot: Slot::default() }
}

#[derive(Clone, Debug)]
enum Edit {
    /// Inserts a run of neighbouring keys.
    Insert(u16, u16),
    SetLive(u16, u16, bool),
    Remove(u16, u16),
    /// Deletes all existing keys of a run, a given number at a time.
    End(u16, u16, usize),
}

fn edit() -> impl Strategy<Value = Edit> {
    let run = (0..3_000_u16, 1..400_u16);
    prop_oneof![
        3 => run.clone().prop_map(|(at, run)| Edit::Insert(at, run)),
        2 => (run.clone(), any::<bool>()).prop_map(|((at, run), live)| Edit::SetLive(at, run, live)),
        1 => run.clone().prop_map(|(at, run)| Edit::Remove(at, run)),
        1 => (run, 1..50_usize).prop_map(|((at, run), limit)| Edit::End(at, run, limit)),
    ]
}

fn take(edit: Edit, order: &mut KeyOrder, model: &mut BTreeMap<Key, bool>) {
    match edit {
        Edit::Insert(at, run) => {
            for number in at..at + run {
                let (key, live) = (key(number), number % 3 > 0);
                if let Entry::Vacant(place) = model.entry(key.clone()) {
                    place.insert(live);
                    order.insert(slotted(key), live);
                }
            }
        }
        Edit::SetLive(at, run, live) => {
            for key in (at..at + run).map(key) {
                order.set_live(&key, live);
                model.entry(key).and_modify(|known| *known = live);
            }
        }
        Edit::Remove(at, run) => {
            for key in (at..at + run).map(key) {
                order.remove(&key);
                model.remove(&key);
            }
        }
        Edit::End(at, run, limit) => {
            let (start, end) = (key(at), key(at + run));
            let mut ended = Vec::new();
            loop {
                let some = order.delete_first((Bound::Included(&start), Bound::Excluded(&end)), limit);
                assert!(some.len() <= limit);
                if some.is_empty() {
                    break;
                }
                ended.extend(some.into_iter().map(|ended| ended.key));
            }
            let modelled = model.range_mut(start..end).filter(|(_, live)| **live);
            let modelled = modelled.map(|(key, live)| {
                *live = false;
                key.clone()
            });
            assert_eq!(ended, modelled.collect::<Vec<_>>());
        }
    }
}

fn check(order: &KeyOrder, model: &BTreeMap<Key, bool>, start: u16, end: u16) {
    assert_eq!(order.len(), model.len());
    assert_eq!(order.live(), model.values().filter(|live| **live).count());
    let all: Vec<_> = order.from(Bound::Unbounded).map(|(key, live)| (key.key.clone(), live)).collect();
    assert_eq!(all, model.iter().map(|(key, live)| (key.clone(), *live)).collect::<Vec<_>>());
    let (start, end) = (key(start.min(end)), key(start.max(end)));
    for start in [Bound::Unbounded, Bound::Included(start.as_slice()), Bound::Excluded(start.as_slice())] {
        let from = order.live_from(start).map(|key| key.key.clone()).collect::<Vec<_>>();
        let modelled = model.range::<[u8], _>((start, Bound::Unbounded)).filter(|(_, live)| **live);
        assert_eq!(from, modelled.map(|(key, _)| key.clone()).collect::<Vec<_>>());
        for end in [Bound::Unbounded, Bound::Excluded(end.as_slice()), Bound::Included(end.as_slice())] {
            if matches!((start, end), (Bound::Excluded(start), Bound::Excluded(end)) if start == end) {
                continue;
            }
            let live = model.range::<[u8], _>((start, end)).filter(|(_, live)| **live).count();
            assert_eq!(order.live_between((start, end)), live, "{start:?} {end:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn it_orders_and_counts_as_a_map_does(
        edits in proptest::collection::vec(edit(), 1..40),
        start in 0..3_000_u16,
        end in 0..3_000_u16,
    ) {
        let (mut order, mut model) = (KeyOrder::default(), BTreeMap::new());
        for edit in edits {
            take(edit, &mut order, &mut model);
        }
        check(&order, &model, start, end);
        let sorted = KeyOrder::from_sorted(model.iter().map(|(key, live)| (slotted(key.clone()), *live)));
        check(&sorted, &model, start, end);
    }
}

#[test]
fn keys_in_order_fill_their_blocks_and_chunks_split() {
    let (mut order, mut model) = (KeyOrder::default(), BTreeMap::new());
    take(Edit::Insert(0, 40_000), &mut order, &mut model);
    check(&order, &model, 10_000, 30_000);
    assert!(order.chunks.len() > 2);
    let blocks = order.chunks.iter().flat_map(|chunk| &chunk.blocks);
    let not_full = blocks.filter(|block| block.keys.len() < BLOCK_KEYS).count();
    assert!(not_full <= 1, "{not_full} blocks have room left");
}

fn assert_compact(order: &KeyOrder) {
    let (bytes, keys) = (order.allocated_bytes(), order.len());
    assert!(bytes <= 20_000 + keys * 3 * size_of::<SlottedKey>(), "{bytes} bytes for {keys} keys");
}

#[test]
fn a_few_survivors_share_their_blocks_and_chunks() {
    let name = |number: u32| Key::from(format!("job-{number:06}").into_bytes());
    for (one_in, is_ascending) in [(100, true), (100, false), (5_000, true), (5_000, false)] {
        let mut order = KeyOrder::default();
        (0..100_000).for_each(|number| order.insert(slotted(name(number)), true));

        let numbers = (0..100_000).map(|number| if is_ascending { number } else { 99_999 - number });
        numbers.filter(|number| number % one_in > 0).for_each(|number| order.remove(&name(number)));
        assert_compact(&order);
        let survivors = (0..100_000).step_by(one_in as usize).map(name);
        assert!(order.live_from(Bound::Unbounded).map(|key| key.key.clone()).eq(survivors));
        assert_eq!(order.live(), order.len());
    }
}

#[test]
fn descending_keys_behind_a_full_block_share_their_blocks() {
    let (mut order, mut model) = (KeyOrder::default(), BTreeMap::new());
    take(Edit::Insert(0, BLOCK_KEYS as u16), &mut order, &mut model);
    (1_000..21_000).rev().for_each(|number| take(Edit::Insert(number, 1), &mut order, &mut model));
    check(&order, &model, 100, 15_000);
    assert_compact(&order);
}

#[test]
fn inverted_bounds_hold_no_key() {
    let (mut order, mut model) = (KeyOrder::default(), BTreeMap::new());
    take(Edit::Insert(0, 1_000), &mut order, &mut model);
    let (low, high) = (key(10), key(900));
    assert_eq!(order.live_between((Bound::Included(&high), Bound::Excluded(&low))), 0);
}
