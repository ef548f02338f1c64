//! Encodes the store's replies and range queries as protobuf messages, and decodes them.

use super::reply::{AlarmSet, Deleted, Granted, Incremented, PutDone, Reply};
use super::types::{KeyRange, KeyValue, RangeQuery, RangeResult, RevisionBounds, Sort, SortBy};
use bellwether_base::error::Refusal;
use bellwether_base::proto::log::{self, AlarmKind, Unauthorized};
use bellwether_base::proto::peer::refusal::Why;
use bellwether_base::proto::peer::reply::Result as Kind;
use bellwether_base::proto::peer::{self as pb, Done};
use bellwether_base::types::Revision;
use bellwether_etcd_api::mvccpb;

impl From<Reply> for pb::Reply {
    fn from(reply: Reply) -> Self {
        let (revision, result) = match reply {
            Reply::Put(PutDone { revision, create_revision, version, previous }) => {
                let previous = previous.map(pb::KeyValue::from);
                (revision, Kind::Put(pb::PutDone { create_revision, version, previous }))
            }
            Reply::Deleted(Deleted { revision, deleted, previous }) => {
                let previous = previous.into_iter().map(pb::KeyValue::from).collect();
                (revision, Kind::Delete(pb::DeleteDone { deleted, previous }))
            }
            Reply::Incremented(Incremented { revision, create_revision, version, value }) => {
                (revision, Kind::Incremented(pb::IncrementDone { create_revision, version, value }))
            }
            Reply::Txn { revision, succeeded, replies } => {
                let replies = replies.into_iter().map(Self::from).collect();
                (revision, Kind::Txn(pb::TxnDone { succeeded, replies }))
            }
            Reply::Range(RangeResult { kvs, count, more, revision }) => {
                let kvs = kvs.into_iter().map(pb::KeyValue::from).collect();
                (revision, Kind::Range(pb::RangeDone { kvs, count: count as u64, more }))
            }
            Reply::Compacted { revision } => (revision, Kind::Compacted(Done {})),
            Reply::Lease(Granted { revision, ttl_s }) => (revision, Kind::LeaseTtlS(ttl_s)),
            Reply::LeasesEnded { revision } => (revision, Kind::LeasesEnded(Done {})),
            Reply::Ticked { revision } => (revision, Kind::Ticked(Done {})),
            Reply::Marked { revision } => (revision, Kind::Marked(Done {})),
            Reply::AlarmSet(AlarmSet { revision, changed }) => (revision, Kind::AlarmSet(changed)),
            Reply::UsersChanged { revision } => (revision, Kind::UsersChanged(Done {})),
            Reply::PreconditionFailed { current, revision } => {
                (revision, Kind::PreconditionFailed(current.unwrap_or(0)))
            }
            Reply::Refused { why } => (0, Kind::Refused(encode_refusal(why))),
            Reply::Replayed(first) => return Self { replayed: true, ..Self::from(*first) },
        };
        Self { revision, result: Some(result), replayed: false }
    }
}

impl TryFrom<pb::Reply> for Reply {
    type Error = ();

    fn try_from(message: pb::Reply) -> Result<Self, ()> {
        decode_reply(message).ok_or(())
    }
}

/// Returns `None` for a kind of reply that this version does not know.
fn decode_reply(message: pb::Reply) -> Option<Reply> {
    if message.replayed {
        let first = decode_reply(pb::Reply { replayed: false, ..message })?;
        return Some(Reply::Replayed(Box::new(first)));
    }
    let revision = message.revision;
    Some(match message.result? {
        Kind::Put(pb::PutDone { create_revision, version, previous }) => {
            Reply::Put(PutDone { revision, create_revision, version, previous: previous.map(KeyValue::from) })
        }
        Kind::Delete(pb::DeleteDone { deleted, previous }) => Reply::Deleted(Deleted {
            revision,
            deleted,
            previous: previous.into_iter().map(KeyValue::from).collect(),
        }),
        Kind::Incremented(pb::IncrementDone { create_revision, version, value }) => {
            Reply::Incremented(Incremented { revision, create_revision, version, value })
        }
        Kind::Txn(pb::TxnDone { succeeded, replies }) => {
            let replies = replies.into_iter().map(decode_reply).collect::<Option<_>>()?;
            Reply::Txn { revision, succeeded, replies }
        }
        Kind::Range(range) => Reply::Range(decode_range(range, revision)),
        Kind::Compacted(Done {}) => Reply::Compacted { revision },
        Kind::Marked(Done {}) => Reply::Marked { revision },
        Kind::AlarmSet(changed) => Reply::AlarmSet(AlarmSet { revision, changed }),
        Kind::UsersChanged(Done {}) => Reply::UsersChanged { revision },
        Kind::LeaseTtlS(ttl_s) => Reply::Lease(Granted { revision, ttl_s }),
        Kind::LeasesEnded(Done {}) => Reply::LeasesEnded { revision },
        Kind::Ticked(Done {}) => Reply::Ticked { revision },
        Kind::PreconditionFailed(current) => {
            Reply::PreconditionFailed { current: (current != 0).then_some(current), revision }
        }
        Kind::Refused(refusal) => Reply::Refused { why: decode_refusal(refusal)? },
    })
}

