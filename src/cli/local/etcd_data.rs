//! Describes the data of a stopped etcd, and what a node would do with it. Changes nothing.

use std::path::Path;

use crate::cli::ui::output;
use crate::cli::{Failure, cannot};
use bellwether_base::env::overlay::OverlayDisk;
use bellwether_base::env::workers::Workers;
use bellwether_etcd::takeover::{EtcdMember, StoppedEtcd};
use bellwether_node::Restored;

pub(crate) fn describe(dir: &Path, format: output::Format) -> Result<(), Failure> {
    let disk = OverlayDisk::of_etcd(dir, &std::env::temp_dir()).map_err(cannot("read", dir))?;
    let etcd = StoppedEtcd::read(&disk).map_err(cannot("take over", dir))?;
    let later = etcd.later_changes().map_err(cannot("take over", dir))?;
    let Restored { keys, revision, .. } = etcd.count(&Workers::Threads).map_err(cannot("read", dir))?;
    if format.is_json() {
        etcd.left_behind().into_iter().for_each(output::note);
        let status =
            serde_json::json!({"kind": "etcd", "keys": keys, "revision": revision, "laterChanges": later});
        return output::json(&status);
    }

    output::line(format_args!("{}: {etcd}", dir.display()))?;
    output::line(format_args!("{keys} keys at revision {revision}, and {later} later changes in the log"))?;
    for (id, EtcdMember { name, peer_urls, is_learner }) in &etcd.members {
        let kind = if *is_learner { "learner" } else { "voter" };
        output::line(format_args!("{kind} {id:x} {name:?} {}", peer_urls.join(",")))?;
    }
    etcd.left_behind().into_iter().for_each(output::note);
    let voters = etcd.voters().count();
    output::line(format_args!(
        "A node with the data directory {} takes this over once {} of {voters} voters have started as nodes",
        dir.join("bellwether").display(),
        voters / 2 + 1
    ))
}
