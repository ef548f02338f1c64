//! Restores a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io;
use std::sync::Arc;

use aws_lc_rs::digest;
use bytes::Bytes;
use prost::Message;

use super::renumber::Renumbering;
use super::{
    AUTH, AUTH_REVISION, COMPACTED, ENABLED, EtcdLease, EtcdRole, EtcdUser, HASH_BYTES, IncrementalChanges,
    LEASES, META, OUR_USERS, ROLES, SWEPT, USED_BY_ETCD, USERS, take_revision,
};
use crate::database::{BulkLoader, Database, Meta, Part, Sweep, Writer};
use crate::model::{AppliedMembership, AppliedState, Lease, ROOT, TimeSample, Users, sorted_permissions};
use crate::transfer::relink::{Relinker, SUBSTITUTE_LEASE};
use bellwether_base::env::workers::Workers;
use bellwether_base::env::{Disk, random};
use bellwether_base::error::invalid;
use bellwether_base::proto::log;
use bellwether_base::types::{LogId, Revision};
use bellwether_bolt::{ReadAt, Reader};

/// The number of bytes that are read at once to compute the hash.
const HASH_STEP: usize = 1 << 20;
/// The size of a database is a multiple of this number of bytes.
const FILE_ALIGNMENT_BYTES: u64 = 512;
const MS_PER_SECOND: u64 = 1000;
/// The highest revision at which a restored store may begin. etcd's clients have signed numbers, and
/// half of their range is reserved for the new cluster.
const HIGHEST_REVISION: Revision = 1 << 62;

/// A backup. An incomplete backup is never restored.
pub struct BackupFile<R> {
    pub(super) reader: Reader<R>,
    has_hash: bool,
    /// Whether the hash is known to match.
    is_verified: bool,
    /// Changes after this revision are left out.
    pub(super) until: Option<Revision>,
    pub(super) later: Option<IncrementalChanges>,
    /// See [`BackupFile::beginning_at`].
    preferred_start: Revision,
    renumbers: bool,
    /// The hash of a password that replaces root's.
    root_password: Option<String>,
}

/// The content of a backup, and the first revision after the restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    pub keys: u64,
    /// The newest revision of the backup.
    pub revision: Revision,
    /// The revision at which the restored store begins.
    pub begins_at: Revision,
}

impl<R: ReadAt> BackupFile<R> {
    /// Opens a backup. `without_hash` is for a database that was copied from etcd's data directory,
    /// because such a file has no hash.
    pub fn open(file: R, without_hash: bool) -> io::Result<Self> {
        let has_hash = !without_hash;
        if has_hash && file.bytes()? % FILE_ALIGNMENT_BYTES != HASH_BYTES as u64 {
            return Err(invalid(
                "the backup is incomplete, or it is a copy of etcd's own database, which has no hash: see --skip-hash-check",
            ));
        }
        let reader = Reader::open(file)?;
        Ok(Self {
            reader,
            has_hash,
            is_verified: false,
            until: None,
            later: None,
            preferred_start: 0,
            renumbers: false,
            root_password: None,
        })
    }

    /// Compares the hash now, instead of while the backup is read.
    pub fn verified(self) -> io::Result<Self> {
        if self.has_hash {
            compare_hash(self.reader.file())?;
        }
        Ok(Self { is_verified: true, ..self })
    }

    /// Makes a restore begin at this revision, if it is above the backup's.
    pub fn beginning_at(self, revision: Revision) -> Self {
        Self { preferred_start: revision, ..self }
    }

    /// Makes a restore give the keys the lowest revisions that keep their order.
    pub fn renumbered(self) -> Self {
        Self { renumbers: true, ..self }
    }

    /// Whether authentication is on in the backup, and would be off after a restore by etcd's tools.
    pub fn is_open_in_etcd(&self) -> io::Result<bool> {
        Ok(self.saved_users()?.auth_enabled() && !self.is_auth_on_for_etcd()?)
    }

    /// Makes a restore give the user root this password hash. Fails if the backup has no such user.
    pub fn with_root_password(self, hash: String) -> io::Result<Self> {
        let backup = Self { root_password: Some(hash), ..self };
        backup.users().map(|_| backup)
    }

