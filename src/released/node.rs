//! A member of a cluster.

pub use bellwether_etcd::takeover::{EtcdMember, StoppedEtcd, take_over};
pub use bellwether_node::{
    Alarm, BackupFile, Caller, CreatedWatch, Delivery, ENGINE_LOG_TARGET, Exit, HashCheck, LogFormats,
    MemberStatus, Node, RefusedWatch, RelayError, RelayHandler, RelayedBody, Restored,
    RoleStatus as Leadership, SLOW_LOG_TARGET, Session, Status, Subject, Survivor, WRITES_LOG_TARGET,
    WatchEndReason as Ended, WatchSpec, bootstrap_from as found_with, has_node, still_opening,
};

#[doc(inline)]
pub use crate::config;

pub mod session {
    pub use bellwether_node::session::{
        Acquisition, BackupParts, Backups, Busiest, BusyClient, BusyPrefix, Caller, Changes, ClientUsage,
        ClusterEvent, ClusterEventKind, Contender, Credentials, Difference, FAIR_TIMEOUT, IdempotencyKey,
        LeaderSeen, Leadership, LeaseState, LinedUp, Load, Logins, POINT_SPAN, Place, Point, QueueEntry,
        ReadOptions, Rest, ResumePoint, RevertAction, RevertPart, RevertQuery, RoleStatus, Served, Session,
        SlowRequest, Status, Timeline, Told, WatchEvent, Watches, WriteOptions, Written, password_hash,
    };

    pub mod lab {
        pub use bellwether_node::session::lab::{Armed, Counts, Fault, Lab, LinkState, Rules, WayState};
    }

    pub mod observe {
        pub use bellwether_node::session::observe::{
            ElectionLine, ElectionStep, EntryHead, EntryKind, Event, EventKind, MESSAGE_KINDS, MessageKind,
            Observation, SentCounts, View, VoteAnswer,
        };
    }

    pub mod ops {
        pub use bellwether_node::session::ops::{
            AlarmKind, AlarmSet, BACKUP_VERSION, Change, Compare, Comparison, Condition, Delete, Deleted,
            Done, Granted, HistoryPage, HistoryQuery, HistoryReader, HistoryRow, Increment, Incremented,
            KeyHistory, KeyRange, KeyValue, KeyVersion, MemberAddress, MemberChange, NewMember, NoRevision,
            Pace, PageLimit, Permission, PermissionKind, Put, PutDone, RaisedAlarm, RangeQuery, RangeRead,
            RangeResult, ReadError, RevisionBounds, Sort, SortBy, StoreStats, Txn, TxnDone, TxnOp, TxnReply,
            Unauthorized, Unfit, UserChange, With,
        };
    }
}

pub mod takeover {
    pub use bellwether_node::takeover::{Stage, Takeover, awaited_member};
}
