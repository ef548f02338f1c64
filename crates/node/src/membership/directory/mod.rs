//! Decides whether a node may use a data directory, before anything in it is written.
//!
//! A directory has three parts that must belong together: the identity, the log and the database. An incomplete
//! copy, a volume that is not mounted or a file from an old backup breaks that, and the rest may be the last copy
//! of the data. So [`Directory::inspect`] only reads, and finds one [`State`]. [`Directory::refusal`] lists what
//! happens in each state.
//!
//! The parts can be checked against each other. The identity is written first, and records the index that the database
//! has reached. The database never has an entry before the log has it, and the log purges only entries that the
//! database has:
//!
//! ```text
//! purged in the log <= last in the database <= last in the log
//! recorded in the identity <= last in the database
//! ```
//!
//! For example, if the log ends at entry 80 and the database at entry 90, the log is an older copy, and the node
//! would forget votes and acknowledged entries.
//!
//! A node deletes a log and a database in two cases only: it has read that they hold no data, or the file `restoring`
//! says that a restore or a takeover was still writing them. A corrupt database is kept when `repair` replaces it.

pub(crate) mod departure;
pub(crate) mod identity;
pub(crate) mod repair;
pub(crate) mod restore;
pub(crate) mod small_files;
pub(crate) mod survivors;

use std::io;

use crate::data_dir;
use bellwether_base::advice::{JOIN_AGAIN, MOVE_ASIDE, PUT_IDENTITY_BACK, RESTORE_AGAIN, SALVAGE};
use bellwether_base::env::{Disk, Workers};
use bellwether_base::proto::data::Peers;
use bellwether_base::types::{ClusterId, LogId, LogIndex, MemberId, MemberName};
use bellwether_raft::types::{RaftMembership, decode_membership_bytes};
use bellwether_store::repair::{CORRUPT_FILE, has_corrupt_file};
use bellwether_store::{CheckedDatabase, CorruptDatabase, Users};
use bellwether_wal::CheckedLog;

use crate::membership::bootstrap::initial_cluster::member_id;
use crate::membership::directory::identity::{Identity, Membership};
use crate::membership::invalid;

/// An empty file. While it exists, the log and the database are an unfinished copy of data that is elsewhere.
const UNFINISHED_MARKER: &str = "restoring";

/// The error inside an [`io::Error`] for a directory that is intact except for its database. It holds the cause.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0}. Nothing was changed. Starting the node repairs the database if another member is running, and says what to do otherwise"
)]
pub(crate) struct NeedsRepair(pub String);

#[derive(Debug)]
pub(crate) enum State {
    /// No node has used the directory.
    Empty,
    /// A node has started here, but has no cluster yet. The log has at most the seed entry.
    WithoutCluster,
    /// The complete data of a member.
    Member,
    UnfinishedTakeover,
    UnfinishedRestore,
    /// The directory is the parent of a node's data directory, or belongs to etcd. The string says which, and what to
    /// do.
    ParentDirectory(&'static str),
    /// The directory belongs to the node with this name.
    OtherNode(MemberName),
    Removed(ClusterId, MemberId),
    /// A member has refused the directory as a copy, for this reason.
    Refused(String),
    /// These files are there without an identity.
    IdentityMissing(Vec<String>),
    /// The identity names no cluster, but the log or the database has data.
    IdentityOutdated,
    LogMissing,
    /// The log ends before the database.
    LogOutdated {
        log: LogIndex,
        database: LogIndex,
    },
    DatabaseMissing,
    /// The database ends before an entry that it once had.
    DatabaseOutdated {
        database: LogIndex,
        reached: LogIndex,
    },
    /// The database is corrupt, outdated or of another cluster, and everything else is intact.
    DatabaseCorrupt(String),
    /// A file has wrong contents.
    Corrupt(io::Error),
    /// A file cannot be read now, or a newer version has written it.
    Unreadable(io::Error),
}

/// The contents of a directory, read without changing any file.
pub(crate) struct Directory {
    pub state: State,
    /// A new identity, which is not on disk yet, if the directory has none.
    pub identity: Identity,
    pub log: CheckedLog,
    pub database: Option<CheckedDatabase>,
}

impl Directory {
    /// Reads the whole directory for the node with this name.
    pub(crate) fn inspect(disk: &dyn Disk, name: &MemberName, workers: &Workers) -> Self {
        let mut found = Self {
            state: State::Empty,
            identity: Identity::new(name),
            log: CheckedLog::default(),
            database: None,
        };
        found.state = found.classify(disk, workers).unwrap_or_else(|error| match error.kind() {
            io::ErrorKind::InvalidData => State::Corrupt(error),
            _ => State::Unreadable(error),
        });
        found
    }

