//! Everything that happens in a stage: the grader's requests, the nodes' messages, and the faults.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use super::{excerpt, name};

/// Limit of remembered messages, for nodes that send in a tight loop. The oldest ones go.
const MAX_MESSAGES: usize = 20_000;
/// Enough of a reply to show the chapter's fields of `/status`.
const REPLY_CHARS: usize = 110;

/// One request of the grader. All times count from the start of the cluster.
#[derive(Clone, Debug)]
pub struct Call {
    pub client: usize,
    pub node: usize,
    pub method: http::Method,
    pub path: String,
    pub body: String,
    pub began: Duration,
    pub ended: Duration,
    /// The status and the body, or the reason why there is no reply.
    pub reply: Result<(u16, String), String>,
    /// The reply's body. `Null` unless it is JSON.
    pub json: Value,
}

impl Call {
    pub fn status(&self) -> Option<u16> {
        self.reply.as_ref().ok().map(|(status, _)| *status)
    }

    pub fn is_success(&self) -> bool {
        self.status().is_some_and(|status| (200..300).contains(&status))
    }

    /// A field of the reply in either of the chapter's spellings, such as `leaderId` and `leader_id`.
    pub fn field(&self, camel_case: &str, snake_case: &str) -> Option<&Value> {
        self.json.get(camel_case).or(self.json.get(snake_case))
    }

    /// For a reply of `/status`: whether the node calls itself leader.
    pub fn leads(&self) -> bool {
        self.json["role"] == "leader"
    }

    /// For a reply of `/status`: the leader that the node names.
    pub fn leader_id(&self) -> Option<&str> {
        self.field("leaderId", "leader_id")?.as_str()
    }

    /// For replies of `/status`: whether this node is in a later term than that one.
    pub fn is_ahead_of(&self, other: &Call) -> bool {
        self.json["term"].as_f64().zip(other.json["term"].as_f64()).is_some_and(|(mine, its)| mine > its)
    }

    /// For a read: the value, or `Some(None)` for a missing key. `None` for any other reply.
    pub fn value(&self) -> Option<Option<&Value>> {
        match self.status()? {
            200 => self.json.get("value").map(Some),
            404 => Some(None),
            _ => None,
        }
    }

    pub fn request(&self) -> String {
        format!("{} {} {}", self.method, self.path, self.body).trim_end().to_owned()
    }

    pub fn answer(&self) -> String {
        match &self.reply {
            Ok((status, body)) => {
                let words: Vec<&str> = body.split_whitespace().collect();
                format!("{status} {}", excerpt(&words.join(" "), REPLY_CHARS)).trim_end().to_owned()
            }
            Err(why) => format!("no reply ({why})"),
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.began.as_secs_f64();
        write!(f, "{seconds:>6.2} s  {} at {} -> {}", self.request(), name(self.node), self.answer())
    }
}

/// Bytes that one node has sent to another at once.
#[derive(Clone, Debug)]
pub struct Message {
    pub from: usize,
    pub to: usize,
    pub sent: Duration,
    /// `None` if the link was cut.
    pub arrived: Option<Duration>,
    /// The beginning, if it is text.
    pub text: Option<String>,
}

#[derive(Default)]
pub struct Events {
    pub calls: Vec<Call>,
    pub messages: VecDeque<Message>,
    /// What the grader has done to the nodes and their links.
    pub faults: Vec<(Duration, String)>,
}

/// Clones share the events.
#[derive(Clone)]
pub struct Timeline {
    began: Instant,
    events: Arc<Mutex<Events>>,
}

impl Timeline {
    pub fn new() -> Self {
        Self { began: Instant::now(), events: Arc::default() }
    }

    pub fn now(&self) -> Duration {
        self.began.elapsed()
    }

    pub fn note_call(&self, call: &Call) {
        self.events.lock().calls.push(call.clone());
    }

    pub fn note_message(&self, message: Message) {
        let messages = &mut self.events.lock().messages;
        if messages.len() == MAX_MESSAGES {
            messages.pop_front();
        }
        messages.push_back(message);
    }

    pub fn note_fault(&self, text: String) {
        self.events.lock().faults.push((self.now(), text));
    }

    pub fn has_messages(&self) -> bool {
        !self.events.lock().messages.is_empty()
    }

    /// Returns the events since the last call.
    pub fn take(&self) -> Events {
        std::mem::take(&mut self.events.lock())
    }
}
