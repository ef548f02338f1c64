//! Reads and writes the database file of [bbolt](https://github.com/etcd-io/bbolt), which is the format of
//! etcd's backups.
//!
//! A file is a sequence of pages. The first two are copies of the *meta* page, which says where the others
//! begin. After them come trees of *branch* and *leaf* pages. A tree holds keys in their order, each with a
//! value or with another tree, which is a *bucket*. If an item is longer than a page, its page has additional
//! pages (`overflow`). Numbers are little-endian.
//!
//! [`Writer`] writes a file from sorted items, without the random writes for which bbolt is built. So the
//! file can be sent over a network while it is made. [`Reader`] reads any file of bbolt.

mod read;
mod write;

use std::hash::Hasher;
use std::io;

pub use read::{ReadAt, Reader, has_header};
pub use write::{Items, Leaves, SmallBucket, Writer};

/// The page size of most machines, which bbolt takes from the machine. A reader uses the size in the file.
const PAGE_BYTES: usize = 4096;
const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// id (8), flags (2), count (2), overflow (4)
const HEADER_BYTES: usize = 16;
/// A leaf element has flags (4), position (4), and the lengths of its key (4) and value (4). A branch element
/// has position (4), the length of its key (4), and a page (8).
const ELEMENT_BYTES: usize = 16;
/// A bucket's value has its root page (8) and a counter (8). If the root page is 0, the page follows in the
/// value.
const BUCKET_BYTES: usize = 16;
/// magic (4), version (4), page size (4), flags (4), root bucket (16), free list (8), number of pages
/// (8), transaction (8), checksum (8)
const META_BYTES: usize = 64;

const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
const FREE_LIST: u16 = 16;
/// A flag of leaf elements: the value is a bucket.
const IS_BUCKET: u32 = 1;

fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

/// The FNV-1a hash that bbolt computes over the meta page.
fn checksum(bytes: &[u8]) -> u64 {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(bytes);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    type Map = BTreeMap<Vec<u8>, Vec<u8>>;

    struct Walk(std::vec::IntoIter<(Vec<u8>, Vec<u8>)>);

    impl Items for Walk {
        fn next(&mut self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> io::Result<bool> {
            let Some((next_key, next_value)) = self.0.next() else { return Ok(false) };
            key.extend(next_key);
            value.extend(next_value);
            Ok(true)
        }
    }

    fn walk(map: &Map) -> Walk {
        Walk(map.clone().into_iter().collect::<Vec<_>>().into_iter())
    }

    fn written(large: &Map, small: &Map) -> Vec<u8> {
        let buckets = vec![
            SmallBucket { name: "a", items: small.clone() },
            SmallBucket { name: "z", items: Map::new() },
        ];
        let mut leaves = Leaves::default();
        large.iter().for_each(|(key, value)| leaves.add(key, value.len()));
        let mut writer = Writer::new("key", leaves, walk(large), buckets);
        let mut file = Vec::new();
        while let Some(chunk) = writer.next_chunk().expect("made") {
            file.extend(chunk);
        }
        assert_eq!(file.len() as u64, writer.file_bytes());
        file
    }

    fn read(file: &[u8], bucket: &str) -> io::Result<Map> {
        let mut found = Map::new();
        Reader::open(file)?.for_each(bucket, &mut |key, value| {
            found.insert(key.to_vec(), value.to_vec());
            Ok(())
        })?;
        Ok(found)
    }

    fn items(count: u32, value_bytes: usize) -> Map {
        (0..count).map(|i| (i.to_be_bytes().to_vec(), vec![i as u8; value_bytes])).collect()
    }

    #[test]
    fn what_is_written_is_read_back() {
        for (count, value_bytes) in
            [(0, 0), (1, 0), (1, 5000), (3, 4096), (100_000, 7), (500, 3000), (20, 200_000)]
        {
            let (large, small) = (items(count, value_bytes), items(3, 9000));
            let file = written(&large, &small);
            assert_eq!(read(&file, "key").expect("reads"), large, "{count} of {value_bytes}");
            assert_eq!(read(&file, "a").expect("reads"), small);
            assert_eq!(read(&file, "z").expect("reads"), Map::new());
            assert!(read(&file, "missing").expect("no such bucket").is_empty());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn any_items_are_read_back(
            large in proptest::collection::btree_map(proptest::collection::vec(any::<u8>(), 1..60), proptest::collection::vec(any::<u8>(), 0..2000), 0..200),
        ) {
            prop_assert_eq!(read(&written(&large, &Map::new()), "key").expect("reads"), large);
        }

        /// Reading a corrupt file gives an error or other items, but never panics and always ends.
        #[test]
        fn corruption_causes_no_panic(at in any::<prop::sample::Index>(), byte in any::<u8>(), cut in any::<prop::sample::Index>()) {
            let mut file = written(&items(300, 50), &items(2, 10));
            let place = at.index(file.len());
            file[place] ^= byte;
            let _ = read(&file, "key");
            file.truncate(cut.index(file.len()));
            let _ = read(&file, "key");
        }
    }
}
