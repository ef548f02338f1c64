//! The table of all routes. An entry has everything that the node knows about a route:
//!
//! ```text
//! Name: METHOD "/path" [the parameters of its query],
//!     its permission, limit and description,
//!     its schema and an example,
//!     the call of its handler;
//! ```
//!
//! The most frequent requests come first, because a lookup searches from the beginning. The futures of rare
//! requests are boxed; otherwise every request would carry the state of the longest handler. Any node takes
//! requests for leases, locks and elections, so `FORWARD` has no effect there.

use http::Method;
use http::request::Parts;

use super::HttpSurface;
use super::params::*;
use super::schema::{EVENTS, Schema, TEXT, any_object, json, rows, text, untyped};
use crate::doctor;
use crate::error::ApiResult;
use crate::openapi::txn_body;
use crate::rows::Row;
use crate::{
    App, changes, checks, compact, elections, events, health, history, increment, key, keys, lab, leader,
    leases, locks, members, openapi, page, snapshot, state_hash, status, top, txn, usage, watch,
};
use crate::{revert, revision};
use bellwether_api::RequestBody;
use bellwether_api::terms::{Life, Limit, Right, Terms, long, open, read, root, terms, transfer, write};
use bellwether_doctor::{Facts, Report};
use bellwether_node::Session;

/// A request of the laboratory. It has no limit, so that an overloaded node can be healed.
const fn fault(about: &'static str) -> Terms {
    terms(Right::Root, Life::Bounded, Limit::None, about)
}

/// Makes [`Route`], [`HTTP`], [`Route::schema`] and [`handle`] from the entries.
macro_rules! routes {
    (|$app:ident, $session:ident, $parts:ident, $body:ident|
     $($route:ident: $method:ident $path:literal $query:expr, $terms:expr, $schema:expr, $handler:expr;)+) => {
        /// The name of a route.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Route {
            $($route),+
        }

        /// All routes, in the order of [`Route`].
        pub static HTTP: &[HttpSurface] = &[$(
            HttpSurface { route: Route::$route, method: Method::$method, path: $path, query: &$query, terms: $terms }
        ),+];

        impl Route {
            pub fn schema(self) -> Schema {
                match self {
                    $(Route::$route => $schema),+
                }
            }
        }

        pub(crate) async fn handle<B: RequestBody>(
            route: Route,
            $app: &App,
            $session: &Session,
            mut $parts: Parts,
            $body: B,
        ) -> ApiResult {
            match route {
                $(Route::$route => $handler),+
            }
        }
    };
}

