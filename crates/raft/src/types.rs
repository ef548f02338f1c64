//! openraft's types with our parameters, and the conversions between the three forms of a value: openraft's,
//! the log's, and the peer protocol's.

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::vote::leader_id_std;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::oneshot;

use bellwether_base::error::invalid;
use bellwether_base::proto::{log as log_pb, peer as pb};
use bellwether_base::types::{Incarnation, LogId, MemberId, MemberName};
use bellwether_store::Reply;
use bellwether_wal::{self as storage_log, EntryKind};

use super::state_machine::StateMachine;

/// A member in the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: MemberName,
    pub url: String,
    pub incarnation: Incarnation,
    pub promotion: PromotionPlan,
}

/// Specifies whether a learner is promoted once it has caught up. It has no meaning for a voter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PromotionPlan {
    /// The learner stays a learner until an operator promotes it.
    #[default]
    StayLearner,
    /// The learner becomes a voter.
    Promote,
    /// The learner becomes a voter and replaces this member, which is removed.
    Replace(MemberId),
}

/// Only tests use it, such as openraft's conformance suite.
#[cfg(any(test, feature = "testing"))]
impl Default for Member {
    fn default() -> Self {
        let name = MemberName::parse("node").expect("a valid name");
        Self {
            name,
            url: String::new(),
            incarnation: Incarnation::NONE,
            promotion: PromotionPlan::StayLearner,
        }
    }
}

/// The payload of a normal log entry: an encoded `CommandBatch`. The leader encodes it once, and all logs and
/// messages carry the same bytes.
#[derive(Clone)]
pub struct EncodedBatch {
    pub encoded: Bytes,
    /// Reports when this node's own log has the entry on disk (`ack=leader`). The append takes it out.
    pub persisted: Option<PersistedSlot>,
}

impl From<Bytes> for EncodedBatch {
    /// Makes a batch from bytes that are in the log already, or came from the leader.
    fn from(encoded: Bytes) -> Self {
        Self { encoded, persisted: None }
    }
}

impl fmt::Debug for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Batch({} bytes)", self.encoded.len())
    }
}

impl fmt::Display for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Reports once that an entry is on disk. Clones share it, because openraft clones payloads. If it is dropped
/// without a report, the outcome is *unknown*.
#[derive(Clone)]
pub struct PersistedSlot(Arc<Mutex<Option<oneshot::Sender<LogId>>>>);

impl PersistedSlot {
    pub fn new() -> (Self, oneshot::Receiver<LogId>) {
        let (sender, receiver) = oneshot::channel();
        (Self(Arc::new(Mutex::new(Some(sender)))), receiver)
    }

    pub(crate) fn fire(&self, at: LogId) {
        if let Some(sender) = self.0.lock().take() {
            // The waiter may have given up.
            let _ = sender.send(at);
        }
    }
}

openraft::declare_raft_types!(
    pub TypeConfig:
        D = EncodedBatch,
        R = Vec<Reply>,
        NodeId = u64,
        Node = Member,
        // A term has one leader at most. openraft's default allows several.
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = super::runtime::NodeRuntime,
);

pub(crate) type RaftLogId = openraft::alias::LogIdOf<TypeConfig>;
pub type RaftVote = openraft::alias::VoteOf<TypeConfig>;
pub(crate) type RaftEntry = openraft::alias::EntryOf<TypeConfig>;
pub type RaftMembership = openraft::Membership<u64, Member>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type RaftSnapshot = openraft::alias::SnapshotOf<TypeConfig, super::state_machine::SnapshotData>;
pub type Raft = openraft::Raft<TypeConfig, StateMachine>;
pub(crate) type RaftMetrics = openraft::RaftMetrics<TypeConfig>;

pub(crate) fn to_raft_id(id: LogId) -> RaftLogId {
    RaftLogId::new_term_index(id.term, id.index)
}

pub(crate) fn from_raft_id(id: RaftLogId) -> LogId {
    LogId { term: id.leader_id.term, index: id.index }
}

pub(crate) fn to_raft_vote(vote: storage_log::Vote) -> RaftVote {
    match vote.committed {
        true => RaftVote::new_committed(vote.term, vote.voted_for),
        false => RaftVote::new(vote.term, vote.voted_for),
    }
}

