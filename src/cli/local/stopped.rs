//! The data of stopped nodes. It is read from their directories, in which nothing is changed.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::cli::ui::output;
use crate::cli::{Failure, cannot};
use bellwether_base::env::Workers;
use bellwether_base::env::overlay::OverlayDisk;
use bellwether_node::Survivor;
use bellwether_node::config::Config;

/// Returns the nodes in the order of their data, the best last, and prints what is wrong with each directory.
/// `temporary` gets files without names.
pub async fn read<'a>(
    dirs: &'a [PathBuf],
    temporary: &Path,
    config: &Config,
) -> Result<Vec<(&'a Path, Survivor)>, Failure> {
    let mut nodes = Vec::new();
    for dir in dirs {
        if matches!(dir.try_exists(), Ok(false)) {
            return Err(Failure::error(format!("the directory {} is missing", dir.display()))
                .hint("name the data directories of stopped nodes"));
        }
        let disk = OverlayDisk::open(dir, temporary).map_err(cannot("read", dir))?;
        let node = Survivor::open(config, Arc::new(disk), &Workers::Threads).await;
        let node = node.map_err(cannot("read", dir))?;
        node.flaws.iter().for_each(|flaw| output::note(format_args!("{}: {flaw}", dir.display())));
        nodes.push((dir.as_path(), node));
    }
    nodes.sort_by_key(|(_, node)| (!node.has_gaps, node.last, node.can_start));

    let mut clusters = nodes.iter().rev().filter_map(|(dir, node)| Some((dir, node.ids?.0)));
    if let Some((_, newest)) = clusters.next()
        && let Some((other, _)) = clusters.find(|(_, cluster)| *cluster != newest)
    {
        return Err(Failure::error(format!("{} belongs to another cluster: leave it out", other.display())));
    }
    Ok(nodes)
}

/// Gives the best node the last writes of a node that has lost its table, but has a longer log.
pub fn complete(nodes: &mut [(&Path, Survivor)], config: &Config) -> Result<(), Failure> {
    let Some(((dir, best), others)) = nodes.split_last_mut() else { return Ok(()) };
    // Without an identity, equal entry ids would prove nothing, because the log may be from another cluster.
    let same_cluster = others.iter().filter(|(_, it)| it.ids.is_some() && best.ids.is_some());
    let longest = same_cluster.filter(|(_, it)| it.last > best.last).max_by_key(|(_, it)| it.last);
    let Some((other, longest)) = longest else { return Ok(()) };

    best.continue_with(longest, config).map_err(cannot("read", other))?;
    let (dir, other) = (dir.display(), other.display());
    match best.last == longest.last {
        true => output::note(format_args!("{dir} is completed with the later entries in the log of {other}")),
        false => output::note(format_args!(
            "the log of {other} has later entries, which are left out because they do not continue the data of {dir}"
        )),
    }
    Ok(())
}

/// Writes a backup of a node's data. `name` is the file's name in errors.
pub async fn write_backup(
    (dir, node): (&Path, &Survivor),
    file: &mut dyn Write,
    name: &Path,
) -> Result<(), Failure> {
    let mut backup = node.backup().await.map_err(cannot("read", dir))?;
    while let Some(part) = backup.next_chunk().map_err(cannot("read", dir))? {
        file.write_all(&part).map_err(cannot("write to", name))?;
    }
    Ok(())
}
