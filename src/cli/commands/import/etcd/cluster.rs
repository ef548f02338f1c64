//! A gRPC client for one of the two clusters of an import, which moves to the next node when its node fails.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use bellwether_base::env::dial::dial;
use bellwether_base::env::tls::ConnectFault;
use bellwether_client::internal::jittered;
use bellwether_etcd_api::etcdserverpb::auth_client::AuthClient;
use bellwether_etcd_api::etcdserverpb::kv_client::KvClient;
use bellwether_etcd_api::etcdserverpb::lease_client::LeaseClient;
use bellwether_etcd_api::etcdserverpb::watch_client::WatchClient;
use bellwether_etcd_api::etcdserverpb::*;
use futures::channel::mpsc::{self, UnboundedSender};
use futures::{StreamExt, stream};
use http::Uri;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio_rustls::rustls::ClientConfig;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status, Streaming};

use crate::cli::connect::endpoints::Access;
use crate::cli::ui::output;
use crate::cli::{Exit, Failure};

/// How often a call is attempted if its errors are transient, as during an election.
const MAX_ATTEMPTS: u32 = 30;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// A frozen node must not use up the TTL of a lease.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Without pings, a watch would wait forever for a node that has lost power. etcd disconnects a client that pings
/// more often than every five seconds.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct Cluster {
    /// What messages call the cluster.
    name: &'static str,
    /// The URLs of the nodes. `channel` leads to the first, unless connecting to it has failed.
    urls: Vec<String>,
    tls: Option<Arc<ClientConfig>>,
    channel: Channel,
    shared: Arc<Mutex<Shared>>,
}

/// The state that all clones of a [`Cluster`] share.
struct Shared {
    /// The user's name and password, with which a missing token is replaced.
    password: Option<(String, String)>,
    token: Option<String>,
    /// An outage was reported, and no call has succeeded since.
    is_in_outage: bool,
}

impl Cluster {
    /// Connects to the first node that responds.
    pub(crate) async fn open(name: &'static str, access: &Access) -> Result<Self, Failure> {
        let tls = access.tls_config()?;
        let token = access.token.clone().filter(|_| access.password.is_none());
        let shared = Shared { password: access.password.clone(), token, is_in_outage: false };

        let mut urls = access.urls.clone();
        let mut causes = Vec::new();
        for _ in 0..urls.len() {
            match connect(&urls[0], tls.clone()).await {
                Ok(channel) => {
                    return Ok(Self { name, urls, tls, channel, shared: Arc::new(Mutex::new(shared)) });
                }
                Err(error) => causes.push(format!("{}: {}", urls[0], ConnectFault::describe(&*error))),
            }
            urls.rotate_left(1);
        }

        let causes = causes.join("; ");
        let hint = match ConnectFault::named_in(&causes) {
            Some(fault) if fault.is_about_certificates() => {
                "check --cacert, --cert and --key. If the clusters need different ones, give --etcd the name of a context"
            }
            _ => "check the address and the port, and write https:// exactly if the node uses TLS",
        };
        Err(Failure::error(format_args!("cannot connect to {name}: {causes}")).hint(hint))
    }

    /// Prepares another attempt if the error is transient, and otherwise returns it.
    pub(crate) async fn recover_from(&mut self, status: &Status) -> Result<(), Failure> {
        if status.code() == Code::Unauthenticated && self.forget_token() {
            return Ok(());
        }
        // A status that the server sent has no source. All others come from the connection.
        if status.code() != Code::Unavailable && status.source().is_none() {
            return Err(self.failure(status));
        }

        if !std::mem::replace(&mut self.shared.lock().is_in_outage, true) {
            output::note(format_args!(
                "{} at {}: {}; trying again",
                self.name,
                self.urls[0],
                describe(status)
            ));
        }
        tokio::time::sleep(jittered(RETRY_INTERVAL)).await;
        self.urls.rotate_left(1);
        // If this fails, so does the next call, which then moves on to another node.
        if let Ok(channel) = connect(&self.urls[0], self.tls.clone()).await {
            self.channel = channel;
        }
        Ok(())
    }

    pub(crate) async fn range(&mut self, request: RangeRequest) -> Result<RangeResponse, Failure> {
        self.call(request, RESPONSE_TIMEOUT, async |channel, request| kv(channel).range(request).await).await
    }

