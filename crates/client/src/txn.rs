//! Transactions: several reads and writes at once, under conditions.
//!
//! Values keep all their digits, and a transaction from a file goes to the server as it was written, which checks it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use http::Method;

use crate::json::{Fields, Verbatim};
use crate::reply::{found, is_replay, parse, unexpected_reply};
use crate::rows::{Row, present};
use crate::target::Target;
use crate::value::{Encoding, InvalidJson};
use crate::{Client, Error, KeyValue, LeaseId, Value, WriteOptions};

/// If all conditions hold, the operations of `then` are made, and otherwise those of `otherwise`. No other
/// write comes in between, and all changes get the same revision.
///
/// ```
/// use bellwether_client::{Compare, Is, Op, Txn, Value};
///
/// // Moves a task, if nobody else has taken it.
/// let txn = Txn::new()
///     .when(Compare::revision("tasks/7", Is::Equal, 4))
///     .when(Compare::missing("running/7"))
///     .then(Op::delete("tasks/7"))
///     .then(Op::put("running/7", Value::string("node-1")))
///     .otherwise(Op::get("running/7"));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Txn {
    #[serde(rename = "if")]
    conditions: Vec<Part<Compare>>,
    then: Vec<Part<Op>>,
    #[serde(rename = "else")]
    otherwise: Vec<Part<Op>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
enum Part<T> {
    Built(T),
    Written(Verbatim<String>),
}

/// How a condition compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Is {
    #[serde(rename = "=")]
    Equal,
    #[serde(rename = "!=")]
    NotEqual,
    #[serde(rename = "<")]
    Less,
    #[serde(rename = ">")]
    Greater,
}

/// A condition of a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Compare {
    key: String,
    /// `None` means equal.
    #[serde(skip_serializing_if = "Option::is_none")]
    is: Option<Is>,
    #[serde(flatten)]
    operand: Operand,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum Operand {
    Exists(bool),
    Revision(u64),
    CreateRevision(u64),
    Version(u64),
    Lease(LeaseId),
    #[serde(untagged)]
    Value(Fields<Value>),
}

/// An operation of a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Op(Action);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum Action {
    Delete(String),
    DeletePrefix(String),
    Get(String),
    GetPrefix(String),
    #[serde(untagged)]
    Put {
        put: String,
        #[serde(flatten)]
        value: Fields<Value>,
        #[serde(flatten)]
        end: Option<End>,
    },
}

/// What deletes the key of a put.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum End {
    Lease(LeaseId),
    Ttl(String),
}

/// The outcome of a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnReply {
    /// Whether the conditions held.
    pub succeeded: bool,
    pub revision: Option<u64>,
    /// One result for each operation that was made, in their order.
    pub results: Vec<OpReply>,
    pub is_replay: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpReply {
    Put,
    /// The number of deleted keys.
    Deleted(u64),
    Got(Option<KeyValue>),
    GotPrefix(Vec<KeyValue>),
}

impl Txn {
    pub fn new() -> Self {
        Self::default()
    }

    /// Reads a transaction in the form of the HTTP API: `{"if":[...],"then":[...],"else":[...]}`.
    pub fn json(text: &str) -> Result<Self, InvalidJson> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Parts<'a> {
            #[serde(borrow, default)]
            r#if: Vec<&'a RawValue>,
            #[serde(borrow, default)]
            then: Vec<&'a RawValue>,
            #[serde(borrow, default)]
            r#else: Vec<&'a RawValue>,
        }
        let parts: Parts = serde_json::from_str(text)?;
        Ok(Self {
            conditions: written(&parts.r#if),
            then: written(&parts.then),
            otherwise: written(&parts.r#else),
        })
    }

    pub fn when(mut self, condition: Compare) -> Self {
        self.conditions.push(Part::Built(condition));
        self
    }

    pub fn then(mut self, op: Op) -> Self {
        self.then.push(Part::Built(op));
        self
    }

    pub fn otherwise(mut self, op: Op) -> Self {
        self.otherwise.push(Part::Built(op));
        self
    }

    pub(crate) fn has_otherwise(&self) -> bool {
        !self.otherwise.is_empty()
    }
}

fn written<T>(parts: &[&RawValue]) -> Vec<Part<T>> {
    parts.iter().map(|part| Part::Written(Verbatim(part.get().to_owned()))).collect()
}

impl Compare {
    pub fn exists(key: &str) -> Self {
        Self::of(key, Is::Equal, Operand::Exists(true))
    }

    pub fn missing(key: &str) -> Self {
        Self::of(key, Is::Equal, Operand::Exists(false))
    }

    /// Compares the revision of the key's last write.
    pub fn revision(key: &str, is: Is, revision: u64) -> Self {
        Self::of(key, is, Operand::Revision(revision))
    }

    /// Compares the revision of the key's first write. For a lock, this is its fencing token.
    pub fn create_revision(key: &str, is: Is, revision: u64) -> Self {
        Self::of(key, is, Operand::CreateRevision(revision))
    }

    /// Compares the number of writes since the key was missing.
    pub fn version(key: &str, is: Is, version: u64) -> Self {
        Self::of(key, is, Operand::Version(version))
    }

    pub fn value(key: &str, is: Is, value: &Value) -> Self {
        Self::of(key, is, Operand::Value(Fields(value.clone())))
    }

    pub fn lease(key: &str, is: Is, lease: LeaseId) -> Self {
        Self::of(key, is, Operand::Lease(lease))
    }

    fn of(key: &str, is: Is, operand: Operand) -> Self {
        Self { key: key.to_owned(), is: (is != Is::Equal).then_some(is), operand }
    }
}

impl Op {
    pub fn put(key: &str, value: Value) -> Self {
        Self::put_until(key, value, None)
    }

