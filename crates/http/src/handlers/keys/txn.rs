//! `POST /v1/txn`: several operations at one revision, under conditions.
//!
//! Example: `{"if":[{"key":"a","revision":4}],"then":[{"put":"a","value":1}],"else":[{"get":"a"}]}` replaces `a`
//! only if it was last written at revision 4, and otherwise reads it.

mod items;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use super::ttl;
use crate::reply::error::{ApiError, ApiResult};
use crate::reply::lease::LeaseId;
use crate::reply::rows::Row;
use crate::reply::value::{self, Encoding, ShownValue};
use crate::request::params::MAX_ROWS;
use crate::request::query::seconds_to_live;
use crate::request::write::{Write, WriteOutcome, Writer};
use crate::request::{Request, range};
use bellwether_api::RequestBody;
use bellwether_api::limits::{MAX_KEY_BYTES, MAX_RELEASE_BODY_BYTES, MAX_RELEASE_BYTES, MAX_TXN_OPS};
use bellwether_api::long_reads::LongReadQueue;
use bellwether_api::working_memory::Need;
use bellwether_base::env::panics;
use bellwether_base::error::Result;
use bellwether_base::types::Revision;
use bellwether_node::session::KeysSize;
use bellwether_node::session::ReadOptions;
use bellwether_node::session::ops::{
    Compare, Comparison, Delete, KeyRange, Put, RangeQuery, Txn, TxnDone, TxnOp, TxnReply, With,
};

/// The body of a request.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TxnBody<'a> {
    #[serde(borrow, default, deserialize_with = "items::read")]
    r#if: Vec<Condition<'a>>,
    #[serde(borrow, default, deserialize_with = "items::read")]
    then: Vec<Operation<'a>>,
    #[serde(borrow, default, deserialize_with = "items::read")]
    r#else: Vec<Operation<'a>>,
}

/// A comparison of one property of a key.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Condition<'a> {
    #[serde(borrow)]
    key: Cow<'a, str>,
    #[serde(default)]
    is: Operator,
    exists: Option<bool>,
    revision: Option<u64>,
    create_revision: Option<u64>,
    version: Option<u64>,
    /// `null`: the key has no lease.
    #[serde(default, deserialize_with = "present")]
    lease: Option<Option<LeaseId>>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    encoding: Option<Encoding>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
enum Operator {
    #[default]
    #[serde(rename = "=")]
    Equal,
    #[serde(rename = "!=")]
    NotEqual,
    #[serde(rename = "<")]
    Less,
    #[serde(rename = ">")]
    Greater,
}

/// One of five operations. Only a `put` has the last four fields.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Operation<'a> {
    #[serde(borrow)]
    put: Option<Cow<'a, str>>,
    #[serde(borrow)]
    delete: Option<Cow<'a, str>>,
    #[serde(borrow)]
    delete_prefix: Option<Cow<'a, str>>,
    #[serde(borrow)]
    get: Option<Cow<'a, str>>,
    #[serde(borrow)]
    get_prefix: Option<Cow<'a, str>>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    encoding: Option<Encoding>,
    lease: Option<LeaseId>,
    #[serde(borrow)]
    ttl: Option<Cow<'a, str>>,
}