    fn classify(&mut self, disk: &dyn Disk, workers: &Workers) -> io::Result<State> {
        match Identity::read(disk)? {
            None => return without_identity(disk),
            Some(identity) if identity.name != self.identity.name => {
                return Ok(State::OtherNode(identity.name));
            }
            Some(identity) => self.identity = identity,
        }

        match self.identity.membership {
            Membership::Removed { cluster, member } => return Ok(State::Removed(cluster, member)),
            Membership::None if is_unfinished(disk)? => {
                let is_takeover = self.identity.etcd.is_some();
                return Ok(if is_takeover { State::UnfinishedTakeover } else { State::UnfinishedRestore });
            }
            _ => {}
        }
        if let Some(why) = &self.identity.refusal {
            return Ok(State::Refused(why.clone()));
        }

        // Both are read in full and are independent, so they are read in parallel.
        let (log, database) =
            workers.both("log-open", || CheckedLog::read(disk), || CheckedDatabase::read(disk, workers))?;
        let is_member = self.identity.member_ids().is_some();
        let corruption = match database {
            Err(error) if is_member && CorruptDatabase::is(&error) => Some(error.to_string()),
            Ok(None) if is_member && has_corrupt_file(disk)? => {
                Some(format!("DATA_DIR/state.redb is missing, and the last one is kept as {CORRUPT_FILE}"))
            }
            database => {
                self.database = database?;
                None
            }
        };
        self.log = log?;

        let peers = data_dir::load_peers(disk)?.unwrap_or_default();
        data_dir::load_addresses(disk)?;
        if !is_member {
            return Ok(if self.has_data() { State::IdentityOutdated } else { State::WithoutCluster });
        }

        let foreign = || "DATA_DIR/state.redb belongs to another cluster".to_owned();
        let state = match corruption.or_else(|| self.has_foreign_database(&peers).then(foreign)) {
            Some(why) => State::DatabaseCorrupt(why),
            None => self.compare_parts(),
        };
        Ok(self.check_repairable(state, &peers))
    }

    /// Whether the database lists members, but none of this cluster. A new member's database may predate its own join.
    /// A member id is derived from the cluster id, unless it was taken over from etcd.
    fn has_foreign_database(&self, peers: &Peers) -> bool {
        let Some(((cluster, me), membership)) = self.identity.member_ids().zip(self.membership()) else {
            return false;
        };
        !membership.nodes().any(|(id, member)| {
            *id == me.0
                || *id == member_id(cluster, &member.name, member.incarnation).0
                || peers.runs.iter().any(|run| run.member == *id)
        })
    }

    /// Decides whether a repair can help. Another member can replace the database, whatever is wrong with it, but
    /// cannot restore the votes and entries that this node's log has lost.
    fn check_repairable(&self, state: State, peers: &Peers) -> State {
        let log = index(self.log.last_id());
        let reached = self.identity.table_index.unwrap_or_default();
        // An outdated database may be from before the others joined.
        let has_others = !peers.runs.is_empty() || !self.is_sole_voter();
        match state {
            State::DatabaseCorrupt(_) if self.log.is_blank() => State::LogMissing,
            State::DatabaseCorrupt(_) if log < reached => State::LogOutdated { log, database: reached },
            // One flipped bit in its header takes a database back to its previous commit.
            State::DatabaseOutdated { database, reached: needed } if log >= reached && has_others => {
                State::DatabaseCorrupt(outdated(database, needed))
            }
            state => state,
        }
    }

    /// Whether the log or the database has more than the seed entry. A restored database is at that entry too, but it
    /// has revisions or users, and its log has purged the entry.
    fn has_data(&self) -> bool {
        let in_database = |CheckedDatabase { applied, revision, .. }: &CheckedDatabase| {
            index(applied.last) > 0 || *revision > 1 || applied.users.revision() > Users::default().revision()
        };
        index(self.log.last_id()) > 0
            || self.log.last_purged().is_some()
            || self.database.as_ref().is_some_and(in_database)
    }

