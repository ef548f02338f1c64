//! The paths that the library exports. This file compiles as long as all of them resolve.
#![expect(unused_imports, deprecated, reason = "the imports are the test")]

use bellwether::api::etcd::{
    Direct as _, ETCD_CLUSTER_VERSION as _, ETCD_VERSION as _, MAX_TXN_OPS as _, Refused as _,
    refused_over_json as _, services as _,
};
use bellwether::api::http::{
    Api as _, MAX_BODY_BYTES as _, MAX_KEY_BYTES as _, MAX_VALUE_BYTES as _, OPENING as _, forbidden as _,
    only_members as _, only_probes as _, parse_json as _, show as _, while_opening as _, without_mark as _,
};
use bellwether::api::surfaces::params::{
    ACK as _, AFTER as _, ALL as _, BEFORE as _, BY as _, CONSISTENCY as _, END as _, EXCLUDE as _,
    FORWARD as _, INITIAL as _, KEY as _, KEYS_ONLY as _, LEARNER as _, LEASE as _, LIMIT as _,
    MAX_ROWS as _, MAX_STATUS_KEYS as _, MAX_TIMEOUT_MS as _, MAX_TTL_S as _, MAX_WAIT_MS as _,
    MIN_REVISION as _, MIN_TTL_S as _, PREFIX as _, Param as _, REDIRECT as _, REPLACES as _, REVISION as _,
    SERIALIZABLE as _, SINCE as _, START as _, STATUS_LIMIT as _, TIMEOUT as _, TO as _, TTL as _,
    TTL_OR_KEEP as _, Takes as _, URL as _, VERBOSE as _, VOTER as _, WAIT as _,
};
use bellwether::api::surfaces::{
    CALLS as _, Call as _, Found as _, HTTP as _, HttpSurface as _, JSON_PREFIX as _, KEY_PREFIX as _,
    LAB_PREFIX as _, Life as _, Limit as _, OLD_JSON_PREFIX as _, Right as _, Route as _, Terms as _,
    call_of as _, find_call as _, find_http as _, find_json as _, has_socket as _, is_on_peer_port as _,
    is_probe as _, life as _, methods_of as _, name_call as _, unknown_call as _,
};
use bellwether::api::{Protocols as _, while_opening as _};
use bellwether::cli::docs::Docs as _;
use bellwether::cli::{Cli as _, Exit as _, Failure as _, answer_shell as _, cannot as _};
use bellwether::config::{
    AuthToken as _, Certificates as _, Config as _, JwtConfig as _, ListenAddress as _, ListenSettings as _,
    ListenUrl as _, Listeners as _, LogFormat as _, LogSettings as _, Memory as _, Problems as _,
    Settings as _, Source as _, TlsConfig as _, TlsSettings as _, TlsVersion as _, WrittenSettings as _,
    nearest_allowed as _, parse_node_url as _,
};
use bellwether::env::blocks::{BLOCK_BYTES as _, Blocks as _, are_blocks as _};
use bellwether::env::clock::{Clock as _, SystemClock as _, http_date as _};
use bellwether::env::disk::{Disk as _, File as _, RealDisk as _};
use bellwether::env::dns::ResolvingNet as _;
use bellwether::env::from_files::{FromFiles as _, cannot_use as _};
use bellwether::env::jwt::{Claims as _, Jwt as _, Keys as _};
use bellwether::env::net::{
    Audience as _, BoxFuture as _, BoxStream as _, KnownToken as _, Listener as _, MEMBER_PREFACE as _,
    Net as _, RealNet as _, Remote as _, Stream as _, bind_file as _,
};
use bellwether::env::open_files::raise_limit as _;
use bellwether::env::overlay::OverlayDisk as _;
use bellwether::env::planted::{Bug as _, is_planted as _};
use bellwether::env::process::{ProcessUsage as _, memory_limit as _, usage as _};
use bellwether::env::random::{NodeRng as _, bytes as _, rng as _, seed as _};
use bellwether::env::scratch::Scratch as _;
use bellwether::env::secret::Secret as _;
use bellwether::env::security::{SecureNet as _, Security as _};
use bellwether::env::supervisor::{
    Done as _, NodeAction as _, NodeProcess as _, ProcessState as _, Reply as _, Request as _, ask as _,
};
use bellwether::env::threads::{
    AnswerSender as _, Answers as _, Threads as _, answer_channel as _, block_for as _, compute_for as _,
    run_on as _,
};
use bellwether::env::timer::Timer as _;
use bellwether::env::tls::issue::{Authority as _, Issued as _, self_signed as _};
use bellwether::env::tls::{
    Binding as _, Certificate as _, FIRST_BYTE as _, Tls as _, TlsPeer as _, is_still_valid as _,
};
use bellwether::env::workers::{Steps as _, Worker as _, Workers as _};
use bellwether::env::{
    Clock as _, Disk as _, File as _, Jwt as _, Net as _, Secret as _, Security as _, Threads as _,
    Timer as _, Tls as _, Worker as _, Workers as _, World as _, etcd_around as _,
};
use bellwether::error::{Error as _, LeaderHint as _, Refusal as _, Result as _};
use bellwether::lab::Laboratory as _;
use bellwether::lab::cluster::Cluster as _;
use bellwether::lab::lessons::{
    Act as _, Expect as _, Lesson as _, LessonStep as _, OtherCluster as _, Question as _, Request as _,
    names as _,
};
use bellwether::lab::player::{Played as _, Player as _};
use bellwether::lab::record::Recording as _;
use bellwether::lab::workload::{Findings as _, Operation as _, Violation as _, Workload as _};
use bellwether::metrics::etcd::{
    CallLabels as _, CallMetrics as _, CallTable as _, EtcdMetrics as _, PeerMetrics as _, Pending as _,
};
use bellwether::metrics::quantile::Buckets as _;
use bellwether::metrics::{
    CertificateLabels as _, Counted as _, Metrics as _, RefusalLabels as _, RequestLabels as _, Traffic as _,
    VerdictLabels as _,
};
use bellwether::node::session::lab::{
    Armed as _, Counts as _, Fault as _, Lab as _, LinkState as _, Rules as _, WayState as _,
};
use bellwether::node::session::observe::{
    EntryHead as _, EntryKind as _, Event as _, EventKind as _, MESSAGE_KINDS as _, MessageKind as _,
    Observation as _, SentCounts as _, View as _, VoteAnswer as _,
};
use bellwether::node::session::ops::{
    AlarmKind as _, AlarmSet as _, BACKUP_VERSION as _, Change as _, Compare as _, Comparison as _,
    Condition as _, Delete as _, Deleted as _, Done as _, Granted as _, HistoryPage as _, HistoryQuery as _,
    HistoryReader as _, HistoryRow as _, Increment as _, Incremented as _, KeyHistory as _, KeyRange as _,
    KeyValue as _, KeyVersion as _, MemberAddress as _, MemberChange as _, NewMember as _, Pace as _,
    PageLimit as _, Permission as _, PermissionKind as _, Put as _, PutDone as _, RaisedAlarm as _,
    RangeQuery as _, RangeRead as _, RangeResult as _, ReadError as _, RevisionBounds as _, Sort as _,
    SortBy as _, StoreStats as _, Txn as _, TxnDone as _, TxnOp as _, TxnReply as _, Unauthorized as _,
    Unfit as _, UserChange as _, With as _,
};
use bellwether::node::session::{
    BackupParts as _, Backups as _, Caller as _, Changes as _, Credentials as _, IdempotencyKey as _,
    LeaderSeen as _, Leadership as _, LeaseState as _, LinedUp as _, Logins as _, Place as _,
    ReadOptions as _, Rest as _, Session as _, Status as _, Told as _, Watches as _, WriteOptions as _,
    Written as _,
};
use bellwether::node::{
    Alarm as _, BackupFile as _, Caller as _, CreatedWatch as _, Delivery as _, ENGINE_LOG_TARGET as _,
    Ended as _, EtcdMember as _, Exit as _, HashCheck as _, Leadership as _, LogFormats as _,
    MemberStatus as _, Node as _, RefusedWatch as _, Restored as _, Session as _, Status as _,
    StoppedEtcd as _, Subject as _, Survivor as _, WRITES_LOG_TARGET as _, WatchSpec as _, found_with as _,
    has_node as _, still_opening as _, take_over as _,
};
use bellwether::proto::{
    BATCH_FORMAT as _, ETCD_DESCRIPTORS as _, FIRST_FORMAT as _, authpb as _, data as _, etcdserverpb as _,
    health as _, log as _, mvccpb as _, peer as _, v3electionpb as _, v3lockpb as _,
};
use bellwether::serve::{check_files as _, run as _, run_in as _};
use bellwether::types::{
    Ack as _, ClusterId as _, Consistency as _, ElectionPolicy as _, Incarnation as _, LogId as _,
    LogIndex as _, MAX_NAME_BYTES as _, MemberId as _, MemberName as _, Revision as _, Role as _, Term as _,
};
use bellwether::web::{INDEX as _, file as _, recording as _};
