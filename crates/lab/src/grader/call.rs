//! One request of the grader and its reply, in terms that are the same for every API.

use std::fmt;
use std::time::Duration;

use serde_json::Value;

use super::{excerpt, name};

/// Enough of a reply to show the chapter's fields of `/status`.
const REPLY_CHARS: usize = 110;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    Status,
    /// Reads the node's own copy, which may be stale.
    Read(String),
    /// Reads the newest value. The query asks for that, if the node offers several kinds of reads.
    ReadNewest {
        key: String,
        query: &'static str,
    },
    /// The body should be JSON.
    Put {
        key: String,
        body: String,
    },
    Delete(String),
}

impl Request {
    /// Stages write only strings, because the Raft chapters store nothing else.
    pub(crate) fn put(key: &str, value: &str) -> Self {
        Self::Put { key: key.to_owned(), body: Value::from(value).to_string() }
    }

    pub(crate) fn key(&self) -> Option<&str> {
        match self {
            Self::Status => None,
            Self::Read(key) | Self::Delete(key) | Self::ReadNewest { key, .. } | Self::Put { key, .. } => {
                Some(key)
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Follower,
    Candidate,
    Leader,
}

impl Role {
    pub(crate) fn parse(word: &str) -> Option<Self> {
        [Self::Follower, Self::Candidate, Self::Leader]
            .into_iter()
            .find(|it| it.word().eq_ignore_ascii_case(word))
    }

    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
        }
    }
}

/// The fields parsed from a reply. Each field is `None` if the reply does not have it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ParsedReply {
    pub node_id: Option<String>,
    /// The role in a status reply, or next to a value.
    pub role: Option<Role>,
    pub term: Option<u64>,
    /// The leader's id as the node reports it. `leader` is its index among the three nodes.
    pub leader_id: Option<String>,
    pub leader: Option<usize>,
    /// The result of a read: `Some(None)` for a missing key.
    pub value: Option<Option<Value>>,
}

/// All times count from the start of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub node: usize,
    pub request: Request,
    /// The method, the path and the body.
    pub line: String,
    pub began: Duration,
    pub ended: Duration,
    /// The status and the body, or the reason why there is no reply.
    pub reply: Result<(u16, String), String>,
    pub parsed: ParsedReply,
}

impl Call {
    pub(crate) fn status(&self) -> Option<u16> {
        self.reply.as_ref().ok().map(|(status, _)| *status)
    }

    pub(crate) fn is_success(&self) -> bool {
        self.status().is_some_and(|status| (200..300).contains(&status))
    }

    pub(crate) fn leads(&self) -> bool {
        self.parsed.role == Some(Role::Leader)
    }

    /// Whether this status shows that some node has begun an election. A first term may be 0 or 1.
    pub(crate) fn has_campaigned(&self) -> bool {
        self.term() > Some(1) || self.parsed.role.is_some_and(|role| role != Role::Follower)
    }

    pub(crate) fn term(&self) -> Option<u64> {
        self.parsed.term
    }

    /// For statuses: whether this node is in a later term than that one.
    pub(crate) fn is_ahead_of(&self, other: &Call) -> bool {
        self.term().zip(other.term()).is_some_and(|(own, its)| own > its)
    }

    pub(crate) fn value(&self) -> Option<Option<&Value>> {
        self.parsed.value.as_ref().map(Option::as_ref)
    }

    /// The value that the key has after this call, as far as the call shows. `None` for a missing key.
    pub(crate) fn resulting_value(&self) -> Option<Value> {
        match &self.request {
            Request::Put { body, .. } => serde_json::from_str(body).ok(),
            _ => self.parsed.value.clone().flatten(),
        }
    }

    /// The key of any request but a status.
    pub(crate) fn key(&self) -> &str {
        self.request.key().expect("a request for a key")
    }

    /// The status and the beginning of the body.
    pub(crate) fn reply_text(&self) -> String {
        match &self.reply {
            Ok((status, body)) => {
                let words: Vec<&str> = body.split_whitespace().collect();
                format!("{status} {}", excerpt(&words.join(" "), REPLY_CHARS)).trim_end().to_owned()
            }
            Err(why) => format!("no reply ({why})"),
        }
    }

    /// The part of the reply that matters.
    pub(crate) fn summary(&self) -> String {
        match (&self.request, self.status(), &self.parsed) {
            (Request::Status, _, ParsedReply { role: Some(role), term: Some(term), leader_id, .. }) => {
                format!("{} in term {term}, leader {}", role.word(), leader_id.as_deref().unwrap_or("none"))
            }
            (_, _, ParsedReply { value: Some(Some(value)), .. }) => {
                format!("value {}", excerpt(&value.to_string(), 60))
            }
            (_, _, ParsedReply { value: Some(None), .. }) => "no such key".to_owned(),
            (Request::Put { .. } | Request::Delete(_), Some(status), _) if self.is_success() => {
                format!("{status}, acknowledged")
            }
            _ => self.reply_text(),
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A reply with all keys may not show the one that was asked for.
        let is_cut = self.reply_text().ends_with('…') && self.value().is_some();
        let answer = if is_cut { self.summary() } else { self.reply_text() };
        write!(f, "{:>6.2} s  {} at {} -> {answer}", self.began.as_secs_f64(), self.line, name(self.node))
    }
}
