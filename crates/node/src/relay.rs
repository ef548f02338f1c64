//! Passes HTTP requests of clients to another member, so that one address is enough to see the whole cluster.
//!
//! Through `ssh -L` or a load balancer, a client reaches one node, and the addresses of the others mean nothing to it.
//! The node that it reaches checks its credentials, and sends the request on with only the user's name, as it does
//! with a forwarded write. The receiver checks that user's permissions itself.
//!
//! Relayed requests have a connection of their own, so a long reply delays no heartbeat and no entry. The faults of
//! the lab do not apply to it, because the web console must show both sides of a partition.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tonic::{Code, Status};

use crate::membership::discovery::hello::LocalNode;
use bellwether_base::env::Threads;
use bellwether_base::env::net::Remote;
use bellwether_base::error::Error;
use bellwether_base::proto::log::{Caller, Unauthorized, caller};
use bellwether_base::proto::peer as pb;
use bellwether_raft::network::connection::{Client, root_cause};
use bellwether_raft::network::pool::Peer;
use bellwether_raft::network::{refusal_kind, was_never_sent};
use bellwether_store::{Access, Principal, Store};

/// The core sends the reply, so it does that in pieces between its other work.
const CHUNK_BYTES: usize = 64 * 1024;
/// Limit of cached connections. Any more must belong to members that have left or moved.
const MAX_CONNECTIONS: usize = 32;

pub type RelayedBody = BoxStream<'static, Result<Bytes, String>>;
/// Answers a request as if it had come on this connection.
pub type RelayHandler =
    Arc<dyn Fn(Request<Bytes>, Arc<Remote>) -> BoxFuture<'static, Response<RelayedBody>> + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    /// This node, or the member, does not accept the caller.
    #[error("{0}")]
    Refused(Error),
    #[error("there is no such member")]
    NoSuchMember,
    /// The member has not seen the request.
    #[error("{0}")]
    Unreachable(String),
    /// The member may have acted on the request.
    #[error("{0}")]
    Broken(String),
}

/// The connections by address. Each replaces itself when it breaks.
#[derive(Default)]
pub(crate) struct Relay(Mutex<BTreeMap<String, Client>>);

impl Relay {
    pub(crate) async fn send(
        &self,
        local: &LocalNode,
        peer: &Peer,
        request: Request<Bytes>,
        client: Option<SocketAddr>,
        caller: Option<Caller>,
    ) -> Result<Response<RelayedBody>, RelayError> {
        let (head, body) = request.into_parts();
        let message = pb::RelayRequest {
            header: Some(peer.header()),
            method: head.method.to_string(),
            target: head.uri.path_and_query().map(ToString::to_string).unwrap_or_default(),
            headers: headers_to_pb(&head.headers),
            body,
            client: client.map(|address| address.to_string()).unwrap_or_default(),
            caller,
        };

        let url = peer.url();
        let failed = |status: Status| {
            // The next request then finds out whether the member accepts connections at all.
            self.0.lock().remove(&url);
            error_of(&status)
        };
        let mut parts = self.connect(local, &url).await?.relay(message).await.map_err(failed)?.into_inner();
        let first = parts.message().await.map_err(failed)?.unwrap_or_default();

        let status = u16::try_from(first.status).ok().and_then(|status| StatusCode::from_u16(status).ok());
        let chunks =
            parts.map(|part| part.map(|part| part.chunk).map_err(|status| status.message().to_owned()));
        let mut response = Response::new(chunks.boxed());
        *response.status_mut() =
            status.ok_or_else(|| RelayError::Broken("its reply has no status".to_owned()))?;
        *response.headers_mut() = headers_from_pb(first.headers);
        Ok(response)
    }

    async fn connect(&self, local: &LocalNode, url: &str) -> Result<Client, RelayError> {
        if let Some(client) = self.0.lock().get(url) {
            return Ok(client.clone());
        }
        let client =
            local.dial(url).await.map_err(|error| RelayError::Unreachable(root_cause(&error).to_string()))?;
        let mut connections = self.0.lock();
        if connections.len() >= MAX_CONNECTIONS {
            connections.clear();
        }
        connections.insert(url.to_owned(), client.clone());
        Ok(client)
    }
}

