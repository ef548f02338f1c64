//! Distinguishes a copied directory from the original by the ancestry of its boots.
//!
//! Each start of a directory is a *boot* (a `Run` on the wire), with a count and a random nonce. The directory
//! remembers the nonces of its earlier boots, and every member remembers the last boot of every other. A new boot is
//! accepted only if that known boot is among its ancestors. A count alone would not do, because a copy catches up
//! with any count by restarting:
//!
//! ```text
//! 1:a - 2:b - 3:c                 the original; the members know 3:c
//!         \
//!           3:x - 4:y - 5:z       a copy from boot 2, which never had c
//! ```
//!
//! If the known boot is older than all ancestors, only the counts can be compared. The same holds for older versions,
//! which report no ancestors.
//!
//! A copy that was made while its node ran descends from the known boot. It is exposed by its log instead, which ends
//! before an entry that the member has reported as applied.
//!
//! With its boot, a member reports its addresses for clients, which can change only with another boot. So every
//! node knows them, also those of a member that is down.
//!
//! `register` reports this node's boot to the other members, and `admission` checks theirs.

mod admission;
pub(crate) mod register;
mod versions;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::data_dir;
use bellwether_base::env::Disk;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::proto::data as pb;
use bellwether_base::proto::peer::{Header, MemberRun, Run};
use bellwether_base::types::{LogIndex, MemberId, Term};

use crate::membership::directory::identity::MAX_BOOTS_KEPT;

/// A member's last boot, and what the member reported about itself during it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BootRecord {
    pub run: Run,
    /// The nonces of the boots directly before it, oldest first.
    pub ancestors: Vec<u64>,
    /// The term of the member's vote when the boot began, or 0 if that is not known.
    pub first_term: Term,
    /// The index of the member's last log entry when the boot began, if that is known.
    pub log_end: Option<LogIndex>,
    /// The last entry that the member has reported as applied during the boot. It can never lose that entry.
    pub applied: LogIndex,
    /// Empty if clients and members use the same address.
    pub client_urls: Vec<String>,
    /// The member's address for other members when this was recorded, or empty.
    pub url: String,
}

/// The newest ancestors, as many as an honest member has at most.
fn bounded(ancestors: &[u64]) -> Vec<u64> {
    ancestors[ancestors.len().saturating_sub(MAX_BOOTS_KEPT)..].to_vec()
}

impl BootRecord {
    /// The boot in which a member has sent this message.
    pub(crate) fn of_sender(header: &Header) -> Self {
        Self {
            run: header.run.unwrap_or_default(),
            ancestors: bounded(&header.ancestors),
            first_term: header.first_term,
            log_end: header.log_end,
            applied: 0,
            client_urls: header.client_urls.clone(),
            url: header.url.clone(),
        }
    }

    pub(crate) fn from_message(message: MemberRun) -> Self {
        let MemberRun { run, ancestors, first_term, log_end, applied, client_urls, .. } = message;
        let ancestors = bounded(&ancestors);
        Self {
            run: run.unwrap_or_default(),
            ancestors,
            first_term,
            log_end,
            applied,
            client_urls,
            url: String::new(),
        }
    }

    pub(crate) fn into_message(self, member: MemberId) -> MemberRun {
        let Self { run, ancestors, first_term, log_end, applied, client_urls, .. } = self;
        MemberRun { member: member.0, run: Some(run), ancestors, first_term, log_end, applied, client_urls }
    }

    /// The nonce of the earlier boot with this count, if the record reaches back to it.
    fn ancestor(&self, starts: u64) -> Option<u64> {
        let boots_between = self.run.starts.checked_sub(starts)?.checked_sub(1)?;
        self.ancestors.iter().rev().nth(boots_between as usize).copied()
    }

    /// Whether `old` is proven to be an earlier boot of the same directory.
    pub(crate) fn has_ancestor(&self, old: Run) -> bool {
        self.ancestor(old.starts) == Some(old.nonce)
    }

    /// Whether `old` may be an earlier boot of the same directory.
    pub(crate) fn descends_from(&self, old: Run) -> bool {
        let is_ancestor = self.ancestor(old.starts).is_none_or(|nonce| nonce == old.nonce);
        self.run.starts > old.starts && (is_ancestor || is_planted(Bug::HigherCountPasses))
    }

    /// Whether this boot began without entries that an earlier boot had applied.
    pub(crate) fn has_lost_entries_of(&self, old: &Self) -> bool {
        let is_shorter = self.log_end.is_some_and(|end| end < old.applied);
        self.run != old.run && is_shorter && !is_planted(Bug::HigherCountPasses)
    }

