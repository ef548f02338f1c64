//! The variables, routes and fields of the course's two kinds of nodes.

use http::Method;
use serde_json::{Value, json};

use super::call::{ParsedReply, Request, Role};
use super::name;

/// The largest whole number that JSON carries exactly. It leaves room for increments without an overflow.
const MAX_TERM: u64 = 1 << 53;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Api {
    /// The chapters on replication and consistency: /status and /key, with URLs in PEERS
    #[default]
    Store,
    /// The chapters on Raft: /debug and /kv, with host:port in PEERS and PEER_IDS
    Consensus,
}

/// A request as it is sent.
pub(crate) struct Route {
    pub method: Method,
    pub path: String,
    pub body: String,
}

impl Route {
    fn get(path: impl Into<String>) -> Self {
        Self { method: Method::GET, path: path.into(), body: String::new() }
    }
}

impl Api {
    pub(super) fn node_id(self, node: usize) -> String {
        match self {
            Self::Store => name(node),
            Self::Consensus => format!("node{}", node + 1),
        }
    }

    /// The variables that name the peers, each of which is given with the port that leads to it.
    pub(super) fn peers(self, peers: &[(usize, u16)]) -> [(&'static str, String); 2] {
        let list = |item: &dyn Fn(usize, u16) -> String| {
            peers.iter().map(|(peer, port)| item(*peer, *port)).collect::<Vec<_>>().join(",")
        };
        match self {
            Self::Store => [
                ("PEERS", list(&|_, port| format!("http://127.0.0.1:{port}"))),
                ("PEER_IDS", list(&|peer, _| name(peer))),
            ],
            Self::Consensus => {
                ["PEERS", "PEER_IDS"].map(|it| (it, list(&|_, port| format!("127.0.0.1:{port}"))))
            }
        }
    }

    pub(super) fn route(self, request: &Request) -> Route {
        match (self, request) {
            (Self::Store, Request::Status) => Route::get("/status"),
            (Self::Store, Request::Read(key)) => Route::get(format!("/key/{key}")),
            (Self::Store, Request::ReadNewest { key, query }) => Route::get(format!("/key/{key}{query}")),
            (Self::Store, Request::Put { key, body }) => {
                Route { method: Method::PUT, path: format!("/key/{key}"), body: body.clone() }
            }
            (Self::Store, Request::Delete(key)) => {
                Route { method: Method::DELETE, ..Route::get(format!("/key/{key}")) }
            }

            // Only the leader answers `GET /kv`, but each node shows its own copy for debugging.
            (Self::Consensus, Request::Status | Request::Read(_)) => Route::get("/debug"),
            (Self::Consensus, Request::ReadNewest { key, .. }) => Route::get(format!("/kv/{key}")),
            (Self::Consensus, Request::Put { key, body }) => {
                let value: Value = serde_json::from_str(body).unwrap_or_default();
                Route {
                    method: Method::POST,
                    path: "/kv".to_owned(),
                    body: json!({"key": key, "value": value}).to_string(),
                }
            }
            (Self::Consensus, Request::Delete(key)) => {
                Route { method: Method::DELETE, ..Route::get(format!("/kv/{key}")) }
            }
        }
    }

    /// The route to try after a 404. The node of the chapter on elections has no keys yet, and `/status` for `/debug`.
    pub(super) fn other_route(self, request: &Request) -> Option<Route> {
        (self == Self::Consensus && *request == Request::Status).then(|| Route::get("/status"))
    }

    pub(super) fn parse_reply(self, request: &Request, status: u16, body: &str) -> ParsedReply {
        let json: Value = serde_json::from_str(body).unwrap_or_default();
        let field = |names: &[&str]| names.iter().find_map(|name| json.get(name));
        let text = |names: &[&str]| field(names).and_then(Value::as_str).map(str::to_owned);
        let role = |names: &[&str]| text(names).and_then(|word| Role::parse(&word));

        match (self, request, status) {
            (_, Request::Status, 200) => {
                let leader_id = text(&["leaderId", "leader_id", "leader"]);
                ParsedReply {
                    node_id: text(&["nodeId", "node_id", "id"]),
                    role: role(&["role", "state"]),
                    term: field(&["term"]).and_then(Value::as_f64).map(|term| (term as u64).min(MAX_TERM)),
                    leader: (0..3).find(|node| leader_id == Some(self.node_id(*node))),
                    leader_id,
                    value: None,
                }
            }
            (Self::Consensus, Request::Read(key), 200) => {
                let data = field(&["stateMachine", "state_machine"]).and_then(Value::as_object);
                ParsedReply { value: data.map(|data| data.get(key).cloned()), ..ParsedReply::default() }
            }
            (Self::Consensus, Request::ReadNewest { .. }, 200 | 404) => {
                let value = field(&["value"]).filter(|value| !value.is_null()).cloned();
                ParsedReply { role: Some(Role::Leader), value: Some(value), ..ParsedReply::default() }
            }
            (Self::Store, Request::Read(_) | Request::ReadNewest { .. }, 200 | 404) => {
                let value = if status == 404 { Some(None) } else { field(&["value"]).cloned().map(Some) };
                ParsedReply { role: role(&["nodeRole", "node_role"]), value, ..ParsedReply::default() }
            }
            _ => ParsedReply::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replies_of_the_raft_chapters_are_understood() {
        let debug =
            r#"{"nodeId":"node2","state":"follower","term":3,"leaderId":"node1","stateMachine":{"a":"1"}}"#;
        let status = Api::Consensus.parse_reply(&Request::Status, 200, debug);
        assert_eq!((status.role, status.term, status.leader), (Some(Role::Follower), Some(3), Some(0)));

        let value = |request, body| Api::Consensus.parse_reply(&request, 200, body).value;
        assert_eq!(value(Request::Read("a".to_owned()), debug), Some(Some(json!("1"))));
        assert_eq!(value(Request::Read("b".to_owned()), debug), Some(None));
        for missing in [r#"{"key":"b"}"#, r#"{"key":"b","value":null}"#] {
            assert_eq!(value(Request::ReadNewest { key: "b".to_owned(), query: "" }, missing), Some(None));
        }

        let election = Api::Consensus.parse_reply(
            &Request::Status,
            200,
            r#"{"id":"node3","state":"leader","term":1,"leader":"node3"}"#,
        );
        assert_eq!((election.role, election.leader), (Some(Role::Leader), Some(2)));
    }
}