    /// Applies the operations in one transaction.
    pub(crate) async fn write(&mut self, success: Vec<RequestOp>) -> Result<(), Failure> {
        // A large value is alone in its transaction, so an error about its size can name the key.
        let only_key = match &success[..] {
            [RequestOp { request: Some(request_op::Request::RequestPut(put)) }] => Some(put.key.clone()),
            _ => None,
        };

        let request = TxnRequest { success, ..TxnRequest::default() };
        let txn = async |channel, request| kv(channel).txn(request).await;
        match (self.call(request, RESPONSE_TIMEOUT, txn).await, only_key) {
            (Ok(_), _) => Ok(()),
            (Err(failure), None) => Err(failure),
            (Err(failure), Some(key)) => {
                let key = String::from_utf8_lossy(&key);
                Err(Failure::new(failure.exit(), format_args!("cannot copy {key:?}: {failure}")))
            }
        }
    }

    pub(crate) async fn grant(&mut self, id: i64, ttl: i64) -> Result<(), Failure> {
        let grant = async |channel, request| LeaseClient::new(channel).lease_grant(request).await;
        self.call(LeaseGrantRequest { id, ttl }, RESPONSE_TIMEOUT, grant).await?;
        Ok(())
    }

    pub(crate) async fn revoke(&mut self, id: i64) -> Result<(), Failure> {
        let revoke = async |channel, request| LeaseClient::new(channel).lease_revoke(request).await;
        self.call(LeaseRevokeRequest { id }, RESPONSE_TIMEOUT, revoke).await?;
        Ok(())
    }

    /// The TTL with which a lease was granted, or `None` if the lease is gone.
    pub(crate) async fn granted_ttl(&mut self, id: i64) -> Result<Option<i64>, Failure> {
        let ask = async |channel, request| LeaseClient::new(channel).lease_time_to_live(request).await;
        let lease = self.call(LeaseTimeToLiveRequest { id, keys: false }, RESPONSE_TIMEOUT, ask).await?;
        // With 0, less than a second is left. A lease that is gone has -1.
        Ok((lease.ttl >= 0).then_some(lease.granted_ttl))
    }

    /// Renews a lease, and returns whether it still exists.
    pub(crate) async fn keep_alive(&mut self, id: i64) -> Result<bool, Failure> {
        let renew = async |channel, request: Request<LeaseKeepAliveRequest>| {
            // A server may end the call as soon as the client has, so the stream stays open until the response has
            // arrived. Dropping the sender then ends it, which dropping the responses would not.
            let (_sender, later) = mpsc::unbounded();
            let requests = request.map(|first| stream::iter([first]).chain(later));
            let mut responses = LeaseClient::new(channel).lease_keep_alive(requests).await?.into_inner();
            let response = responses.message().await?;
            response.map(Response::new).ok_or_else(|| Status::unavailable("the stream ended"))
        };
        Ok(self.call(LeaseKeepAliveRequest { id }, RENEWAL_TIMEOUT, renew).await?.ttl > 0)
    }

    /// Opens a watch stream with its first request. It tries for as long as the errors are transient.
    pub(crate) async fn watch(
        &mut self,
        first: WatchRequest,
    ) -> Result<(UnboundedSender<WatchRequest>, Streaming<WatchResponse>), Failure> {
        loop {
            // etcd checks the token only after the stream has opened, and an idle token may have expired.
            self.forget_token();

            let (sender, later) = mpsc::unbounded();
            let requests = stream::iter([first.clone()]).chain(later);
            let watch = async |channel, requests| {
                WatchClient::new(channel).max_decoding_message_size(usize::MAX).watch(requests).await
            };
            match self.attempt(requests, RESPONSE_TIMEOUT, watch).await {
                Ok(responses) => return Ok((sender, responses)),
                Err(status) => self.recover_from(&status).await?,
            }
        }
    }

    /// Retries a call whose outcome is unknown. That is safe, because writing a copy twice changes nothing.
    async fn call<Q: Clone, R>(
        &mut self,
        message: Q,
        mut timeout: Duration,
        send: impl AsyncFn(Channel, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, Failure> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            match self.attempt(message.clone(), timeout, &send).await {
                Ok(response) => return Ok(response),
                Err(status) if attempts == MAX_ATTEMPTS => return Err(self.failure(&status)),
                Err(status) => self.recover_from(&status).await?,
            }
            // The cluster may be slow rather than frozen.
            timeout = (timeout * 2).min(RESPONSE_TIMEOUT);
        }
    }