fn decode_range(range: pb::RangeDone, revision: Revision) -> RangeResult {
    let pb::RangeDone { kvs, count, more } = range;
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    RangeResult { kvs: kvs.into_iter().map(KeyValue::from).collect(), count, more, revision }
}

fn encode_refusal(refusal: Refusal) -> pb::Refusal {
    let (asked, why) = match refusal {
        Refusal::Compacted { asked, oldest } => (asked, Why::Compacted(oldest)),
        Refusal::FutureRevision { asked, current } => (asked, Why::FutureRevision(current)),
        Refusal::KeyNotFound => (0, Why::KeyNotFound(Done {})),
        Refusal::LeaseNotFound => (0, Why::LeaseNotFound(Done {})),
        Refusal::LeaseExists => (0, Why::LeaseExists(Done {})),
        Refusal::Alarm(kind) => (0, Why::Alarm(kind.into())),
        Refusal::Unauthorized(why) => (0, Why::Unauthorized(why.into())),
        Refusal::NoInteger => (0, Why::NoInteger(Done {})),
        Refusal::IntegerOverflow => (0, Why::IntegerOverflow(Done {})),
        Refusal::IdempotencyKeyReused => (0, Why::IdempotencyKeyReused(Done {})),
        Refusal::AnswerTooLong { revision } => (0, Why::AnswerTooLong(revision)),
        Refusal::Invalid(why) => (0, Why::Invalid(why.into_owned())),
    };
    pb::Refusal { asked, why: Some(why) }
}

fn decode_refusal(refusal: pb::Refusal) -> Option<Refusal> {
    let asked = refusal.asked;
    Some(match refusal.why? {
        Why::Compacted(oldest) => Refusal::Compacted { asked, oldest },
        Why::FutureRevision(current) => Refusal::FutureRevision { asked, current },
        Why::KeyNotFound(Done {}) => Refusal::KeyNotFound,
        Why::LeaseNotFound(Done {}) => Refusal::LeaseNotFound,
        Why::LeaseExists(Done {}) => Refusal::LeaseExists,
        Why::Alarm(kind) => Refusal::Alarm(AlarmKind::try_from(kind).ok()?),
        Why::Unauthorized(why) => Refusal::Unauthorized(Unauthorized::try_from(why).ok()?),
        Why::NoInteger(Done {}) => Refusal::NoInteger,
        Why::IntegerOverflow(Done {}) => Refusal::IntegerOverflow,
        Why::IdempotencyKeyReused(Done {}) => Refusal::IdempotencyKeyReused,
        Why::AnswerTooLong(revision) => Refusal::AnswerTooLong { revision },
        Why::Invalid(why) => Refusal::Invalid(why.into()),
    })
}

impl From<KeyValue> for pb::KeyValue {
    fn from(kv: KeyValue) -> Self {
        let KeyValue { key, value, create_revision, mod_revision, version, lease } = kv;
        Self { key, value, create_revision, mod_revision, version, lease }
    }
}

impl From<pb::KeyValue> for KeyValue {
    fn from(kv: pb::KeyValue) -> Self {
        let pb::KeyValue { key, value, create_revision, mod_revision, version, lease } = kv;
        Self { key, value, create_revision, mod_revision, version, lease }
    }
}

impl From<KeyValue> for mvccpb::KeyValue {
    fn from(kv: KeyValue) -> Self {
        Self {
            key: kv.key,
            create_revision: kv.create_revision.cast_signed(),
            mod_revision: kv.mod_revision.cast_signed(),
            version: kv.version.cast_signed(),
            value: kv.value,
            lease: kv.lease,
        }
    }
}

