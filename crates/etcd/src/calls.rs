//! The table of etcd's calls, with their paths in the JSON gateway. A node refuses all other calls.

use axum::body::Body;
use http::{Extensions, Request, Response};
use tonic::Status;

use bellwether_api::policy::{
    AccessLevel, Call, DeadlineClass, Limit, call, long, open, policy, read, root, transfer, write,
};

/// The prefix of every path in the JSON gateway, and the prefix that older clients use instead.
pub(crate) const JSON_PREFIX: &str = "/v3/";
pub(crate) const OLD_JSON_PREFIX: &str = "/v3beta/";

/// The type of a call, in etcd's metrics, whose client sends several requests while it reads the replies.
const BIDI_STREAM: &str = "bidi_stream";

pub static CALLS: &[Call] = &[
    call("etcdserverpb.KV/Range", &["/v3/kv/range"], read("reads a range of keys, at one revision")),
    call("etcdserverpb.KV/Put", &["/v3/kv/put"], write("writes the value of a key")),
    call("etcdserverpb.KV/DeleteRange", &["/v3/kv/deleterange"], write("deletes the keys of a range")),
    call(
        "etcdserverpb.KV/Txn",
        &["/v3/kv/txn"],
        write("a transaction: several operations at once, under conditions"),
    ),
    call(
        "etcdserverpb.KV/Compact",
        &["/v3/kv/compaction"],
        transfer(AccessLevel::Root, "deletes the history up to a revision (compaction)"),
    ),
    call("etcdserverpb.KV/RangeStream", &[], transfer(AccessLevel::Read, "reads a range of keys, in parts")),
    call(
        "etcdserverpb.Watch/Watch",
        &["/v3/watch"],
        long(AccessLevel::Read, "a stream of all changes of a range of keys"),
    ),
    call("etcdserverpb.Lease/LeaseGrant", &["/v3/lease/grant"], write("grants a lease")),
    call(
        "etcdserverpb.Lease/LeaseRevoke",
        &["/v3/lease/revoke", "/v3/kv/lease/revoke"],
        write("revokes a lease and deletes its keys"),
    ),
    call(
        "etcdserverpb.Lease/LeaseKeepAlive",
        &["/v3/lease/keepalive"],
        long(AccessLevel::Write, "renews leases"),
    ),
    call(
        "etcdserverpb.Lease/LeaseTimeToLive",
        &["/v3/lease/timetolive", "/v3/kv/lease/timetolive"],
        read("the remaining time and the keys of a lease"),
    ),
    call(
        "etcdserverpb.Lease/LeaseLeases",
        &["/v3/lease/leases", "/v3/kv/lease/leases"],
        read("lists the leases"),
    ),
    call(
        "v3lockpb.Lock/Lock",
        &["/v3/lock/lock"],
        long(AccessLevel::Write, "acquires a lock, and waits while another client holds it"),
    ),
    call("v3lockpb.Lock/Unlock", &["/v3/lock/unlock"], write("releases a lock")),
    call(
        "v3electionpb.Election/Campaign",
        &["/v3/election/campaign"],
        long(AccessLevel::Write, "takes part in an election, and waits to become its leader"),
    ),
    call(
        "v3electionpb.Election/Proclaim",
        &["/v3/election/proclaim"],
        write("changes the value of the elected leader"),
    ),
    call("v3electionpb.Election/Leader", &["/v3/election/leader"], read("the elected leader")),
    call(
        "v3electionpb.Election/Observe",
        &["/v3/election/observe"],
        long(AccessLevel::Read, "a stream of the elected leaders"),
    ),
    call(
        "v3electionpb.Election/Resign",
        &["/v3/election/resign"],
        write("gives up the leadership of an election"),
    ),
    call("etcdserverpb.Cluster/MemberList", &["/v3/cluster/member/list"], read("lists the members")),
    call("etcdserverpb.Cluster/MemberAdd", &["/v3/cluster/member/add"], root("adds a member")),
    call("etcdserverpb.Cluster/MemberRemove", &["/v3/cluster/member/remove"], root("removes a member")),
    call(
        "etcdserverpb.Cluster/MemberUpdate",
        &["/v3/cluster/member/update"],
        root("changes the URL of a member"),
    ),
    call(
        "etcdserverpb.Cluster/MemberPromote",
        &["/v3/cluster/member/promote"],
        root("promotes a learner to a voter"),
    ),
    call(
        "etcdserverpb.Maintenance/Alarm",
        &["/v3/maintenance/alarm"],
        policy(
            AccessLevel::RootToChange,
            DeadlineClass::Bounded,
            Limit::Requests,
            "lists, raises or clears alarms",
        ),
    ),
    call("etcdserverpb.Maintenance/Status", &["/v3/maintenance/status"], read("the status of a member")),
    call(
        "etcdserverpb.Maintenance/Defragment",
        &["/v3/maintenance/defragment"],
        transfer(AccessLevel::Root, "reduces the size of the database file"),
    ),
    call(
        "etcdserverpb.Maintenance/Hash",
        &["/v3/maintenance/hash"],
        root("a hash of all data of the member"),
    ),
    call("etcdserverpb.Maintenance/HashKV", &["/v3/maintenance/hashkv"], root("a hash of keys and history")),
    call(
        "etcdserverpb.Maintenance/Snapshot",
        &["/v3/maintenance/snapshot"],
        transfer(AccessLevel::Root, "a backup of all data"),
    ),
    call(
        "etcdserverpb.Maintenance/MoveLeader",
        &["/v3/maintenance/transfer-leadership"],
        root("transfers the leadership to another member"),
    ),
    call(
        "etcdserverpb.Maintenance/Downgrade",
        &["/v3/maintenance/downgrade"],
        root("always refused: roll back by starting the old program"),
    ),
    call(
        "etcdserverpb.Auth/AuthEnable",
        &["/v3/auth/enable"],
        root("turns authentication on. It needs a user root with the role root"),
    ),
    call("etcdserverpb.Auth/AuthDisable", &["/v3/auth/disable"], root("turns authentication off")),
    call("etcdserverpb.Auth/AuthStatus", &["/v3/auth/status"], open("whether authentication is on")),
    call(
        "etcdserverpb.Auth/Authenticate",
        &["/v3/auth/authenticate"],
        open("a login: returns a token for a user name and a password"),
    ),
    call("etcdserverpb.Auth/UserAdd", &["/v3/auth/user/add"], root("adds a user")),
    call("etcdserverpb.Auth/UserGet", &["/v3/auth/user/get"], read("the roles of a user")),
    call("etcdserverpb.Auth/UserList", &["/v3/auth/user/list"], root("lists the users")),
    call("etcdserverpb.Auth/UserDelete", &["/v3/auth/user/delete"], root("deletes a user")),
    call(
        "etcdserverpb.Auth/UserChangePassword",
        &["/v3/auth/user/changepw"],
        root("changes the password of a user"),
    ),
    call("etcdserverpb.Auth/UserGrantRole", &["/v3/auth/user/grant"], root("grants a role to a user")),
    call("etcdserverpb.Auth/UserRevokeRole", &["/v3/auth/user/revoke"], root("revokes a role from a user")),
    call("etcdserverpb.Auth/RoleAdd", &["/v3/auth/role/add"], root("adds a role")),
    call("etcdserverpb.Auth/RoleGet", &["/v3/auth/role/get"], read("the permissions of a role")),
    call("etcdserverpb.Auth/RoleList", &["/v3/auth/role/list"], root("lists the roles")),
    call("etcdserverpb.Auth/RoleDelete", &["/v3/auth/role/delete"], root("deletes a role")),
    call(
        "etcdserverpb.Auth/RoleGrantPermission",
        &["/v3/auth/role/grant"],
        root("grants a permission to a role"),
    ),
    call(
        "etcdserverpb.Auth/RoleRevokePermission",
        &["/v3/auth/role/revoke"],
        root("revokes a permission from a role"),
    ),
    call("grpc.health.v1.Health/Check", &[], open("readiness: whether the member should get requests")),
    call("grpc.health.v1.Health/List", &[], open("the readiness of all services")),
    call(
        "grpc.health.v1.Health/Watch",
        &[],
        long(AccessLevel::None, "a stream of the changes of the readiness"),
    ),
    call(
        "grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        &[],
        policy(
            AccessLevel::None,
            DeadlineClass::Client,
            Limit::None,
            "the schema of etcd's services (reflection)",
        ),
    ),
    call(
        "grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        &[],
        policy(AccessLevel::None, DeadlineClass::Client, Limit::None, "the same for older tools"),
    ),
];