/// An operation with the fields that belong to it.
#[derive(Clone, Copy)]
enum Step<'a> {
    Put { key: &'a str, value: &'a RawValue },
    Delete(&'a str),
    DeletePrefix(&'a str),
    Get(&'a str),
    GetPrefix(&'a str),
}

/// Distinguishes a missing field from `null`, which is a valid value.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

fn key_of(key: &str) -> Result<Bytes, ApiError> {
    match key.len() {
        1..=MAX_KEY_BYTES => Ok(Bytes::copy_from_slice(key.as_bytes())),
        bytes => {
            Err(ApiError::invalid(format!("a key has 1 to {MAX_KEY_BYTES} bytes, and this one {bytes}")))
        }
    }
}

impl Condition<'_> {
    fn compare(&self) -> Result<Compare, ApiError> {
        let raw = |value| value::stored(value, self.encoding.unwrap_or_default()).map(With::Value);
        // No revision comes near the largest number.
        let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        let given = [
            // A key that does not exist has the version 0.
            self.exists.map(|_| Ok(With::Version(0))),
            self.revision.map(|number| Ok(With::ModRevision(signed(number)))),
            self.create_revision.map(|number| Ok(With::CreateRevision(signed(number)))),
            self.version.map(|number| Ok(With::Version(signed(number)))),
            self.lease.map(|lease| Ok(With::Lease(lease.map_or(0, |lease| lease.0)))),
            self.value.map(raw),
        ];
        let mut given = given.into_iter().flatten();
        let (Some(with), None) = (given.next(), given.next()) else {
            return Err(ApiError::invalid(format!(
                "the condition for key {:?} needs exactly one of exists, revision, createRevision, version, value and lease",
                self.key
            )));
        };
        let comparison = match (self.exists, self.is) {
            (Some(exists), Operator::Equal) => {
                if exists {
                    Comparison::NotEqual
                } else {
                    Comparison::Equal
                }
            }
            (Some(_), _) => return Err(ApiError::invalid("exists has no other \"is\" than \"=\"")),
            (None, Operator::Equal) => Comparison::Equal,
            (None, Operator::NotEqual) => Comparison::NotEqual,
            (None, Operator::Less) => Comparison::Less,
            (None, Operator::Greater) => Comparison::Greater,
        };

        let is_number = |json: &RawValue| json.get().starts_with(|c: char| c == '-' || c.is_ascii_digit());
        if matches!(self.is, Operator::Less | Operator::Greater) && self.value.is_some_and(is_number) {
            let error = ApiError::invalid("< and > compare values as text, where 9 is greater than 10");
            return Err(error.with_hint(
                "compare the number yourself, and write on the condition that the key has the revision that you read",
            ));
        }
        Ok(Compare { range: KeyRange::One(key_of(&self.key)?), comparison, with: with? })
    }
}

impl Operation<'_> {
    fn step(&self) -> Result<Step<'_>, ApiError> {
        let keys = [&self.put, &self.delete, &self.delete_prefix, &self.get, &self.get_prefix];
        let extra =
            self.value.is_some() || self.encoding.is_some() || self.lease.is_some() || self.ttl.is_some();
        let [put, delete, delete_prefix, get, get_prefix] = keys.map(Option::as_deref);
        match (put, self.value, delete.or(delete_prefix).or(get).or(get_prefix)) {
            _ if keys.iter().filter(|key| key.is_some()).count() != 1 => Err(ApiError::invalid(
                "an operation has exactly one of put, delete, deletePrefix, get and getPrefix",
            )),
            (Some(key), ..) if self.lease.is_some() && self.ttl.is_some() => {
                Err(ApiError::invalid(format!("the put of key {key:?} has both lease and ttl")))
            }
            (Some(key), Some(value), _) => Ok(Step::Put { key, value }),
            (Some(key), None, _) => Err(ApiError::invalid(format!("the put of key {key:?} has no value"))),
            _ if extra => Err(ApiError::invalid("only a put has value, encoding, lease or ttl")),
            (None, _, Some(key)) if delete.is_some() => Ok(Step::Delete(key)),
            (None, _, Some(prefix)) if delete_prefix.is_some() => Ok(Step::DeletePrefix(prefix)),
            (None, _, Some(key)) if get.is_some() => Ok(Step::Get(key)),
            (None, _, prefix) => Ok(Step::GetPrefix(prefix.unwrap_or_default())),
        }
    }

    fn operation(&self) -> Result<TxnOp, ApiError> {
        let delete = |range| TxnOp::Delete(Delete { range, prev_kv: false });
        Ok(match self.step()? {
            Step::Put { key, value } => TxnOp::Put(Put {
                key: key_of(key)?,
                value: value::stored(value, self.encoding.unwrap_or_default())?,
                lease: self.lease.map_or(0, |lease| lease.0),
                ..Put::default()
            }),
            Step::Delete(key) => delete(KeyRange::One(key_of(key)?)),
            Step::DeletePrefix("") => {
                let hint = "DELETE /v1/keys?all=true deletes all keys";
                return Err(ApiError::invalid("deletePrefix is empty").with_hint(hint));
            }
            Step::DeletePrefix(prefix) => delete(range::of_prefix(key_of(prefix)?)),
            Step::Get(key) => {
                TxnOp::Range(RangeQuery { range: KeyRange::One(key_of(key)?), ..RangeQuery::default() })
            }
            Step::GetPrefix(prefix) => {
                let range = range::of_prefix(Bytes::copy_from_slice(prefix.as_bytes()));
                TxnOp::Range(RangeQuery { range, limit: MAX_ROWS as usize, ..RangeQuery::default() })
            }
        })
    }
}

