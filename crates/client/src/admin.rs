//! The requests of operators' commands: their routes, the encoding of their arguments, and the node that gets them.

use http::Method;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use crate::target::Target;
use crate::{Client, Error};

#[derive(Clone, Copy)]
pub enum Admin<'a> {
    /// `/status`, without its list of keys.
    Status,
    Facts,
    Diagnosis,
    Top,
    Usage {
        prefix: &'a str,
    },
    Locks {
        limit: usize,
    },
    /// A linearizable read that shows the store's revision, or that an earlier one is compacted.
    FirstKey {
        revision: Option<u64>,
    },
    Members,
    AddMember {
        url: &'a str,
        is_learner: bool,
    },
    ReplaceMember {
        member: &'a str,
        url: &'a str,
    },
    UpdateMember {
        member: &'a str,
        url: &'a str,
    },
    PromoteMember(&'a str),
    RemoveMember(&'a str),
    MoveLeader {
        to: Option<&'a str>,
    },
    Compact {
        revision: u64,
    },
    Resolve {
        keep: &'a str,
        recovers: bool,
    },
    RotateKey,
    /// These four have a message of etcd's API. The first names a call of the service, such as `user/add`.
    Auth(&'a str, &'a Json),
    Alarm(&'a Json),
    Txn(&'a Json),
    CompactInEtcd(&'a Json),
}

impl Admin<'_> {
    /// Sends the request, and reads those fields of the reply that `T` has.
    pub async fn send<T: DeserializeOwned>(self, client: &Client) -> Result<T, Error> {
        let (method, target) = self.route()?;
        let target = if matches!(self, Self::Usage { .. } | Self::Locks { .. }) {
            client.with_consistency(target)
        } else {
            target
        };
        let body = match self {
            Self::Auth(_, message)
            | Self::Alarm(message)
            | Self::Txn(message)
            | Self::CompactInEtcd(message) => message.to_string(),
            _ => String::new(),
        };

        let reply = match self {
            Self::MoveLeader { .. } | Self::Compact { .. } => {
                client.call_leader(target.as_str(), body).await?
            }
            _ => client.request(method, target.as_str(), body).await?,
        };
        serde_json::from_slice(&reply).map_err(unreadable)
    }

    /// As [`Admin::send`], for a caller that needs nothing from the reply.
    pub async fn perform(self, client: &Client) -> Result<(), Error> {
        self.send::<Json>(client).await.map(drop)
    }

    fn route(self) -> Result<(Method, Target), Error> {
        let (at, member_at) = (Target::new, |member| Target::of("/v1/members", member));
        // An unset shell variable must not select the server's default.
        let named = |name| member_at(name).map(|_| name);
        Ok(match self {
            Self::Status => (Method::GET, at("/status").with("limit", 0)),
            Self::Facts => (Method::GET, at("/v1/facts")),
            Self::Diagnosis => (Method::GET, at("/v1/diagnosis")),
            Self::Top => (Method::GET, at("/v1/top")),
            Self::Usage { prefix: "" } => (Method::GET, at("/v1/usage")),
            Self::Usage { prefix } => (Method::GET, at("/v1/usage").with("prefix", prefix)),
            Self::Locks { limit } => (Method::GET, at("/v1/locks").with("limit", limit)),
            Self::FirstKey { revision } => (
                Method::GET,
                at("/v1/keys?limit=1&keys_only=true&consistency=linearizable")
                    .with_some("revision", revision),
            ),
            Self::Members => (Method::GET, at("/v1/members")),
            Self::AddMember { url, is_learner } => {
                (Method::POST, at("/v1/members").with("url", url).with("learner", is_learner))
            }
            Self::ReplaceMember { member, url } => {
                (Method::POST, at("/v1/members").with("url", url).with("replaces", named(member)?))
            }
            Self::UpdateMember { member, url } => (Method::PUT, member_at(member)?.with("url", url)),
            Self::PromoteMember(member) => (Method::PUT, member_at(member)?.with("voter", true)),
            Self::RemoveMember(member) => (Method::DELETE, member_at(member)?),
            Self::MoveLeader { to } => {
                (Method::POST, at("/v1/leader").with_some("to", to.map(named).transpose()?))
            }
            Self::Compact { revision } => (Method::POST, at("/v1/compact").with("revision", revision)),
            Self::Resolve { keep, recovers } => {
                (Method::POST, at("/v1/resolve").with("keep", named(keep)?).with("recover", recovers))
            }
            Self::RotateKey => (Method::POST, at("/v1/token/rotate-key")),
            Self::Auth(call, _) => (Method::POST, at(&format!("/v3/auth/{call}"))),
            Self::Alarm(_) => (Method::POST, at("/v3/maintenance/alarm")),
            Self::Txn(_) => (Method::POST, at("/v3/kv/txn")),
            Self::CompactInEtcd(_) => (Method::POST, at("/v3/kv/compaction")),
        })
    }
}

pub(crate) fn unreadable(why: impl std::fmt::Display) -> Error {
    Error::Server { status: 200, message: format!("an unreadable reply: {why}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_argument_and_is_never_empty() {
        let (_, target) = Admin::Resolve { keep: "a&recover=true", recovers: false }.route().expect("a name");
        assert_eq!(target.as_str().matches('&').count(), 1, "{target:?}");
        for request in [Admin::RemoveMember(""), Admin::MoveLeader { to: Some("") }] {
            assert!(request.route().is_err());
        }
    }
}