    fn compare_parts(&self) -> State {
        if self.log.is_blank() {
            return State::LogMissing;
        }
        let Some(found) = &self.database else { return State::DatabaseMissing };
        let last = self.log.last_id();
        let applied = found.applied.last;
        let purged = self.log.last_purged();

        // The database must have every entry that the log has purged, or that the identity has recorded for it.
        let database = index(applied);
        let reached = index(purged).max(self.identity.table_index.unwrap_or_default());
        if database < reached || (applied.is_none() && purged.is_some()) {
            return State::DatabaseOutdated { database, reached };
        }

        // A snapshot from the leader reaches the database before the log, and older versions do not record that.
        let may_be_received =
            found.is_received || (self.identity.table_index.is_none() && !self.is_sole_voter());
        if (last < applied || index(last) < database) && !may_be_received {
            return State::LogOutdated { log: index(last), database };
        }
        State::Member
    }

    /// Whether this node is known to be the only voter of its cluster.
    fn is_sole_voter(&self) -> bool {
        let me = self.identity.member_ids().map(|(_, member)| member.0);
        self.membership().is_some_and(|membership| membership.voter_ids().eq(me))
    }

    /// The members according to the database.
    fn membership(&self) -> Option<RaftMembership> {
        let membership = Some(&self.database.as_ref()?.applied.membership).filter(|it| it.at.is_some())?;
        decode_membership_bytes(&membership.bytes).ok()
    }

    /// Why no node may start on this directory, and what to do. `None` if a node may start.
    pub(crate) fn refusal(&self) -> Option<String> {
        let name = &self.identity.name;
        let cause = match &self.state {
            State::Empty | State::WithoutCluster | State::Member | State::UnfinishedTakeover => return None,

            State::UnfinishedRestore => {
                return Some(format!("a restore into this data directory was interrupted: {RESTORE_AGAIN}"));
            }
            State::ParentDirectory(what) => return Some((*what).to_owned()),
            State::OtherNode(owner) => {
                return Some(format!(
                    "this data directory belongs to {owner}, this node is called {name}: set NODE_ID={owner} or choose another DATA_DIR"
                ));
            }
            State::Removed(cluster, member) => return Some(removed(name, *cluster, *member)),
            State::Refused(why) => {
                return Some(format!("this directory was refused at an earlier start, and stays refused: {why}"));
            }
            State::DatabaseCorrupt(why) => return Some(NeedsRepair(why.clone()).to_string()),
            State::Unreadable(error) => return Some(error.to_string()),

            State::IdentityMissing(files) => format!(
                "DATA_DIR/identity is missing, but the directory has the data of a node ({}). {PUT_IDENTITY_BACK}",
                files.join(", ")
            ),
            State::IdentityOutdated => {
                "DATA_DIR/identity is older than the data beside it: it names no cluster".to_owned()
            }
            State::LogMissing => "this data directory belongs to a cluster, but its log is missing (DATA_DIR/log), and with it the votes and the last writes of this node".to_owned(),
            State::LogOutdated { log, database } => format!(
                "the end of DATA_DIR/log is missing: the log ends at entry {log}, but state.redb has reached entry {database}"
            ),
            State::DatabaseMissing => {
                "this data directory belongs to a cluster, but DATA_DIR/state.redb, which has its keys, is missing".to_owned()
            }
            State::DatabaseOutdated { database, reached } => outdated(*database, *reached),
            State::Corrupt(error) => error.to_string(),
        };
        let advice = if self.is_sole_voter() { SALVAGE } else { MOVE_ASIDE };
        Some(format!("{cause}. Nothing was changed. {advice}"))
    }

    /// Fails unless a node may start on this directory.
    pub(crate) fn usable(self) -> io::Result<Self> {
        if let State::DatabaseCorrupt(why) = self.state {
            return Err(io::Error::new(io::ErrorKind::InvalidData, NeedsRepair(why)));
        }
        self.refusal().map_or(Ok(self), |why| Err(invalid(why)))
    }

    /// Removes the unfinished work of earlier boots from a usable directory.
    pub(crate) fn discard_unfinished(&mut self, disk: &dyn Disk) -> io::Result<()> {
        if matches!(self.state, State::WithoutCluster | State::UnfinishedTakeover) {
            assert!(
                self.identity.member_ids().is_none(),
                "the log and the database of a member are never discarded"
            );
            self.log = CheckedLog::default();
            self.database = None;
            data_dir::delete_log_and_database(disk)?;
        }
        if is_unfinished(disk)? { remove_unfinished_marker(disk) } else { Ok(()) }
    }

