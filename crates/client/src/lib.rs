#![doc = include_str!("../README.md")]

// The path of a call: `kv`, `txn`, `lease`, `hold` and `watch` build requests. `requests` chooses a node (`leader`),
// and retries the request where that is safe. `transport` sends it over a pooled HTTP/1.1 connection. `reply`
// classifies the response: done, refused without effect, or unknown.

mod admin;
mod boot_clock;
mod call_queue;
mod client;
mod connector;
mod debug;
mod deletions;
mod download;
mod endpoint;
mod environment;
mod error;
mod hold;
mod idempotency;
mod jitter;
mod json;
mod kept_lease;
mod key;
mod kv;
mod leader;
mod lease;
mod lock_status;
mod one_cluster;
mod options;
mod password;
mod prefix_history;
mod queue;
mod reason;
mod register;
mod reply;
mod requests;
mod resolver;
mod revert;
mod rows;
mod shared_view;
mod sse;
mod status_poll;
mod target;
pub mod tls;
mod token;
mod transport;
mod tree;
mod txn;
mod upgrade;
mod value;
mod view;
mod watch;
mod wire_text;

pub use bellwether_x509::ConnectFault;
pub use client::{Client, Login};
pub use error::Error;
pub use hold::{Held, Leader, LockOptions};
pub use kept_lease::KeptLease;
pub use key::{InvalidKey, Key, KeyRange};
pub use kv::{Count, Deleted, History, KeyVersion, Listing, Page, Pages};
pub use lease::{Lease, LeaseId, LeaseStatus};
pub use lock_status::{Holder, LockStatus};
pub use options::{Ack, Condition, ReadOptions, Ttl, WriteOptions};
pub use reason::{Cause, Reason};
pub use register::Registration;
pub use reply::{Entry, Written};
pub use revert::Moment;
pub use rows::{Change, KeyValue};
pub use shared_view::SharedView;
pub use tls::Tls;
pub use tree::{ApplyOptions, Release, ReleasedKey, Tree};
pub use txn::{Compare, Is, Op, OpReply, Txn, TxnReply};
pub use value::{InvalidJson, Value};
pub use view::{Observer, Snapshot, View};
pub use watch::{Changes, Watch};

/// For the commands of the program, like the hidden methods of [`Client`]. Any version may change this.
#[doc(hidden)]
pub mod internal {
    pub use crate::admin::Admin;
    pub use crate::deletions::Deletions;
    pub use crate::download::{Download, Receipt};
    pub use crate::endpoint::{parse_endpoint, parse_endpoints};
    pub use crate::jitter::jittered;
    pub use crate::json::{Fields, json_line};
    pub use crate::key::encode_key;
    pub use crate::password::{should_retry, should_retry_login};
    pub use crate::prefix_history::{KeyChange, PrefixHistory, RevisionSummary};
    pub use crate::reply::{LeaderReason, MemberStatus, NodeStatus};
    pub use crate::revert::{ComparedValue, Difference, Revert, RevertAction};
    pub use crate::upgrade::LogFormat;
    pub use crate::wire_text::{is_leaderless, is_refusal, reason_of};
}
