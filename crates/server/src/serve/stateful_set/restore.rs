//! Makes the restore in a pod's init container happen once, although that runs at each start of each pod.
//!
//! A rollback or a repeated apply brings the init container back long after the restore, perhaps together with an empty
//! volume. So the record is kept beside the backups. Each line has the UID of a StatefulSet of this name, and then
//! `begun`, `ignored`, or the backup that it has restored.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};

use bellwether_base::env::Disk;
use bellwether_node::Node;
use bellwether_node::config::{Config, Pod};

use super::NEEDS_API;
use super::api::{self, Claim, Scale};

const HAS_DATA: &str = "this pod has the data of a member, and starts with that";

/// A marker in the data directory: a restore was requested for a running cluster, and ignored.
const IGNORED_FILE: &str = "restore-ignored";
/// The chart sets it for as long as its value `restore` is set.
const REQUEST_VARIABLE: &str = "RESTORE_REQUESTED";

const BEGUN: &str = "begun";
const IGNORED: &str = "ignored";

pub(crate) fn is_requested() -> bool {
    std::env::var_os(REQUEST_VARIABLE).is_some()
}

/// Whether the release asks for a restore that has not happened, and will not.
pub(crate) fn is_ignored(config: &Config) -> bool {
    is_requested() && config.data_dir.join(IGNORED_FILE).exists()
}

pub enum RestorePlan {
    Restore(RestoreRecord),
    /// The pod starts as any other does, for this reason.
    Skip(&'static str),
}

/// The open record, for one StatefulSet and one backup.
pub struct RestoreRecord {
    path: PathBuf,
    file: File,
    uid: String,
    backup: String,
    lines: String,
}

impl RestoreRecord {
    fn open(path: PathBuf, uid: &str, backup: &str) -> anyhow::Result<Self> {
        let open = || -> io::Result<(File, String)> {
            let mut file = OpenOptions::new().read(true).append(true).create(true).open(&path)?;
            let mut lines = String::new();
            file.read_to_string(&mut lines)?;
            Ok((file, lines))
        };
        let (file, lines) =
            open().with_context(|| format!("cannot record a restore in {}", path.display()))?;
        Ok(Self { path, file, uid: uid.to_owned(), backup: backup.to_owned(), lines })
    }

    /// Records that the restore is complete.
    pub fn save(self) -> anyhow::Result<()> {
        self.append(&self.backup)
    }

    fn append(&self, event: &str) -> anyhow::Result<()> {
        let line = format!("{} {event}\n", self.uid);
        let saved = (&self.file).write_all(line.as_bytes()).and_then(|()| self.file.sync_all());
        saved.with_context(|| format!("cannot record the restore in {}", self.path.display()))?;
        // Some network shares cannot sync a directory, and write it through instead.
        let _ = self.path.parent().map(|directory| File::open(directory)?.sync_all());
        Ok(())
    }

    fn has_begun(&self) -> bool {
        self.events().any(|event| event == (&self.uid, BEGUN))
    }

    fn earlier(&self) -> PriorRestore {
        if self.events().any(|(uid, event)| uid == self.uid && event != BEGUN) {
            PriorRestore::SameSet
        } else if self.events().any(|(_, event)| event == self.backup) {
            PriorRestore::SameBackup
        } else {
            PriorRestore::Nothing
        }
    }

    fn events(&self) -> impl Iterator<Item = (&str, &str)> {
        self.lines.lines().filter_map(|line| line.split_once(' '))
    }
}

/// The earlier restores under this name, according to the record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PriorRestore {
    Nothing,
    /// Another StatefulSet has restored this backup. It may have been replaced without its pods, to change a field.
    SameBackup,
    SameSet,
}

/// `records` is a directory that outlives the pod's volume, and `backup` describes what would be restored.
pub async fn plan_restore(
    config: &Config,
    disk: &dyn Disk,
    records: &Path,
    backup: &str,
) -> anyhow::Result<RestorePlan> {
    let pod =
        config.pod.as_ref().context("only a pod with BELLWETHER_FOLLOW_STATEFUL_SET can restore once")?;
    if pod.ordinal > 0 {
        return Ok(RestorePlan::Skip("only the first pod restores, and this one joins it"));
    }

    // A member must start without the API and without the record. A restore needs both.
    let has_member = Node::has_member(disk);
    let look_up = async {
        let (scale, claims) = api::retry(|| api::scale_and_claims(pod)).await.context(NEEDS_API)?;
        let path = records.join(format!(".restored-{}.{}", pod.set, api::namespace()?));
        let record = RestoreRecord::open(path, &scale.uid, backup)?;
        anyhow::Ok((claims, scale, record))
    };
    let (claims, scale, record) = match look_up.await {
        Ok(found) => found,
        Err(_) if has_member => return Ok(RestorePlan::Skip(HAS_DATA)),
        Err(error) => return Err(error),
    };

    // Detects a crash between the restore and its record. If saving fails, too, the next boot tries again.
    let earlier = record.earlier();
    if has_member && earlier != PriorRestore::SameSet && record.has_begun() {
        let _ = record.save();
        return Ok(RestorePlan::Skip(HAS_DATA));
    }

    let Some(why) = reason_to_skip(pod, &scale, &claims, has_member, earlier)? else {
        // A share that is full must stop the restore now, or nothing would keep it from being repeated.
        if !record.has_begun() {
            record.append(BEGUN)?;
        }
        return Ok(RestorePlan::Restore(record));
    };

    // A member starts even if this cannot be noted.
    if has_member && earlier != PriorRestore::SameSet {
        let _ = File::create(config.data_dir.join(IGNORED_FILE));
        let _ = record.append(IGNORED);
    }
    Ok(RestorePlan::Skip(why))
}