pub(crate) fn from_raft_vote(vote: &RaftVote) -> storage_log::Vote {
    storage_log::Vote {
        term: vote.leader_id.term,
        voted_for: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

// ---- membership

pub fn encode_member(id: u64, member: &Member) -> log_pb::Member {
    log_pb::Member {
        id,
        name: member.name.to_string(),
        url: member.url.clone(),
        incarnation: member.incarnation.to_bytes(),
        aim: match member.promotion {
            PromotionPlan::StayLearner => None,
            PromotionPlan::Promote => Some(log_pb::member::Aim::Vote(true)),
            PromotionPlan::Replace(MemberId(old)) => Some(log_pb::member::Aim::Replace(old)),
        },
    }
}

pub fn decode_member(member: &log_pb::Member) -> io::Result<(MemberId, Member)> {
    let name = MemberName::parse(&member.name).map_err(invalid)?;
    let incarnation = Incarnation::from_slice(&member.incarnation)
        .ok_or_else(|| invalid("a member's incarnation is not 16 bytes"))?;
    let promotion = match member.aim {
        None => PromotionPlan::StayLearner,
        Some(log_pb::member::Aim::Vote(_)) => PromotionPlan::Promote,
        Some(log_pb::member::Aim::Replace(old)) => PromotionPlan::Replace(MemberId(old)),
    };
    Ok((MemberId(member.id), Member { name, url: member.url.clone(), incarnation, promotion }))
}

pub fn encode_membership(membership: &RaftMembership) -> log_pb::Membership {
    let configs = membership.get_joint_config().iter();
    let set = |voters: &std::collections::BTreeSet<u64>| log_pb::VoterSet {
        voters: voters.iter().copied().collect(),
    };
    log_pb::Membership {
        configs: configs.map(set).collect(),
        members: membership.nodes().map(|(id, member)| encode_member(*id, member)).collect(),
        format: MEMBERSHIP_FORMAT,
    }
}

/// The newest format of a membership that this version reads, and the one that it writes.
const MEMBERSHIP_FORMAT: u32 = 0;

pub fn decode_membership(message: &log_pb::Membership) -> io::Result<RaftMembership> {
    if message.format > MEMBERSHIP_FORMAT {
        return Err(invalid(format!(
            "a membership has format {}, and this version reads up to {MEMBERSHIP_FORMAT}: upgrade this node",
            message.format
        )));
    }
    let configs = message.configs.iter().map(|set| set.voters.iter().copied().collect()).collect();
    let mut nodes = std::collections::BTreeMap::new();
    for member in &message.members {
        let (id, member) = decode_member(member)?;
        nodes.insert(id.0, member);
    }
    RaftMembership::new(configs, nodes).map_err(invalid)
}

pub fn decode_membership_bytes(bytes: &[u8]) -> io::Result<RaftMembership> {
    decode_membership(&log_pb::Membership::decode(bytes).map_err(invalid)?)
}

// ---- entries: openraft <-> log

pub(crate) fn to_log_entry(entry: &RaftEntry) -> storage_log::Entry {
    let (kind, payload) = match &entry.payload {
        EntryPayload::Blank => (EntryKind::Blank, Bytes::new()),
        EntryPayload::Normal(batch) => (EntryKind::Batch, batch.encoded.clone()),
        EntryPayload::Membership(membership) => {
            (EntryKind::Membership, encode_membership(membership).encode_to_vec().into())
        }
    };
    storage_log::Entry { id: from_raft_id(entry.log_id), kind, payload }
}

pub(crate) fn from_log_entry(entry: storage_log::Entry) -> io::Result<RaftEntry> {
    let payload = match entry.kind {
        EntryKind::Blank => EntryPayload::Blank,
        EntryKind::Batch => EntryPayload::Normal(entry.payload.into()),
        EntryKind::Membership => EntryPayload::Membership(decode_membership_bytes(&entry.payload)?),
    };
    Ok(RaftEntry { log_id: to_raft_id(entry.id), payload })
}

// ---- openraft <-> peer protocol

pub(crate) fn log_id_to_pb(id: RaftLogId) -> pb::LogId {
    pb::LogId { term: id.leader_id.term, index: id.index }
}

pub(crate) fn log_id_from_pb(id: pb::LogId) -> RaftLogId {
    RaftLogId::new_term_index(id.term, id.index)
}

pub(crate) fn vote_to_pb(vote: &RaftVote) -> pb::Vote {
    let storage_log::Vote { term, voted_for, committed } = from_raft_vote(vote);
    pb::Vote { term, voted_for, committed }
}

pub fn vote_from_pb(vote: Option<pb::Vote>) -> io::Result<RaftVote> {
    let pb::Vote { term, voted_for, committed } = vote.ok_or_else(|| invalid("a message without a vote"))?;
    Ok(to_raft_vote(storage_log::Vote { term, voted_for, committed }))
}

pub(crate) fn entry_to_pb(entry: RaftEntry) -> pb::Entry {
    let payload = match entry.payload {
        EntryPayload::Blank => pb::entry::Payload::Blank(pb::Blank {}),
        EntryPayload::Normal(batch) => pb::entry::Payload::Batch(batch.encoded),
        EntryPayload::Membership(membership) => {
            pb::entry::Payload::Membership(encode_membership(&membership))
        }
    };
    pb::Entry { id: Some(log_id_to_pb(entry.log_id)), payload: Some(payload) }
}

pub(crate) fn entry_from_pb(entry: pb::Entry) -> io::Result<RaftEntry> {
    let log_id = log_id_from_pb(entry.id.ok_or_else(|| invalid("an entry without an id"))?);
    let payload =
        match entry.payload.ok_or_else(|| invalid("the kind of an entry is unknown to this version"))? {
            pb::entry::Payload::Blank(_) => EntryPayload::Blank,
            pb::entry::Payload::Batch(encoded) => EntryPayload::Normal(encoded.into()),
            pb::entry::Payload::Membership(membership) => {
                EntryPayload::Membership(decode_membership(&membership)?)
            }
        };
    Ok(RaftEntry { log_id, payload })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str) -> Member {
        Member {
            name: MemberName::parse(name).expect("name"),
            url: format!("http://{name}:4000"),
            incarnation: Incarnation(uuid::Uuid::from_u128(7)),
            promotion: PromotionPlan::Replace(MemberId(9)),
        }
    }

    /// A membership in the middle of a joint change.
    fn membership() -> RaftMembership {
        let members = [(1, member("node-1")), (2, member("node-2")), (3, member("node-3"))];
        let members = std::collections::BTreeMap::from(members);
        RaftMembership::new(vec![[1, 2].into(), [1, 3].into()], members).expect("membership")
    }

    #[test]
    fn entries_survive_the_log_and_the_wire() {
        let batch = EncodedBatch::from(Bytes::from_static(b"batch"));
        for payload in
            [EntryPayload::Blank, EntryPayload::Normal(batch), EntryPayload::Membership(membership())]
        {
            let entry = RaftEntry { log_id: RaftLogId::new_term_index(3, 9), payload };
            let through_log = from_log_entry(to_log_entry(&entry)).expect("log");
            let through_wire = entry_from_pb(entry_to_pb(entry.clone())).expect("wire");
            assert_eq!(format!("{through_log:?}"), format!("{entry:?}"));
            assert_eq!(format!("{through_wire:?}"), format!("{entry:?}"));
        }
    }

    /// A membership in the form of versions without format numbers.
    #[derive(Clone, PartialEq, Message)]
    struct Unnumbered {
        #[prost(message, repeated, tag = "1")]
        configs: Vec<log_pb::VoterSet>,
        #[prost(message, repeated, tag = "2")]
        members: Vec<log_pb::Member>,
    }

    /// A member decodes each membership and stores it again, without the fields that it does not know.
    #[test]
    fn a_membership_is_complete_after_an_older_member_has_stored_it() {
        let ours = encode_membership(&membership()).encode_to_vec();
        let theirs = Unnumbered::decode(&*ours).expect("an older member reads it").encode_to_vec();
        assert_eq!(decode_membership_bytes(&theirs).expect("the first format"), membership());
    }

    #[test]
    fn a_membership_of_a_newer_format_is_refused_by_name() {
        let format = MEMBERSHIP_FORMAT + 1;
        let newer = log_pb::Membership { format, ..encode_membership(&membership()) };
        let (id, payload) = (LogId { term: 3, index: 9 }, newer.encode_to_vec().into());
        let logged = storage_log::Entry { id, kind: EntryKind::Membership, payload };
        let payload = Some(pb::entry::Payload::Membership(newer));
        let sent = pb::Entry { id: Some(pb::LogId { term: 3, index: 9 }), payload };
        for read in [from_log_entry(logged), entry_from_pb(sent)] {
            let why = read.expect_err("this version would drop its new fields").to_string();
            assert!(why.contains(&format!("a membership has format {format}")), "{why}");
        }
    }

    #[test]
    fn a_message_that_lacks_its_parts_is_refused() {
        assert!(vote_from_pb(None).is_err());
        assert!(entry_from_pb(pb::Entry::default()).is_err());
    }
}
