//! Decides what each response to a client says about the node, whichever layer has made it.
//!
//! The rule ignores causes, so it also covers unforeseen faults: a status of 429 or 5xx, or no response within a
//! second, is a failure unless the client has asked for it. For example, a follower's 503 for a write that it must not
//! forward is marked [`ByDesign`], but the same status because of a limit is not. Any other error counts against the
//! client, unless it is a normal result, such as a missing key. A write that reaches a follower without saying whether
//! to forward it is counted apart, as [`Misdirected`].

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Request, Response, StatusCode};
use tokio::time::Instant;
use tonic::{Code, Status};

use bellwether_api::credentials::Head;
use bellwether_api::{ByDesign, Misdirected};
use bellwether_base::metrics::Metrics;
use bellwether_base::metrics::responses::{NO_RESPONSE, ServiceOutcome};
use bellwether_node::session::FAIR_TIMEOUT;

/// A client that hangs up earlier may just have lost interest.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);

/// A client's request without a response yet. If it is dropped, the client has given up.
pub(crate) struct PendingRequest {
    /// `None` once the request is counted.
    metrics: Option<Arc<Metrics>>,
    client: IpAddr,
    began: Instant,
    has_token: bool,
    purpose: Purpose,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The client expects a quick response.
    Work,
    /// The request may wait for as long as the client likes.
    Wait,
    /// The status only opens the stream, and says nothing about the calls within it.
    Stream,
    /// A health check reports on the node by its status, and is not work that the node has failed to do.
    Check,
}

impl PendingRequest {
    pub(crate) fn new<B>(
        metrics: Arc<Metrics>,
        client: IpAddr,
        request: &Request<B>,
        purpose: Purpose,
    ) -> Self {
        let has_token = Head { headers: request.headers(), remote: None }.token().is_some();
        Self { metrics: Some(metrics), client, began: Instant::now(), has_token, purpose }
    }

    pub(crate) fn answer<B>(mut self, response: &Response<B>) {
        let code = grpc_code(response.headers());
        let status = code.map_or(response.status(), status_of);
        let is_by_design = response.extensions().get::<ByDesign>().is_some();
        let service = match status {
            _ if self.purpose == Purpose::Check => None,
            // Any client can send no credentials or a wrong password, but a token was valid once.
            StatusCode::UNAUTHORIZED if self.has_token => Some(ServiceOutcome::Rejected),
            StatusCode::NOT_IMPLEMENTED => None,
            StatusCode::OK if self.purpose == Purpose::Stream => None,
            // A bad request is refused at once. This late, its body has not arrived, as behind a stuck proxy.
            StatusCode::BAD_REQUEST | StatusCode::REQUEST_TIMEOUT if code.is_none() => {
                self.failure_after(ABANDONED_AFTER).or(Some(ServiceOutcome::ClientError(self.client)))
            }
            _ if is_normal_result(status, code, is_by_design) => Some(ServiceOutcome::Served),
            _ if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS => {
                Some(ServiceOutcome::ClientError(self.client))
            }
            _ if response.extensions().get::<Misdirected>().is_some() => {
                Some(ServiceOutcome::Misdirected(self.client))
            }
            _ if is_by_design => None,
            // This deadline is the client's own.
            _ if code == Some(Code::DeadlineExceeded) => self.failure_after(FAIR_TIMEOUT),
            StatusCode::GATEWAY_TIMEOUT if self.purpose != Purpose::Work => None,
            _ => Some(ServiceOutcome::Failed),
        };
        self.count(status.as_u16(), service);
    }

    fn failure_after(&self, time: Duration) -> Option<ServiceOutcome> {
        (self.purpose == Purpose::Work && self.began.elapsed() >= time).then_some(ServiceOutcome::Failed)
    }

    fn count(&mut self, status: u16, service: Option<ServiceOutcome>) {
        if let Some(metrics) = self.metrics.take() {
            metrics.responses.note(status, service);
        }
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        if self.metrics.is_some() {
            self.count(NO_RESPONSE, self.failure_after(ABANDONED_AFTER));
        }
    }
}

/// Whether a correct client gets this response in its normal work.
fn is_normal_result(status: StatusCode, code: Option<Code>, is_by_design: bool) -> bool {
    match (code, status) {
        // The lock and election services report a lost race as `Unknown`.
        (Some(code), _) => {
            matches!(code, Code::Ok | Code::Unknown | Code::Aborted | Code::AlreadyExists | Code::Cancelled)
        }
        // A missing key is a normal result, but a wrong path or an expired lease is not.
        (None, StatusCode::NOT_FOUND) => is_by_design,
        (None, StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED) => true,
        (None, status) => status < StatusCode::BAD_REQUEST,
    }
}

/// Only the response to a refused call has its code in the headers.
fn grpc_code(headers: &HeaderMap) -> Option<Code> {
    headers.get(Status::GRPC_STATUS).map(|code| Code::from_bytes(code.as_bytes()))
}

fn status_of(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::BAD_REQUEST,
    }
}
