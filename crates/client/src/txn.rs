//! Transactions: several reads and writes at once, under conditions.
//!
//! A [`Txn`] holds its parts as JSON text, exactly as they are sent. So values keep all their digits, and a
//! transaction from a file goes to the server as it was written, which checks it.

use std::time::Duration;

use serde::Deserialize;
use serde_json::value::RawValue;

use http::Method;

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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    conditions: Vec<String>,
    then: Vec<String>,
    otherwise: Vec<String>,
}

/// How a condition compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Is {
    Equal,
    NotEqual,
    Less,
    Greater,
}

/// A condition of a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare(String);

/// An operation of a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op(String);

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
        let texts = |parts: Vec<&RawValue>| parts.into_iter().map(|part| part.get().to_owned()).collect();
        Ok(Self { conditions: texts(parts.r#if), then: texts(parts.then), otherwise: texts(parts.r#else) })
    }

    pub fn when(mut self, condition: Compare) -> Self {
        self.conditions.push(condition.0);
        self
    }

    pub fn then(mut self, op: Op) -> Self {
        self.then.push(op.0);
        self
    }

    pub fn otherwise(mut self, op: Op) -> Self {
        self.otherwise.push(op.0);
        self
    }

    pub(crate) fn has_otherwise(&self) -> bool {
        !self.otherwise.is_empty()
    }

    fn to_body(&self) -> String {
        let [conditions, then, otherwise] =
            [&self.conditions, &self.then, &self.otherwise].map(|part| part.join(","));
        format!("{{\"if\":[{conditions}],\"then\":[{then}],\"else\":[{otherwise}]}}")
    }
}

impl Compare {
    pub fn exists(key: &str) -> Self {
        Self::of(key, Is::Equal, "\"exists\":true")
    }

    pub fn missing(key: &str) -> Self {
        Self::of(key, Is::Equal, "\"exists\":false")
    }

    /// Compares the revision of the key's last write.
    pub fn revision(key: &str, is: Is, revision: u64) -> Self {
        Self::of(key, is, &format!("\"revision\":{revision}"))
    }

    /// Compares the revision of the key's first write. For a lock, this is its fencing token.
    pub fn create_revision(key: &str, is: Is, revision: u64) -> Self {
        Self::of(key, is, &format!("\"createRevision\":{revision}"))
    }

    /// Compares the number of writes since the key was missing.
    pub fn version(key: &str, is: Is, version: u64) -> Self {
        Self::of(key, is, &format!("\"version\":{version}"))
    }

    pub fn value(key: &str, is: Is, value: &Value) -> Self {
        Self::of(key, is, &value.to_fields())
    }

    pub fn lease(key: &str, is: Is, lease: LeaseId) -> Self {
        Self::of(key, is, &format!("\"lease\":\"{lease}\""))
    }

    fn of(key: &str, is: Is, fields: &str) -> Self {
        let is = match is {
            Is::Equal => "",
            Is::NotEqual => "\"is\":\"!=\",",
            Is::Less => "\"is\":\"<\",",
            Is::Greater => "\"is\":\">\",",
        };
        Self(format!("{{\"key\":{},{is}{fields}}}", serde_json::Value::from(key)))
    }
}

impl Op {
    pub fn put(key: &str, value: Value) -> Self {
        Self(format!("{{\"put\":{},{}}}", serde_json::Value::from(key), value.to_fields()))
    }

    /// A put whose key is deleted when the lease ends.
    pub fn put_with_lease(key: &str, value: Value, lease: LeaseId) -> Self {
        let key = serde_json::Value::from(key);
        Self(format!("{{\"put\":{key},{},\"lease\":\"{lease}\"}}", value.to_fields()))
    }

    /// A put whose key is deleted after this time. The keys of a branch that have the same time go together.
    pub fn put_with_ttl(key: &str, value: Value, ttl: Duration) -> Self {
        let key = serde_json::Value::from(key);
        Self(format!("{{\"put\":{key},{},\"ttl\":\"{}ms\"}}", value.to_fields(), ttl.as_millis()))
    }

    pub fn delete(key: &str) -> Self {
        Self::of("delete", key)
    }

    pub fn delete_prefix(prefix: &str) -> Self {
        Self::of("deletePrefix", prefix)
    }

    pub fn get(key: &str) -> Self {
        Self::of("get", key)
    }

    pub fn get_prefix(prefix: &str) -> Self {
        Self::of("getPrefix", prefix)
    }

    fn of(name: &str, key: &str) -> Self {
        Self(format!("{{\"{name}\":{}}}", serde_json::Value::from(key)))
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
        write.body = txn.to_body().into();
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
        assert_eq!(txn.to_body(), body);
        assert_eq!(Txn::json(body).expect("a transaction"), txn);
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