    /// A put whose key is deleted when the lease ends.
    pub fn put_with_lease(key: &str, value: Value, lease: LeaseId) -> Self {
        Self::put_until(key, value, Some(End::Lease(lease)))
    }

    /// A put whose key is deleted after this time. The keys of a branch that have the same time go together.
    pub fn put_with_ttl(key: &str, value: Value, ttl: Duration) -> Self {
        Self::put_until(key, value, Some(End::Ttl(format!("{}ms", ttl.as_millis()))))
    }

    pub fn delete(key: &str) -> Self {
        Self(Action::Delete(key.to_owned()))
    }

    pub fn delete_prefix(prefix: &str) -> Self {
        Self(Action::DeletePrefix(prefix.to_owned()))
    }

    pub fn get(key: &str) -> Self {
        Self(Action::Get(key.to_owned()))
    }

    pub fn get_prefix(prefix: &str) -> Self {
        Self(Action::GetPrefix(prefix.to_owned()))
    }

    fn put_until(key: &str, value: Value, end: Option<End>) -> Self {
        Self(Action::Put { put: key.to_owned(), value: Fields(value), end })
    }
}

#[derive(Deserialize)]
struct TxnBody<'a> {
    succeeded: bool,
    revision: Option<u64>,
    #[serde(borrow)]
    results: Vec<&'a RawValue>,
}

impl Client {
    /// Executes a transaction.
    pub async fn txn(&self, txn: &Txn, options: &WriteOptions) -> Result<TxnReply, Error> {
        options.only(false, false)?;
        let mut write = self.key_write(Method::POST, Target::new("/v1/txn"), options);
        write.headers.push(("content-type", "application/json".to_owned()));
        let body = serde_json::to_vec(txn);
        write.body =
            body.map_err(|error| Error::invalid(format!("a value is not valid JSON: {error}")))?.into();
        let response = found(self.write(write).await?)?;
        let TxnBody { succeeded, revision, results } = parse(&response)?;
        let results = results.into_iter().map(|result| op_reply(result.get()));
        let results = results.collect::<Result<_, _>>().map_err(|why| unexpected_reply(&response, why))?;
        Ok(TxnReply { succeeded, revision, results, is_replay: is_replay(&response) })
    }
}

/// The result of one operation. Its first field repeats the operation.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct OpBody<'a> {
    get: Option<String>,
    get_prefix: Option<String>,
    deleted: Option<u64>,
    #[serde(borrow, default)]
    keys: Vec<Row<'a>>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    encoding: Option<Encoding>,
    #[serde(default)]
    revision: u64,
    #[serde(default)]
    create_revision: u64,
    #[serde(default)]
    version: u64,
    lease: Option<LeaseId>,
}

fn op_reply(json: &str) -> Result<OpReply, String> {
    let body: OpBody = serde_json::from_str(json).map_err(|error| error.to_string())?;
    if let Some(deleted) = body.deleted {
        return Ok(OpReply::Deleted(deleted));
    }
    if body.get_prefix.is_some() {
        let entries = body.keys.into_iter().map(Row::entry).collect::<Result<_, _>>();
        return entries.map(OpReply::GotPrefix);
    }
    let Some(key) = body.get else { return Ok(OpReply::Put) };
    let Some(value) = body.value else { return Ok(OpReply::Got(None)) };
    Ok(OpReply::Got(Some(KeyValue {
        key: key.into(),
        value: Value::from_fields(value, body.encoding)?,
        revision: body.revision,
        create_revision: body.create_revision,
        version: body.version,
        lease: body.lease,
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_written_as_the_api_reads_it() {
        let txn = Txn::new()
            .when(Compare::revision("a", Is::Equal, 4))
            .when(Compare::missing("b\""))
            .when(Compare::value("c", Is::NotEqual, &Value::bytes("x")))
            .then(Op::put("a", Value::Json("1.00".to_owned())))
            .then(Op::delete_prefix("tmp/"))
            .otherwise(Op::get("a"));
        let body = concat!(
            r#"{"if":[{"key":"a","revision":4},{"key":"b\"","exists":false},"#,
            r#"{"key":"c","is":"!=","value":"x","encoding":"text"}],"#,
            r#""then":[{"put":"a","value":1.00},{"deletePrefix":"tmp/"}],"else":[{"get":"a"}]}"#
        );
        for txn in [txn, Txn::json(body).expect("a transaction")] {
            assert_eq!(serde_json::to_string(&txn).expect("JSON"), body);
        }
        let smuggled = Value::Json(r#"1},{"deletePrefix":"b""#.to_owned());
        assert!(serde_json::to_string(&Txn::new().then(Op::put("a", smuggled))).is_err());
        assert!(Txn::json(r#"{"when":[]}"#).is_err());
    }

    #[test]
    fn each_operation_has_its_reply() {
        assert_eq!(op_reply(r#"{"put":"a","revision":10}"#), Ok(OpReply::Put));
        assert_eq!(op_reply(r#"{"deletePrefix":"a","deleted":3}"#), Ok(OpReply::Deleted(3)));
        assert_eq!(op_reply(r#"{"get":"a"}"#), Ok(OpReply::Got(None)));
        let got = op_reply(r#"{"get":"a","value":null,"revision":4,"createRevision":2,"version":3}"#);
        assert!(matches!(got, Ok(OpReply::Got(Some(entry))) if entry.revision == 4 && entry.key == "a"));
        let got = op_reply(r#"{"getPrefix":"a","keys":[{"key":"a1","value":1,"revision":4}]}"#);
        assert!(matches!(got, Ok(OpReply::GotPrefix(entries)) if entries.len() == 1));
    }
}