    /// Sends a message once, after logging in if that is necessary.
    async fn attempt<Q, R>(
        &self,
        message: Q,
        timeout: Duration,
        send: impl AsyncFnOnce(Channel, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, Status> {
        let mut request = Request::new(message);
        if let Some(token) = within(RESPONSE_TIMEOUT, self.token()).await? {
            let token =
                token.try_into().map_err(|_| Status::invalid_argument("the token is not a valid header"))?;
            request.metadata_mut().insert("token", token);
        }

        let response = within(timeout, send(self.channel.clone(), request)).await?;
        self.shared.lock().is_in_outage = false;
        Ok(response.into_inner())
    }

    /// Logs in over gRPC, because etcd's JSON gateway refuses a client certificate that has a common name.
    async fn token(&self) -> Result<Option<String>, Status> {
        let (name, password) = match &*self.shared.lock() {
            Shared { token: None, password: Some(password), .. } => password.clone(),
            shared => return Ok(shared.token.clone()),
        };

        let request = AuthenticateRequest { name, password };
        let token = match AuthClient::new(self.channel.clone()).authenticate(request).await {
            Ok(response) => Some(response.into_inner().token),
            // `--user` applies to both clusters, and only one may have users. etcd's client also ignores this error.
            Err(status) if status.message().contains("authentication is not enabled") => {
                self.shared.lock().password = None;
                None
            }
            Err(status) => return Err(status),
        };
        self.shared.lock().token.clone_from(&token);
        Ok(token)
    }

    /// Makes the next call log in again. Returns false if there is no password for that.
    fn forget_token(&self) -> bool {
        let mut shared = self.shared.lock();
        if shared.password.is_some() {
            shared.token = None;
        }
        shared.password.is_some()
    }

    fn failure(&self, status: &Status) -> Failure {
        let message = format!("{}: {}", self.name, describe(status));
        // etcd reports a wrong password, and a request without a user, as an invalid argument.
        let is_about_login = matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
            || ["authentication failed", "user name is empty"].iter().any(|text| message.contains(text));
        if !is_about_login {
            return Failure::error(message);
        }
        Failure::new(Exit::Authentication, message)
            .hint("check --user. If the clusters have different users, give --etcd the name of a context")
    }
}

async fn within<T>(timeout: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let late = |_| Status::unavailable(format!("no response within {timeout:?}"));
    tokio::time::timeout(timeout, call).await.map_err(late)?
}

/// The server's message, or the cause of a broken connection.
fn describe(status: &Status) -> String {
    status.source().map_or_else(|| status.message().to_owned(), ConnectFault::describe)
}

/// The size of a page is estimated from the previous one, so it can exceed tonic's default limit of 4 MiB.
fn kv(channel: Channel) -> KvClient<Channel> {
    KvClient::new(channel).max_decoding_message_size(usize::MAX)
}

async fn connect(url: &str, tls: Option<Arc<ClientConfig>>) -> anyhow::Result<Channel> {
    let uri: Uri = url.parse().with_context(|| format!("{url:?} is not a URL"))?;
    let authority = uri.authority().with_context(|| format!("{url} names no host"))?.clone();
    let tls = tls.filter(|_| uri.scheme_str() == Some("https"));

    // tonic's own TLS can't take our configuration, which may skip the verification of certificates.
    let connector = tower::service_fn(move |_| {
        let (authority, tls) = (authority.clone(), tls.clone());
        async move { dial(authority.as_str(), tls.as_deref(), b"h2").await.map(TokioIo::new) }
    });

    let endpoint = Endpoint::from(uri)
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    let channel = endpoint.connect_with_connector(connector).await?;

    // A wrong scheme or a rejected certificate shows only in the first call. A refusal by the server will do.
    let probe =
        RangeRequest { key: vec![0].into(), serializable: true, count_only: true, ..RangeRequest::default() };
    match tokio::time::timeout(CONNECT_TIMEOUT, kv(channel.clone()).range(probe)).await {
        Err(_) => bail!("no response within {CONNECT_TIMEOUT:?}"),
        Ok(Err(status)) if status.source().is_some() => Err(status.into()),
        Ok(Err(status)) if status.code() == Code::Internal => bail!("its response is not gRPC"),
        Ok(_) => Ok(channel),
    }
}