    /// Whether this record supersedes `old`. An older version records a boot without its details.
    fn supersedes(&self, old: &Self) -> bool {
        let details =
            |run: &Self| [!run.client_urls.is_empty(), !run.ancestors.is_empty(), run.first_term > 0];
        let has_more = details(self).into_iter().zip(details(old)).any(|(new, old)| new && !old);
        (self.descends_from(old.run) && !self.has_lost_entries_of(old)) || (old.run == self.run && has_more)
    }
}

pub(crate) struct PeerBoots {
    disk: Arc<dyn Disk>,
    /// Not held during a sync, because every member's message reads it, and a sync may hang. Changes are jobs of
    /// `SmallFiles`, so they run one at a time.
    members: Mutex<BTreeMap<MemberId, MemberBoots>>,
}

#[derive(Default)]
struct MemberBoots {
    /// The last boot, as it is on disk.
    saved: Option<BootRecord>,
    /// The applied index in its current boot. It changes with every message, so it is persisted only together with
    /// another change.
    applied: (Run, Arc<AtomicU64>),
    /// The boot that this process last recorded, and the record that it replaced.
    replaced: Option<(Run, Option<BootRecord>)>,
    /// The last boot that was withdrawn. A late message, or another member, may still name it.
    withdrawn: Option<Run>,
}

impl MemberBoots {
    fn last(&self) -> Option<BootRecord> {
        let (saved, (run, index)) = (self.saved.clone()?, &self.applied);
        let live = if *run == saved.run { index.load(Ordering::Relaxed) } else { 0 };
        Some(BootRecord { applied: saved.applied.max(live), ..saved })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The boot that this node already knows.
    Known,
    /// A new boot, which is accepted unless another boot of the member is running.
    Newer,
    /// A copy of the directory, or the original of a copy that took over.
    Copy { known: Run },
    /// A copy that was made during the known boot, after which the member applied this entry.
    LostEntries { applied: LogIndex },
}

impl PeerBoots {
    pub(crate) fn load(disk: Arc<dyn Disk>) -> io::Result<Self> {
        let stored = data_dir::load_peers(disk.as_ref())?.unwrap_or_default();
        Ok(Self { disk, members: Mutex::new(stored.runs.into_iter().map(decode).collect()) })
    }

    pub(crate) fn classify(&self, member: MemberId, last: &BootRecord) -> Verdict {
        match self.members.lock().get(&member).and_then(MemberBoots::last) {
            None => Verdict::Newer,
            Some(known) if last.supersedes(&known) => Verdict::Newer,
            Some(known) if known.run == last.run => Verdict::Known,
            Some(known) if last.descends_from(known.run) => Verdict::LostEntries { applied: known.applied },
            Some(known) => Verdict::Copy { known: known.run },
        }
    }

    /// The counter for the last index that a member applies during an accepted boot. The caller only raises it.
    pub(crate) fn applied_by(&self, member: MemberId, run: Run) -> Arc<AtomicU64> {
        let mut members = self.members.lock();
        let entry = &mut members.entry(member).or_default().applied;
        if entry.0 != run {
            *entry = (run, Arc::default());
        }
        entry.1.clone()
    }

    /// Whether a member has applied more than is recorded.
    pub(crate) fn has_unsaved(&self, member: MemberId) -> bool {
        self.members.lock().get(&member).is_some_and(|boots| boots.saved != boots.last())
    }

    /// Persists the applied index of each member.
    pub(crate) fn save(&self) -> io::Result<()> {
        self.store(self.all())
    }

    /// Every member's last boot that this node knows of.
    pub(crate) fn all(&self) -> BTreeMap<MemberId, BootRecord> {
        self.members.lock().iter().filter_map(|(member, boots)| Some((*member, boots.last()?))).collect()
    }

    /// Every member's addresses for clients, as far as this node knows them.
    pub(crate) fn client_urls(&self) -> BTreeMap<MemberId, Vec<String>> {
        self.all().into_iter().map(|(member, last)| (member, last.client_urls)).collect()
    }

