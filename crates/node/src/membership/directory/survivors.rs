//! Reads the directories of stopped nodes, to recover a cluster that has permanently lost its quorum.
//!
//! Opening the log and the database of a node modifies both, so the caller passes disks that keep the changes elsewhere
//! (`env/overlay.rs`). A new cluster is bootstrapped from the node with the longest log (`restore`). It has another id,
//! so nodes that return from the old cluster are refused.
//!
//! A directory on which no node can start still yields its remaining data. A database without a log is the state at an
//! earlier moment. A corrupt database contributes its intact pages. A log without a database is applied to an empty
//! one, which recovers all data if the log reaches back to its first entry. [`Survivor::flaws`] says what may be
//! missing.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::config::Config;
use crate::membership::boots::{BootRecord, PeerBoots};
use bellwether_base::env::{Disk, Workers};
use bellwether_base::metrics::Metrics;
use bellwether_base::proto::log::CommandBatch;
use bellwether_base::types::{ClusterId, LogId, LogIndex, MemberId, MemberName, Revision};
use bellwether_doctor::Side;
use bellwether_raft::types::decode_membership_bytes;
use bellwether_store::{Backup, CheckedDatabase, LostRows, Salvaged, Store};
use bellwether_wal::salvage::{self, EntryRange};
use bellwether_wal::{CheckedLog, Entry, EntryKind};

use crate::membership::directory::identity::{Identity, Membership};
use crate::membership::directory::{Directory, State};
use crate::membership::invalid;

/// The size of one read from the log.
const READ_BYTES: usize = 4 * 1024 * 1024;

/// The entries by which two logs are compared. Two branches may begin with equal entries, such as the blank one of a
/// new leader, but not with so many.
const COMPARED_ENTRIES: u64 = 64;

/// The entry that turned authentication on may be among the missing ones.
const AUTH_OFF_WARNING: &str = "AUTHENTICATION IS OFF in the remaining data, even if it was on in the cluster: keep clients away from a node with this data until you have created the users and run `bellwether auth enable`";

/// The data of a stopped node that has survived the loss of its cluster.
pub struct Survivor {
    /// `None` if the identity is lost.
    pub name: Option<MemberName>,
    /// `None` if the identity is lost, or names no cluster.
    pub ids: Option<(ClusterId, MemberId)>,
    /// The last entry that it has.
    pub last: Option<LogId>,
    /// The revision after its whole log is applied.
    pub revision: Revision,
    /// The voters according to its data.
    pub voters: Vec<(MemberId, MemberName)>,
    /// Whether a node could start on the directory.
    pub can_start: bool,
    /// Whether entries or changes before `last` are missing. Then the cluster never had this state.
    pub has_gaps: bool,
    /// The fault of the directory, and the data that may therefore be missing.
    pub flaws: Vec<String>,
    /// The last boot of this directory, and the last known boot of each other member.
    boots: BTreeMap<MemberId, BootRecord>,
    /// The last entry that its database had, which was committed.
    committed: LogIndex,
    store: Store,
    disk: Arc<dyn Disk>,
    workers: Workers,
}

