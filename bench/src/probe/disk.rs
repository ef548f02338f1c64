//! The space that files take on a disk, and the traffic of processes to it.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result};

/// The unit in which the kernel counts the blocks of a file, on every file system.
const BLOCK_BYTES: u64 = 512;

/// The space that is allocated for all files below a directory, which may exceed their content.
pub fn allocated_bytes(dir: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir).with_context(|| format!("reading {}", dir.display()))? {
        let path = entry?.path();
        match std::fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => bytes += allocated_bytes(&path)?,
            Ok(found) => bytes += found.blocks() * BLOCK_BYTES,
            // A running server may have removed the file in the meantime.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => (),
            Err(error) => return Err(error).with_context(|| format!("looking at {}", path.display())),
        }
    }
    Ok(bytes)
}

/// The space that is allocated for one file.
pub fn file_bytes(path: &Path) -> Result<u64> {
    let found = std::fs::metadata(path).with_context(|| format!("looking at {}", path.display()))?;
    Ok(found.blocks() * BLOCK_BYTES)
}

/// The bytes that a process has fetched from disks. Reads from the kernel's cache do not count.
pub fn read_bytes(pid: u32) -> Result<u64> {
    traffic(pid, "read_bytes: ")
}

/// The bytes that a process has written to files, whether or not they have reached the disk.
pub fn written_bytes(pid: u32) -> Result<u64> {
    traffic(pid, "write_bytes: ")
}

fn traffic(pid: u32, field: &str) -> Result<u64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/io")).context("reading the traffic of a node")?;
    let bytes = text.lines().find_map(|line| line.strip_prefix(field));
    Ok(bytes.context("the kernel counts no traffic")?.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_take_nothing_and_directories_are_walked() {
        let dir = std::env::temp_dir().join(format!("bellwether-bench-disk-{}", std::process::id()));
        std::fs::create_dir_all(dir.join("below")).expect("a directory");
        let hole = std::fs::File::create(dir.join("hole")).expect("a file");
        hole.set_len(1 << 30).expect("a longer file");
        std::fs::write(dir.join("below/full"), vec![1; 1 << 20]).expect("a file");
        let file = std::fs::File::open(dir.join("below/full")).expect("there");
        file.sync_all().expect("the blocks are chosen");
        let found = allocated_bytes(&dir);
        std::fs::remove_dir_all(&dir).expect("removed");
        assert!((1 << 20..1 << 25).contains(&found.expect("readable")));
    }
}
