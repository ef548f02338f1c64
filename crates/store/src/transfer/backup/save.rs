//! Makes a backup.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{io, iter};

use aws_lc_rs::digest;
use bytes::{Buf, Bytes};
use prost::Message;

use super::{
    AUTH, AUTH_REVISION, BACKUP_VERSION, COMPACTED, ENABLED, EtcdLease, EtcdRole, EtcdUser, EtcdUserOptions,
    HASH_BYTES, KEYS, LEASES, META, OUR_TIMES, OUR_USERS, OurTimes, PARTIAL, POSSIBLY_STALE, ROLES,
    RevisionTime, STORAGE_VERSION, USERS, put_key, put_revision, record, sizes,
};
use crate::Store;
use crate::database::{AllRows, ReadAhead, View};
use crate::model::{ROOT, RowId};
use crate::state::Times;
use bellwether_base::env::workers::Workers;
use bellwether_base::proto::log;
use bellwether_base::types::Revision;
use bellwether_bolt::{Items, SmallBucket, Writer};

/// The database as of its last flush, while writes continue. All backups from the same source have the
/// same bytes.
pub struct BackupSource {
    pub(crate) view: Arc<View>,
    pub(crate) read_ahead: Arc<ReadAhead>,
    /// Whether the cluster may have had acknowledged writes that the database lacks. The backup then says so.
    pub is_possibly_stale: bool,
    /// Whether changes are missing from the middle of the database's history. The backup then says so.
    pub is_partial: bool,
    /// The bcrypt hash that etcd gets for the user root. Our own restores ignore it.
    pub root_hash_for_etcd: Option<String>,
}

impl Store {
    /// The store as of its last flush, for backups.
    pub fn backup_source(&self) -> io::Result<BackupSource> {
        self.inner.shared.check()?;
        Ok(BackupSource {
            view: self.inner.shared.state.read().view.clone(),
            read_ahead: self.inner.shared.read_ahead.clone(),
            is_possibly_stale: false,
            is_partial: false,
            root_hash_for_etcd: None,
        })
    }
}

/// A consistent image of the store, which is made part by part.
pub struct Backup {
    pub revision: Revision,
    /// The size of the backup without the hash.
    database_bytes: u64,
    parts: Box<dyn Iterator<Item = io::Result<Vec<u8>>> + Send>,
    /// The rest of the part in which [`Backup::skip`] ended.
    rest: Bytes,
    /// `None` after the last part, and after an error.
    hasher: Option<digest::Context>,
}

/// The rows of a view, in etcd's encoding.
struct Rows(AllRows);

impl Items for Rows {
    fn next(&mut self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> io::Result<bool> {
        let Some((id, stored)) = self.0.next()? else { return Ok(false) };
        put_key(id, stored.without_value().is_tombstone(), key);
        record::encode(id, &stored, value).map(|()| true)
    }
}

impl BackupSource {
    /// Begins a backup. Reads all rows once to compute the size of the backup.
    pub fn backup(&self, workers: &Workers) -> io::Result<Backup> {
        let view = &self.view;
        let leaves = sizes::measure(view)?;
        let rows = Rows(AllRows::of(view.clone(), self.read_ahead.clone()));
        let mut writer = Writer::new(KEYS, leaves, rows, small_buckets(self)?);
        let hasher = Some(digest::Context::new(&digest::SHA256));
        let database_bytes = writer.file_bytes();
        let parts = workers.ahead("rows", iter::from_fn(move || writer.next_chunk().transpose()))?;
        let revision = view.meta.revision;
        Ok(Backup { revision, database_bytes, parts, rest: Bytes::new(), hasher })
    }
}

impl Backup {
    /// The size of all parts together.
    pub fn bytes(&self) -> u64 {
        self.database_bytes + HASH_BYTES as u64
    }

    /// The next part, or `None` at the end. The last part is the SHA-256 of all parts before it.
    pub fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        if !self.rest.is_empty() {
            return Ok(Some(std::mem::take(&mut self.rest)));
        }
        let Some(mut hasher) = self.hasher.take() else { return Ok(None) };
        let Some(part) = self.parts.next().transpose()? else {
            return Ok(Some(Bytes::copy_from_slice(hasher.finish().as_ref())));
        };
        hasher.update(&part);
        self.hasher = Some(hasher);
        Ok(Some(part.into()))
    }

