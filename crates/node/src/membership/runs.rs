//! Tells a copied directory from the original, by the descent of its runs.
//!
//! Each start of a directory is a *run*, with a count and a random nonce. The directory remembers the nonces of its
//! earlier runs, and every member remembers the last run of every other. A new run is accepted only if that known run is
//! among its ancestors. A count alone would not do, because a copy catches up with any count by restarting:
//!
//! ```text
//! 1:a - 2:b - 3:c                 the original; the members know 3:c
//!         \
//!           3:x - 4:y - 5:z       a copy from run 2, which never had c
//! ```
//!
//! If the known run is older than all ancestors, only the counts can be compared. So it is with older versions, which
//! name no ancestors.
//!
//! With its run, a member reports its addresses for clients, which can change only with another start. So every
//! node knows them, also those of a member that is down.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::data_dir;
use bellwether_base::env::Disk;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::proto::data as pb;
use bellwether_base::proto::peer::{Header, MemberRun, Run};
use bellwether_base::types::{MemberId, Term};

use super::identity::MAX_RUNS_KEPT;

/// Between two alarms: a copy asks several times a second, whoever reads the log once.
const ALARM_PAUSE: Duration = Duration::from_secs(10);

/// A member's last run, and what the member said about itself in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastRun {
    pub run: Run,
    /// The nonces of the runs directly before it, oldest first.
    pub ancestors: Vec<u64>,
    /// The term of the member's vote when the run began, or 0 if that is not known.
    pub first_term: Term,
    /// Empty if clients and members use the same address.
    pub client_urls: Vec<String>,
    /// The member's address for other members when this was written down, or empty.
    pub url: String,
}

/// The newest ancestors, as many as an honest member has at most.
fn bounded(ancestors: &[u64]) -> Vec<u64> {
    ancestors[ancestors.len().saturating_sub(MAX_RUNS_KEPT)..].to_vec()
}

impl LastRun {
    /// The run in which a member has sent this message.
    pub fn of_sender(header: &Header) -> Self {
        Self {
            run: header.run.unwrap_or_default(),
            ancestors: bounded(&header.ancestors),
            first_term: header.first_term,
            client_urls: header.client_urls.clone(),
            url: header.url.clone(),
        }
    }

    pub fn from_message(message: MemberRun) -> Self {
        let MemberRun { run, ancestors, first_term, client_urls, .. } = message;
        let (run, ancestors) = (run.unwrap_or_default(), bounded(&ancestors));
        Self { run, ancestors, first_term, client_urls, url: String::new() }
    }

    pub fn into_message(self, member: MemberId) -> MemberRun {
        let Self { run, ancestors, first_term, client_urls, .. } = self;
        MemberRun { member: member.0, run: Some(run), ancestors, first_term, client_urls }
    }

    fn descends_from(&self, old: Run) -> bool {
        let Some(runs_between) =
            self.run.starts.checked_sub(old.starts).and_then(|later| later.checked_sub(1))
        else {
            return false;
        };
        let ancestor = self.ancestors.iter().rev().nth(runs_between as usize);
        ancestor.is_none_or(|nonce| *nonce == old.nonce) || is_planted(Bug::HigherCountPasses)
    }

    /// Whether this says more than `old`. An older version writes a run down without its details.
    fn is_news_after(&self, old: &Self) -> bool {
        let details =
            |run: &Self| [!run.client_urls.is_empty(), !run.ancestors.is_empty(), run.first_term > 0];
        let has_more = details(self).into_iter().zip(details(old)).any(|(new, old)| new && !old);
        self.descends_from(old.run) || (old.run == self.run && has_more)
    }
}

pub struct Runs {
    disk: Arc<dyn Disk>,
    /// Not held during a change, because every member's message reads it, and a sync may hang. Changes are jobs of
    /// `SmallFiles`, so they run one at a time.
    known: Mutex<BTreeMap<MemberId, LastRun>>,
    /// For each member, the run that this process last wrote down, and what was known before it.
    replaced: Mutex<BTreeMap<MemberId, (Run, Option<LastRun>)>>,
    /// Each member's last run that was withdrawn. A late message, or another member, may still name it.
    withdrawn: Mutex<BTreeMap<MemberId, Run>>,
    /// When a copy was last told of in the log.
    alarmed: Mutex<Option<Instant>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The run that we know.
    Known,
    /// A run that we do not know yet: to be accepted when no other one is alive.
    Newer,
    /// A copy of the directory, or the original of a copy that took over.
    Copy { known: Run, first_term: Term },
}

impl Runs {
    pub fn load(disk: Arc<dyn Disk>) -> io::Result<Self> {
        let stored = data_dir::load_peers(disk.as_ref())?.unwrap_or_default();
        let last = |last: pb::PeerRun| {
            let pb::PeerRun { member, starts, nonce, ancestors, first_term, client_urls, url } = last;
            (
                MemberId(member),
                LastRun { run: Run { starts, nonce }, ancestors, first_term, client_urls, url },
            )
        };
        let known = stored.runs.into_iter().map(last).collect();
        let (replaced, withdrawn, alarmed) = Default::default();
        Ok(Self { disk, known: Mutex::new(known), replaced, withdrawn, alarmed })
    }

    pub fn classify(&self, member: MemberId, last: &LastRun) -> Verdict {
        match self.known.lock().get(&member) {
            None => Verdict::Newer,
            Some(known) if last.is_news_after(known) => Verdict::Newer,
            Some(known) if known.run == last.run => Verdict::Known,
            Some(known) => Verdict::Copy { known: known.run, first_term: known.first_term },
        }
    }