impl<'a> TxnBody<'a> {
    fn parse(body: &'a Bytes) -> Result<Self, ApiError> {
        let json = value::parse_json(body)?;
        panics::catch_in_parser(|| serde_json::from_str(json.get()))?
            .map_err(|error| ApiError::invalid(error.to_string()))
    }

    fn check_size(&self) -> Result<(), ApiError> {
        let branches = [&self.then, &self.r#else];
        // The request's size says nothing about the cost of these.
        let values = self.r#if.iter().filter(|condition| condition.value.is_some()).count();
        let long = |branch: &Vec<Operation<'_>>| {
            branch.iter().filter(|it| it.put.is_none() && it.delete.is_none()).count()
        };
        let ttls =
            |branch: &Vec<Operation<'_>>| branch.iter().flat_map(|it| &it.ttl).collect::<BTreeSet<_>>().len();
        if branches
            .map(long)
            .into_iter()
            .chain(branches.map(ttls))
            .chain([values])
            .any(|count| count > MAX_TXN_OPS)
        {
            return Err(ApiError::invalid(format!(
                "a transaction has at most {MAX_TXN_OPS} conditions on values, and each branch as many reads and deletions of prefixes, and as many different ttl"
            )));
        }
        Ok(())
    }

    fn txn(&self) -> Result<Txn, ApiError> {
        self.check_size()?;
        let branch = |operations: &[Operation<'_>]| -> Result<Vec<TxnOp>, ApiError> {
            let operations = operations.iter().map(Operation::operation).collect::<Result<Vec<_>, _>>()?;
            changes_each_key_once(&operations)?;
            writes_at_most_a_release(&operations)?;
            Ok(operations)
        };
        let compares = self.r#if.iter().map(Condition::compare).collect::<Result<_, _>>()?;
        Ok(Txn { compares, success: branch(&self.then)?, failure: branch(&self.r#else)? })
    }

    fn ttls(&self) -> Result<Ttls, ApiError> {
        let mut ttls = Ttls::new();
        for (is_then, branch) in [(true, &self.then), (false, &self.r#else)] {
            for (index, operation) in branch.iter().enumerate() {
                let Some(ttl) = &operation.ttl else { continue };
                ttls.entry((is_then, seconds_to_live(ttl)?)).or_default().push(index);
            }
        }
        Ok(ttls)
    }
}

/// The checks of a transaction that need no cluster, for a dry run.
pub fn validate_txn(body: &str) -> Result<(), String> {
    if body.len() > MAX_RELEASE_BODY_BYTES {
        return Err(format!("it has {} bytes; the maximum is {MAX_RELEASE_BODY_BYTES}", body.len()));
    }
    let body = Bytes::copy_from_slice(body.as_bytes());
    let checked = TxnBody::parse(&body).and_then(|asked| asked.txn().and(asked.ttls()));
    checked.map(drop).map_err(|error| error.text())
}

/// All changes of a transaction have the same revision, and a key has one value at each revision.
fn changes_each_key_once(operations: &[TxnOp]) -> Result<(), ApiError> {
    let (mut keys, mut ranges) = (BTreeSet::new(), Vec::new());
    for operation in operations {
        match operation {
            TxnOp::Delete(Delete { range: KeyRange::One(key), .. }) => drop(keys.insert(key)),
            TxnOp::Delete(Delete { range, .. }) => ranges.push(range),
            _ => {}
        }
    }

    let deletes = |key: &Bytes| keys.contains(key) || ranges.iter().any(|range| range.contains(key));
    let mut written = BTreeSet::new();
    for operation in operations {
        if let TxnOp::Put(Put { key, .. }) = operation
            && (!written.insert(key) || deletes(key))
        {
            let key = String::from_utf8_lossy(key);
            return Err(ApiError::invalid(format!("a transaction can change key {key:?} only once")));
        }
    }
    Ok(())
}

/// A watcher gets a revision in one message, and gRPC's clients refuse a long one each time that they ask for it.
fn writes_at_most_a_release(operations: &[TxnOp]) -> Result<(), ApiError> {
    let bytes = operations.iter().map(|operation| match operation {
        TxnOp::Put(Put { key, value, .. }) => key.len() + value.len(),
        TxnOp::Delete(Delete { range: KeyRange::One(key), .. }) => key.len(),
        _ => 0,
    });
    if bytes.sum::<usize>() > MAX_RELEASE_BYTES {
        let hint =
            format!("a branch of a transaction writes at most {MAX_RELEASE_BYTES} bytes of keys and values");
        return Err(ApiError::too_large().with_hint(hint));
    }
    Ok(())
}

fn only_reads(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).all(|operation| matches!(operation, TxnOp::Range(_)))
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Reply<'a> {
    /// True if every condition held and `then` ran, and false if `else` ran.
    succeeded: bool,
    /// The store's revision after the transaction.
    revision: Revision,
    /// One result for each operation of the branch that ran, in order.
    results: Vec<OperationResult<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub(crate) enum OperationResult<'a> {
    Put {
        /// The key that was written.
        put: &'a str,
        /// The revision of the key's last write.
        revision: Revision,
        /// The revision at which the key was created.
        create_revision: Revision,
        /// The number of writes since the key was created.
        version: u64,
    },
    Delete {
        /// The key that the operation named.
        delete: &'a str,
        /// The number of deleted keys.
        deleted: u64,
    },
    DeletePrefix {
        /// The prefix that the operation named.
        delete_prefix: &'a str,
        /// The number of deleted keys.
        deleted: u64,
    },
    Get {
        /// The key that was read.
        get: &'a str,
        /// Whether the key exists.
        exists: bool,
        /// The value: JSON, or a string if there is an `encoding`.
        value: ShownValue<'a>,
        /// `text` or `base64` if the value is not JSON.
        #[serde(skip_serializing_if = "Option::is_none")]
        encoding: Option<&'static str>,
        /// The revision of the key's last write.
        revision: Revision,
        /// The revision at which the key was created.
        create_revision: Revision,
        /// The number of writes since the key was created.
        version: u64,
        /// The id of the key's lease, if it has one.
        #[serde(skip_serializing_if = "Option::is_none")]
        lease: Option<LeaseId>,
    },
    // Generated clients take the first form that fits, and this one fits every `Get`, so it must come later.
    Absent {
        /// The key that was read.
        get: &'a str,
        /// Whether the key exists.
        exists: bool,
    },
    GetPrefix {
        /// The prefix that was read.
        get_prefix: &'a str,
        /// The number of keys with the prefix.
        count: usize,
        /// True if `keys` does not contain all of them.
        more: bool,
        /// The keys, as in `GET /v1/keys`.
        keys: Vec<Row<'a>>,
    },
}

fn result<'a>(operation: &'a Operation<'_>, reply: &'a TxnReply) -> Result<OperationResult<'a>, ApiError> {
    Ok(match (operation.step()?, reply) {
        (Step::Put { key, .. }, TxnReply::Put(done)) => OperationResult::Put {
            put: key,
            revision: done.revision,
            create_revision: done.create_revision,
            version: done.version,
        },
        (Step::Delete(key), TxnReply::Deleted(done)) => {
            OperationResult::Delete { delete: key, deleted: done.deleted }
        }
        (Step::DeletePrefix(prefix), TxnReply::Deleted(done)) => {
            OperationResult::DeletePrefix { delete_prefix: prefix, deleted: done.deleted }
        }
        (Step::Get(key), TxnReply::Range(found)) => match found.kvs.first() {
            None => OperationResult::Absent { get: key, exists: false },
            Some(kv) => {
                let (value, encoding) = value::show(&kv.value);
                OperationResult::Get {
                    get: key,
                    exists: true,
                    value,
                    encoding,
                    revision: kv.mod_revision,
                    create_revision: kv.create_revision,
                    version: kv.version,
                    lease: LeaseId::of_key(kv),
                }
            }
        },
        (Step::GetPrefix(prefix), TxnReply::Range(found)) => OperationResult::GetPrefix {
            get_prefix: prefix,
            count: found.count,
            more: found.more,
            keys: found.kvs.iter().map(|kv| Row::of(kv, false)).collect(),
        },
        _ => return Err(ApiError::unexpected("a transaction was answered with other operations")),
    })
}

/// The indexes of the puts that have a time to live, by their branch (true for `then`) and the seconds. Each group
/// shares a lease, so its keys go at one revision.
type Ttls = BTreeMap<(bool, i64), Vec<usize>>;

struct Transaction<'a>(Txn, Ttls, &'a LongReadQueue);

