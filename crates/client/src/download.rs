//! A download that resumes where its connection broke.

use std::time::Duration;

use bytes::Bytes;
use http::header::{ETAG, HeaderName};
use http::{Method, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use tokio::time::{Instant, sleep, sleep_until};

use crate::jitter::jittered;
use crate::reply::CLUSTER;
use crate::target::Target;
use crate::transport::{RawRequest, SendError, Transport};
use crate::{Error, Reason};

/// The default time for which the client tries to resume a download from an unreachable node.
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node has to accept a receipt. It needs neither a quorum nor its disk for that.
const RECEIPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The header with which a request asks for a [`Receipt`], and in which the response has it.
pub(crate) const RECEIPT: &str = "x-bellwether-receipt";

pub(crate) type Headers = Vec<(&'static str, String)>;

/// Tells the node that has sent a backup that it is stored.
pub struct Receipt {
    transport: Transport,
    node: String,
    request: RawRequest,
}

impl Receipt {
    /// A failure is not reported, because it only makes the node's last backup look older than it is.
    pub async fn confirm(self) {
        let _ = self.transport.send(&self.node, &self.request, RECEIPT_TIMEOUT).await;
    }
}

/// A reply that is being received.
pub struct Download {
    transport: Transport,
    node: String,
    target: String,
    headers: Headers,
    receipt: Option<String>,
    revision: Option<u64>,
    cluster: Option<String>,
    may_be_older: bool,
    /// The entity tag of these bytes, if the node can send the rest of them later.
    tag: Option<String>,
    received: u64,
    resume_timeout: Duration,
    body: Incoming,
}

impl Download {
    pub(crate) fn new(
        transport: &Transport,
        node: &str,
        target: &str,
        headers: Headers,
        response: Response<Incoming>,
    ) -> Self {
        let text = |name: HeaderName| Some(response.headers().get(name)?.to_str().ok()?.to_owned());
        Self {
            transport: transport.clone(),
            node: node.to_owned(),
            target: target.to_owned(),
            headers,
            receipt: text(HeaderName::from_static(RECEIPT)),
            revision: text(HeaderName::from_static("x-bellwether-revision"))
                .and_then(|revision| revision.parse().ok()),
            cluster: text(HeaderName::from_static(CLUSTER)),
            may_be_older: response.headers().contains_key("x-bellwether-may-be-older"),
            tag: text(ETAG),
            received: 0,
            resume_timeout: RESUME_TIMEOUT,
            body: response.into_body(),
        }
    }

    /// Sets how long the client tries to resume the download while the node is unreachable.
    pub fn set_resume_timeout(&mut self, timeout: Duration) {
        self.resume_timeout = timeout;
    }

    /// The revision of the store, as the reply reports it.
    pub fn revision(&self) -> Option<u64> {
        self.revision
    }

    /// The id of the cluster that sends the reply.
    pub fn cluster(&self) -> Option<&str> {
        self.cluster.as_deref()
    }

    /// Whether the node had no contact with a leader, so that the reply may lack acknowledged writes.
    pub fn may_be_older(&self) -> bool {
        self.may_be_older
    }

    /// A reply that may lack acknowledged writes has none.
    pub fn receipt(&self) -> Option<Receipt> {
        let target = Target::new("/v1/snapshot/stored").with("receipt", self.receipt.as_ref()?);
        let mut request = RawRequest::json(Method::POST, target.as_str(), String::new());
        // Another cluster may have the address by then.
        request.headers.extend(self.cluster.clone().map(|cluster| (CLUSTER, cluster)));
        Some(Receipt { transport: self.transport.clone(), node: self.node.clone(), request })
    }

    /// The number of bytes that have not arrived yet, if the node has reported the length.
    pub fn remaining(&self) -> Option<u64> {
        self.body.size_hint().exact()
    }

    /// Returns the next part, or `None` at the end. If the connection breaks, asks the same node for the
    /// rest.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while let Some(frame) = self.body.frame().await {
            match frame.map(hyper::body::Frame::into_data) {
                Ok(Ok(part)) => {
                    self.received += part.len() as u64;
                    return Ok(Some(part));
                }
                Ok(Err(_trailers)) => {}
                Err(error) => self.body = self.rest(Reason::of_connection(&error)).await?,
            }
        }
        Ok(None)
    }

    async fn rest(&self, why: Reason) -> Result<Incoming, Error> {
        let broke = || Error::Unreachable { why: SendError::Broken(why.clone()).why(&self.node) };
        let mut request = RawRequest::get(&self.target);
        request.headers.extend(self.headers.iter().cloned());
        request.headers.push(("range", format!("bytes={}-", self.received)));
        request.headers.push(("if-range", self.tag.clone().ok_or_else(broke)?));
        let deadline = Instant::now() + self.resume_timeout;
        loop {
            let give_up = sleep_until(deadline.max(Instant::now() + self.transport.overdue_after()));
            match self.transport.begin(&self.node, &request, give_up).await {
                Ok(rest) if rest.status() == StatusCode::PARTIAL_CONTENT => return Ok(rest.into_body()),
                // The reply would start from the beginning.
                Ok(other) if other.status() != StatusCode::TOO_MANY_REQUESTS => return Err(broke()),
                _ if Instant::now() < deadline => sleep(jittered(RETRY_INTERVAL)).await,
                _ => return Err(broke()),
            }
        }
    }
}
