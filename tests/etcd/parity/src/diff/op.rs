//! The parts of a sequence: requests with symbols, and their replies.

use std::fmt::{self, Display, Formatter};

use regex_lite::Regex;

use super::proto::*;
use super::users::{UsersReply, UsersRequest};
use super::watches::Watched;

/// A longer value is printed as its length.
const SHOWN_BYTES: usize = 64;

/// One step of a sequence, for both sides.
#[derive(Clone, Debug, PartialEq)]
pub enum EtcdRequest {
    Range(RangeRequest),
    Put(PutRequest),
    DeleteRange(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact(CompactionRequest),
    Grant(LeaseGrantRequest),
    Revoke(LeaseRevokeRequest),
    TimeToLive(LeaseTimeToLiveRequest),
    KeepAlive(LeaseKeepAliveRequest),
    Leases,
    Users(UsersRequest),
    /// Logs this user in. Later requests of the user carry the token.
    Login(&'static str),
    /// A request on the sequence's only watch stream.
    Watch(WatchRequest),
    /// Waits until every watch has reported everything, and compares the reports. This action is never drawn.
    /// It runs before actions that would race with events that have not arrived.
    Settle,
    /// Reads all data from every node, at the end of each sequence.
    Agree,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Op {
    /// The number of the node, modulo the number of nodes on a side.
    pub node: usize,
    /// Sends the request through the JSON gateway, if it has one reply.
    pub over_json: bool,
    /// The user whose token the request carries.
    pub who: Option<&'static str>,
    pub action: EtcdRequest,
}

/// A sequence that was drawn from a seed. Some of its operations may have been removed.
#[derive(Clone, Debug)]
pub struct Sequence {
    pub seed: u64,
    /// The operations, each with its position in the original sequence.
    pub ops: Vec<(usize, Op)>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    Range(RangeResponse),
    Put(PutResponse),
    DeleteRange(DeleteRangeResponse),
    Txn(TxnResponse),
    Compact(CompactionResponse),
    Grant(LeaseGrantResponse),
    Revoke(LeaseRevokeResponse),
    TimeToLive(LeaseTimeToLiveResponse),
    KeepAlive(Option<LeaseKeepAliveResponse>),
    Leases(LeaseLeasesResponse),
    Users(UsersReply),
    LoggedIn(AuthenticateResponse),
    /// The immediate answers to a request on the watch stream. The last one belongs to the fence.
    Control(Vec<WatchResponse>),
    Settled(Vec<Watched>),
    /// The data of the nodes. There is only one entry if all nodes agree.
    Held(Vec<RangeResponse>),
}

/// An error in the form that a gRPC client receives.
#[derive(Clone, Debug, PartialEq)]
pub struct Refusal {
    pub code: tonic::Code,
    pub message: String,
}

pub type Outcome = Result<Reply, Refusal>;

impl Op {
    /// A request without a user, for the first node.
    pub fn of(action: EtcdRequest) -> Self {
        Self { node: 0, over_json: false, who: None, action }
    }
}

impl EtcdRequest {
    /// The kind of request, for tables.
    pub fn kind(&self) -> &'static str {
        match self {
            EtcdRequest::Range(_) => "range",
            EtcdRequest::Put(_) => "put",
            EtcdRequest::DeleteRange(_) => "delete",
            EtcdRequest::Txn(_) => "txn",
            EtcdRequest::Compact(_) => "compact",
            EtcdRequest::Grant(_) => "lease grant",
            EtcdRequest::Revoke(_) => "lease revoke",
            EtcdRequest::TimeToLive(_) => "lease time to live",
            EtcdRequest::KeepAlive(_) => "lease keep alive",
            EtcdRequest::Leases => "leases",
            EtcdRequest::Users(_) => "users",
            EtcdRequest::Login(_) => "login",
            EtcdRequest::Watch(_) => "watch",
            EtcdRequest::Settle => "watched events",
            EtcdRequest::Agree => "all keys of all nodes",
        }
    }
}

impl From<tonic::Status> for Refusal {
    fn from(status: tonic::Status) -> Self {
        Self { code: status.code(), message: status.message().to_owned() }
    }
}

impl Refusal {
    /// Whether an election or a busy machine caused the error. Such an error says nothing about the
    /// comparison.
    pub fn is_passing(&self) -> bool {
        use tonic::Code::{Cancelled, DeadlineExceeded, Unavailable};
        matches!(self.code, Unavailable | DeadlineExceeded | Cancelled)
    }
}

impl Display for Op {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let way = if self.over_json { " over JSON" } else { "" };
        let who = self.who.map(|who| format!(" by {who}")).unwrap_or_default();
        write!(
            f,
            "node {}{way}{who}: {}",
            self.node + 1,
            without_defaults(&shorten(&format!("{:?}", self.action)))
        )
    }
}

/// The debug output of a request, without fields that have their default value.
fn without_defaults(text: &str) -> String {
    match Regex::new(r#"\b\w+: (?:0|false|b""|None|\[\]|Key)(?:, )?"#) {
        Ok(defaults) => defaults.replace_all(text, "").replace(",  }", " }"),
        Err(_) => text.to_owned(),
    }
}

/// Shortens long values. They consist of zeros, and the debug output of each zero has two characters.
pub fn shorten(text: &str) -> String {
    let zeros = "\\0".repeat(SHOWN_BYTES);
    let Some(at) = text.find(&zeros) else { return text.to_owned() };
    let rest = text[at..].trim_start_matches("\\0");
    let length = (text.len() - at - rest.len()) / 2;
    format!("{}<{length} zeros>{}", &text[..at], shorten(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_says_nothing_is_left_out() {
        let request = PutRequest { key: "k".into(), prev_kv: true, ..PutRequest::default() };
        let op = Op { node: 1, ..Op::of(EtcdRequest::Put(request)) };
        assert_eq!(op.to_string(), r#"node 2: Put(PutRequest { key: b"k", prev_kv: true })"#);
    }

    #[test]
    fn a_long_value_is_shown_by_its_length() {
        let long = format!("{:?}", bytes::Bytes::from(vec![0; 1_000]));
        assert_eq!(shorten(&long), "b\"<1000 zeros>\"");
        assert_eq!(shorten("b\"a\\0\""), "b\"a\\0\"");
    }
}