    /// A number that is equal for equal backups, and is never 0.
    pub fn digest(&self) -> io::Result<u64> {
        let file = self.reader.file();
        let end = file.bytes()?;
        // The hash at the end stands for the whole file, and a restore verifies it.
        let mut at = if self.has_hash { end - HASH_BYTES as u64 } else { 0 };

        let mut hasher = digest::Context::new(&digest::SHA256);
        let mut part = vec![0; HASH_STEP];
        while at < end {
            let step = (end - at).min(HASH_STEP as u64) as usize;
            file.read_at(at, &mut part[..step])?;
            hasher.update(&part[..step]);
            at += step as u64;
        }
        // A restore with a new password must have a different digest than one without, which would revert the password.
        if self.root_password.is_some() {
            hasher.update(b"root");
        }
        if self.renumbers {
            hasher.update(b"renumbered");
        }
        if let Some(until) = self.until {
            hasher.update(&until.to_le_bytes());
        }
        let first = hasher.finish().as_ref().first_chunk().copied().expect("a hash has 32 bytes");
        Ok(u64::from_le_bytes(first).max(1))
    }

    /// Reads the backup without restoring it.
    pub fn look(&self, workers: &Workers) -> io::Result<Restored>
    where
        R: Sync,
    {
        self.with_hash_check(workers, || {
            let mut rows = Relinker::default();
            let revision = self.for_each_row(&mut |id, row, _| {
                rows.link(id, row);
                Ok(())
            })?;
            Ok(Restored { keys: rows.index.live(), revision, begins_at: revision })
        })
    }

