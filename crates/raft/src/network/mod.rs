//! Raft's messages between nodes, over gRPC on the shared port.
//!
//! - `client` sends the engine's messages: `heartbeat` its heartbeats, `replicate` its entries, and `snapshot`
//!   the long transfers, with `pacing` and `progress`. `ask` carries the short and frequent ones. `revocable`
//!   takes messages back from a connection that the engine no longer uses.
//! - `server` receives messages for the engine, and `install` the leader's snapshot. With `fetch`, a node whose engine
//!   cannot start gets a snapshot.
//! - `pool` has each member's `connection`s, which `keep_alive` keeps open. `addresses` has the new addresses of
//!   members that have moved, and `link_health` the ping statistics for a diagnosis.
//! - `faults` injects faults into both directions on demand.
//!
//! Each unary message, and the first one of each stream, has a header: the cluster, the sender and its boot ID, and
//! the receiver. The receiver checks it (the node's `peers`) before the engine gets the message.

pub mod addresses;
pub mod ask;
pub mod client;
pub mod connection;
pub mod faults;
pub mod fetch;
#[cfg(test)]
mod fuzz;
pub(super) mod heartbeat;
mod install;
mod keep_alive;
pub mod link_health;
mod merge;
mod pacing;
pub mod pool;
pub mod progress;
mod replicate;
mod revocable;
pub mod sent;
pub mod server;
mod snapshot;

use std::io;

use tonic::{Code, Status};

use self::connection::root_cause;

/// Limit of a message to a peer. Messages have at most 1 MiB of entries, but a single entry may have a value
/// of the largest size.
pub const MAX_MESSAGE_BYTES: usize = 16 * 1024 * 1024;

/// The metadata key for the kind of a refusal.
const REFUSAL_KEY: &str = "bellwether-refusal";

/// The reason why a peer refuses the messages of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// The peer belongs to another cluster, or is not the member for which the message was meant.
    WrongAddress,
    /// The peer knows of another boot from this data directory, so one of the two directories is a copy.
    CopiedDirectory,
    /// The peer is starting or stopping.
    NotReady,
    /// The peer has committed entries that this node's log lacks.
    CommittedIsMissing,
    /// This version cannot read the cluster's log.
    TooOld,
}

const REFUSAL_KINDS: [RefusalKind; 5] = [
    RefusalKind::WrongAddress,
    RefusalKind::CopiedDirectory,
    RefusalKind::NotReady,
    RefusalKind::CommittedIsMissing,
    RefusalKind::TooOld,
];

impl RefusalKind {
    fn as_str(self) -> &'static str {
        match self {
            RefusalKind::WrongAddress => "wrong-address",
            RefusalKind::CopiedDirectory => "copied-directory",
            RefusalKind::NotReady => "not-ready",
            RefusalKind::CommittedIsMissing => "committed-is-missing",
            RefusalKind::TooOld => "too-old",
        }
    }
}

/// A refusal as a gRPC status.
pub fn refusal(kind: RefusalKind, why: impl Into<String>) -> Status {
    let mut status = Status::new(Code::FailedPrecondition, why);
    status.metadata_mut().insert(REFUSAL_KEY, tonic::metadata::MetadataValue::from_static(kind.as_str()));
    status
}

/// The refusal in a status, if it is one.
pub fn refusal_kind(status: &Status) -> Option<RefusalKind> {
    let text = status.metadata().get(REFUSAL_KEY)?.to_str().ok()?;
    REFUSAL_KINDS.into_iter().find(|kind| kind.as_str() == text)
}

/// Whether the message was certainly not sent, because the peer refused the connection.
pub fn was_never_sent(status: &Status) -> bool {
    let cause = root_cause(status).downcast_ref::<io::Error>();
    cause.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

#[cfg(test)]
mod tests {
    use super::connection::Client;
    use super::*;
    use bellwether_base::proto::peer::HelloRequest;

    #[tokio::test]
    async fn only_a_refused_connection_shows_that_nothing_was_sent() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let endpoint = tonic::transport::Endpoint::from_shared(url).expect("a URL");
        let mut client = Client::new(endpoint.connect_lazy());
        let hang_up = async { drop(listener.accept().await.expect("a connection")) };
        let (sent, ()) = tokio::join!(client.hello(HelloRequest::default()), hang_up);
        assert!(!was_never_sent(&sent.expect_err("no answer")));
        drop(listener);
        let refused = client.hello(HelloRequest::default()).await.expect_err("nobody listens");
        assert!(was_never_sent(&refused), "{refused:?}");
    }
}