/// Finds the call at a path of gRPC.
pub fn find_call(path: &str) -> Option<&'static Call> {
    Call::find(CALLS, path)
}

/// A layer for the gRPC services. It refuses calls that are not in the table, and tells the handler which
/// call it serves ([`call_of`]).
pub(crate) async fn name_call(mut request: Request<Body>) -> Result<Request<Body>, Response<Body>> {
    let Some(call) = find_call(request.uri().path()) else {
        return Err(unknown_call(CALLS, request.uri().path()).into_http());
    };
    request.extensions_mut().insert(call);
    Ok(request)
}

/// The call that [`name_call`] found for the request with these extensions.
pub(crate) fn call_of(request: &Extensions) -> &'static Call {
    request.get::<&Call>().expect("no service is without the layer")
}

/// Finds the call at a path of the JSON gateway.
pub fn find_json(path: &str) -> Option<&'static Call> {
    let rest = path.strip_prefix(JSON_PREFIX).or_else(|| path.strip_prefix(OLD_JSON_PREFIX))?;
    let is_there = |path: &str| path.strip_prefix(JSON_PREFIX) == Some(rest);
    CALLS.iter().find(|call| call.json.iter().any(|path| is_there(path)))
}

/// Whether the JSON gateway serves this path over a WebSocket, too.
pub fn has_socket(path: &str) -> bool {
    find_json(path).is_some_and(|call| call.labels().grpc_type == BIDI_STREAM)
}