routes! { |app, session, parts, body|
    GetKey: GET "/key/{key}" [CONSISTENCY, MIN_REVISION, REVISION, TIMEOUT, FORWARD, REDIRECT],
        read("reads the value of a key"),
        json::<key::GetReply<'_>>().or_bytes().cacheable(),
        key::get(session, &mut parts, &app.long_reads).await;

    PutKey: PUT "/key/{key}" [TTL_OR_KEEP, LEASE, ACK, FORWARD, REDIRECT, TIMEOUT],
        write("writes the value of a key"),
        json::<key::WriteReply<'_>>().takes_value(true).conditional().example("", "1"),
        key::put(app, session, &mut parts, body).await;

    DeleteKey: DELETE "/key/{key}" [ACK, FORWARD, REDIRECT, TIMEOUT],
        write("deletes a key"),
        json::<key::WriteReply<'_>>().conditional(),
        Box::pin(key::delete(session, &parts)).await;

    Home: GET "/" [],
        open("the web page that shows the cluster"),
        text(&[TEXT, "text/html"]),
        page::home(session, &parts);

    Page: GET "/ui/{file}" [],
        open("a file of the web page"),
        text(&["text/html", "text/css", "text/javascript"]),
        page::file(&parts);

    Events: GET "/v1/events" [],
        long(Right::Read, "a stream of the state and the events of this node"),
        text(&[EVENTS]),
        events::get(session, &app.long_calls, &parts);

    Status: GET "/status" [STATUS_LIMIT],
        open("the role of this node, the leader and the first keys"),
        json::<status::StatusReply<'_>>(),
        status::get(session, &parts);

    Facts: GET "/v1/facts" [],
        terms(Right::Read, Life::Bounded, Limit::None, "the measurements of this node, for a diagnosis"),
        json::<Facts>(),
        doctor::facts(session, &parts);

    Diagnosis: POST "/v1/diagnosis" [],
        read("the findings that follow from the facts of all members"),
        json::<Report>().takes(any_object()).example("", r#"{"facts":[]}"#),
        Box::pin(doctor::diagnosis(session, &parts, body, &app.bodies)).await;

    Keys: GET "/v1/keys"
        [PREFIX, START, END, LIMIT, REVISION, KEYS_ONLY, EXCERPTS, CONSISTENCY, MIN_REVISION, TIMEOUT, REDIRECT],
        read("reads a range of keys, at the newest or an older revision"),
        rows::<keys::KeysHead, Row<'_>>("keys").example("?start=a&end=b", ""),
        Box::pin(keys::get(app, session, &parts)).await;

    Usage: GET "/v1/usage" [PREFIX, CONSISTENCY, MIN_REVISION, TIMEOUT, REDIRECT],
        read("the space that keys take, by prefix"),
        json::<usage::UsageReply>().example("?prefix=a", ""),
        Box::pin(usage::get(session, &parts, &app.long_reads)).await;

    Increment: POST "/v1/increment/{key}" [BY, ACK, FORWARD, REDIRECT, TIMEOUT],
        write("adds to the integer of a key"),
        json::<increment::IncrementReply<'_>>().conditional().may_conflict(),
        Box::pin(increment::post(session, &parts)).await;

    History: GET "/v1/history/{key}" [LIMIT, BEFORE, CONSISTENCY, MIN_REVISION, TIMEOUT, REDIRECT],
        read("the versions of a key, with the time of each"),
        json::<history::HistoryReply<'_>>(),
        Box::pin(history::get(session, &parts, &app.long_reads)).await;

    DeleteKeys: DELETE "/v1/keys" [PREFIX, START, END, ALL, ACK, FORWARD, REDIRECT, TIMEOUT],
        write("deletes the keys of a range"),
        json::<keys::DeleteReply>().example("?prefix=a", ""),
        Box::pin(keys::delete(session, &parts)).await;

    Changes: GET "/v1/changes"
        [SINCE, WAIT, KEY, PREFIX, START, END, LIMIT, CONSISTENCY, MIN_REVISION, TIMEOUT, REDIRECT],
        long(Right::Read, "the changes since a revision; with `wait`, it waits for one"),
        rows::<changes::ChangesHead, changes::ChangeRow<'_>>("changes").example("?prefix=a", ""),
        Box::pin(changes::get(app, session, &parts)).await;

    Watch: GET "/v1/watch" [KEY, PREFIX, START, END, SINCE, INITIAL],
        long(Right::Read, "a stream of all changes of some keys"),
        text(&[EVENTS]).resumable().example("?prefix=a", ""),
        Box::pin(watch::get(app, session, &parts)).await;

    Txn: POST "/v1/txn" [ACK, FORWARD, REDIRECT, TIMEOUT],
        write("a transaction: several operations at once, under conditions"),
        json::<txn::Reply<'_>>().takes(txn_body()).example("", r#"{"then":[{"put":"a","value":1}]}"#),
        Box::pin(txn::post(app, session, &parts, body)).await;

    Revision: GET "/v1/revision" [AT, TIMEOUT],
        read("the revision that the store had at a time"),
        json::<revision::RevisionReply>().example("?at=1", ""),
        Box::pin(revision::get(session, &parts)).await;

    PreviewRevert: GET "/v1/revert" [PREFIX, REVISION, SINCE, CURSOR, TIMEOUT],
        read("how the keys with a prefix differ from their state at a revision"),
        json::<revert::RevertReply>().example("?prefix=a&revision=1", ""),
        Box::pin(revert::get(session, &parts, &app.long_reads)).await;

    Revert: POST "/v1/revert" [PREFIX, ALL, REVISION, SINCE, CURSOR, ACK, FORWARD, REDIRECT, TIMEOUT],
        write("gives the keys with a prefix their state at a revision"),
        json::<revert::RevertReply>().example("?prefix=a&revision=1&since=1", ""),
        Box::pin(revert::post(session, &parts, &app.long_reads)).await;

    GrantLease: POST "/v1/leases" [TTL, FORWARD, TIMEOUT],
        write("grants a lease"),
        json::<leases::LeaseReply>(),
        Box::pin(leases::grant(session, &parts)).await;

    Leases: GET "/v1/leases" [TIMEOUT],
        read("lists the leases"),
        json::<leases::ListReply>(),
        Box::pin(leases::list(app, session, &parts)).await;

    Lease: GET "/v1/leases/{lease}" [TIMEOUT],
        read("the remaining time and the keys of a lease"),
        json::<leases::StateReply<'_>>(),
        Box::pin(leases::get(app, session, &parts)).await;

    RenewLease: PUT "/v1/leases/{lease}" [FORWARD, TIMEOUT],
        write("renews a lease"),
        json::<leases::LeaseReply>(),
        Box::pin(leases::renew(session, &parts)).await;

    RevokeLease: DELETE "/v1/leases/{lease}" [FORWARD, TIMEOUT],
        write("revokes a lease and deletes its keys"),
        json::<leases::RevokeReply>(),
        Box::pin(leases::revoke(session, &parts)).await;

    AcquireLock: POST "/v1/locks/{name}" [TTL, WAIT, LEASE, FORWARD, TIMEOUT],
        long(Right::Write, "acquires a lock"),
        json::<locks::HeldReply<'_>>().may_conflict().example("?ttl=2s", ""),
        Box::pin(locks::acquire(app, session, &parts)).await;

    Lock: GET "/v1/locks/{name}" [TIMEOUT],
        read("the holder of a lock"),
        json::<locks::LockReply>(),
        Box::pin(locks::get(session, &parts)).await;

    RenewLock: PUT "/v1/locks/{name}" [LEASE, FORWARD, TIMEOUT],
        write("renews a lock"),
        json::<locks::HeldReply<'_>>().may_conflict().example("?lease=77", ""),
        Box::pin(locks::renew(session, &parts)).await;

    ReleaseLock: DELETE "/v1/locks/{name}" [LEASE, FORWARD, TIMEOUT],
        write("releases a lock"),
        json::<locks::GivenUpReply<'_>>().example("?lease=77", ""),
        Box::pin(locks::release(session, &parts)).await;

    Campaign: POST "/v1/elections/{name}" [TTL, WAIT, LEASE, FORWARD, TIMEOUT],
        long(Right::Write, "takes part in an election"),
        json::<locks::HeldReply<'_>>().takes_value(false).may_conflict().example("?ttl=2s", ""),
        Box::pin(elections::campaign(app, session, &parts, body)).await;

    Election: GET "/v1/elections/{name}" [AFTER, WAIT, TIMEOUT],
        long(Right::Read, "the leader of an election; with `after` and `wait`, it waits for another one"),
        json::<elections::ElectionReply<'_>>(),
        Box::pin(elections::get(app, session, &parts)).await;

    Proclaim: PUT "/v1/elections/{name}" [LEASE, FORWARD, TIMEOUT],
        write("renews the leadership of an election, and changes its value"),
        json::<locks::HeldReply<'_>>().takes_value(false).may_conflict().example("?lease=77", ""),
        Box::pin(elections::proclaim(app, session, &parts, body)).await;

    Resign: DELETE "/v1/elections/{name}" [LEASE, FORWARD, TIMEOUT],
        write("gives up the leadership of an election"),
        json::<locks::GivenUpReply<'_>>().example("?lease=77", ""),
        Box::pin(elections::resign(session, &parts)).await;

    Compact: POST "/v1/compact" [REVISION, FORWARD, REDIRECT, TIMEOUT],
        root("deletes the history up to a revision (compaction)"),
        json::<compact::CompactReply>().example("?revision=1", ""),
        Box::pin(compact::post(session, &parts)).await;

    MoveLeader: POST "/v1/leader" [TO, REDIRECT, TIMEOUT],
        root("transfers the leadership to another node"),
        json::<leader::Moved>(),
        Box::pin(leader::post(session, &parts)).await;

    Members: GET "/v1/members" [],
        read("lists the members"),
        json::<members::List<'_>>(),
        members::get(session, &parts);

    AddMember: POST "/v1/members" [URL, LEARNER, REPLACES, REDIRECT, TIMEOUT],
        root("adds a member"),
        json::<members::Changed<'_>>(),
        Box::pin(members::add(session, &parts)).await;

    UpdateMember: PUT "/v1/members/{member}" [URL, VOTER, REDIRECT, TIMEOUT],
        root("promotes a learner to a voter, or changes the URL of a member"),
        json::<members::Changed<'_>>(),
        Box::pin(members::update(session, &parts)).await;

    RemoveMember: DELETE "/v1/members/{member}" [REDIRECT, TIMEOUT],
        root("removes a member"),
        json::<members::Changed<'_>>(),
        Box::pin(members::remove(session, &parts)).await;

    Snapshot: GET "/v1/snapshot" [],
        transfer(Right::Root, "a backup of all data"),
        Schema::default().or_bytes(),
        Box::pin(snapshot::get(session, &app.long_calls, &parts)).await;

    StateHash: GET "/v1/state-hash" [],
        root("a hash of all data of the node"),
        json::<state_hash::HashReply>(),
        Box::pin(state_hash::get(session, &app.hashes)).await;

    Top: GET "/v1/top" [],
        terms(Right::Root, Life::Bounded, Limit::None, "the busiest clients and key prefixes of this node"),
        json::<top::TopReply>(),
        top::get(session, &parts);

    Live: GET "/livez" [VERBOSE, EXCLUDE],
        open("liveness: whether the process works"),
        text(&[TEXT]).check(),
        Box::pin(health::live(session, &parts)).await;

    LiveCheck: GET "/livez/{check}" [],
        open("one of etcd's liveness checks"),
        text(&[TEXT]).check(),
        Box::pin(checks::one(session, checks::LIVE, &parts)).await;

    Ready: GET "/readyz" [VERBOSE, EXCLUDE],
        open("readiness: whether the node should get requests"),
        json::<health::ReadyReply<'_>>().or_text(&[TEXT]).check(),
        Box::pin(health::ready(session, &parts)).await;

    ReadyCheck: GET "/readyz/{check}" [],
        open("one of etcd's readiness checks"),
        text(&[TEXT]).check(),
        Box::pin(checks::one(session, checks::READY, &parts)).await;

    Metrics: GET "/metrics" [],
        open("metrics for Prometheus"),
        text(&["application/openmetrics-text", TEXT]),
        app.scrape.get(session, &parts.headers);

    Health: GET "/health" [EXCLUDE, SERIALIZABLE],
        open("readiness, in etcd's format"),
        json::<health::HealthReply<'_>>().check(),
        Box::pin(health::health(session, &parts)).await;

    Version: GET "/version" [],
        open("the versions, in etcd's format"),
        json::<health::VersionReply>(),
        health::version();

    OpenApi: GET "/openapi.json" [],
        open("a description of these requests for programs (OpenAPI 3.1)"),
        untyped(),
        openapi::get(session);

    LabNetwork: GET "/v1/lab/network" [],
        fault("the links to other members"),
        untyped(),
        lab::network(session, &parts);

    LabHeal: DELETE "/v1/lab/network" [],
        fault("heals all links"),
        untyped(),
        lab::heal(session, &parts);

    LabLink: PUT "/v1/lab/network/{node}" [],
        fault("causes faults on a link"),
        untyped().takes(any_object()),
        Box::pin(lab::set_link(session, &parts, body, &app.bodies)).await;

    LabNodes: GET "/v1/lab/nodes" [],
        fault("the nodes that `up --lab` runs"),
        untyped(),
        Box::pin(lab::nodes::get(session, &parts)).await;

    LabNode: PUT "/v1/lab/nodes/{node}" [],
        fault("kills, pauses or starts one of these nodes"),
        untyped().takes(any_object()),
        Box::pin(lab::nodes::put(session, &parts, body, &app.bodies)).await;

    LabLessons: GET "/v1/lab/lessons" [],
        fault("the lessons"),
        untyped(),
        lab::lessons::list(session, &parts);

    LabPlay: POST "/v1/lab/lessons/{step}" [],
        fault("plays a step of a lesson"),
        untyped(),
        Box::pin(lab::lessons::play(session, &parts)).await;

    LabVerdict: GET "/v1/lab/verdict" [],
        fault("the result of the checker"),
        untyped(),
        Box::pin(lab::lessons::verdict(session, &parts)).await;

    LabDisk: GET "/v1/lab/disk" [],
        fault("the next fault of the disk"),
        untyped(),
        lab::machine::disk(session, &parts);

    LabFailDisk: PUT "/v1/lab/disk" [],
        fault("sets the next fault of the disk"),
        untyped().takes(any_object()),
        Box::pin(lab::machine::fail_disk(session, &parts, body, &app.bodies)).await;

    LabClock: PUT "/v1/lab/clock" [],
        fault("sets the wall clock forward"),
        untyped().takes(any_object()),
        Box::pin(lab::machine::clock(session, &parts, body, &app.bodies)).await;

    LabCorrupt: POST "/v1/lab/corrupt/{key}" [],
        fault("flips a bit of a key's value"),
        untyped(),
        Box::pin(lab::corrupt(session, &parts)).await;

    LabStall: POST "/v1/lab/stall" [],
        fault("keeps a thread busy"),
        untyped().takes(any_object()),
        Box::pin(lab::machine::stall(session, &parts, body, &app.bodies)).await;
}