impl Write for Transaction<'_> {
    type Result = TxnDone;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<TxnDone>> {
        let Transaction(mut txn, ttls, long_reads) = self;
        if only_reads(&txn) {
            // It needs no entry in the log, so any node can answer it.
            let options = ReadOptions::newest(false, writer.options.timeout);
            let done = writer.unkeyed.read_txn(txn, long_reads, options).await?;
            return Ok(WriteOutcome::at(done.revision, done));
        }

        let leases = grant_leases(writer, &mut txn, ttls).await?;
        let written = writer.session().txn(txn, writer.options).await;
        for (is_then, id) in leases {
            let is_unused = match &written {
                Ok(written) => written.reply.as_ref().is_some_and(|done| done.succeeded != is_then),
                Err(error) => ttl::has_changed_nothing(writer, error),
            };
            if is_unused {
                ttl::revoke(writer, &format!("revocation {id}"), id).await;
            }
        }
        WriteOutcome::applied(written?, |it| it.revision)
    }
}

/// Gives the puts their leases. Returns the branch and the id of each lease.
async fn grant_leases(writer: &Writer<'_>, txn: &mut Txn, ttls: Ttls) -> Result<Vec<(bool, i64)>> {
    let mut leases = Vec::new();
    for ((is_then, ttl_s), indexes) in ttls {
        let branch = if is_then { &mut txn.success } else { &mut txn.failure };
        let mut lease = 0;
        for index in indexes {
            let TxnOp::Put(put) = &mut branch[index] else { unreachable!("only a put has a ttl") };
            if lease == 0 {
                (lease, _) = ttl::grant(writer, &format!("lease {is_then} {ttl_s}"), &put.key, ttl_s).await?;
            }
            put.lease = lease;
        }
        leases.push((is_then, lease));
    }
    Ok(leases)
}