fn error_of(status: &Status) -> RelayError {
    match status.code() {
        Code::Unauthenticated => RelayError::Refused(Unauthorized::UserChanged.into()),
        Code::PermissionDenied => RelayError::Unreachable(status.message().to_owned()),
        _ if refusal_kind(status).is_some() => RelayError::Unreachable(status.message().to_owned()),
        _ if was_never_sent(status) => RelayError::Unreachable(root_cause(status).to_string()),
        _ => RelayError::Broken(status.message().to_owned()),
    }
}

/// Leaves out the credentials, the origin that the first node has checked, and the headers about one connection.
fn headers_to_pb(headers: &HeaderMap) -> Vec<pb::HttpHeader> {
    use header::{AUTHORIZATION, CONNECTION, COOKIE, EXPECT, ORIGIN, TE, TRANSFER_ENCODING, UPGRADE};
    let local = [
        AUTHORIZATION,
        HeaderName::from_static("token"),
        COOKIE,
        ORIGIN,
        CONNECTION,
        EXPECT,
        TE,
        TRANSFER_ENCODING,
        UPGRADE,
    ];
    let passed = headers.iter().filter(|(name, _)| !local.contains(name));
    passed
        .map(|(name, value)| pb::HttpHeader {
            name: name.to_string(),
            value: value.as_bytes().to_vec().into(),
        })
        .collect()
}

fn headers_from_pb(headers: Vec<pb::HttpHeader>) -> HeaderMap {
    let mut map = HeaderMap::new();
    for pb::HttpHeader { name, value } in headers {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(&value)) {
            // Only a message with thousands of headers fills the map, and no member sends one.
            let _ = map.try_append(name, value);
        }
    }
    map
}

/// The receiver's side. The request runs on a serving thread, and ends when the result is dropped.
pub(crate) fn answer(
    (handler, threads): &(RelayHandler, Threads),
    store: &Store,
    is_outsider: &dyn Fn(IpAddr) -> bool,
    message: pb::RelayRequest,
) -> Result<impl Stream<Item = Result<pb::RelayPart, Status>> + use<>, Status> {
    // The sender may be behind, and still accept a password that has been changed.
    let user = match message.caller {
        Some(Caller { who: Some(caller::Who::User(name)), auth_revision: revision }) => {
            let allowed = store.authorize_access(Principal::User { name: &name, revision }, Access::Login);
            allowed.map_err(|_| Status::unauthenticated("the user was changed since the login"))?;
            Some(name.into())
        }
        _ => None,
    };
    let client: Option<SocketAddr> = message.client.parse().ok();
    // The sender has let the client in, so only readiness tells that this node would not. That stops an upgrade.
    let is_outsider = message.target.starts_with("/readyz")
        && client.is_some_and(|client| is_outsider(client.ip().to_canonical()));
    let address = client.unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into());
    let request = Request::builder().method(&message.method[..]).uri(message.target).body(message.body);
    let mut request = request.map_err(|error| Status::invalid_argument(error.to_string()))?;
    *request.headers_mut() = headers_from_pb(message.headers);

    let (handler, remote) = (handler.clone(), Arc::new(Remote { user, is_outsider, ..Remote::new(address) }));
    let (parts, mut sent) = mpsc::channel(1);
    threads.next_serving().spawn(async move {
        tokio::select! { biased;
            () = parts.closed() => {}
            _ = async { send_parts(handler(request, remote).await, &parts).await } => {}
        }
    });
    Ok(stream::poll_fn(move |context| sent.poll_recv(context)))
}

/// Returns `None` if the receiver has left.
async fn send_parts(
    response: Response<RelayedBody>,
    parts: &mpsc::Sender<Result<pb::RelayPart, Status>>,
) -> Option<()> {
    let (head, mut body) = response.into_parts();
    let (status, headers) = (head.status.as_u16().into(), headers_to_pb(&head.headers));
    parts.send(Ok(pb::RelayPart { status, headers, chunk: Bytes::new() })).await.ok()?;

    while let Some(next) = body.next().await {
        let mut rest = match next {
            Ok(bytes) => bytes,
            Err(why) => return parts.send(Err(Status::unavailable(why))).await.ok(),
        };
        while !rest.is_empty() {
            let chunk = rest.split_to(rest.len().min(CHUNK_BYTES));
            parts.send(Ok(pb::RelayPart { chunk, ..Default::default() })).await.ok()?;
        }
    }
    Some(())
}
