//! The data of stopped nodes. It is read from their directories, in which nothing is changed.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::cli::ui::output;
use crate::cli::{Exit, Failure, cannot};
use bellwether_base::env::Workers;
use bellwether_base::env::overlay::OverlayDisk;
use bellwether_config::Config;
use bellwether_node::Survivor;

/// Returns the nodes in the order of their data, the best last, and prints what is wrong with each directory. Anonymous
/// temporary files are created in `temporary`.
pub(crate) async fn read<'a>(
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
    require_one_history(&nodes)?;
    nodes.sort_by_key(|(_, node)| (!node.has_gaps, node.last, node.can_start));
    Ok(nodes)
}

/// Only the user can choose between two histories, because the longer log may be the one that was given up.
fn require_one_history(nodes: &[(&Path, Survivor)]) -> Result<(), Failure> {
    let mut histories: Vec<Vec<&(&Path, Survivor)>> = Vec::new();
    // A short log may be a prefix of both histories, so the longest logs start the groups.
    let mut longest_first: Vec<_> = nodes.iter().collect();
    longest_first.sort_by_key(|(_, node)| std::cmp::Reverse(node.last.map(|last| last.index)));
    for entry @ (dir, node) in longest_first {
        let mut place = None;
        for (index, history) in histories.iter().enumerate() {
            let forks: io::Result<Vec<bool>> =
                history.iter().map(|(_, other)| node.has_forked_from(other)).collect();
            if !forks.map_err(cannot("read", dir))?.contains(&true) {
                place = place.or(Some(index));
            }
        }
        match place {
            Some(index) => histories[index].push(entry),
            None => histories.push(vec![entry]),
        }
    }
    if histories.len() <= 1 {
        return Ok(());
    }

    for history in &histories {
        let dirs: Vec<String> = history.iter().map(|(dir, _)| dir.display().to_string()).collect();
        output::note(format_args!("one history: {} ({})", dirs.join(" "), history[0].1.summary()));
    }
    let clusters: BTreeSet<_> = nodes.iter().filter_map(|(_, node)| Some(node.ids?.0)).collect();
    let cause = match clusters.len() {
        1 => "the history of the cluster has forked, because a directory was rolled back",
        _ => "one of the directories belongs to another cluster",
    };
    Err(Failure::error(cause).hint("choose one of the histories above, and name only its directories"))
}

/// Gives the best node the last writes of a node that has lost its database, but has a longer log.
pub(crate) fn complete(nodes: &mut [(&Path, Survivor)], config: &Config) -> Result<(), Failure> {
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

/// Fails if this node's data has gaps, because a script must not mistake salvaged data for a complete copy.
pub(crate) fn require_no_gaps(node: &Survivor) -> Result<(), Failure> {
    if !node.has_gaps {
        return Ok(());
    }
    Err(Failure::new(Exit::DataLost, "a part of the data is lost, as listed above").hint(
        "the rest can be used. With a backup, `bellwether revert KEY --from BACKUP` brings single keys back",
    ))
}

/// Writes a backup of a node's data. `name` is the file's name in errors.
pub(crate) async fn write_backup(
    (dir, node): (&Path, &Survivor),
    root_hash_for_etcd: Option<String>,
    file: &mut dyn Write,
    name: &Path,
) -> Result<(), Failure> {
    let mut backup = node.backup(root_hash_for_etcd).await.map_err(cannot("read", dir))?;
    while let Some(part) = backup.next_chunk().map_err(cannot("read", dir))? {
        file.write_all(&part).map_err(cannot("write to", name))?;
    }
    Ok(())
}
