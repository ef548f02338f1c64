//! A gRPC client for one of the two clusters of an import, which moves to the next node when its node fails.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bellwether_etcd_api::etcdserverpb::kv_client::KvClient;
use bellwether_etcd_api::etcdserverpb::lease_client::LeaseClient;
use bellwether_etcd_api::etcdserverpb::watch_client::WatchClient;
use bellwether_etcd_api::etcdserverpb::*;
use futures::channel::mpsc::{self, UnboundedSender};
use futures::{StreamExt, stream};
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_util::either::Either;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status, Streaming};

use crate::cli::Failure;
use crate::cli::connect::endpoints::Access;

/// How often a call is attempted if its errors are transient, as during an election.
const MAX_ATTEMPTS: u32 = 30;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Without pings, a watch would wait forever for a node that has lost power. etcd disconnects a client that pings
/// more often than every five seconds.
const PING_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct Cluster {
    /// The URLs of the nodes. `channel` leads to the first, unless connecting to it has failed.
    urls: Vec<String>,
    tls: Option<Arc<ClientConfig>>,
    token: Option<AsciiMetadataValue>,
    channel: Channel,
}

impl Cluster {
    /// Connects to the first node that is reachable.
    pub async fn open(access: &Access) -> Result<Self, Failure> {
        let token = access.fresh_token().await?;
        let token = token.map(AsciiMetadataValue::try_from).transpose().map_err(Failure::error)?;
        let tls = access.tls_config()?;

        let mut urls = access.urls.clone();
        let mut last_error = "no nodes are named".to_owned();
        for _ in 0..urls.len() {
            match connect(&urls[0], tls.clone()).await {
                Ok(channel) => return Ok(Self { urls, tls, token, channel }),
                Err(error) => last_error = format!("{error}: {}", error.root_cause()),
            }
            urls.rotate_left(1);
        }
        Err(Failure::error(last_error))
    }

    /// Moves to the next node after a pause if the error is transient, and otherwise returns it.
    pub async fn recover_from(&mut self, status: &Status) -> Result<(), Failure> {
        // A status that the server sent has no source. All others come from the connection.
        if status.code() != Code::Unavailable && status.source().is_none() {
            return Err(failure(status));
        }

        tokio::time::sleep(RETRY_INTERVAL).await;
        self.urls.rotate_left(1);
        // If this fails, so does the next call, which then moves on to another node.
        if let Ok(channel) = connect(&self.urls[0], self.tls.clone()).await {
            self.channel = channel;
        }
        Ok(())
    }

    pub async fn range(&mut self, request: RangeRequest) -> Result<RangeResponse, Failure> {
        self.call(request, async |channel, request| kv(channel).range(request).await).await
    }

    /// Applies the operations in one transaction.
    pub async fn write(&mut self, success: Vec<RequestOp>) -> Result<(), Failure> {
        let request = TxnRequest { success, ..TxnRequest::default() };
        self.call(request, async |channel, request| kv(channel).txn(request).await).await?;
        Ok(())
    }

    pub async fn grant(&mut self, id: i64, ttl: i64) -> Result<(), Failure> {
        let grant = async |channel, request| LeaseClient::new(channel).lease_grant(request).await;
        self.call(LeaseGrantRequest { id, ttl }, grant).await?;
        Ok(())
    }

    pub async fn revoke(&mut self, id: i64) -> Result<(), Failure> {
        let revoke = async |channel, request| LeaseClient::new(channel).lease_revoke(request).await;
        self.call(LeaseRevokeRequest { id }, revoke).await?;
        Ok(())
    }

    /// The TTL with which a lease was granted, or `None` if the lease is gone.
    pub async fn granted_ttl(&mut self, id: i64) -> Result<Option<i64>, Failure> {
        let ask = async |channel, request| LeaseClient::new(channel).lease_time_to_live(request).await;
        let lease = self.call(LeaseTimeToLiveRequest { id, keys: false }, ask).await?;
        // With 0, less than a second is left. A lease that is gone has -1.
        Ok((lease.ttl >= 0).then_some(lease.granted_ttl))
    }