    /// Runs `make`, and checks the hash at the same time. Fails if the hash does not match.
    pub(super) fn with_hash_check<T>(
        &self,
        workers: &Workers,
        make: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T>
    where
        R: Sync,
    {
        if !self.has_hash || self.is_verified {
            return make();
        }
        let (whole, made) = workers.both("hash", || compare_hash(self.reader.file()), make)?;
        whole.and(made)
    }

    pub(super) fn item(&self, bucket: &str, name: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let mut found = None;
        self.reader.for_each(bucket, &mut |key, value| {
            if key == name {
                found = Some(value.to_vec());
            }
            Ok(())
        })?;
        Ok(found)
    }

    fn compacted(&self) -> io::Result<Revision> {
        let mut compacted = 0;
        for name in [COMPACTED, SWEPT] {
            if let Some(revision) = self.item(META, name)? {
                compacted = compacted.max(take_revision(&revision)?.revision);
            }
        }
        Ok(compacted)
    }

    /// The lowest possible revision of the backup. The newest changes may have been compacted, or
    /// an earlier restore may have raised the revision.
    pub fn first_revision(&self) -> io::Result<Revision> {
        Ok(self.compacted()?.max(1))
    }

    fn is_auth_on_for_etcd(&self) -> io::Result<bool> {
        Ok(self.item(AUTH, ENABLED)?.is_some_and(|enabled| enabled == [1]))
    }

    /// The users after a restore.
    fn users(&self) -> io::Result<Users> {
        let saved = self.saved_users()?;
        let Some(hash) = &self.root_password else { return Ok(saved) };
        let mut all = saved.all().cloned().unwrap_or_default();
        let root = all.users.iter_mut().find(|user| user.name == ROOT);
        let root = root.ok_or_else(|| invalid("it has no user root, so there is no password to reset"))?;
        // The revision counts this as a change, which also invalidates earlier JSON Web Tokens.
        all.revision += 1;
        root.password_hash = hash.clone();
        root.no_password = false;
        root.since = all.revision;
        Ok(Users::of(all))
    }

    /// The users in the backup. Our own backups contain them unchanged, and etcd's backups contain them with etcd's
    /// password hashes. An etcd that was restored from our backup keeps our users next to its own, but ours are
    /// stale if its own have changed.
    fn saved_users(&self) -> io::Result<Users> {
        // A new key, so that no token of the old cluster is valid in the new one.
        let token_key = random::bytes::<32>().to_vec().into();
        if let Some(later) = self.later.as_ref().and_then(|later| later.users.clone()) {
            return Ok(Users::of(log::Users { token_key, ..later }));
        }

        let number = |bytes: Vec<u8>| bytes.try_into().map_or(1, u64::from_be_bytes);
        let revision = self.item(AUTH, AUTH_REVISION)?.map_or(1, number);
        let is_on = self.is_auth_on_for_etcd()?;
        let ours = self.item(META, OUR_USERS)?.map(|ours| log::Users::decode(ours.as_slice()));
        if let Some(ours) = ours.transpose().map_err(invalid)?.filter(|ours| ours.revision == revision) {
            // An etcd that has used this database may have turned authentication on or off since.
            let is_etcds = self.item(META, USED_BY_ETCD)?.is_some();
            let enabled = if is_etcds { is_on } else { ours.enabled };
            return Ok(Users::of(log::Users { enabled, token_key, ..ours }));
        }

        let mut all = log::Users { enabled: is_on, revision, token_key, ..log::Users::default() };
        self.reader.for_each(USERS, &mut |_, value| {
            let user = EtcdUser::decode(value).map_err(invalid)?;
            all.users.push(log::User {
                name: String::from_utf8(user.name).map_err(invalid)?,
                password_hash: String::from_utf8(user.password).map_err(invalid)?,
                no_password: user.options.is_some_and(|options| options.no_password),
                roles: user.roles,
                since: all.revision,
            });
            Ok(())
        })?;
        self.reader.for_each(ROLES, &mut |_, value| {
            let role = EtcdRole::decode(value).map_err(invalid)?;
            let name = String::from_utf8(role.name).map_err(invalid)?;
            all.roles.push(log::Role { name, permissions: sorted_permissions(role.permissions) });
            Ok(())
        })?;
        let there_are_any = !all.users.is_empty() || !all.roles.is_empty();
        Ok(if there_are_any { Users::of(all) } else { Users::default() })
    }

    /// Restores the backup into an empty directory. The new history begins `ahead` revisions after
    /// the end of the backup. So a revision that a client has seen before never gets another
    /// meaning.
    ///
    /// If the restore makes a revision of its own, that revision gets `time_ms`, so
    /// that it can be found by any time before the first write.
    pub fn restore(
        &self,
        time_ms: Option<u64>,
        disk: &Arc<dyn Disk>,
        workers: &Workers,
        membership: Bytes,
        ahead: Revision,
    ) -> io::Result<Restored>
    where
        R: Sync,
    {
        let renumbering = self.renumbers.then(|| Renumbering::of(self)).transpose()?;
        let database = Database::create_first(disk, 0)?;

        // The rows pass through a pipeline of three stages: `read` decodes and links them, `fill` writes them to the
        // database, and the last stage syncs the file.
        let read = |write: &mut dyn FnMut(Part) -> io::Result<()>| {
            let mut rows = Relinker::default();
            let mut part = Part::default();
            let mut leases = BTreeMap::new();
            let revision = self.for_each_row(&mut |mut id, mut row, page| {
                renumbering.iter().try_for_each(|it| it.apply(&mut id, &mut row))?;

                // A change after the end of the file may use a lease that only its page describes.
                let of_page = page.and_then(|page| {
                    page.leases.get(page.leases.binary_search_by_key(&row.lease, |lease| lease.id).ok()?)
                });
                leases.extend(of_page.map(|lease| (lease.id, lease.clone())));

                let full = rows.link(id, row).and_then(|row| part.add(id, |part| row.as_ref().encode(part)));
                full.map_or(Ok(()), &mut *write)
            })?;
            write(part)?;
            Ok((rows, leases, revision))
        };
        let mut loader = BulkLoader::of(&database, true);
        let fill = |sync: &mut dyn FnMut(()) -> io::Result<()>| {
            let found = workers.pipe("backup", read, |part| match loader.add(&part)? {
                true => sync(()),
                false => Ok(()),
            })?;
            Ok((found, loader.row_bytes()))
        };
        let filled = || workers.pipe("restore", fill, |()| database.sync());
        let ((rows, later_leases, revision), row_bytes) = self.with_hash_check(workers, filled)?;

        let index = &rows.index;
        let last = renumbering.as_ref().map_or(revision, Renumbering::last);
        let preferred = Some(self.preferred_start).filter(|preferred| *preferred > last);
        let begins_at = preferred.or(last.checked_add(ahead)).filter(|it| *it <= HIGHEST_REVISION);
        let begins_at = begins_at.ok_or_else(|| {
            invalid(format!(
                "{ahead} revisions after {last} is above {HIGHEST_REVISION}, the highest revision at which a store can begin"
            ))
        })?;

        let is_history_gone = begins_at > last || self.renumbers;
        let mut meta = self.meta(membership, begins_at, is_history_gone)?;
        meta.set_rows(row_bytes);
        // If every row is the current value of a key, a sweep would find nothing to remove.
        if index.versions() == index.live() {
            meta.set_sweep(Sweep::nothing_left(meta.compacted));
        }
        database.write(|writer| {
            self.leases(writer, rows.leases(), &later_leases)?;
            if let Some(time_ms) = time_ms.filter(|_| is_history_gone) {
                writer.put_time_sample(
                    begins_at,
                    Some(TimeSample { revision: begins_at, time_ms, ..TimeSample::default() }),
                )?;
            }
            Ok((meta, ()))
        })?;

        // The database gets its final name only when it is complete, so a crash cannot leave half a restore.
        database.publish()?;
        Ok(Restored { keys: index.live(), revision, begins_at })
    }

    /// Writes the leases of the file, and any other leases that the restored keys are attached to.
    fn leases(
        &self,
        writer: &mut Writer<'_>,
        mut needed: BTreeSet<i64>,
        later: &BTreeMap<i64, EtcdLease>,
    ) -> io::Result<()> {
        self.reader.for_each(LEASES, &mut |_, value| {
            let saved = EtcdLease::decode(value).map_err(invalid)?;
            needed.remove(&saved.id);
            writer.put_lease(saved.id, Some(restored_lease(later.get(&saved.id).unwrap_or(&saved))?))
        })?;
        // A lease that is in neither the file nor a page expired or was revoked before the file or its page was saved.
        needed.into_iter().try_for_each(|id| {
            writer.put_lease(id, Some(later.get(&id).map_or(Ok(SUBSTITUTE_LEASE), restored_lease)?))
        })
    }

    /// The meta record of the new database. If the history is gone, revisions below `begins_at` cannot be
    /// read.
    fn meta(&self, membership: Bytes, begins_at: Revision, is_history_gone: bool) -> io::Result<Meta> {
        let compacted = if is_history_gone { begins_at } else { self.compacted()? };
        let users = self.users()?;
        if users.revision() > HIGHEST_REVISION {
            return Err(corrupt("the users have an impossible revision"));
        }
        let first = LogId { term: 0, index: 0 };
        let applied = AppliedState {
            last: Some(first),
            membership: AppliedMembership { at: Some(first), bytes: membership },
            users,
            was_compacted: compacted > 0,
            // A new cluster has no earlier version to roll back to.
            format: bellwether_base::proto::BATCH_FORMAT,
            ..AppliedState::default()
        };
        Ok(Meta::new(&applied, begins_at, compacted, Sweep::default(), 0).in_new_database())
    }
}

/// The lease clock of a restored store begins at 0.
fn restored_lease(&EtcdLease { id, ttl_s, remaining_ttl_s }: &EtcdLease) -> io::Result<Lease> {
    let left_s = if remaining_ttl_s > 0 { remaining_ttl_s } else { ttl_s };
    let deadline_ms = u64::try_from(left_s).ok().and_then(|left_s| left_s.checked_mul(MS_PER_SECOND));
    let deadline_ms =
        deadline_ms.ok_or_else(|| corrupt(format_args!("the lease {id:x} lasts for {left_s} seconds")))?;
    Ok(Lease { ttl_s, deadline_ms })
}

pub(super) fn corrupt(why: impl Display) -> io::Error {
    invalid(format!("the backup is corrupt: {why}"))
}

/// Checks the hash of a backup that arrives in parts. The last 32 bytes are the SHA-256 of all
/// others.
pub struct HashCheck {
    hasher: digest::Context,
    /// The last bytes so far, which may be the hash.
    last: Vec<u8>,
}

impl Default for HashCheck {
    fn default() -> Self {
        Self { hasher: digest::Context::new(&digest::SHA256), last: Vec::new() }
    }
}

impl HashCheck {
    pub fn add(&mut self, part: &[u8]) {
        let (now, last) = part.split_at(part.len().saturating_sub(HASH_BYTES));
        let before = (self.last.len() + last.len()).saturating_sub(HASH_BYTES);
        self.hasher.update(&self.last[..before]);
        self.hasher.update(now);
        self.last.drain(..before);
        self.last.extend(last);
    }

