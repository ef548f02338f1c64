//! Makes the restore in a pod's init container happen once, although that runs at each start of each pod.
//!
//! A rollback or a repeated apply brings the init container back long after the restore, perhaps together with an empty
//! volume. So the record of the restore lies beside the backups, and names the StatefulSet by its UID.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use bellwether_base::env::Disk;
use bellwether_node::Node;
use bellwether_node::config::{Config, Pod};

use super::NEEDS_API;
use super::api::{self, Claim, Scale};

const HAS_DATA: &str = "this pod has the data of a member, and starts with that";

pub enum RestorePlan {
    Restore(RestoreRecord),
    /// The pod starts as any other does, for this reason.
    Skip(&'static str),
}

/// The file whose existence says that a StatefulSet has had its restore.
pub struct RestoreRecord(PathBuf);

impl RestoreRecord {
    pub fn save(&self) -> anyhow::Result<()> {
        let directory = self.0.parent().expect("the path was joined to a directory");
        File::create(&self.0).with_context(|| format!("cannot create {}", self.0.display()))?;
        // Some network shares cannot sync a directory, and write it through instead.
        let _ = File::open(directory).and_then(|directory| directory.sync_all());
        Ok(())
    }
}

/// `records` is a directory that outlives the pod's volume.
pub async fn plan_restore(config: &Config, disk: &dyn Disk, records: &Path) -> anyhow::Result<RestorePlan> {
    let pod =
        config.pod.as_ref().context("only a pod with BELLWETHER_FOLLOW_STATEFUL_SET can restore once")?;
    if pod.ordinal > 0 {
        return Ok(RestorePlan::Skip("only the first pod restores, and this one joins it"));
    }

    let has_member = Node::has_member(disk);
    let ask = || async {
        let scale = api::scale(pod).await?;
        anyhow::Ok((api::claims(pod, &scale).await?, scale))
    };
    let (claims, scale) = match api::retry(ask).await {
        Ok(answers) => answers,
        Err(_) if has_member => return Ok(RestorePlan::Skip(HAS_DATA)),
        Err(error) => return Err(error.context(NEEDS_API)),
    };

    let record = records.join(format!(".restored-{}-{}", pod.set, scale.uid));
    let was_restored = record.try_exists().with_context(|| format!("cannot read {}", records.display()))?;
    let skip = reason_to_skip(pod, &scale, &claims, has_member, was_restored)?;
    Ok(skip.map_or(RestorePlan::Restore(RestoreRecord(record)), RestorePlan::Skip))
}

fn reason_to_skip(
    pod: &Pod,
    scale: &Scale,
    claims: &[Claim],
    has_member: bool,
    was_restored: bool,
) -> anyhow::Result<Option<&'static str>> {
    const EARLIER_CLUSTER: &str =
        "may hold an earlier cluster: restore under another name, or delete the claims first";
    let other = claims.iter().find(|claim| claim.ordinal != pod.ordinal);
    let is_alone = scale.size <= 1 && other.is_none();

    if has_member {
        // A set that is installed on an old volume must not pass its data off as that of the backup.
        let is_left_over = |claim: &&Claim| claim.ordinal == pod.ordinal && claim.created < scale.created;
        return match claims.iter().find(is_left_over) {
            Some(claim) if !was_restored => bail!("the claim {} {EARLIER_CLUSTER}", claim.name),
            _ => Ok(Some(HAS_DATA)),
        };
    }
    match (was_restored, other) {
        (true, _) if is_alone => bail!(
            "this StatefulSet has restored a backup before, and its only pod has lost its volume since. To restore again, uninstall the release, delete its claim, and install it anew"
        ),
        (true, _) => Ok(Some("this StatefulSet has had its restore, so this pod joins the others")),
        (false, Some(claim)) => bail!("the claim {} {EARLIER_CLUSTER}", claim.name),
        (false, None) if !is_alone => {
            bail!("a restore needs a StatefulSet of one pod; add the others afterwards")
        }
        (false, None) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The set was created at time 5. Each claim is given by its time.
    fn decide(size: u32, claims: &[u32], has_member: bool, was_restored: bool) -> &'static str {
        let pod = Pod::of("kv-0", Some("http://kv-0.members:4000")).expect("a pod");
        let scale = Scale { size, created: "5".to_owned(), ..Scale::default() };
        let claim =
            |(ordinal, time): (u32, &u32)| Claim { name: String::new(), ordinal, created: time.to_string() };
        let claims: Vec<Claim> = (0..).zip(claims).map(claim).collect();
        match reason_to_skip(&pod, &scale, &claims, has_member, was_restored) {
            Ok(None) => "restores",
            Ok(Some(_)) => "skips",
            Err(_) => "refuses",
        }
    }

    #[test]
    fn only_a_new_set_of_one_pod_restores() {
        assert_eq!(decide(1, &[5], false, false), "restores");
        assert_eq!(decide(1, &[1], false, false), "restores", "the claim of a failed attempt is empty");
        assert_eq!(decide(3, &[5], false, false), "refuses");
        assert_eq!(decide(1, &[5, 1], false, false), "refuses", "another claim may hold a cluster");
        assert_eq!(decide(1, &[1], true, false), "refuses", "the data is from an earlier release");
        assert_eq!(decide(1, &[5, 5, 5], true, false), "skips", "the value is added to a running release");
    }

    #[test]
    fn a_rollback_does_not_restore_again() {
        assert_eq!(decide(1, &[1, 6, 6], true, true), "skips");
        assert_eq!(decide(1, &[9, 6, 6], false, true), "skips", "the other members refill it");
        assert_eq!(decide(1, &[9], false, true), "refuses", "it would silently lose the later writes");
    }
}