/// The status of a call that is not among `calls`.
pub fn unknown_call(calls: &[Call], path: &str) -> Status {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let is_served =
        calls.iter().any(|call| call.name.split_once('/').is_some_and(|(name, _)| name == service));
    Status::unimplemented(match is_served {
        true => format!("unknown method {method} for service {service}"),
        false => format!("unknown service {service}"),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::gateway::descriptors;

    #[test]
    fn every_call_that_the_descriptors_have_is_in_the_table() {
        let known: BTreeSet<&str> = CALLS.iter().map(|call| call.name).collect();
        assert_eq!(known.len(), CALLS.len(), "one is there twice");
        for (name, is_stream) in descriptors() {
            let call =
                CALLS.iter().find(|call| call.name == name).unwrap_or_else(|| panic!("{name} is missing"));
            assert_eq!(call.labels().grpc_type != "unary", is_stream, "{name}");
            // A stream may be longer than any other reply.
            assert!(!is_stream || call.terms.limit == Limit::LongCalls, "{name} is a stream");
            assert!(!is_stream || call.terms.life != DeadlineClass::Bounded, "{name} is a stream");
        }
    }

    #[test]
    fn streams_of_requests_have_a_socket() {
        for path in ["/v3/watch", "/v3beta/watch", "/v3/lease/keepalive"] {
            assert!(has_socket(path), "{path}");
        }
        for path in ["/v3/kv/range", "/v3/election/observe", "/v1/watch", "/key/v3/watch", "/"] {
            assert!(!has_socket(path), "{path}");
        }
    }
}
