//! Says what the result of a step means, in a sentence for a student.
//!
//! A lesson checks statuses and parts of responses, but its reader wants to know what the cluster did. For
//! example, `404` for `GET /key/paid` at node-2 becomes *node-2 has no key paid*. Every sentence is made from
//! the response that was received, and not from the one that the lesson expects.

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use serde_json::Value;

use crate::lessons::{OtherCluster, Request};

/// A shorter wait for a result is not mentioned, because the reader does not notice it.
const NOTICEABLE: Duration = Duration::from_millis(500);

/// One thing that happened in a step.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    pub text: String,
    /// The request and the response behind the text: `GET /key/name at node-2: 200 {...}`.
    pub exchange: Option<String>,
    /// The change of the second cluster, if there was one.
    pub other_cluster: Option<OtherCluster>,
}

impl From<String> for Event {
    fn from(text: String) -> Self {
        Self { text, exchange: None, other_cluster: None }
    }
}

/// A request of a lesson, and the last response to it.
#[derive(Clone, Debug)]
pub(crate) struct Exchange {
    pub request: Request,
    /// The name of the node that responded.
    pub node: String,
    pub status: u16,
    pub response: String,
}

impl Exchange {
    /// Whether the node refused a write without changing anything, so that a retry is safe.
    pub(crate) fn is_refused(&self) -> bool {
        self.response.contains(r#""outcome":"not_applied""#)
    }

    /// `waited` is the time for which the request was retried.
    pub(crate) fn event(&self, waited: Duration) -> Event {
        let text = match waited < NOTICEABLE {
            true => self.meaning(),
            false => format!("After {:.1} s, {}", waited.as_secs_f64(), self.meaning()),
        };
        let text =
            text.strip_prefix("the ").map_or_else(|| format!("{text}."), |rest| format!("The {rest}."));
        Event { text, exchange: Some(self.to_string()), other_cluster: None }
    }

    fn meaning(&self) -> String {
        let Self { request: Request { method, path, body, .. }, node, status, .. } = self;
        let (route, query) = path.split_once('?').unwrap_or((path, ""));
        let json: Value = serde_json::from_str(&self.response).unwrap_or_default();
        let sent: Value = serde_json::from_str(body).unwrap_or_default();

        match (method.as_str(), route.strip_prefix("/key/"), status) {
            ("GET", Some(key), 200) => {
                // A leader without a majority calls itself a candidate, although it asks for no votes.
                let role = json["nodeRole"].as_str().filter(|role| *role != "candidate");
                let role = role.map(|role| format!(" ({role})")).unwrap_or_default();
                format!("{node}{role} returned {key} = {}", json["value"])
            }
            ("GET", Some(key), 404) => format!("{node} has no key {key}"),
            ("GET", Some(key), 503) => {
                format!("{node} could not answer the read of {key}{}", error_suffix(&json))
            }
            ("PUT", Some(key), 200) => {
                format!("{node} acknowledged {key} = {}{}", json["value"], ack_suffix(query))
            }
            ("DELETE", Some(key), 200) => format!("{node} deleted {key}"),
            _ if self.is_refused() => {
                format!("{node} refused the write{}, and changed nothing", error_suffix(&json))
            }
            _ if json["outcome"] == "unknown" => {
                format!("{node} could not confirm the write in time, so its outcome is unknown")
            }
            ("GET", _, 200) if route == "/status" => match json["leaderId"].as_str() {
                Some(leader) if leader == node => {
                    format!("{node} reports that it leads term {}", json["term"])
                }
                Some(leader) => format!("{node} follows {leader} in term {}", json["term"]),
                None => format!("{node} knows no leader, and is in term {}", json["term"]),
            },
            ("POST", _, 200) if route == "/v1/leader" => format!("{node} accepted the choice of the leader"),
            ("PUT", _, 200) if route == "/v1/lab/disk" && sent["fail"] == "sync" => {
                format!("the next fsync on the disk of {node} will fail")
            }
            ("PUT", _, 200) if route == "/v1/lab/clock" => match sent["aheadMs"].as_u64() {
                Some(0) => format!("the clock of {node} is correct"),
                _ => format!("the clock of {node} has jumped ahead"),
            },
            _ => format!("{node} responded to {method} {route} with status {status}{}", error_suffix(&json)),
        }
    }
}

impl fmt::Display for Exchange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { request: Request { method, path, body, .. }, node, status, response } = self;
        let space = if body.is_empty() { "" } else { " " };
        write!(out, "{method} {path}{space}{body} at {node}: {status} {response}")
    }
}

/// The moment at which a write with this query is acknowledged.
fn ack_suffix(query: &str) -> &'static str {
    match query.split('&').find_map(|parameter| parameter.strip_prefix("ack=")) {
        Some("leader") => " without waiting for any other node",
        Some("quorum") => " once a majority had it on disk",
        Some("all") => " once every node had it on disk",
        _ => "",
    }
}

fn error_suffix(response: &Value) -> String {
    response["error"].as_str().map(|error| format!(" ({error})")).unwrap_or_default()
}

/// A leader and its term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub node: String,
    pub term: u64,
}

/// Describes the leader, and whether an election took place. `before` is the last leader before the step, or `None` if
/// the step changed nothing.
pub(crate) fn leadership(before: Option<&Leadership>, now: Option<&Leadership>) -> String {
    let Some(Leadership { node, term }) = now else {
        return "No node leads, so the cluster cannot accept writes.".to_owned();
    };
    match before {
        None => format!("{node} leads term {term}."),
        // Every election begins a new term.
        Some(before) if before.term == *term => {
            format!("{node} leads, and the term is still {term}: there was no election.")
        }
        Some(_) => format!("{node} won an election, and leads term {term}."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explained(line: &str, status: u16, response: &str, waited_ms: u64) -> String {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let (method, path) = (method.to_owned(), path.to_owned());
        let request = Request { node: "leader".into(), method, path, body: String::new(), checked: false };
        let exchange = Exchange { request, node: "node-2".into(), status, response: response.into() };
        exchange.event(Duration::from_millis(waited_ms)).text
    }

    #[test]
    fn a_response_is_explained_by_its_meaning() {
        let read = r#"{"value":"a\nb","nodeRole":"follower"}"#;
        assert_eq!(explained("GET /key/k", 200, read, 0), r#"node-2 (follower) returned k = "a\nb"."#);
        assert_eq!(explained("GET /key/k?timeout=1s", 404, "{}", 1200), "After 1.2 s, node-2 has no key k.");
        assert_eq!(
            explained("PUT /key/k", 503, r#"{"error":"No quorum","outcome":"not_applied"}"#, 0),
            "node-2 refused the write (No quorum), and changed nothing."
        );
        assert!(explained("PUT /key/k", 504, r#"{"outcome":"unknown"}"#, 0).ends_with("outcome is unknown."));
        assert_eq!(explained("GET /livez", 200, "ok", 0), "node-2 responded to GET /livez with status 200.");
    }

    #[test]
    fn only_a_new_term_is_reported_as_an_election() {
        let leads = |term| Leadership { node: "node-1".into(), term };
        assert!(leadership(Some(&leads(1)), Some(&leads(1))).ends_with("there was no election."));
        assert_eq!(leadership(Some(&leads(1)), Some(&leads(2))), "node-1 won an election, and leads term 2.");
        assert_eq!(leadership(None, Some(&leads(2))), "node-1 leads term 2.");
    }
}