impl From<&log::Range> for RangeQuery {
    fn from(range: &log::Range) -> Self {
        Self {
            range: KeyRange::of_request(&range.key, &range.range_end),
            at: range.revision,
            limit: usize::try_from(range.limit).unwrap_or(usize::MAX),
            bounds: RevisionBounds {
                min_mod: range.min_mod_revision,
                max_mod: range.max_mod_revision,
                min_create: range.min_create_revision,
                max_create: range.max_create_revision,
            },
            sort: range.sort.as_ref().map(Sort::from),
            keys_only: range.keys_only,
            count_only: range.count_only,
        }
    }
}

impl From<&log::Sort> for Sort {
    fn from(sort: &log::Sort) -> Self {
        let by = match sort.by() {
            log::sort::By::Key => SortBy::Key,
            log::sort::By::Version => SortBy::Version,
            log::sort::By::CreateRevision => SortBy::CreateRevision,
            log::sort::By::ModRevision => SortBy::ModRevision,
            log::sort::By::Value => SortBy::Value,
        };
        Self { by, descending: sort.descending, after_limit: sort.after_limit }
    }
}

impl From<RangeQuery> for log::Range {
    fn from(query: RangeQuery) -> Self {
        let RangeQuery { range, at, limit, bounds, sort, keys_only, count_only } = query;
        let (key, range_end) = range.into_request();
        Self {
            key,
            range_end,
            limit: limit as u64,
            revision: at,
            sort: sort.map(log::Sort::from),
            min_mod_revision: bounds.min_mod,
            max_mod_revision: bounds.max_mod,
            min_create_revision: bounds.min_create,
            max_create_revision: bounds.max_create,
            keys_only,
            count_only,
        }
    }
}

impl From<Sort> for log::Sort {
    fn from(Sort { by, descending, after_limit }: Sort) -> Self {
        use log::sort::By;
        let by = match by {
            SortBy::Key => By::Key,
            SortBy::Version => By::Version,
            SortBy::CreateRevision => By::CreateRevision,
            SortBy::ModRevision => By::ModRevision,
            SortBy::Value => By::Value,
        };
        Self { by: by.into(), descending, after_limit }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replies() -> Vec<Reply> {
        let kv = KeyValue {
            key: "k".into(),
            value: "v".into(),
            create_revision: 2,
            mod_revision: 3,
            version: 2,
            lease: -4,
        };
        let range = RangeResult { kvs: vec![kv.clone()], count: 7, more: true, revision: 9 };
        let refused = |why| Reply::Refused { why };
        vec![
            Reply::Put(PutDone { revision: 4, create_revision: 2, version: 3, previous: Some(kv.clone()) }),
            Reply::Deleted(Deleted { revision: 4, deleted: 1, previous: vec![kv] }),
            Reply::Incremented(Incremented { revision: 4, create_revision: 2, version: 3, value: -5 }),
            Reply::Range(range),
            Reply::Replayed(Box::new(Reply::Compacted { revision: 5 })),
            Reply::Compacted { revision: 5 },
            Reply::Lease(Granted { revision: 5, ttl_s: 60 }),
            Reply::LeasesEnded { revision: 6 },
            Reply::Ticked { revision: 6 },
            Reply::Marked { revision: 6 },
            Reply::AlarmSet(AlarmSet { revision: 6, changed: true }),
            Reply::UsersChanged { revision: 6 },
            Reply::PreconditionFailed { current: None, revision: 6 },
            Reply::PreconditionFailed { current: Some(5), revision: 6 },
            refused(Refusal::Compacted { asked: 1, oldest: 2 }),
            refused(Refusal::FutureRevision { asked: 9, current: 2 }),
            refused(Refusal::KeyNotFound),
            refused(Refusal::LeaseNotFound),
            refused(Refusal::LeaseExists),
            refused(Refusal::Alarm(AlarmKind::Corrupt)),
            refused(Refusal::Unauthorized(Unauthorized::RoleExists)),
            refused(Refusal::NoInteger),
            refused(Refusal::IntegerOverflow),
            refused(Refusal::IdempotencyKeyReused),
            refused(Refusal::AnswerTooLong { revision: 7 }),
            refused(Refusal::Invalid("why".into())),
        ]
    }

    #[test]
    fn every_reply_round_trips() {
        let all = Reply::Txn { revision: 7, succeeded: true, replies: replies() };
        for reply in replies().into_iter().chain([all]) {
            assert_eq!(decode_reply(pb::Reply::from(reply.clone())), Some(reply));
        }
    }

    #[test]
    fn an_unknown_reply_is_not_decoded() {
        assert_eq!(decode_reply(pb::Reply::default()), None);
        let result = Some(Kind::Refused(pb::Refusal::default()));
        let refused = pb::Reply { result, ..pb::Reply::default() };
        assert_eq!(decode_reply(refused), None);
    }
}