impl Survivor {
    /// Reads a directory, and applies the log entries that its database lacks. These include uncommitted entries, whose
    /// writes were never acknowledged, so their clients must allow for either outcome.
    pub async fn open(config: &Config, disk: Arc<dyn Disk>, workers: &Workers) -> io::Result<Self> {
        let mut flaws = Vec::new();
        let mut has_gaps = false;

        let identity = unless_corrupt(Identity::read(disk.as_ref()), &mut flaws)?.flatten();
        let directory = identity.as_ref().map(|it| Directory::inspect(disk.as_ref(), &it.name, workers));
        let (can_start, database) = match directory {
            Some(Directory { state: State::Member, database, identity, .. }) => {
                let is_fenced = identity.record.fence.is_some();
                flaws.extend(is_fenced.then(|| "its history differs from that of other members".to_owned()));
                (!is_fenced, database)
            }
            Some(Directory { state: State::UnfinishedRestore | State::UnfinishedTakeover, .. }) => {
                return Err(invalid("the directory has only a part of a backup, or of the data of etcd"));
            }
            other => {
                if let Some(Directory { state: State::Refused(_), .. }) = other {
                    flaws.push("a member has refused this directory as an older copy".to_owned());
                }
                unless_corrupt(CheckedLog::read(disk.as_ref()), &mut flaws)?;
                let database =
                    match unless_corrupt(CheckedDatabase::read(disk.as_ref(), workers), &mut flaws)? {
                        Some(database) => database,
                        None => salvage_database(&disk, workers, &mut flaws, &mut has_gaps)?,
                    };
                (false, database)
            }
        };

        let database = database.filter(|database| database.applied.last.is_some());
        let has_database = database.is_some();
        let committed =
            database.as_ref().and_then(|database| database.applied.last).map_or(0, |last| last.index);
        if !has_database {
            disk.remove("state.redb")?;
        }
        let store = Store::start(database, disk.clone(), workers, 0, Arc::new(Metrics::default()))?;
        store.log_is_durable_upto(LogIndex::MAX - 1);

        for entry_range in salvage::entry_ranges(disk.as_ref())? {
            let next = next_index(&store);
            let first = entry_range.indexes().start;
            if first > next && has_database {
                flaws.push(format!(
                    "the log has entries from {first} on, which are left out, because the database ends before entry {next}"
                ));
                break;
            }
            if first > next {
                has_gaps = true;
                flaws.push(format!(
                    "the database is lost, and the log lacks entries {next} to {}: the keys, leases and users from them are missing, later conditional writes and counters may have other results, and revisions are lower than they were",
                    first - 1
                ));
            }
            apply(&entry_range, &store, config)?;
        }

        let applied = store.applied();
        let revision = store.revision();
        if applied.last.is_none() && !can_start {
            flaws.push("the directory contains no data of a node".to_owned());
            return Err(invalid(flaws.join("; ")));
        }
        if has_gaps && !has_database && !store.auth_enabled() {
            flaws.push(AUTH_OFF_WARNING.to_owned());
        }
        if !can_start {
            flaws.push(format!(
                "no node can start on this directory, and writes after revision {revision} may be missing"
            ));
        }

        let ids = identity.as_ref().and_then(|identity| match identity.membership {
            Membership::Bootstrapped { cluster, member, .. } | Membership::Removed { cluster, member } => {
                Some((cluster, member))
            }
            Membership::None | Membership::Agreed(_) => None,
        });
        let voters = applied.membership.at.map_or(Ok(Vec::new()), |_| voters(&applied.membership.bytes))?;
        let known = unless_corrupt(PeerBoots::load(disk.clone()), &mut flaws)?;
        let mut boots = known.map(|known| known.all()).unwrap_or_default();
        boots.extend(ids.map(|(_, member)| member).zip(identity.as_ref().and_then(Identity::last_boot)));

        let name = identity.map(|identity| identity.name);
        let last = applied.last;
        let workers = workers.clone();
        Ok(Self {
            name,
            ids,
            last,
            revision,
            voters,
            can_start,
            has_gaps,
            flaws,
            boots,
            committed,
            store,
            disk,
            workers,
        })
    }

    /// Applies the later entries of another node's log, if that log has this node's last entry. Both logs are then
    /// equal up to it (Raft, section 5.3), so the result is a state that the cluster could have had.
    pub fn continue_with(&mut self, other: &Survivor, config: &Config) -> io::Result<()> {
        let Some(last) = self.last.filter(|last| Some(*last) < other.last) else { return Ok(()) };
        for entry_range in salvage::entry_ranges(other.disk.as_ref())? {
            if entry_range.indexes().contains(&last.index) && entry_range.read(last.index, 0)?[0].id == last {
                apply(&entry_range, &self.store, config)?;
            }
        }

        self.last = self.store.applied().last;
        self.revision = self.store.revision();
        Ok(())
    }

    /// Whether this node and `other` have different histories, so that neither log contains the other and their terms
    /// cannot be compared. Without an identity, nothing is known about that.
    pub fn has_forked_from(&self, other: &Survivor) -> io::Result<bool> {
        let Some(((cluster, _), (other_cluster, _))) = self.ids.zip(other.ids) else { return Ok(false) };
        if cluster != other_cluster {
            return Ok(true);
        }

        // Raft replaces entries that were never committed, but no other ones, and never under the same id.
        let end = self.last.zip(other.last).map_or(0, |(a, b)| a.index.min(b.index));
        let committed = self.committed.min(other.committed);
        let pairs = [self.common_entries(other, committed)?, self.common_entries(other, end)?].concat();
        let is_proof = |(a, b): &(Entry, Entry)| a != b && (a.id == b.id || a.id.index <= committed);
        if pairs.iter().any(is_proof) {
            return Ok(true);
        }

        // After a rollback, any difference counts, and so does the lack of entries to compare.
        let knows_other_branch = |(member, boot): (&MemberId, &BootRecord)| {
            other.boots.get(member).is_some_and(|known| {
                known.run != boot.run && !known.descends_from(boot.run) && !boot.descends_from(known.run)
            })
        };
        Ok(self.boots.iter().any(knows_other_branch)
            && (pairs.is_empty() || pairs.iter().any(|(a, b)| a != b)))
    }

    /// The entries up to `last` at the indexes that both logs have, in pairs.
    fn common_entries(&self, other: &Survivor, last: LogIndex) -> io::Result<Vec<(Entry, Entry)>> {
        let mut theirs = other.entries_up_to(last)?;
        let own = self.entries_up_to(last)?.into_iter();
        Ok(own.filter_map(|(index, entry)| Some((entry, theirs.remove(&index)?))).collect())
    }

