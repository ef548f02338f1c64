//! Telling a copied directory: every member's highest start count, and that run's
//! nonce, are kept on disk. The same count with another nonce, or a lower count, comes
//! from a copy; so does a newer run while the old one still answers.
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
use bellwether_base::proto::data as pb;
use bellwether_base::proto::peer::{Header, MemberRun, Run};
use bellwether_base::types::MemberId;

/// Between two alarms: a copy asks several times a second, whoever reads the log once.
const ALARM_PAUSE: Duration = Duration::from_secs(10);

/// A member's last run, and the addresses for clients that the member had in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastRun {
    pub run: Run,
    /// Empty if clients and members use the same address.
    pub client_urls: Vec<String>,
}

impl LastRun {
    /// The run in which a member has sent this message.
    pub fn of_sender(header: &Header) -> Self {
        Self { run: header.run.unwrap_or_default(), client_urls: header.client_urls.clone() }
    }

    pub fn from_message(message: MemberRun) -> Self {
        Self { run: message.run.unwrap_or_default(), client_urls: message.client_urls }
    }

    pub fn to_message(&self, member: MemberId) -> MemberRun {
        MemberRun { member: member.0, run: Some(self.run), client_urls: self.client_urls.clone() }
    }

    /// Whether this says more than `old`. An older version writes a run down without the addresses.
    fn is_news_after(&self, old: &Self) -> bool {
        let has_more = old.client_urls.is_empty() && !self.client_urls.is_empty();
        old.run.starts < self.run.starts || (old.run == self.run && has_more)
    }
}

pub struct Runs {
    disk: Arc<dyn Disk>,
    known: Mutex<BTreeMap<MemberId, LastRun>>,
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
    Copy { known: Run },
}

impl Runs {
    pub fn load(disk: Arc<dyn Disk>) -> io::Result<Self> {
        let stored = data_dir::load_peers(disk.as_ref())?.unwrap_or_default();
        let last = |last: pb::PeerRun| {
            let run = Run { starts: last.starts, nonce: last.nonce };
            (MemberId(last.member), LastRun { run, client_urls: last.client_urls })
        };
        let known = stored.runs.into_iter().map(last).collect();
        Ok(Self { disk, known: Mutex::new(known), alarmed: Mutex::default() })
    }

    pub fn classify(&self, member: MemberId, last: &LastRun) -> Verdict {
        match self.known.lock().get(&member) {
            None => Verdict::Newer,
            Some(known) if last.is_news_after(known) => Verdict::Newer,
            Some(known) if known.run == last.run => Verdict::Known,
            Some(known) => Verdict::Copy { known: known.run },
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

    /// Accepts those runs that are newer than what is known; on disk when it returns.
    pub fn learn(&self, runs: impl IntoIterator<Item = (MemberId, LastRun)>) -> io::Result<()> {
        let mut known = self.known.lock();
        // Known once it is on disk: what only memory knows, a restart forgets.
        let mut next = known.clone();
        for (member, last) in runs {
            if next.get(&member).is_none_or(|old| last.is_news_after(old)) {
                next.insert(member, last);
            }
        }
        if next == *known {
            return Ok(());
        }
        let entry = |(member, last): (&MemberId, &LastRun)| pb::PeerRun {
            member: member.0,
            starts: last.run.starts,
            nonce: last.run.nonce,
            client_urls: last.client_urls.clone(),
        };
        let message = pb::Peers { format: data_dir::FORMAT, runs: next.iter().map(entry).collect() };
        data_dir::store_peers(self.disk.as_ref(), &message)?;
        *known = next;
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
        LastRun { run: Run { starts, nonce }, client_urls: Vec::new() }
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
        assert_eq!(runs.classify(PEER, &run(3, 2)), Verdict::Copy { known });
        assert_eq!(runs.classify(PEER, &run(2, 1)), Verdict::Copy { known });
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
