//! Measures the rows for a backup, whose first page says where its last ones are.

use std::io;

use prost::encoding::{decode_varint, encode_varint};

use super::{put_key, record};
use crate::database::{StoredRow, View, all_rows};
use crate::model::RowId;
use bellwether_bolt::Leaves;

/// Plans the pages of all rows. They are read in the order of the file, and about five bytes of each are kept until
/// their own order is restored.
pub(super) fn measure(view: &View) -> io::Result<Leaves> {
    let (mut runs, mut packed) = (Vec::new(), Vec::new());
    all_rows::scan_after(view, 0, &mut |run| {
        let mut first = None;
        packed.clear();
        for (id, stored) in run {
            let stored = StoredRow::decode(stored)?;
            let later = id.revision - first.get_or_insert(id).revision;
            let size = (record::size_of(id, &stored) as u64) << 1;
            for number in [later, id.sub.into(), size | u64::from(stored.without_value().is_tombstone())] {
                encode_varint(number, &mut packed);
            }
        }
        runs.push((first.expect("no run is empty"), Box::<[u8]>::from(packed.as_slice())));
        Ok(())
    })?;
    runs.sort_unstable_by_key(|(first, _)| *first);

    let (mut leaves, mut key, mut planned) = (Leaves::default(), Vec::new(), 0);
    for (first, packed) in runs {
        let mut left = &*packed;
        while !left.is_empty() {
            let [later, sub, size] = [(); 3].map(|()| decode_varint(&mut left).expect("packed above"));
            key.clear();
            put_key(RowId { revision: first.revision + later, sub: sub as u32 }, size & 1 == 1, &mut key);
            leaves.add(&key, (size >> 1) as usize);
            planned += 1;
        }
    }

    // A backup ends after the planned rows, so nothing later would miss one.
    view.require_row_count(planned)?;
    Ok(leaves)
}