    /// Whether it is time to tell the log of a copy; asking counts as telling.
    pub fn may_raise_alarm(&self) -> bool {
        let mut alarmed = self.alarmed.lock();
        let due = alarmed.is_none_or(|last| last.elapsed() >= ALARM_PAUSE);
        if due {
            *alarmed = Some(Instant::now());
        }
        due
    }

    /// Every member's last run that this node knows of.
    pub fn all(&self) -> BTreeMap<MemberId, LastRun> {
        self.known.lock().clone()
    }

    /// Every member's addresses for clients, as far as this node knows them.
    pub fn client_urls(&self) -> BTreeMap<MemberId, Vec<String>> {
        self.known.lock().iter().map(|(member, last)| (*member, last.client_urls.clone())).collect()
    }

    /// Accepts those runs that descend from what is known; on disk when it returns.
    pub fn learn(&self, runs: impl IntoIterator<Item = (MemberId, LastRun)>) -> io::Result<()> {
        self.change(|known| {
            for (member, last) in runs {
                let is_withdrawn = self.withdrawn.lock().get(&member) == Some(&last.run);
                if is_withdrawn || known.get(&member).is_some_and(|old| !last.is_news_after(old)) {
                    continue;
                }

                let run = last.run;
                let before = known.insert(member, last);
                if before.as_ref().is_none_or(|before| before.run != run) {
                    self.replaced.lock().insert(member, (run, before));
                }
            }
        })
    }

    /// Goes back to what was known before this run; on disk when it returns.
    pub fn withdraw(&self, member: MemberId, run: Run) -> io::Result<()> {
        self.change(|known| {
            self.withdrawn.lock().insert(member, run);
            let replaced = self.replaced.lock().get(&member).filter(|(by, _)| *by == run).cloned();
            match replaced.filter(|_| known.get(&member).is_some_and(|last| last.run == run)) {
                Some((_, Some(before))) => drop(known.insert(member, before)),
                Some((_, None)) => drop(known.remove(&member)),
                None => {}
            }
        })
    }

    /// Accepts a run wherever it descends from; on disk when it returns.
    pub fn adopt(&self, member: MemberId, last: LastRun) -> io::Result<()> {
        self.change(|known| drop(known.insert(member, last)))
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<MemberId, LastRun>)) -> io::Result<()> {
        // Known once it is on disk: what only memory knows, a restart forgets.
        let mut next = self.all();
        change(&mut next);
        if next == *self.known.lock() {
            return Ok(());
        }
        let entry = |(member, last): (&MemberId, &LastRun)| pb::PeerRun {
            member: member.0,
            starts: last.run.starts,
            nonce: last.run.nonce,
            ancestors: last.ancestors.clone(),
            first_term: last.first_term,
            client_urls: last.client_urls.clone(),
            url: last.url.clone(),
        };
        let message = pb::Peers { format: data_dir::FORMAT, runs: next.iter().map(entry).collect() };
        data_dir::store_peers(self.disk.as_ref(), &message)?;
        *self.known.lock() = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::*;
    use bellwether_base::env::fake_disk::FakeDisk;

    const PEER: MemberId = MemberId(7);

    fn run(starts: u64, nonce: u64) -> LastRun {
        LastRun { run: Run { starts, nonce }, ..LastRun::default() }
    }

    fn accept(runs: &Runs, last: LastRun) -> io::Result<()> {
        runs.learn([(PEER, last)])
    }

    fn load(disk: &FakeDisk) -> Runs {
        Runs::load(Arc::new(disk.boot())).expect("loads")
    }

    #[test]
    fn a_copy_is_told_from_the_original_over_restarts() {
        let disk = FakeDisk::new();
        accept(&load(&disk), run(3, 1)).expect("accepted");
        let runs = load(&disk);
        let known = Run { starts: 3, nonce: 1 };
        assert_eq!(runs.classify(PEER, &run(3, 1)), Verdict::Known);
        assert_eq!(runs.classify(PEER, &run(4, 2)), Verdict::Newer);
        assert_eq!(runs.classify(PEER, &run(3, 2)), Verdict::Copy { known, first_term: 0 });
        assert_eq!(runs.classify(PEER, &run(2, 1)), Verdict::Copy { known, first_term: 0 });
    }

    #[test]
    fn a_copy_does_not_become_the_original_by_restarting() {
        let disk = FakeDisk::new();
        let after = |ancestors: &[u64]| LastRun { ancestors: ancestors.to_vec(), ..run(5, 99) };
        accept(&load(&disk), run(3, 30)).expect("accepted");
        let (runs, copy) = (load(&disk), after(&[20, 31, 41]));
        assert!(matches!(runs.classify(PEER, &copy), Verdict::Copy { .. }));
        assert_eq!(runs.classify(PEER, &after(&[20, 30, 40])), Verdict::Newer);
        assert_eq!(runs.classify(PEER, &after(&[40])), Verdict::Newer, "run 3 is too long ago");

        accept(&runs, copy.clone()).expect("a member that did not know run 3 tells of the copy");
        assert_eq!(load(&disk).classify(PEER, &run(3, 30)), Verdict::Known, "the evidence stays");
        runs.adopt(PEER, copy.clone()).expect("the cluster has gone on with it");
        assert_eq!(load(&disk).classify(PEER, &copy), Verdict::Known);
    }

    #[test]
    fn a_withdrawn_run_leaves_no_trace_and_takes_no_other_one_with_it() {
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
        let at = |starts, url: &str| LastRun { client_urls: vec![url.to_owned()], ..run(starts, 1) };
        let known = |runs: &Runs| runs.client_urls().remove(&PEER).unwrap_or_default();
        // An older version has written the run down without the addresses.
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
    fn a_run_that_could_not_be_written_down_is_not_known() {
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
