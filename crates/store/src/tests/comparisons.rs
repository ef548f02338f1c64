//! Tests of the branch that a transaction chooses.

use pb::Comparison::{self, Equal, Greater, Less, NotEqual};

use super::transactions::read_both_ways;
use super::*;

fn compare(key: &'static str, range_end: &'static str, comparison: Comparison, with: With) -> Compare {
    Compare { key: key.into(), range_end: range_end.into(), comparison: comparison.into(), with: Some(with) }
}

async fn succeeds(fixture: &mut Fixture, compares: impl Into<Vec<Compare>>) -> bool {
    match read_both_ways(fixture, Txn { compares: compares.into(), ..Txn::default() }).await {
        Reply::Txn { succeeded, .. } => succeeded,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn each_property_of_a_key_can_be_compared_and_is_zero_for_a_missing_one() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![grant(9, 100), put("b", "1"), put("a", "1"), put("b", "2"), put_with("a", 9)]);
    let properties = [With::Version, With::CreateRevision, With::ModRevision, With::Lease];

    for (key, numbers) in [("a", [2, 3, 5, 9]), ("missing", [0; 4])] {
        for (with, number) in properties.into_iter().zip(numbers) {
            for (comparison, offset) in [(Equal, 0), (Greater, -1), (Less, 1), (NotEqual, 1)] {
                for (offset, expected) in [(offset, true), (i64::from(offset == 0), false)] {
                    let compare = compare(key, "", comparison, with(number + offset));
                    assert_eq!(succeeds(&mut fixture, [compare.clone()]).await, expected, "{compare:?}");
                }
            }
        }
    }
}

#[tokio::test]
async fn no_comparison_of_a_value_holds_for_a_missing_key() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "1")]);
    for (comparison, value) in [(Equal, "1"), (Greater, ""), (Less, "2"), (NotEqual, "")] {
        let with = |key| [compare(key, "", comparison, With::Value(value.into()))];
        assert!(succeeds(&mut fixture, with("a")).await, "{comparison:?}");
        assert!(!succeeds(&mut fixture, with("b")).await, "{comparison:?}");
    }
}

#[tokio::test]
async fn a_comparison_must_hold_for_every_key_of_its_range() {
    let mut fixture = Fixture::new();
    let all_equal = || [compare("k", "l", Equal, With::Value("1".into()))];
    // These counts end at and between the steps in which a range is read.
    for count in 1..=20 {
        let key = |number: u32| format!("k{number:02}");
        for different in [0, count / 2, count - 1] {
            fixture.apply((0..count).map(|number| put(key(number), "1")).collect());
            assert!(succeeds(&mut fixture, all_equal()).await, "{count} keys");
            fixture.apply_one(put(key(different), "2"));
            assert!(!succeeds(&mut fixture, all_equal()).await, "key {different} of {count}");
        }
    }
}

#[tokio::test]
async fn all_comparisons_must_hold_also_in_a_nested_transaction() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "1")]);
    let [yes, no] = [1, 2].map(|version| compare("a", "", Equal, With::Version(version)));
    assert!(succeeds(&mut fixture, [yes.clone(), yes.clone()]).await);
    assert!(!succeeds(&mut fixture, [yes.clone(), no.clone()]).await);
    assert!(!succeeds(&mut fixture, [no.clone(), yes.clone()]).await);

    let nested = operation(Op::Txn(Txn { compares: vec![yes], ..Txn::default() }).into());
    let outer = Txn { compares: vec![no], success: Vec::new(), failure: vec![nested] };
    let reply = |succeeded, replies| Reply::Txn { revision: 2, succeeded, replies };
    assert_eq!(read_both_ways(&mut fixture, outer).await, reply(false, vec![reply(true, Vec::new())]));
}
