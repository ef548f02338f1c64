//! Reads the lists of a transaction. An item such as `{}` takes a hundred times its text in memory, so a list that is
//! too long is refused before it is built.

use std::fmt::{self, Formatter};
use std::marker::PhantomData;

use serde::de::{Deserialize, Deserializer, Error, SeqAccess, Visitor};

use bellwether_api::limits::MAX_RELEASE_KEYS;

pub(super) fn read<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(Items(PhantomData))
}

struct Items<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Items<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<T>, A::Error> {
        let items = std::iter::from_fn(|| list.next_element().transpose()).take(MAX_RELEASE_KEYS + 1);
        let items: Vec<T> = items.collect::<Result<_, _>>()?;
        if items.len() > MAX_RELEASE_KEYS {
            return Err(Error::custom(format_args!(
                "a transaction has at most {MAX_RELEASE_KEYS} conditions, and as many operations in each branch"
            )));
        }
        Ok(items)
    }
}