    fn entries_up_to(&self, last: LogIndex) -> io::Result<BTreeMap<LogIndex, Entry>> {
        let mut entries = BTreeMap::new();
        for entry_range in salvage::entry_ranges(self.disk.as_ref())? {
            let first = entry_range.indexes().start.max(last.saturating_sub(COMPARED_ENTRIES));
            for index in first..entry_range.indexes().end.min(last + 1) {
                entries.extend(entry_range.read(index, 0)?.into_iter().take(1).map(|entry| (index, entry)));
            }
        }
        Ok(entries)
    }

    /// Its keys, its revision and the time of its newest write, in words.
    pub fn summary(&self) -> String {
        let newest_write_ms = self.store.time_of(self.revision);
        Side { keys: self.store.stats().keys, revision: self.revision, newest_write_ms, ..Side::default() }
            .summary()
    }

    /// Whether authentication is on in this node's data.
    pub fn auth_enabled(&self) -> bool {
        self.store.auth_enabled()
    }

    /// An etcd that is restored from the backup gives the user root this bcrypt hash.
    pub async fn backup(&self, root_hash_for_etcd: Option<String>) -> io::Result<Backup> {
        self.store.flush().await?;
        let mut source = self.store.backup_source()?;
        source.is_partial = self.has_gaps;
        source.root_hash_for_etcd = root_hash_for_etcd;
        source.backup(&self.workers)
    }
}

/// The intact part of a corrupt database, unless the log gives all data anyway.
fn salvage_database(
    disk: &Arc<dyn Disk>,
    workers: &Workers,
    flaws: &mut Vec<String>,
    has_gaps: &mut bool,
) -> io::Result<Option<CheckedDatabase>> {
    // The log is complete if its stretches cover all indexes from 0 without a gap.
    let entry_ranges = salvage::entry_ranges(disk.as_ref())?;
    let reach = |next, entry_range: &EntryRange| {
        Some(entry_range.indexes()).filter(|it| it.start <= next).map(|it| it.end)
    };
    if entry_ranges.iter().try_fold(0, reach).is_some_and(|end| end > 0) {
        return Ok(None);
    }

    let Salvaged { repaired_pages, lost, keys, lost_leases } = match bellwether_store::salvage(disk) {
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) => {
            flaws.push(format!("nothing of the database can be salvaged: {error}"));
            return Ok(None);
        }
        salvaged => salvaged?,
    };

    *has_gaps = !lost.is_empty() || lost_leases > 0;
    if repaired_pages > 0 {
        flaws.push(format!(
            "a flipped bit was found by its checksum and put right, in {repaired_pages} of its pages"
        ));
    }
    if !*has_gaps {
        flaws.push("no key of the database is lost".to_owned());
    }
    flaws.extend(lost.iter().map(|LostRows { from, to }| {
        format!("lost: changes between revisions {from} and {to}. A key whose last change was among them has its earlier state")
    }));
    flaws.extend(
        keys.iter()
            .map(|key| format!("lost: probably the last change of {:?}", String::from_utf8_lossy(key))),
    );
    if lost_leases > 0 {
        flaws.push(format!(
            "lost: {lost_leases} leases. Their keys go after a minute, unless they are renewed"
        ));
    }
    CheckedDatabase::read(disk.as_ref(), workers)
}

/// Turns corruption into a flaw. Other errors, such as a missing permission, are no reason to leave data out.
fn unless_corrupt<T>(read: io::Result<T>, flaws: &mut Vec<String>) -> io::Result<Option<T>> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            flaws.push(error.to_string());
            Ok(None)
        }
        read => read.map(Some),
    }
}

fn next_index(store: &Store) -> LogIndex {
    store.applied().last.map_or(0, |last| last.index + 1)
}

/// Applies the entries that the store does not have.
fn apply(entry_range: &EntryRange, store: &Store, config: &Config) -> io::Result<()> {
    while next_index(store) < entry_range.indexes().end {
        for entry in entry_range.read(next_index(store), READ_BYTES)? {
            // The database came from a later leader, which has replaced the rest of this log.
            if store.applied().last.is_some_and(|last| entry.id.term < last.term) {
                return Ok(());
            }
            match entry.kind {
                EntryKind::Blank => store.apply_blank(entry.id)?,
                EntryKind::Membership => store.apply_membership(entry.id, entry.payload)?,
                EntryKind::Batch => {
                    let batch = CommandBatch::read(entry.payload, config.newest_format)?;
                    store.apply(entry.id, &batch, false)?;
                }
            }
        }
    }
    Ok(())
}

fn voters(membership: &Bytes) -> io::Result<Vec<(MemberId, MemberName)>> {
    let membership = decode_membership_bytes(membership)?;
    let named = |id: u64| Some((MemberId(id), membership.get_node(&id)?.name.clone()));
    Ok(membership.voter_ids().filter_map(named).collect())
}
