//! Everything that a node's port serves: the routes of `bellwether_http`, the calls of `bellwether_etcd`, and the
//! calls between members, which are listed here. `bellwether docs routes` prints all three tables as a page.

use tonic::Status;

use bellwether_api::policy::{AccessLevel, Call, DeadlineClass, Limit, RequestPolicy, call, open, policy};
use bellwether_etcd::calls::{self, find_json};
use bellwether_http::routes::{HTTP, KEY_PREFIX};

const fn member(life: DeadlineClass, about: &'static str) -> RequestPolicy {
    policy(AccessLevel::Member, life, Limit::None, about)
}

const PEER_CALLS: &[Call] = &[
    call("bellwether.peer.v1.Peer/Hello", &[], open("the identity of a node")),
    call("bellwether.peer.v1.Peer/Join", &[], open("a node with an empty disk asks to join the cluster")),
    call(
        "bellwether.peer.v1.Peer/CheckStart",
        &[],
        member(DeadlineClass::Bounded, "asks whether a boot would be accepted"),
    ),
    call(
        "bellwether.peer.v1.Peer/Register",
        &[],
        member(DeadlineClass::Bounded, "a member reports its boot"),
    ),
    call("bellwether.peer.v1.Peer/Append", &[], member(DeadlineClass::Client, "log entries, in order")),
    call(
        "bellwether.peer.v1.Peer/Ask",
        &[],
        member(DeadlineClass::Client, "heartbeats, read indexes, forwarded writes"),
    ),
    call("bellwether.peer.v1.Peer/Vote", &[], member(DeadlineClass::Bounded, "requests a vote")),
    call(
        "bellwether.peer.v1.Peer/PreVote",
        &[],
        member(DeadlineClass::Bounded, "asks whether a vote would be granted (pre-vote)"),
    ),
    call(
        "bellwether.peer.v1.Peer/TransferLeader",
        &[],
        member(DeadlineClass::Bounded, "transfers the leadership"),
    ),
    call(
        "bellwether.peer.v1.Peer/InstallSnapshot",
        &[],
        member(DeadlineClass::Client, "sends a snapshot of all data"),
    ),
    call(
        "bellwether.peer.v1.Peer/FetchSnapshot",
        &[],
        member(DeadlineClass::Client, "asks for a snapshot, to repair a corrupt database"),
    ),
    call(
        "bellwether.peer.v1.Peer/StateHash",
        &[],
        member(DeadlineClass::Bounded, "compares the data of two members"),
    ),
    call(
        "bellwether.peer.v1.Peer/ChangeMembers",
        &[],
        member(DeadlineClass::Bounded, "forwards a change of the membership to the leader"),
    ),
    call(
        "bellwether.peer.v1.Peer/Relay",
        &[],
        member(DeadlineClass::Client, "passes on an HTTP request of a client"),
    ),
];

/// All gRPC calls: etcd's, then those between members.
pub static CALLS: &[Call] = &{
    let mut all = [PEER_CALLS[0]; calls::CALLS.len() + PEER_CALLS.len()];
    let (of_etcd, of_peers) = all.split_at_mut(calls::CALLS.len());
    of_etcd.copy_from_slice(calls::CALLS);
    of_peers.copy_from_slice(PEER_CALLS);
    all
};

/// Finds the call at a path of gRPC.
pub fn find_call(path: &str) -> Option<&'static Call> {
    Call::find(CALLS, path)
}

/// The status of a call that no service has.
pub fn unknown_call(path: &str) -> Status {
    calls::unknown_call(CALLS, path)
}

/// How long a request to this path may last. The server calls this function for every request, without the HTTP method,
/// so all methods of a path get the longest class among them. Those that do not wait end by themselves.
pub(crate) fn deadline_class(path: &str) -> DeadlineClass {
    if path.starts_with(KEY_PREFIX) {
        return DeadlineClass::Bounded;
    }
    let call = || find_json(path).or_else(|| find_call(path)).map(|call| call.terms.life);
    let plain = HTTP.iter().filter(|surface| surface.is_at(path)).map(|surface| surface.terms.life).max();
    plain.or_else(call).unwrap_or(DeadlineClass::Bounded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_message_between_members_is_in_the_table() {
        let methods = include_str!("../../../proto/peer.proto").lines().filter_map(|line| {
            let (name, _) = line.trim().strip_prefix("rpc ")?.split_once('(')?;
            Some(format!("/bellwether.peer.v1.Peer/{name}"))
        });
        let missing: Vec<_> = methods.filter(|path| find_call(path).is_none()).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }

    #[test]
    fn a_call_lasts_as_long_over_json_as_over_grpc() {
        for path in [
            "/v3/watch",
            "/v3/lock/lock",
            "/v3/election/campaign",
            "/v3/election/observe",
            "/v1/watch",
            "/v1/locks/jobs",
        ] {
            assert_eq!(deadline_class(path), DeadlineClass::Client, "{path}");
        }
        for path in ["/v3/kv/range", "/v3", "/key/etcdserverpb.Watch/Watch", "/etcdserverpb.KV/Range"] {
            assert_eq!(deadline_class(path), DeadlineClass::Bounded, "{path}");
        }
    }

    /// With a large store, each of these requests may take longer than any deadline.
    #[test]
    fn a_bulk_transfer_has_no_deadline() {
        for path in [
            "/v1/snapshot",
            "/v3/maintenance/snapshot",
            "/etcdserverpb.Maintenance/Snapshot",
            "/etcdserverpb.Maintenance/Defragment",
            "/etcdserverpb.KV/RangeStream",
            "/etcdserverpb.KV/Compact",
        ] {
            assert_eq!(deadline_class(path), DeadlineClass::Transfer, "{path}");
        }
    }
}