    /// Durably records those boots that descend from the known ones.
    pub(crate) fn learn(&self, runs: impl IntoIterator<Item = (MemberId, BootRecord)>) -> io::Result<()> {
        let mut next = self.all();
        for (member, last) in runs {
            let mut members = self.members.lock();
            let (boots, run) = (members.entry(member).or_default(), last.run);
            if boots.withdrawn == Some(run) || next.get(&member).is_some_and(|old| !last.supersedes(old)) {
                continue;
            }

            let before = next.insert(member, last);
            assert!(before.as_ref().is_none_or(|it| it.run.starts <= run.starts), "a record never goes back");
            if before.as_ref().is_none_or(|before| before.run != run) {
                boots.replaced = Some((run, before));
            }
        }
        self.store(next)
    }

    /// Durably reverts to the record from before this boot.
    pub(crate) fn withdraw(&self, member: MemberId, run: Run) -> io::Result<()> {
        let mut next = self.all();
        self.members.lock().entry(member).or_default().withdrawn = Some(run);
        let replaced = self.members.lock()[&member].replaced.clone().filter(|(by, _)| *by == run);
        match replaced.filter(|_| next.get(&member).is_some_and(|last| last.run == run)) {
            Some((_, Some(before))) => drop(next.insert(member, before)),
            Some((_, None)) => drop(next.remove(&member)),
            None => {}
        }
        self.store(next)
    }

