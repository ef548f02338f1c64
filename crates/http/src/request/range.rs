//! The keys that a request is about: `key`, `prefix`, or `start` and `end`.

use bytes::Bytes;

use super::params::{END, KEY, PREFIX, START};
use super::query::Query;
use crate::reply::error::ApiError;
use bellwether_node::session::ops::KeyRange;

/// The range of a request. Without any of these parameters, it is all keys.
pub(crate) fn of(query: &Query<'_>) -> Result<KeyRange, ApiError> {
    let bytes = |param| query.text(param).map(|text| Bytes::copy_from_slice(text.as_bytes()));
    let (start, end) = (bytes(START), bytes(END));
    if let Some(key) = bytes(KEY) {
        return match (query.text(PREFIX), start, end) {
            (None, None, None) if !key.is_empty() => Ok(KeyRange::One(key)),
            (None, None, None) => Err(ApiError::invalid("the key is empty")),
            _ => Err(ApiError::invalid("key excludes prefix, start and end")),
        };
    }
    let start = start.unwrap_or_default();
    let Some(prefix) = bytes(PREFIX) else {
        return Ok(end.map_or(KeyRange::From(start.clone()), |end| KeyRange::Between(start, end)));
    };
    if end.is_some() {
        return Err(ApiError::invalid("prefix and end exclude each other"));
    }
    // With a prefix, `start` is the place in it where the next page begins.
    Ok(from(start.max(prefix.clone()), &prefix))
}

pub(crate) fn of_prefix(prefix: Bytes) -> KeyRange {
    from(prefix.clone(), &prefix)
}

/// The keys with this prefix, from `start` on.
fn from(start: Bytes, prefix: &[u8]) -> KeyRange {
    match KeyRange::end_of_prefix(prefix) {
        Some(end) => KeyRange::Between(start, end),
        None => KeyRange::From(start),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::routes::Route;

    fn range(query: &str) -> Result<KeyRange, ApiError> {
        of(&Query::parse(Some(query), Route::Changes.query())?)
    }

    proptest! {
        #[test]
        fn a_prefix_range_holds_exactly_its_keys(
            prefix in proptest::collection::vec(prop_oneof![Just(255_u8), any::<u8>()], 0..4),
            key in proptest::collection::vec(prop_oneof![Just(255_u8), any::<u8>()], 0..6),
        ) {
            let range = of_prefix(Bytes::from(prefix.clone()));
            prop_assert_eq!(range.contains(&key), key.starts_with(&prefix));
        }

        #[test]
        fn the_next_page_begins_right_after(key in any::<Vec<u8>>(), other in any::<Vec<u8>>()) {
            prop_assert_eq!(KeyRange::default().after(&key).contains(&other), other > key);
        }
    }

    #[test]
    fn ranges() {
        let between = |a: &'static str, b: &'static str| KeyRange::Between(Bytes::from(a), Bytes::from(b));
        assert_eq!(range("").expect("all"), KeyRange::From(Bytes::new()));
        assert_eq!(range("key=a").expect("one"), KeyRange::One(Bytes::from("a")));
        assert_eq!(range("start=b").expect("from"), KeyRange::From(Bytes::from("b")));
        assert_eq!(range("start=b&end=d").expect("between"), between("b", "d"));
        assert_eq!(range("prefix=a%2F").expect("prefix"), between("a/", "a0"));
        assert_eq!(range("prefix=a&start=a5").expect("page"), between("a5", "b"));
        for bad in ["prefix=a&end=b", "key=a&prefix=a", "key=a&end=b", "key="] {
            assert!(range(bad).is_err(), "{bad}");
        }
    }
}