    /// Compares the hash. Call this function after the last part.
    pub fn end(self) -> io::Result<()> {
        match self.hasher.finish().as_ref() == self.last {
            true => Ok(()),
            false => Err(invalid("the backup is corrupt: its hash does not match")),
        }
    }
}

fn compare_hash(file: &impl ReadAt) -> io::Result<()> {
    let mut check = HashCheck::default();
    let mut at = 0;
    let mut part = vec![0; HASH_STEP];
    let end = file.bytes()?;
    while at < end {
        let step = (end - at).min(HASH_STEP as u64) as usize;
        file.read_at(at, &mut part[..step])?;
        check.add(&part[..step]);
        at += step as u64;
    }
    check.end()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use bellwether_bolt::{Items, Leaves, SmallBucket};

    use super::*;
    use crate::model::RowId;
    use crate::transfer::backup::{KEYS, put_revision};
    use bellwether_base::env::fake_disk::FakeDisk;
    use bellwether_etcd_api::mvccpb::KeyValue;

    type Item = (Vec<u8>, Vec<u8>);

    struct Changes<'a>(std::slice::Iter<'a, Item>);

    impl Items for Changes<'_> {
        fn next(&mut self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> io::Result<bool> {
            let Some((next_key, next_value)) = self.0.next() else { return Ok(false) };
            key.extend(next_key);
            value.extend(next_value);
            Ok(true)
        }
    }

