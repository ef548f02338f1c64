//! A database in which one page has arbitrary bytes, and all checksums above it match.

use super::*;
use crate::database::{STATE_FILE, free_pages};
use bellwether_base::env::Disk;
use bellwether_base::env::fake_disk::FakeDisk;

/// A page that is in use.
struct Used {
    bytes: Range<usize>,
    tree: Tree,
    /// The page that has its checksum, unless the header has.
    parent: Option<usize>,
    checksum_at: usize,
}

fn used_pages(file: &[u8]) -> Vec<Used> {
    let catalogs = catalogs_in(&file[slot_range(file[9])]);
    let mut todo = Vec::from_iter(catalogs.map(|tree| (tree.root.expect("a catalog"), tree, true, None)));
    let mut used = Vec::<Used>::new();
    while let Some((link, tree, is_catalog, parent)) = todo.pop() {
        let bytes = link.bytes().start as usize..link.bytes().end as usize;
        let (page, this) = (Page { bytes: &file[bytes.clone()], tree }, Some(used.len()));
        if page.bytes[0] == BRANCH {
            todo.extend(page.children().map(|child| (child, tree, is_catalog, this)));
        } else if is_catalog {
            let tables = page.items().map(|(_, definition)| Tree::defined_by(definition));
            todo.extend(tables.filter_map(|table| Some((table.root?, table, false, this))));
        }

        let mut above = parent.map_or(slot_range(file[9]), |parent: usize| used[parent].bytes.clone());
        let checksum_at = above.find(|at| number(file, *at, CHECKSUM_BYTES) == link.checksum);
        used.push(Used { bytes, tree, parent, checksum_at: checksum_at.expect("a checksum") });
    }
    used
}

/// Computes the checksums again, from this page up to the header.
fn reseal(file: &mut [u8], used: &[Used], mut next: Option<usize>) {
    while let Some(Used { bytes, tree, parent, checksum_at }) = next.map(|page| &used[page]) {
        let checksum = Page { bytes: &file[bytes.clone()], tree: *tree }.checksum().unwrap_or_default();
        file[*checksum_at..][..CHECKSUM_BYTES].copy_from_slice(&checksum.to_le_bytes());
        next = *parent;
    }
    for slot in [0, 1].map(slot_range) {
        let (content, checksum) = file[slot].split_at_mut(SLOT_BYTES - CHECKSUM_BYTES);
        checksum.copy_from_slice(&XxHash3_128::oneshot(content).to_le_bytes());
    }
}

#[tokio::test]
async fn a_link_to_a_page_of_terabytes_is_refused() {
    let mut bytes = crate::tests::check::aged(16).await;
    let highest_byte_of_root = slot_range(bytes[9]).start + 15;
    bytes[highest_byte_of_root] = u8::MAX;
    reseal(&mut bytes, &[], None);
    let file = FakeDisk::new().open(STATE_FILE, true).expect("a file");
    file.write_at(0, &bytes).expect("written");

    assert_eq!(verify_all(&*file).map_err(|error| error.kind()), Err(io::ErrorKind::UnexpectedEof));
    assert!(Pages::open(&*file).expect("a sealed header").tree("rows").is_err());
}

mod fuzz {
    use super::*;

    /// An input has the number of a page, and then offsets in it with their new bytes. The last number is the header's.
    #[test]
    fn pages_with_valid_checksums_are_read_or_refused() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        let intact = runtime.block_on(crate::tests::check::aged(16));
        let used = used_pages(&intact);
        assert!(used.iter().any(|page| intact[page.bytes.start] == BRANCH));

        let disk = FakeDisk::new();
        bellwether_fuzz::explore(16, |input| {
            let [page, changes @ ..] = input else { return };
            let page = Some(usize::from(*page) % (used.len() + 1)).filter(|page| *page < used.len());
            let mut bytes = intact.clone();
            let content = &mut bytes[page.map_or(0..HEADER_BYTES, |page| used[page].bytes.clone())];
            for &[offset, scale, byte] in changes.as_chunks().0 {
                // Most lengths and links are at the start of a page, so half of the offsets are small.
                let offset = usize::from(offset) + 256 * usize::from(scale.saturating_sub(128) % 4);
                content[offset % content.len()] = byte;
            }
            reseal(&mut bytes, &used, page);
            let file = disk.open(STATE_FILE, true).expect("a file");
            file.write_at(0, &bytes).and_then(|()| file.sync()).expect("written");

            if verify_all(&*file).is_ok() {
                drop(free_pages::needed_bytes(&*file));
            }
            // The search for a flipped bit would take nearly all of the time.
            let mut pages = Pages { budget_bytes: 0, ..Pages::open(&*file).expect("a sealed header") };
            for name in ["meta", "rows", "leases"] {
                drop(pages.tree(name).and_then(|tree| pages.walk(tree, &mut |_| Ok(()))));
            }
        });
    }
}