    /// Prepares a directory without data for the database and the log of a new cluster. Until
    /// [`PendingImport::finish`], they count as unfinished.
    pub(crate) fn begin_import(self, disk: &dyn Disk) -> io::Result<PendingImport> {
        let has_no_data = matches!(
            self.state,
            State::Empty | State::WithoutCluster | State::UnfinishedRestore | State::UnfinishedTakeover
        );
        if !has_no_data || self.identity.membership != Membership::None {
            let why = match &self.state {
                State::ParentDirectory(what) => (*what).to_owned(),
                State::Unreadable(error) => error.to_string(),
                State::OtherNode(owner) => format!("it belongs to {owner}: choose another --data-dir"),
                State::Member | State::WithoutCluster => {
                    "the directory already belongs to a cluster: choose another --data-dir".to_owned()
                }
                _ => "the directory already contains data: choose another --data-dir".to_owned(),
            };
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, why));
        }

        let mut identity = self.identity;
        identity.count_boot(disk)?;

        // The marker must be durable before any data is written, so that a crash leaves no unmarked partial copy.
        disk.open(UNFINISHED_MARKER, true)?.sync()?;
        disk.sync_dir("")?;
        data_dir::delete_log_and_database(disk)?;
        Ok(PendingImport { identity })
    }
}

/// A directory that gets its first database and log from a backup, or from etcd.
pub(crate) struct PendingImport {
    pub identity: Identity,
}

impl PendingImport {
    /// Commits the directory as a member's. The database and the log must already be durable.
    pub(crate) fn finish(mut self, disk: &dyn Disk, membership: Membership) -> io::Result<()> {
        assert!(matches!(membership, Membership::Bootstrapped { .. }), "an import ends with a cluster");
        self.identity.membership = membership;
        self.identity.departure = None;
        self.identity.save(disk)?;

        // The marker is removed last. It is ignored once the identity names a cluster, so a crash here is harmless.
        remove_unfinished_marker(disk)
    }
}

fn outdated(database: LogIndex, reached: LogIndex) -> String {
    format!(
        "DATA_DIR/state.redb is an older copy: it ends at entry {database}, but had reached entry {reached}"
    )
}

/// The message for a node that is no longer a member.
pub(crate) fn removed(name: &MemberName, cluster: ClusterId, member: MemberId) -> String {
    format!(
        "{name} was removed from cluster {cluster}, where it was member {member}, and cannot return as the same member. {JOIN_AGAIN}"
    )
}

fn without_identity(disk: &dyn Disk) -> io::Result<State> {
    let mut remains = data_dir::leftover_files(disk)?;
    remains.extend(is_unfinished(disk)?.then(|| UNFINISHED_MARKER.to_owned()));
    // These names may be anything else of the user's, such as plain files.
    let has_files = |dir: &str| disk.list(dir).is_ok_and(|files| !files.is_empty());
    let has_node = |dir: &str| disk.list(dir).is_ok_and(|files| files.iter().any(|name| name == "identity"));
    Ok(if !remains.is_empty() {
        State::IdentityMissing(remains)
    } else if has_files("member/wal") || has_files("member/snap") || has_node("bellwether") {
        State::ParentDirectory(
            "this is a data directory of etcd, whose data a new cluster would hide: use its subdirectory `bellwether` as DATA_DIR, or run `bellwether etcd`",
        )
    } else if has_node("node-1") && disk.list("")?.iter().any(|name| name == "cluster.json") {
        State::ParentDirectory(
            "this directory has the cluster of `bellwether up`: start it with `bellwether up --data-dir`, or choose another DATA_DIR",
        )
    } else {
        State::Empty
    })
}

fn index(id: Option<LogId>) -> LogIndex {
    id.map_or(0, |id| id.index)
}

fn is_unfinished(disk: &dyn Disk) -> io::Result<bool> {
    Ok(disk.list("")?.iter().any(|name| name == UNFINISHED_MARKER))
}

fn remove_unfinished_marker(disk: &dyn Disk) -> io::Result<()> {
    disk.remove(UNFINISHED_MARKER)?;
    disk.sync_dir("")
}