    /// Skips the next bytes, for a client that already has them. The bytes are still computed,
    /// because the hash covers them too.
    pub fn skip(&mut self, mut bytes: u64) -> io::Result<()> {
        while bytes > 0 {
            let Some(mut part) = self.next_chunk()? else { break };
            let skipped = part.len().min(usize::try_from(bytes).unwrap_or(usize::MAX));
            part.advance(skipped);
            bytes -= skipped as u64;
            self.rest = part;
        }
        Ok(())
    }
}

fn small_buckets(source: &BackupSource) -> io::Result<Vec<SmallBucket>> {
    let view = &source.view;
    let mut meta = BTreeMap::from([(STORAGE_VERSION.to_vec(), BACKUP_VERSION.as_bytes().to_vec())]);
    if view.meta.compacted > 0 {
        let mut compacted = Vec::new();
        put_revision(RowId::first_of(view.meta.compacted), &mut compacted);
        meta.insert(COMPACTED.to_vec(), compacted);
    }
    meta.insert(OUR_TIMES.to_vec(), times(view)?.encode_to_vec());
    meta.extend(source.is_possibly_stale.then(|| (POSSIBLY_STALE.to_vec(), vec![1])));
    meta.extend(source.is_partial.then(|| (PARTIAL.to_vec(), vec![1])));
    let leases = view.all_leases()?.into_iter().map(|(id, lease)| {
        (id.to_be_bytes().to_vec(), EtcdLease::of(id, lease, view.meta.lease_clock_ms).encode_to_vec())
    });
    let leases = leases.collect();
    let users = view.meta.applied().users;
    let users = users.all();
    meta.extend(users.map(|users| (OUR_USERS.to_vec(), users.encode_to_vec())));
    let revision = users.map_or(1, |users| users.revision);
    let all = users.cloned().unwrap_or_default();
    let auth = [(ENABLED, vec![all.enabled.into()]), (AUTH_REVISION, revision.to_be_bytes().to_vec())];
    let auth = auth.into_iter().map(|(name, value)| (name.to_vec(), value)).collect();
    let users =
        all.users.into_iter().map(|user| etcd_user(user, source.root_hash_for_etcd.as_deref())).collect();
    let roles = all.roles.into_iter().map(etcd_role).collect();
    let bucket = |name, items| SmallBucket { name, items };
    let empty = ["alarm", "cluster", "members", "members_removed"];
    let filled = [
        bucket(META, meta),
        bucket(LEASES, leases),
        bucket(AUTH, auth),
        bucket(USERS, users),
        bucket(ROLES, roles),
    ];
    Ok(filled.into_iter().chain(empty.map(|name| bucket(name, BTreeMap::new()))).collect())
}

/// The times of the revisions that can still be read.
fn times(view: &View) -> io::Result<OurTimes> {
    let all = Times::load(view.times()?);
    let samples = all.between(view.meta.compacted, view.meta.revision).iter();
    Ok(OurTimes {
        times: samples.map(|it| RevisionTime { revision: it.revision, time_ms: it.time_ms }).collect(),
    })
}

type Item = (Vec<u8>, Vec<u8>);

/// etcd cannot check our hashes, and an empty one matches no password. Only a user who came from etcd keeps theirs.
fn etcd_user(user: log::User, root_hash: Option<&str>) -> Item {
    let (password, no_password) = match root_hash.filter(|_| user.name == ROOT) {
        Some(hash) => (hash.into(), false),
        None if user.password_hash.starts_with("$2") => (user.password_hash.into(), user.no_password),
        None => (Vec::new(), user.no_password),
    };
    let name = user.name.into_bytes();
    let options = Some(EtcdUserOptions { no_password });
    let user = EtcdUser { name: name.clone(), password, roles: user.roles, options };
    (name, user.encode_to_vec())
}

fn etcd_role(role: log::Role) -> Item {
    let name = role.name.into_bytes();
    let role = EtcdRole { name: name.clone(), permissions: role.permissions };
    (name, role.encode_to_vec())
}
