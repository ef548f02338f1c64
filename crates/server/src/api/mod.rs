//! The protocols that clients speak. Each protocol parses a request, makes one call on the node, and maps the
//! reply. A protocol decides nothing itself.
//!
//! - [`http`]: the routes of the course chapter, our own routes under `/v1`, health checks and metrics.
//! - [`etcd`]: etcd's services, for etcd's clients.
//!
//! [`surfaces`] is the table of everything that a node serves. [`admission`] limits how many requests run at
//! once, and long requests queue in [`long_reads`]. [`credentials`] reads from a request's headers which user
//! sent it; the node's session judges what this user may do.

mod admission;
mod cors;
mod credentials;
pub mod etcd;
pub mod http;
mod long_reads;
pub mod surfaces;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use ::http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use axum::body::Body;
use tonic::Status;

use admission::{Admission, LongCalls};
use bellwether_base::env::net::Remote;
use bellwether_base::error::Error;
use bellwether_node::session::Session;
use bellwether_node::{Caller, Node};
use long_reads::LongReadQueue;

/// Makes nginx pass on each part of a stream at once. By default, nginx waits until a buffer is full.
fn unbuffered(headers: &mut HeaderMap) {
    headers.insert(HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no"));
}

/// All protocols of a node's port.
pub struct Protocols {
    /// Every route of both protocols.
    pub router: axum::Router,
    /// Shortcuts past the router for the most frequent requests: requests for a key over HTTP
    /// ([`http::Api::is_for_a_key`]) and calls of etcd's KV service ([`etcd::Direct::takes`]).
    pub keys: http::Api,
    pub kv: etcd::Direct,
    origins: cors::Origins,
    session: Session,
}

impl Protocols {
    pub fn new(node: &Node) -> Self {
        let admission = Admission::new(node.config().max_inflight_requests, node.metrics().clone());
        let admission = Arc::new(admission);
        let long_reads = Arc::<LongReadQueue>::default();
        // This session names no user. Each request gets its own session, made from its headers.
        let session = node.session(Caller::Anybody);
        let long_calls = LongCalls::default();
        let keys = http::Api::new(session.clone(), admission.clone(), long_calls.clone(), long_reads.clone());
        let (kv, services) = etcd::services(session.clone(), admission, long_calls, long_reads);
        let origins = cors::Origins::of(node.config());
        Self { router: keys.router().merge(services), keys, kv, origins, session }
    }

    /// Attaches the client's connection to the request while authentication is on.
    pub fn note_remote<B>(&self, request: &mut Request<B>, remote: &Arc<Remote>) {
        if self.session.asks_who() {
            request.extensions_mut().insert(remote.clone());
        }
    }

    /// Returns a refusal if a page of another origin must not make this request. The refusal has the form of
    /// the request's protocol.
    pub fn refuse_page<B>(&self, request: &Request<B>) -> Option<Response<Body>> {
        let origin = self.origins.refuses(request)?;
        // The settings of this node do not name the addresses of other members for clients.
        let members = self.session.status().members;
        if members.iter().any(|member| cors::is_origin_of(member.client_url(), origin)) {
            return None;
        }
        let why =
            format!("pages of {origin} may only read here; start the nodes with --cors-origins={origin}");
        let path = request.uri().path();
        Some(refusal(path, Status::permission_denied(why.clone()), || http::forbidden(path, why)))
    }
}

/// The reply of a node that still reads its data. Liveness checks succeed, because a restart would only begin
/// the work again.
pub fn while_opening<B>(request: &Request<B>) -> Response<Body> {
    let not_ready = etcd::Refused::Other(Error::NotReady { why: http::OPENING.to_owned() });
    refusal(request.uri().path(), not_ready.into(), || http::while_opening(request))
}

/// A refusal in the form of the request's protocol, which the path shows.
fn refusal(path: &str, status: Status, over_http: impl FnOnce() -> Response<Body>) -> Response<Body> {
    let mut response = if surfaces::find_json(path).is_some() {
        etcd::refused_over_json(status)
    } else if surfaces::find_call(path).is_some() {
        status.into_http()
    } else {
        over_http()
    };
    cors::allow(response.headers_mut());
    response
}
