//! Splits an import into transactions that every node takes.

use std::iter;

use bellwether_base::limits::{MAX_TXN_OPS, MAX_VALUE_BYTES};
use bellwether_client::Value;

use crate::cli::Failure;

/// `size` is [`size_in_txn`] of an item.
pub(super) fn batches<T>(
    items: impl Iterator<Item = Result<T, Failure>>,
    size: impl Fn(&T) -> usize,
) -> impl Iterator<Item = Result<Vec<T>, Failure>> {
    let mut items = items.peekable();
    iter::from_fn(move || {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < MAX_TXN_OPS {
            let fits = |next: &Result<T, Failure>| {
                bytes += next.as_ref().map_or(0, &size);
                batch.is_empty() || bytes <= MAX_VALUE_BYTES
            };
            match items.next_if(fits) {
                Some(Ok(item)) => batch.push(item),
                Some(Err(failure)) => return Some(Err(failure)),
                None => break,
            }
        }
        (!batch.is_empty()).then_some(Ok(batch))
    })
}

/// The bytes that a key takes in a transaction, which names it in a condition and in an operation.
pub(super) fn size_in_txn(key: &str, value: Option<&Value>) -> usize {
    /// The names of the fields, and a revision.
    const FIELDS: usize = 150;
    2 * key.len() + value.map_or(0, |value| value.to_json().0.len()) + FIELDS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_have_as_many_keys_as_fit() {
        let value = |bytes: usize| Value::string(&"x".repeat(bytes));
        let sizes = |values: Vec<Value>| -> Vec<usize> {
            let batches = batches(values.into_iter().map(Ok), |value| size_in_txn("a", Some(value)));
            batches.map(|batch| batch.expect("values").len()).collect()
        };
        assert_eq!(sizes(vec![value(1); MAX_TXN_OPS + 1]), [MAX_TXN_OPS, 1]);
        let large = value(MAX_VALUE_BYTES / 2);
        assert_eq!(sizes(vec![large.clone(), value(1), large.clone(), large, value(1)]), [2, 1, 2]);
        assert_eq!(sizes(vec![value(MAX_VALUE_BYTES), value(MAX_VALUE_BYTES)]), [1, 1]);
        assert!(sizes(Vec::new()).is_empty());
    }
}