    /// A change is published only once it is on disk, because a restart would otherwise forget it.
    fn store(&self, mut next: BTreeMap<MemberId, BootRecord>) -> io::Result<()> {
        if self.members.lock().iter().all(|(member, boots)| boots.saved.as_ref() == next.get(member)) {
            return Ok(());
        }

        let entry = |(member, last): (&MemberId, &BootRecord)| pb::PeerRun {
            member: member.0,
            starts: last.run.starts,
            nonce: last.run.nonce,
            ancestors: last.ancestors.clone(),
            first_term: last.first_term,
            applied: last.applied,
            client_urls: last.client_urls.clone(),
            url: last.url.clone(),
        };
        let message = pb::Peers { format: data_dir::FORMAT, runs: next.iter().map(entry).collect() };
        data_dir::store_peers(self.disk.as_ref(), &message)?;
        self.members.lock().iter_mut().for_each(|(member, boots)| boots.saved = next.remove(member));
        assert!(next.is_empty(), "each record on disk is known");
        Ok(())
    }
}

fn decode(stored: pb::PeerRun) -> (MemberId, MemberBoots) {
    let pb::PeerRun { member, starts, nonce, ancestors, first_term, applied, client_urls, url } = stored;
    let run = Run { starts, nonce };
    let saved = Some(BootRecord { run, ancestors, first_term, log_end: None, applied, client_urls, url });
    (MemberId(member), MemberBoots { saved, ..MemberBoots::default() })
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::*;
    use bellwether_base::env::fake_disk::FakeDisk;

    const PEER: MemberId = MemberId(7);

    fn run(starts: u64, nonce: u64) -> BootRecord {
        BootRecord { run: Run { starts, nonce }, ..BootRecord::default() }
    }

    fn accept(runs: &PeerBoots, last: BootRecord) -> io::Result<()> {
        runs.learn([(PEER, last)])
    }

    fn load(disk: &FakeDisk) -> PeerBoots {
        PeerBoots::load(Arc::new(disk.boot())).expect("loads")
    }

    #[test]
    fn a_copy_is_detected_across_restarts() {
        let disk = FakeDisk::new();
        accept(&load(&disk), run(3, 1)).expect("accepted");
        let runs = load(&disk);
        let known = Run { starts: 3, nonce: 1 };
        assert_eq!(runs.classify(PEER, &run(3, 1)), Verdict::Known);
        assert_eq!(runs.classify(PEER, &run(4, 2)), Verdict::Newer);
        assert_eq!(runs.classify(PEER, &run(3, 2)), Verdict::Copy { known });
        assert_eq!(runs.classify(PEER, &run(2, 1)), Verdict::Copy { known });
    }

    #[test]
    fn a_copy_does_not_become_the_original_by_restarting() {
        let disk = FakeDisk::new();
        let after = |ancestors: &[u64]| BootRecord { ancestors: ancestors.to_vec(), ..run(5, 99) };
        accept(&load(&disk), run(3, 30)).expect("accepted");
        let (runs, copy) = (load(&disk), after(&[20, 31, 41]));
        assert!(matches!(runs.classify(PEER, &copy), Verdict::Copy { .. }));
        assert_eq!(runs.classify(PEER, &after(&[20, 30, 40])), Verdict::Newer);
        assert_eq!(runs.classify(PEER, &after(&[40])), Verdict::Newer, "run 3 is too long ago");

        accept(&runs, copy.clone()).expect("a member that did not know run 3 tells of the copy");
        assert_eq!(load(&disk).classify(PEER, &run(3, 30)), Verdict::Known, "the evidence stays");
    }

    #[test]
    fn a_copy_of_a_running_node_is_detected_by_its_log() {
        let disk = FakeDisk::new();
        let boots = load(&disk);
        accept(&boots, run(3, 30)).expect("accepted");
        boots.applied_by(PEER, run(3, 30).run).store(9, Ordering::Relaxed);
        let next = |log_end| BootRecord { ancestors: vec![30], log_end, ..run(4, 40) };
        assert_eq!(boots.classify(PEER, &next(Some(8))), Verdict::LostEntries { applied: 9 });
        assert_eq!(boots.classify(PEER, &next(Some(9))), Verdict::Newer);
        assert_eq!(boots.classify(PEER, &next(None)), Verdict::Newer, "an older version");

        assert!(boots.has_unsaved(PEER));
        boots.save().expect("saved");
        assert!(!boots.has_unsaved(PEER));
        assert_eq!(load(&disk).classify(PEER, &next(Some(8))), Verdict::LostEntries { applied: 9 });
    }

    #[test]
    fn a_withdrawn_boot_leaves_no_trace_and_affects_no_other_boot() {
        let disk = FakeDisk::new();
        let (runs, copy) = (load(&disk), run(4, 40));
        accept(&runs, run(3, 30)).expect("accepted");
        let before = disk.contents("peers");
        accept(&runs, copy.clone()).expect("this member does not know better");

        runs.withdraw(PEER, copy.run).expect("withdrawn");
        accept(&runs, copy.clone()).expect("another member still names it");
        assert_eq!(disk.contents("peers"), before);

        accept(&runs, run(4, 41)).expect("the original");
        runs.withdraw(PEER, copy.run).expect("a late repetition");
        assert_eq!(load(&disk).classify(PEER, &run(4, 41)), Verdict::Known);
    }

    #[test]
    fn the_addresses_for_clients_survive_a_restart() {
        let disk = FakeDisk::new();
        let at = |starts, url: &str| BootRecord { client_urls: vec![url.to_owned()], ..run(starts, 1) };
        let known = |runs: &PeerBoots| runs.client_urls().remove(&PEER).unwrap_or_default();
        // An older version has recorded the boot without the addresses.
        accept(&load(&disk), run(3, 1)).expect("accepted");
        let runs = load(&disk);
        assert_eq!(runs.classify(PEER, &at(3, "http://a:1")), Verdict::Newer);
        accept(&runs, at(3, "http://a:1")).expect("accepted");
        accept(&runs, run(3, 1)).expect("a member of that version says it again");
        assert_eq!(known(&load(&disk)), ["http://a:1"]);
        accept(&runs, at(4, "http://a:2")).expect("accepted");
        accept(&runs, at(3, "http://a:1")).expect("another member has not heard of the last start");
        assert_eq!(known(&load(&disk)), ["http://a:2"]);
    }

    #[test]
    fn what_was_accepted_is_known_after_a_power_cut_at_any_point() {
        for operations in 0..20 {
            for seed in 0..10 {
                let disk = FakeDisk::new();
                let runs = load(&disk);
                accept(&runs, run(1, 1)).expect("accepted");
                disk.stop_after(operations);
                let accepted = accept(&runs, run(2, 2)).is_ok();
                disk.crash(&mut SmallRng::seed_from_u64(seed));
                let newer = load(&disk).classify(PEER, &run(2, 2));
                let allowed: &[Verdict] =
                    if accepted { &[Verdict::Known] } else { &[Verdict::Known, Verdict::Newer] };
                assert!(allowed.contains(&newer), "{operations} {seed}: {newer:?}");
            }
        }
    }

    #[test]
    fn a_boot_that_could_not_be_persisted_is_not_known() {
        let disk = FakeDisk::new();
        let runs = load(&disk);
        accept(&runs, run(1, 1)).expect("accepted");
        disk.fail_next_sync();
        assert!(accept(&runs, run(2, 2)).is_err());
        assert_eq!(runs.classify(PEER, &run(2, 2)), Verdict::Newer, "it is asked for again");
        accept(&runs, run(2, 2)).expect("accepted");
        assert_eq!(load(&disk).classify(PEER, &run(2, 2)), Verdict::Known);
    }
}
