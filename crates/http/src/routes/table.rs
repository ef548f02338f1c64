//! The table of all routes. An entry has everything that the node knows about a route:
//!
//! ```text
//! Name: METHOD "/path" [the parameters of its query],
//!     its permission, limit and description,
//!     what it supports: conditions, idempotency keys and forwarding,
//!     its schema and an example,
//!     the call of its handler;
//! ```
//!
//! The most frequent requests come first, because a lookup searches from the beginning. The futures of rare
//! requests are boxed; otherwise every request would carry the state of the longest handler. Routes that always
//! forward take `FORWARD` only so that a client can add it to every write.

use http::Method;

use super::RouteSpec;
use super::failures::*;
use super::params::*;
use super::schema::{EVENTS, Schema, TEXT, any_object, json, rows, text, untyped};
use crate::handlers::cluster::{leader, members, resolve, snapshot, state_hash, upgrade};
use crate::handlers::keys::{
    changes, compact, history, increment, many, one, revert, revision, tree, txn, usage, watch,
};
use crate::handlers::observe::scrape::Scrape;
use crate::handlers::observe::{checks, doctor, events, health, series, status, top};
use crate::handlers::{elections, lab, leases, lock_list, locks, page, token};
use crate::openapi::{self, txn_body};
use crate::reply::error::ApiResult;
use crate::reply::rows::{ChangeRow, Row};
use crate::request::Forwarding::{self, Always, Never, OnRequest};
use crate::request::{Contract, Idempotency, Request, Supports};
use bellwether_api::RequestBody;
use bellwether_api::policy::{
    AccessLevel, DeadlineClass, Limit, RequestPolicy, long, open, policy, read, root, transfer, write,
};
use bellwether_doctor::{Facts, Report};

const READ: Supports = Supports {
    is_write: false,
    conditions: false,
    idempotency: Idempotency::Refused,
    forwarding: Never,
    any_query: false,
};
const ANY_QUERY: Supports = Supports { any_query: true, ..READ };
/// A write without conditions and idempotency keys.
const PLAIN: Supports = Supports { is_write: true, forwarding: OnRequest, ..READ };
const HARMLESS: Supports = Supports { idempotency: Idempotency::Harmless, ..PLAIN };
const KEYED: Supports = Supports { idempotency: Idempotency::Replayed, ..PLAIN };
const ONE_KEY: Supports = Supports { conditions: true, ..KEYED };

impl Supports {
    const fn forwarding(self, forwarding: Forwarding) -> Self {
        Self { forwarding, ..self }
    }
}

const OWN_LEASE: Param = LEASE.meaning("the lease that the `POST` returned");
const QUEUE_WAIT: Param = WAIT.meaning("how long to wait for the holder, before the response is 409");
const OLD_REVISION: Param = REVISION.meaning("the revision to go back to");
const COMPARED_REVISION: Param = SINCE.meaning("the revision to compare with, by default the newest");

/// A request of the lab. It has no limit, so that an overloaded node can be healed.
const fn fault(about: &'static str) -> RequestPolicy {
    policy(AccessLevel::Root, DeadlineClass::Bounded, Limit::None, about)
}

/// The length of a path without its parameter.
const fn prefix_bytes(path: &str) -> usize {
    let mut bytes = 0;
    while bytes < path.len() && path.as_bytes()[bytes] != b'{' {
        bytes += 1;
    }
    bytes
}

