//! Converts an action to a request of the HTTP API, and a reply to its outcome in the history.

use http::Method;
use serde_json::Value;

use crate::{Action, Condition, Outcome, ReadValue};

/// A request without its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    pub method: Method,
    pub target: String,
    pub header: Option<(&'static str, String)>,
    pub body: String,
}

impl Call {
    /// Reads are linearizable, and any node forwards a write. `deadline` is the time limit for the server.
    pub fn new(key: &str, action: Action, deadline: &str) -> Self {
        let write = format!("/key/{key}?forward=true&timeout={deadline}");
        let (method, target, body, when) = match action {
            Action::Get => {
                let read = format!("/key/{key}?consistency=linearizable&timeout={deadline}");
                (Method::GET, read, String::new(), None)
            }
            Action::Put { value, when } => (Method::PUT, write, value.to_string(), when),
            Action::Delete { when } => (Method::DELETE, write, String::new(), when),
        };
        let header = when.map(|when| match when {
            Condition::Revision(at) => ("if-match", format!("\"{at}\"")),
            Condition::Exists => ("if-match", "*".to_owned()),
            Condition::Absent => ("if-none-match", "*".to_owned()),
        });
        Self { method, target, header, body }
    }
}

/// The reason for a missing reply.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Failure {
    /// The connection was refused, so the node cannot have seen the request.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The request was sent, at least in part.
    #[error("no answer: {0}")]
    NoAnswer(String),
}

impl Failure {
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::NotSent(_) => Outcome::NotApplied,
            Self::NoAnswer(_) => Outcome::Unknown,
        }
    }
}

/// The outcome that a reply reports. `etag` is the revision in its entity tag. An error means a response that
/// no client of this API should have to understand.
pub fn outcome(action: Action, status: u16, etag: Option<u64>, body: &Value) -> Result<Outcome, String> {
    let unexpected = |why: &str| Err(format!("{why} in the answer to {action:?}: {status} {body}"));
    Ok(match (status, action) {
        (200, Action::Get) => match body["value"].as_u64() {
            Some(value) => Outcome::Read(Some(ReadValue { value, revision: etag })),
            None => return unexpected("a value that nobody wrote"),
        },
        // The revision comes from the body, because a delete leaves no entity that could have a tag.
        (200, _) => Outcome::Done { revision: body["revision"].as_u64() },
        (404, Action::Get) => Outcome::Read(None),
        (404, Action::Delete { .. }) => Outcome::NotFound,
        (412, _) => Outcome::PreconditionFailed,
        // Authentication was turned on while the request was running.
        (401, _) => Outcome::NotApplied,
        (429 | 500..=599, Action::Get) => Outcome::NotApplied,
        (429 | 500..=599, _) => match body["outcome"].as_str() {
            Some("not_applied") => Outcome::NotApplied,
            Some("unknown") => Outcome::Unknown,
            _ => return unexpected("no outcome"),
        },
        _ => return unexpected("an unexpected status"),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn outcome_of(action: Action, status: u16, body: Value) -> Result<Outcome, String> {
        outcome(action, status, Some(7), &body)
    }

    #[test]
    fn a_refusal_of_a_write_says_whether_it_may_have_happened() {
        let put = Action::put(1);
        assert_eq!(outcome_of(put, 503, json!({"outcome": "not_applied"})), Ok(Outcome::NotApplied));
        assert_eq!(outcome_of(put, 504, json!({"outcome": "unknown"})), Ok(Outcome::Unknown));
        assert!(outcome_of(put, 503, json!({"error": "no"})).is_err());
        assert!(outcome_of(put, 302, Value::Null).is_err());
        assert_eq!(outcome_of(Action::Get, 503, Value::Null), Ok(Outcome::NotApplied));
    }

    #[test]
    fn conditions_travel_as_headers() {
        let when = |when| Call::new("a", Action::Put { value: 1, when }, "2s").header;
        assert_eq!(when(Some(Condition::Revision(5))), Some(("if-match", "\"5\"".to_owned())));
        assert_eq!(when(Some(Condition::Absent)), Some(("if-none-match", "*".to_owned())));
        assert_eq!(when(None), None);
    }
}