    /// Renews a lease, and returns whether it still exists.
    pub async fn keep_alive(&mut self, id: i64) -> Result<bool, Failure> {
        let renew = async |channel, request: Request<LeaseKeepAliveRequest>| {
            // A server may end the call as soon as the client has, so the stream stays open until the response has
            // arrived. Dropping the sender then ends it, which dropping the responses would not.
            let (_sender, later) = mpsc::unbounded();
            let requests = request.map(|first| stream::iter([first]).chain(later));
            let mut responses = LeaseClient::new(channel).lease_keep_alive(requests).await?.into_inner();
            let response = responses.message().await?;
            response.map(Response::new).ok_or_else(|| Status::unavailable("the stream ended"))
        };
        Ok(self.call(LeaseKeepAliveRequest { id }, renew).await?.ttl > 0)
    }

    /// Opens a watch stream with its first request. It tries for as long as the errors are transient.
    pub async fn watch(
        &mut self,
        first: WatchRequest,
    ) -> Result<(UnboundedSender<WatchRequest>, Streaming<WatchResponse>), Failure> {
        loop {
            let (sender, later) = mpsc::unbounded();
            let requests = self.authenticated(stream::iter([first.clone()]).chain(later));
            let mut client = WatchClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
            match client.watch(requests).await {
                Ok(responses) => return Ok((sender, responses.into_inner())),
                Err(status) => self.recover_from(&status).await?,
            }
        }
    }

    /// Retries a call whose outcome is unknown. That is safe, because writing a copy twice changes nothing.
    async fn call<Q: Clone, R>(
        &mut self,
        message: Q,
        send: impl AsyncFn(Channel, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, Failure> {
        let mut status = Status::unavailable("no attempt was made");
        for _ in 0..MAX_ATTEMPTS {
            let sending = send(self.channel.clone(), self.authenticated(message.clone()));
            status = match tokio::time::timeout(RESPONSE_TIMEOUT, sending).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => Status::unavailable("no response in time"),
            };
            self.recover_from(&status).await?;
        }
        Err(failure(&status))
    }

    fn authenticated<Q>(&self, message: Q) -> Request<Q> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }
}

/// The size of a page is estimated from the previous one, so it can exceed tonic's default limit of 4 MiB.
fn kv(channel: Channel) -> KvClient<Channel> {
    KvClient::new(channel).max_decoding_message_size(usize::MAX)
}

fn failure(status: &Status) -> Failure {
    Failure::error(format_args!("{:?}: {}", status.code(), status.message()))
}

async fn connect(url: &str, tls: Option<Arc<ClientConfig>>) -> anyhow::Result<Channel> {
    let uri: Uri = url.parse().with_context(|| format!("{url:?} is not a URL"))?;
    let authority = uri.authority().with_context(|| format!("{url} names no host"))?.clone();
    let tls = tls.filter(|_| uri.scheme_str() == Some("https")).map(|tls| {
        let mut tls = ClientConfig::clone(&tls);
        tls.alpn_protocols = vec![b"h2".to_vec()];
        TlsConnector::from(Arc::new(tls))
    });

    // tonic's own TLS can't take our configuration, which may skip the verification of certificates.
    let connector = tower::service_fn({
        let authority = authority.clone();
        move |_| {
            let (authority, tls) = (authority.clone(), tls.clone());
            async move {
                let tcp = TcpStream::connect(authority.as_str()).await?;
                tcp.set_nodelay(true)?;
                let Some(tls) = tls else { return Ok(TokioIo::new(Either::Left(tcp))) };
                let host = authority.host().trim_matches(['[', ']']).to_owned();
                let host = ServerName::try_from(host).map_err(io::Error::other)?;
                Ok::<_, io::Error>(TokioIo::new(Either::Right(tls.connect(host, tcp).await?)))
            }
        }
    });

    let endpoint =
        Endpoint::from(uri).connect_timeout(CONNECT_TIMEOUT).http2_keep_alive_interval(PING_INTERVAL);
    endpoint.connect_with_connector(connector).await.with_context(|| format!("connecting to {authority}"))
}