fn reason_to_skip(
    pod: &Pod,
    scale: &Scale,
    claims: &[Claim],
    has_member: bool,
    earlier: PriorRestore,
) -> anyhow::Result<Option<&'static str>> {
    let in_use = || {
        let names: Vec<&str> = claims.iter().map(|claim| claim.name.as_str()).collect();
        anyhow!(
            "the claims {} may hold a cluster. To keep that, remove the value restore and delete this pod. To replace it, restore under another name",
            names.join(", ")
        )
    };
    let other = claims.iter().find(|claim| claim.ordinal != pod.ordinal);
    let is_alone = scale.size <= 1 && other.is_none();

    if has_member {
        // A set that is installed on an old volume must not pass its data off as that of the backup.
        let is_left_over = |claim: &Claim| claim.ordinal == pod.ordinal && claim.created < scale.created;
        let is_unknown = earlier == PriorRestore::Nothing && claims.iter().any(is_left_over);
        return if is_unknown { Err(in_use()) } else { Ok(Some(HAS_DATA)) };
    }
    match (earlier, other) {
        (PriorRestore::SameSet, _) if is_alone => bail!(
            "this StatefulSet has restored a backup before, and its only pod has lost its volume since. To restore again, uninstall the release, delete its claim, and install it anew"
        ),
        (PriorRestore::SameSet, _) | (PriorRestore::SameBackup, Some(_)) => {
            Ok(Some("other claims may hold the restored cluster, so this pod joins that"))
        }
        (PriorRestore::Nothing, Some(_)) => Err(in_use()),
        (_, None) if !is_alone => {
            bail!("a restore needs a StatefulSet of one pod; add the others afterwards")
        }
        (_, None) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The set was created at time 5. Each claim is given by its time.
    fn decide(size: u32, claims: &[u32], has_member: bool, earlier: PriorRestore) -> &'static str {
        let pod = Pod::of("kv-0", Some("http://kv-0.members:4000")).expect("a pod");
        let scale = Scale { size, created: "5".to_owned(), ..Scale::default() };
        let claim =
            |(ordinal, time): (u32, &u32)| Claim { name: String::new(), ordinal, created: time.to_string() };
        let claims: Vec<Claim> = (0..).zip(claims).map(claim).collect();
        match reason_to_skip(&pod, &scale, &claims, has_member, earlier) {
            Ok(None) => "restores",
            Ok(Some(_)) => "skips",
            Err(_) => "refuses",
        }
    }

    #[test]
    fn only_a_new_set_of_one_pod_restores() {
        assert_eq!(decide(1, &[5], false, PriorRestore::Nothing), "restores");
        assert_eq!(
            decide(1, &[1], false, PriorRestore::Nothing),
            "restores",
            "the claim of a failed attempt is empty"
        );
        assert_eq!(decide(3, &[5], false, PriorRestore::Nothing), "refuses");
        assert_eq!(
            decide(1, &[5, 1], false, PriorRestore::Nothing),
            "refuses",
            "another claim may hold a cluster"
        );
        assert_eq!(
            decide(1, &[1], true, PriorRestore::Nothing),
            "refuses",
            "the data is from an earlier release"
        );
        assert_eq!(
            decide(1, &[5, 5, 5], true, PriorRestore::Nothing),
            "skips",
            "the value is added to a running release"
        );
    }

    #[test]
    fn a_rollback_does_not_restore_again() {
        assert_eq!(
            decide(1, &[1, 2, 2], true, PriorRestore::SameBackup),
            "skips",
            "only the set was replaced"
        );
        assert_eq!(decide(1, &[5], false, PriorRestore::SameBackup), "restores", "a new installation");
        assert_eq!(decide(1, &[1, 6, 6], true, PriorRestore::SameSet), "skips");
        assert_eq!(
            decide(1, &[9, 6, 6], false, PriorRestore::SameSet),
            "skips",
            "the other members catch it up"
        );
        assert_eq!(
            decide(1, &[9], false, PriorRestore::SameSet),
            "refuses",
            "it would silently lose the later writes"
        );
    }
}