/// Makes [`Route`], [`HTTP`], [`CONTRACTS`], [`Route::schema`] and [`handle`] from the entries.
macro_rules! routes {
    (|$request:ident, $body:ident, $scrape:ident|
     $($route:ident: $method:ident $path:literal $query:expr, $terms:expr, $supports:expr, $schema:expr,
       $handler:expr;)+) => {
        /// The name of a route.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Route {
            $($route),+
        }

        /// All routes, in the order of [`Route`].
        pub static HTTP: &[RouteSpec] = &[$(
            RouteSpec { route: Route::$route, method: Method::$method, path: $path, query: &$query, terms: $terms }
        ),+];

        /// The contracts of all routes, in the same order.
        pub(super) static CONTRACTS: &[Contract] =
            &[$(Contract { prefix_bytes: prefix_bytes($path), query: &$query, supports: $supports }),+];

        impl Route {
            pub fn schema(self) -> Schema {
                match self {
                    $(Route::$route => $schema),+
                }
            }
        }

        pub(crate) async fn handle<B: RequestBody>(
            route: Route,
            $request: &mut Request<'_>,
            $body: B,
            $scrape: &Scrape,
        ) -> ApiResult {
            match route {
                $(Route::$route => $handler),+
            }
        }
    };
}

routes! { |request, body, scrape|
    GetKey: GET "/key/{key}" [CONSISTENCY, MIN_REVISION, REVISION, TIMEOUT, FORWARD, REDIRECT],
        read("reads the value of a key"),
        READ,
        json::<one::GetReply<'_>>().or_bytes().cacheable().fails(&[NO_KEY]),
        one::get(request).await;

    PutKey: PUT "/key/{key}" [TTL_OR_KEEP, LEASE, ACK, FORWARD, REDIRECT, TIMEOUT],
        write("writes the value of a key"),
        ONE_KEY,
        json::<one::WriteReply<'_>>().takes_value(true).fails(&[NO_KEY_TO_KEEP]).example("", "1"),
        one::put(request, body).await;

    DeleteKey: DELETE "/key/{key}" [ACK, FORWARD, REDIRECT, TIMEOUT],
        write("deletes a key"),
        ONE_KEY,
        json::<one::DeleteKeyReply<'_>>().fails(&[NO_KEY]),
        Box::pin(one::delete(request)).await;

    Home: GET "/" [],
        open("the web console"),
        ANY_QUERY,
        text(&[TEXT, "text/html"]),
        page::home(request);

    Page: GET "/ui/{file}" [],
        open("a file of the web console"),
        ANY_QUERY,
        text(&["text/html", "text/css", "text/javascript"]).fails(&[UNKNOWN_NAME]),
        page::file(request);

    Events: GET "/v1/events" [MEMBERS],
        long(AccessLevel::Read, "a stream of the state and the events of this node"),
        READ,
        text(&[EVENTS]),
        events::get(request);

    Status: GET "/status" [STATUS_LIMIT],
        open("the role of this node, the leader and the first keys"),
        READ,
        json::<status::StatusReply<'_>>(),
        status::get(request);

    Facts: GET "/v1/facts" [PROBE],
        policy(AccessLevel::Read, DeadlineClass::Bounded, Limit::None, "the measurements of this node, for a diagnosis"),
        READ,
        json::<Facts>(),
        Box::pin(doctor::facts(request)).await;

    Diagnosis: POST "/v1/diagnosis" [],
        read("the findings that follow from the facts of all members"),
        PLAIN.forwarding(Never),
        json::<Report>().takes(any_object()).example("", r#"{"facts":[]}"#),
        Box::pin(doctor::diagnosis(request, body)).await;

    Keys: GET "/v1/keys"
        [PREFIX, START, END, CURSOR, LIMIT, REVISION, KEYS_ONLY, EXCERPTS, CONSISTENCY, MIN_REVISION, TIMEOUT, REDIRECT],
        read("reads a range of keys, at the newest or an older revision"),
        READ,
        rows::<many::KeysHead, Row<'_>>("keys", "The keys, sorted by their bytes.").example("?start=a&end=b", ""),
        Box::pin(many::get(request)).await;

    Usage: GET "/v1/usage" [PREFIX, CONSISTENCY, MIN_REVISION, TIMEOUT, REDIRECT],
        read("the space that keys take, by prefix"),
        READ,
        json::<usage::UsageReply>().example("?prefix=a", ""),
        Box::pin(usage::get(request)).await;

    Increment: POST "/v1/increment/{key}" [BY, ACK, FORWARD, REDIRECT, TIMEOUT],
        write("adds to the integer of a key"),
        ONE_KEY,
        json::<increment::IncrementReply<'_>>().fails(&[NO_INTEGER]),
        Box::pin(increment::post(request)).await;

    History: GET "/v1/history/{key}"
        [LIMIT, BEFORE, CONSISTENCY, MIN_REVISION, TIMEOUT, REDIRECT, IS_PREFIX,
         SINCE.meaning("with `prefix`, only changes after this revision"),
         CURSOR.meaning("with `prefix`, continue after the response or the change that had this cursor"),
         EXCERPTS.meaning("with `prefix`, describe each write in a line, instead of sending values"),
         SKIP_LEASED, GROUP],
        read("the versions of a key or of all keys with a prefix, with the time of each"),
        READ,
        json::<history::HistoryReply<'_>>().fails(&[NO_HISTORY]),
        Box::pin(history::get(request)).await;

    DeleteKeys: DELETE "/v1/keys"
        [PREFIX, START, END, ALL, SINCE.meaning("refuse if one of the keys was written after this revision"), ACK,
         FORWARD, REDIRECT, TIMEOUT],
        write("deletes the keys of a range"),
        KEYED,
        json::<many::DeleteReply>().fails(&[FOLDER_CHANGED]).example("?prefix=a", ""),
        Box::pin(many::delete(request)).await;

    Changes: GET "/v1/changes"
        [SINCE, WAIT, KEY, PREFIX, START, END, LIMIT, CONSISTENCY, MIN_REVISION, TIMEOUT, REDIRECT],
        long(AccessLevel::Read, "the changes since a revision; with `wait`, it waits for one"),
        READ,
        rows::<changes::ChangesHead, ChangeRow<'_>>("changes", "The changes, oldest first.").example("?prefix=a", ""),
        Box::pin(changes::get(request)).await;

    Watch: GET "/v1/watch"
        [KEY, PREFIX, START, END, SINCE, INITIAL, CONSISTENCY.meaning("with `initial`, how fresh the keys are")],
        long(AccessLevel::Read, "a stream of all changes of some keys"),
        READ,
        text(&[EVENTS]).resumable().example("?prefix=a", ""),
        Box::pin(watch::get(request)).await;

    Txn: POST "/v1/txn" [ACK, FORWARD, REDIRECT, TIMEOUT],
        write("a transaction: several operations at once, under conditions"),
        KEYED,
        json::<txn::Reply<'_>>().takes(txn_body()).fails(&[NO_LEASE]).example("", r#"{"then":[{"put":"a","value":1}]}"#),
        Box::pin(txn::post(request, body)).await;

    Tree: GET "/v1/tree/{key}" [REVISION, CONSISTENCY, MIN_REVISION, TIMEOUT],
        read("a folder as one nested document, without the keys that have a lease"),
        READ,
        untyped().fails(&[NO_DOCUMENT, FOLDER_TOO_LARGE]),
        Box::pin(tree::get(request)).await;

    Release: PUT "/v1/tree/{key}"
        [DRY_RUN, SINCE.meaning("refuse if the folder was changed after this revision"), RAW, ALL, ACK,
         FORWARD, REDIRECT, TIMEOUT],
        write("makes a folder equal to a document, in one revision"),
        PLAIN,
        json::<tree::ReleaseReply<'_>>().takes(any_object()).fails(&[NOT_RELEASED, FOLDER_CHANGED, FOLDER_TOO_LARGE])
            .example("", r#"{"db":{"port":5432}}"#),
        Box::pin(tree::put(request, body)).await;

    Revision: GET "/v1/revision" [AT, CONSISTENCY.meaning("`linearizable` unless you ask for another"), TIMEOUT],
        read("the revision that the store had at a time"),
        READ,
        json::<revision::RevisionReply>().fails(&[TOO_OLD]).example("?at=1", ""),
        Box::pin(revision::get(request)).await;

    PreviewRevert: GET "/v1/revert" [PREFIX, OLD_REVISION, COMPARED_REVISION, CURSOR, TIMEOUT, KEY, ONLY],
        read("how the keys with a prefix differ from their state at a revision"),
        READ,
        json::<revert::RevertReply<'_>>().example("?prefix=a&revision=1", ""),
        Box::pin(revert::get(request)).await;

    Revert: POST "/v1/revert"
        [PREFIX, ALL, OLD_REVISION, SINCE.meaning("the `since` of the preview"), CURSOR, ACK, FORWARD,
         REDIRECT, TIMEOUT, KEY, ONLY],
        write("restores the keys with a prefix to their state at a revision"),
        HARMLESS,
        json::<revert::RevertReply<'_>>().example("?prefix=a&revision=1&since=1", ""),
        Box::pin(revert::post(request)).await;

    GrantLease: POST "/v1/leases" [TTL, FORWARD, TIMEOUT],
        write("grants a lease"),
        KEYED.forwarding(Always),
        json::<leases::LeaseReply>(),
        Box::pin(leases::grant(request)).await;

    Leases: GET "/v1/leases" [TIMEOUT],
        read("lists the leases"),
        READ,
        json::<leases::ListReply>(),
        Box::pin(leases::list(request)).await;

    Lease: GET "/v1/leases/{lease}" [TIMEOUT],
        read("the remaining time and the keys of a lease"),
        READ,
        json::<leases::StateReply<'_>>().fails(&[NO_LEASE]),
        Box::pin(leases::get(request)).await;

    RenewLease: PUT "/v1/leases/{lease}" [FORWARD, TIMEOUT],
        write("renews a lease"),
        HARMLESS.forwarding(Always),
        json::<leases::LeaseReply>().fails(&[NO_LEASE]),
        Box::pin(leases::renew(request)).await;

    RevokeLease: DELETE "/v1/leases/{lease}" [FORWARD, TIMEOUT],
        write("revokes a lease and deletes its keys"),
        KEYED.forwarding(Always),
        json::<leases::RevokeReply>().fails(&[NO_LEASE]),
        Box::pin(leases::revoke(request)).await;

    AcquireLock: POST "/v1/locks/{name}" [TTL, QUEUE_WAIT, LEASE, FORWARD, TIMEOUT],
        long(AccessLevel::Write, "acquires a lock"),
        KEYED.forwarding(Always),
        json::<locks::HeldReply<'_>>().fails(&[NO_LEASE, HELD]).example("?ttl=2s", ""),
        Box::pin(locks::acquire(request, body)).await;

    Lock: GET "/v1/locks/{name}" [TIMEOUT],
        read("the holder of a lock"),
        READ,
        json::<locks::LockReply>(),
        Box::pin(locks::get(request)).await;

    RenewLock: PUT "/v1/locks/{name}" [OWN_LEASE, FORWARD, TIMEOUT],
        write("renews a lock"),
        HARMLESS.forwarding(Always),
        json::<locks::HeldReply<'_>>().requires(&[LEASE]).fails(&[LOST]).example("?lease=77", ""),
        Box::pin(locks::renew(request, body)).await;

    ReleaseLock: DELETE "/v1/locks/{name}" [OWN_LEASE, FORWARD, TIMEOUT],
        write("releases a lock"),
        KEYED.forwarding(Always),
        json::<locks::ReleaseReply<'_>>().requires(&[LEASE]).fails(&[NOT_QUEUED]).example("?lease=77", ""),
        Box::pin(locks::release(request)).await;

    Campaign: POST "/v1/elections/{name}" [TTL, QUEUE_WAIT, LEASE, FORWARD, TIMEOUT],
        long(AccessLevel::Write, "takes part in an election"),
        KEYED.forwarding(Always),
        json::<locks::HeldReply<'_>>().takes_value(false).fails(&[NO_LEASE, HELD]).example("?ttl=2s", ""),
        Box::pin(elections::campaign(request, body)).await;

    Election: GET "/v1/elections/{name}" [AFTER, WAIT, TIMEOUT],
        long(AccessLevel::Read, "the leader of an election; with `after` and `wait`, it waits for another one"),
        READ,
        json::<elections::ElectionReply<'_>>(),
        Box::pin(elections::get(request)).await;

    Proclaim: PUT "/v1/elections/{name}" [OWN_LEASE, FORWARD, TIMEOUT],
        write("renews the leadership of an election, and changes its value"),
        KEYED.forwarding(Always),
        json::<locks::HeldReply<'_>>().takes_value(false).requires(&[LEASE]).fails(&[LOST]).example("?lease=77", ""),
        Box::pin(elections::proclaim(request, body)).await;

    Resign: DELETE "/v1/elections/{name}" [OWN_LEASE, FORWARD, TIMEOUT],
        write("gives up the leadership of an election"),
        KEYED.forwarding(Always),
        json::<locks::ReleaseReply<'_>>().requires(&[LEASE]).fails(&[NOT_QUEUED]).example("?lease=77", ""),
        Box::pin(elections::resign(request)).await;

    Token: GET "/v1/token" [],
        read("exchanges the request's token for a newer one"),
        READ,
        json::<token::TokenReply>(),
        token::get(request);

    Compact: POST "/v1/compact"
        [REVISION.meaning("the oldest revision to keep"), FORWARD, REDIRECT, TIMEOUT],
        root("deletes the history up to a revision (compaction)"),
        PLAIN,
        json::<compact::CompactReply>().requires(&[REVISION]).example("?revision=1", ""),
        Box::pin(compact::post(request)).await;

    MoveLeader: POST "/v1/leader" [TO, REDIRECT, TIMEOUT],
        root("transfers the leadership to another node"),
        PLAIN.forwarding(Never),
        json::<leader::TransferReply>(),
        Box::pin(leader::post(request)).await;

    FinishUpgrade: POST "/v1/upgrade/finish" [REDIRECT, TIMEOUT],
        root("adopts the newest log format, which ends the possibility of a rollback"),
        PLAIN.forwarding(Never),
        json::<upgrade::UpgradeFinished>(),
        Box::pin(upgrade::finish(request)).await;

    Members: GET "/v1/members" [],
        read("lists the members"),
        READ,
        json::<members::List<'_>>(),
        members::get(request);

    AddMember: POST "/v1/members"
        [URL.meaning("the address of the member"), LEARNER, REPLACES, REDIRECT, TIMEOUT],
        root("adds a member"),
        PLAIN.forwarding(Always),
        json::<members::MemberChangeReply<'_>>().requires(&[URL]).fails(&[NO_MEMBER, CHANGE_REFUSED]),
        Box::pin(members::add(request)).await;

    UpdateMember: PUT "/v1/members/{member}" [URL, VOTER, REDIRECT, TIMEOUT],
        root("promotes a learner to a voter, or changes the URL of a member"),
        PLAIN.forwarding(Always),
        json::<members::MemberChangeReply<'_>>().fails(&[NO_MEMBER, CHANGE_REFUSED]),
        Box::pin(members::update(request)).await;

    RemoveMember: DELETE "/v1/members/{member}" [REDIRECT, TIMEOUT],
        root("removes a member"),
        PLAIN.forwarding(Always),
        json::<members::MemberChangeReply<'_>>().fails(&[NO_MEMBER, CHANGE_REFUSED]),
        Box::pin(members::remove(request)).await;

    Snapshot: GET "/v1/snapshot" [],
        transfer(AccessLevel::Root, "a backup of all data"),
        ANY_QUERY,
        Schema::default().or_bytes(),
        Box::pin(snapshot::get(request)).await;

    SnapshotChanges: GET "/v1/snapshot/changes" [SINCE, TIMEOUT],
        root("the changes since a revision, for a continuous backup"),
        READ,
        Schema::default().or_bytes(),
        Box::pin(snapshot::changes(request)).await;

    StateHash: GET "/v1/state-hash" [],
        root("a hash of all data of the node"),
        ANY_QUERY,
        json::<state_hash::HashReply>(),
        Box::pin(state_hash::get(request)).await;

    Top: GET "/v1/top" [],
        policy(AccessLevel::Root, DeadlineClass::Bounded, Limit::None, "the busiest clients and key prefixes of this node"),
        READ,
        json::<top::TopReply>(),
        top::get(request);

    Live: GET "/livez" [VERBOSE, EXCLUDE],
        open("liveness: whether the process works"),
        ANY_QUERY,
        text(&[TEXT]).check(),
        Box::pin(health::live(request)).await;

    LiveCheck: GET "/livez/{check}" [],
        open("one of etcd's liveness checks"),
        ANY_QUERY,
        text(&[TEXT]).check().fails(&[UNKNOWN_NAME]),
        Box::pin(checks::one(request, checks::LIVE)).await;

    Ready: GET "/readyz" [VERBOSE, EXCLUDE],
        open("readiness: whether the node should get requests"),
        ANY_QUERY,
        json::<health::ReadyReply<'_>>().or_text(&[TEXT]).check(),
        Box::pin(health::ready(request)).await;

    ReadyCheck: GET "/readyz/{check}" [],
        open("one of etcd's readiness checks, or `replica`"),
        ANY_QUERY,
        text(&[TEXT]).check().fails(&[UNKNOWN_NAME]),
        Box::pin(checks::one(request, checks::READY_PATHS)).await;

    Metrics: GET "/metrics" [],
        open("metrics for Prometheus"),
        ANY_QUERY,
        text(&["application/openmetrics-text", TEXT]),
        Box::pin(scrape.get(request.session, request.headers)).await;

    Health: GET "/health" [EXCLUDE, SERIALIZABLE],
        open("readiness, in etcd's format"),
        ANY_QUERY,
        json::<health::HealthReply<'_>>().check(),
        Box::pin(health::health(request)).await;

    Version: GET "/version" [],
        open("the versions, in etcd's format"),
        ANY_QUERY,
        json::<health::VersionReply>(),
        health::version();

    OpenApi: GET "/openapi.json" [],
        open("a description of these requests for programs (OpenAPI 3.1)"),
        ANY_QUERY,
        untyped(),
        openapi::get(request);

    LabNetwork: GET "/v1/lab/network" [],
        fault("the links to other members"),
        READ,
        untyped(),
        lab::network(request);

    LabHeal: DELETE "/v1/lab/network" [],
        fault("heals all links"),
        PLAIN.forwarding(Never),
        untyped(),
        lab::heal(request);

    LabLink: PUT "/v1/lab/network/{node}" [],
        fault("causes faults on a link"),
        PLAIN.forwarding(Never),
        untyped().takes(any_object()).fails(&[UNKNOWN_NAME]),
        Box::pin(lab::set_link(request, body)).await;

    LabNodes: GET "/v1/lab/nodes" [],
        fault("the nodes that `up --lab` runs"),
        READ,
        untyped(),
        Box::pin(lab::nodes::get(request)).await;

    LabNode: PUT "/v1/lab/nodes/{node}" [],
        fault("kills, pauses or starts one of these nodes"),
        PLAIN.forwarding(Never),
        untyped().takes(any_object()).fails(&[UNKNOWN_NAME]),
        Box::pin(lab::nodes::put(request, body)).await;

    LabLessons: GET "/v1/lab/lessons" [],
        fault("the lessons"),
        READ,
        untyped(),
        lab::lessons::list(request);

    LabLabel: GET "/v1/lab/lessons/{step}" [],
        fault("a preview of a step of a lesson"),
        READ,
        untyped().fails(&[UNKNOWN_NAME]),
        Box::pin(lab::lessons::label(request)).await;

    LabPlay: POST "/v1/lab/lessons/{step}" [],
        fault("plays a step of a lesson"),
        PLAIN.forwarding(Never),
        untyped().fails(&[UNKNOWN_NAME]),
        Box::pin(lab::lessons::play(request)).await;

    LabVerdict: GET "/v1/lab/verdict" [],
        fault("the result of the checker"),
        READ,
        untyped(),
        Box::pin(lab::lessons::verdict(request)).await;

    LabDisk: GET "/v1/lab/disk" [],
        fault("the next fault of the disk"),
        READ,
        untyped(),
        lab::machine::disk(request);

    LabFailDisk: PUT "/v1/lab/disk" [],
        fault("sets the next fault of the disk"),
        PLAIN.forwarding(Never),
        untyped().takes(any_object()),
        Box::pin(lab::machine::fail_disk(request, body)).await;

    LabClock: PUT "/v1/lab/clock" [],
        fault("sets the wall clock forward"),
        PLAIN.forwarding(Never),
        untyped().takes(any_object()),
        Box::pin(lab::machine::clock(request, body)).await;

    LabCorrupt: POST "/v1/lab/corrupt/{key}" [],
        fault("flips a bit of a key's value"),
        PLAIN.forwarding(Never),
        untyped().fails(&[UNKNOWN_NAME]),
        Box::pin(lab::corrupt(request)).await;

    LabStall: POST "/v1/lab/stall" [],
        fault("keeps a thread busy"),
        PLAIN.forwarding(Never),
        untyped().takes(any_object()),
        Box::pin(lab::machine::stall(request, body)).await;

    Verdict: GET "/v1/diagnosis" [PROBE, ENDPOINT],
        policy(AccessLevel::Read, DeadlineClass::Bounded, Limit::LongCalls, "the health of the cluster, from the facts of all members"),
        READ,
        json::<doctor::DiagnosisReply>(),
        Box::pin(doctor::cluster_diagnosis(request)).await;

    Series: GET "/v1/series" [],
        read("the load, latencies and sizes of this node in the last hour"),
        READ,
        json::<series::SeriesReply>(),
        series::get(request);

    Locks: GET "/v1/locks" [LIMIT, CONSISTENCY, TIMEOUT],
        read("the locks, with their holders and waiters"),
        READ,
        json::<lock_list::LocksReply>(),
        Box::pin(lock_list::get(request)).await;

    Resolve: POST "/v1/resolve" [KEEP, RECOVER],
        root("ends a conflict between two histories for this node"),
        PLAIN.forwarding(Never),
        json::<resolve::ResolveReply>().requires(&[KEEP]).example("?keep=node-1", ""),
        Box::pin(resolve::post(request)).await;

    LabElection: POST "/v1/lab/election" [],
        fault("begins an election without a pre-vote"),
        PLAIN.forwarding(Never),
        untyped(),
        Box::pin(lab::machine::election(request)).await;

    RotateTokenKey: POST "/v1/token/rotate-key" [FORWARD, TIMEOUT],
        root("replaces the key that signs tokens, which makes all tokens invalid"),
        PLAIN.forwarding(Always),
        json::<token::KeyRotated>(),
        Box::pin(token::rotate_key(request)).await;

    SnapshotStored: POST "/v1/snapshot/stored" [RECEIPT],
        root("confirms that a backup from this node is stored"),
        PLAIN.forwarding(Never),
        json::<snapshot::StoredReply>().requires(&[RECEIPT]).example("?receipt=full-1769860800000", ""),
        snapshot::stored(request);
}
