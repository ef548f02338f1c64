//! Removes the parts of a reply in which two correct servers may differ.
//!
//! There are only a few: the order of leases and of a lease's keys (etcd keeps them in maps), the seconds
//! that a lease has left, and the leases of keys that are read without their values. Numbers that servers
//! choose are already symbols ([`super::symbols`]).

use super::op::{EtcdRequest, Reply};
use super::proto::*;
use super::users::UsersReply;

/// A lease counts as fresh if it was granted or renewed at most this long ago.
const FRESH_SECONDS: i64 = 20;

/// Returns the reply in a form that can be compared.
pub fn normal(action: &EtcdRequest, mut reply: Reply) -> Reply {
    match (action, &mut reply) {
        (EtcdRequest::Range(request), Reply::Range(reply)) => hide_leases(request, reply),
        (EtcdRequest::Txn(request), Reply::Txn(reply)) => hide_leases_within(request, reply),
        (_, Reply::TimeToLive(reply)) => {
            reply.keys.sort();
            if (reply.granted_ttl - FRESH_SECONDS..=reply.granted_ttl).contains(&reply.ttl) {
                reply.ttl = reply.granted_ttl;
            }
        }
        (_, Reply::Leases(reply)) => reply.leases.sort_by_key(|lease| lease.id),
        // The order among those with the same first key is a known difference.
        (_, Reply::Users(UsersReply::RoleGet(role))) => {
            for same_key in role.perm.chunk_by_mut(|a, b| a.key == b.key) {
                same_key.sort_by_key(|permission| permission.range_end.clone());
            }
        }
        _ => {}
    }
    reply
}

/// etcd does not return a key's lease if it reads only the index.
fn hide_leases(request: &RangeRequest, reply: &mut RangeResponse) {
    if request.keys_only {
        reply.kvs.iter_mut().for_each(|kv| kv.lease = 0);
    }
}

fn hide_leases_within(request: &TxnRequest, reply: &mut TxnResponse) {
    let branch = if reply.succeeded { &request.success } else { &request.failure };
    for (request, reply) in branch.iter().zip(&mut reply.responses) {
        match (&request.request, &mut reply.response) {
            (Some(RequestKind::RequestRange(request)), Some(ResponseKind::ResponseRange(reply))) => {
                hide_leases(request, reply);
            }
            (Some(RequestKind::RequestTxn(request)), Some(ResponseKind::ResponseTxn(reply))) => {
                hide_leases_within(request, reply);
            }
            _ => {}
        }
    }
}