pub(crate) async fn post(request: &Request<'_>, body: impl RequestBody) -> ApiResult {
    let (body, _reservation) = request.release_body(body).await?;
    let body = value::strip_bom(body);
    let parse = async || {
        let _permit = request.long_reads().acquire_for(body.len()).await?;
        let asked = TxnBody::parse(&body)?;
        Ok::<_, ApiError>((panics::catch_in_parser(|| asked.txn())??, asked.ttls()?, asked))
    };

    let parsed = parse().await?;
    let need = Need::of_txn(request.session, &parsed.0, request.long_reads()).await;
    if !need.fits(&request.session.config().memory) {
        return Err(ApiError::reply_too_large());
    }
    let need = need + Need::of(KeysSize { keys: 0, bytes: body.len() });
    let budgets = &request.shared.budgets;
    let (_memory, (txn, ttls, asked)) = if let Some(memory) = budgets.with_quorum.try_reserve(need) {
        (memory, parsed)
    } else {
        // It waits as its body, which is counted and far smaller.
        drop(parsed);
        (request.reserve(need).await?, parse().await?)
    };

    let written = request.write(Transaction(txn, ttls, request.long_reads())).await?;
    budgets.room_for_reply(|| written.result.replies.iter().map(read_bytes).sum()).await;

    let TxnDone { revision, succeeded, ref replies } = written.result;
    let branch = if succeeded { &asked.then } else { &asked.r#else };
    let results = branch.iter().zip(replies).map(|(asked, reply)| result(asked, reply));
    Ok(written.reply(&Reply { succeeded, revision, results: results.collect::<Result<_, _>>()? }))
}

fn read_bytes(reply: &TxnReply) -> usize {
    match reply {
        TxnReply::Range(found) => found.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum(),
        _ => 0,
    }
}

/// Whether a body is a valid transaction.
#[cfg(test)]
pub(crate) fn check(body: &Bytes) -> Result<(), ApiError> {
    let asked = TxnBody::parse(body)?;
    asked.txn().and(asked.ttls()).map(drop)
}

#[cfg(test)]
mod tests;