    /// A change of a key, with its revision and version.
    fn change(key: &'static str, revision: Revision, version: i64) -> Item {
        let mut at = Vec::new();
        put_revision(RowId::first_of(revision), &mut at);
        let change = KeyValue { key: key.into(), version, create_revision: 2, ..KeyValue::default() };
        (at, change.encode_to_vec())
    }

    /// A backup without a hash, with these changes and one lease.
    fn backup(changes: &[Item], ttl_s: i64) -> Vec<u8> {
        let lease = EtcdLease { id: 7, ttl_s, remaining_ttl_s: 0 };
        let items = BTreeMap::from([(vec![0, 0, 0, 0, 0, 0, 0, 7], lease.encode_to_vec())]);
        let auth = BTreeMap::from([(AUTH_REVISION.to_vec(), vec![0, 0, 0, 0, 0, 0, 0, 1])]);
        let user =
            EtcdUser { name: b"alice".to_vec(), roles: vec!["reader".to_owned()], ..EtcdUser::default() };
        let users = BTreeMap::from([(user.name.clone(), user.encode_to_vec())]);
        let buckets = [(LEASES, items), (AUTH, auth), (USERS, users)];
        let buckets = buckets.map(|(name, items)| SmallBucket { name, items }).to_vec();
        let mut leaves = Leaves::default();
        changes.iter().for_each(|(key, value)| leaves.add(key, value.len()));
        let mut writer = bellwether_bolt::Writer::new(KEYS, leaves, Changes(changes.iter()), buckets);
        let mut file = Vec::new();
        while let Some(part) = writer.next_chunk().expect("made") {
            file.extend(part);
        }
        file
    }

    /// Restores a backup without a hash. The history begins `ahead` revisions after its end.
    fn restore(file: &[u8], ahead: Revision) -> io::Result<Restored> {
        let disk: Arc<dyn Disk> = Arc::new(FakeDisk::new());
        let workers = Workers::Tasks { delay: || Duration::ZERO };
        BackupFile::open(file, true)?.restore(None, &disk, &workers, Bytes::new(), ahead)
    }

    #[test]
    fn impossible_numbers_are_refused_with_the_reason() {
        let changes = [change("a", 2, 1), change("b", 3, 1)];
        let restored = restore(&backup(&changes, 60), 1000).expect("an intact backup");
        assert_eq!((restored.keys, restored.revision, restored.begins_at), (2, 3, 1003));
        let refusal = |changes: &[Item], ttl_s, ahead| {
            restore(&backup(changes, ttl_s), ahead).expect_err("refused").to_string()
        };
        for (message, why) in [
            (refusal(&changes, i64::MAX, 0), "lease 7 lasts"),
            (refusal(&changes, -1, 0), "lease 7 lasts"),
            (refusal(&changes, 60, Revision::MAX), "highest revision"),
            (refusal(&[change("a", Revision::MAX, 1)], 60, 1), "highest revision"),
            (refusal(&[change("a", 2, -1)], 60, 0), "negative"),
            (refusal(&[change("b", 3, 1), change("a", 2, 1)], 60, 0), "not in order"),
        ] {
            assert!(message.contains(why), "{message}");
        }
    }

    mod fuzz {
        use super::*;

        /// Without a hash, corruption may stay unnoticed, but it must never cause a panic.
        #[test]
        fn a_corrupt_backup_without_a_hash_is_restored_or_refused() {
            let changes: Vec<Item> = (2..40).map(|revision| change("a", revision, 1)).collect();
            bellwether_fuzz::explore_from(&[backup(&changes, 60)], |file| drop(restore(file, 1000)));
        }
    }
}
