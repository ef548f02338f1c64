//! The arbiter's reports on the wire, and the contents of this node's store as a report describes them.

use std::collections::BTreeSet;
use std::io;

use bellwether_base::proto::data::Restore;
use bellwether_base::proto::peer as pb;
use bellwether_base::types::{ClusterId, MemberId, MemberName};
use bellwether_raft::types::{PromotionPlan, decode_member};
use bellwether_store::{Store, Users};
use bellwether_wal::Log;

use crate::membership::arbiter::{Contents, Report, Stance};
use crate::membership::boots::BootRecord;
use crate::membership::discovery::hello::{log_id, log_id_message};
use crate::membership::invalid;

/// The state of a store that was restored from the backup with this digest. Any write of a client changes it,
/// except the renewal of a lease.
pub(crate) fn restore_point(store: &Store, digest: u64) -> Restore {
    // A sum, because the order of the leases changes with each renewal.
    let leases = store.leases_by_deadline(None, usize::MAX).into_iter();
    let leases_digest = leases.fold(0, |sum: u64, (id, _)| sum.wrapping_add(id.cast_unsigned()));
    Restore { digest, revision: store.revision(), users_revision: store.users().revision(), leases_digest }
}

pub(crate) fn contents(store: &Store, log: &Log, restore: Option<Restore>) -> Contents {
    // The log is read last, so that it has at least what the store has.
    let applied = store.applied();
    let stats = store.stats();
    let has_data = stats.revision > 1
        || applied.users.revision() > Users::default().revision()
        || !store.leases_by_deadline(None, 1).is_empty();
    let is_unchanged =
        restore.is_some_and(|it| it.revision == stats.revision && it == restore_point(store, it.digest));
    // The revision at which a restore begins has the time of the restore, which would make old data look new. A
    // member that has joined does not know that revision, but nothing before it can be read.
    let is_restore_revision = store.revisions().1 == stats.revision
        && restore.is_some_and(|it| it.revision == 0 || it.revision == stats.revision);
    Contents {
        keys: stats.keys,
        revision: stats.revision,
        newest_write_ms: store.time_of(stats.revision).filter(|_| !is_restore_revision),
        applied: applied.last.map_or(0, |last| last.index),
        last: log.last_id().max(applied.last),
        has_data,
        has_writes: has_data && !is_unchanged,
        backup: restore.map(|restore| restore.digest),
    }
}

/// Leaves out the fields that come from neither argument.
pub(crate) fn encode(contents: &Contents, stance: &Stance) -> pb::Report {
    pb::Report {
        state: stance.state.into(),
        keys: contents.keys,
        revision: contents.revision,
        newest_write_ms: contents.newest_write_ms.unwrap_or_default(),
        last: contents.last.map(log_id_message),
        applied: contents.applied,
        has_data: contents.has_data,
        has_writes: contents.has_writes,
        backup: contents.backup.unwrap_or_default(),
        yields_to: stance.yields_to.map_or(0, |cluster| cluster.0),
        overrules: stance.overrules.iter().map(|member| member.0).collect(),
        rivals: stance.rivals.iter().map(|member| member.0).collect(),
        seen: stance.seen.iter().map(|member| member.0).collect(),
        named: stance.named.iter().map(|member| member.0).collect(),
        side_size: stance.side_size as u32,
        side_has_quorum: stance.side_has_quorum,
        ..pb::Report::default()
    }
}

/// `reply` is from a node with a cluster, which has responded at `url`.
pub(crate) fn decode(url: &str, reply: &pb::HelloReply) -> io::Result<Report> {
    let name = MemberName::parse(reply.me.as_ref().map_or("", |me| &me.name)).map_err(invalid)?;
    let member = MemberId(reply.member);
    let leader = nonzero(reply.leader).map(MemberId);

    let membership = reply.membership.clone().unwrap_or_default();
    let members = membership.members.iter().map(decode_member).collect::<io::Result<Vec<_>>>()?;
    let voters: BTreeSet<MemberId> = match membership.configs.is_empty() {
        // Before its first entry is applied, a node names only the initial members.
        true => members.iter().map(|(id, _)| *id).collect(),
        false => membership.configs.iter().flat_map(|set| &set.voters).map(|id| MemberId(*id)).collect(),
    };
    let stays_learner =
        members.iter().any(|(id, it)| *id == member && it.promotion == PromotionPlan::StayLearner);

    let report = reply.report.as_ref().ok_or_else(|| invalid("a member's hello without a report"))?;
    let boots = report.boots.iter().map(|it| (MemberId(it.member), BootRecord::from_message(it.clone())));
    Ok(Report {
        name,
        url: url.to_owned(),
        client_url: if report.client_url.is_empty() { url.to_owned() } else { report.client_url.clone() },
        cluster: ClusterId(reply.cluster),
        member,
        member_urls: members.iter().map(|(_, member)| member.url.clone()).collect(),
        has_peers: reply.peers > 0,
        members: members.into_iter().map(|(id, member)| (id, member.name)).collect(),
        is_replica: stays_learner && !voters.contains(&member),
        voters,
        membership_index: report.membership_index,
        is_membership_committed: reply.membership_is_committed,
        leader,
        contents: decode_contents(report),
        boots: boots.collect(),
        stance: decode_stance(report),
        overlap: report.overlap(),
    })
}

fn decode_contents(report: &pb::Report) -> Contents {
    Contents {
        keys: report.keys,
        revision: report.revision,
        newest_write_ms: nonzero(report.newest_write_ms),
        last: report.last.map(log_id),
        applied: report.applied,
        has_data: report.has_data,
        has_writes: report.has_writes,
        backup: nonzero(report.backup),
    }
}

fn decode_stance(report: &pb::Report) -> Stance {
    Stance {
        state: report.state(),
        yields_to: nonzero(report.yields_to).map(ClusterId),
        overrules: report.overrules.iter().copied().map(MemberId).collect(),
        rivals: report.rivals.iter().copied().map(MemberId).collect(),
        seen: report.seen.iter().copied().map(MemberId).collect(),
        named: report.named.iter().copied().map(MemberId).collect(),
        side_size: report.side_size as usize,
        side_has_quorum: report.side_has_quorum,
    }
}

fn nonzero(number: u64) -> Option<u64> {
    (number != 0).then_some(number)
}
