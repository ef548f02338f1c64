//! Both client protocols on one port.

mod origins;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::body::Body;
use http::{Request, Response};
use prometheus_client::registry::Registry;
use tonic::Status;

use crate::routes;
use bellwether_api::admission::{Admission, LongCalls};
use bellwether_api::cors;
use bellwether_api::long_reads::LongReadQueue;
use bellwether_base::env::net::Remote;
use bellwether_base::error::Error;
use bellwether_node::{Caller, Node, Session};

/// All protocols of a node's port.
pub struct Protocols {
    /// Every route of both protocols.
    pub router: axum::Router,
    /// Shortcuts past the router for the most frequent requests: requests for a key over HTTP
    /// ([`bellwether_http::Api::is_for_a_key`]) and calls of etcd's KV service ([`bellwether_etcd::Direct::takes`]).
    pub keys: bellwether_http::Api,
    pub kv: bellwether_etcd::Direct,
    origins: origins::Origins,
    session: Session,
}

impl Protocols {
    pub fn new(node: &Node) -> Self {
        Self::limited_by(node, LongCalls::default())
    }

    fn limited_by(node: &Node, long_calls: LongCalls) -> Self {
        let admission = Arc::new(Admission::of(node));
        let long_reads = Arc::<LongReadQueue>::default();
        // This session names no user. Each request gets its own session, made from its headers.
        let session = node.session(Caller::Anybody);

        let mut registry = Registry::default();
        let (kv, services) = bellwether_etcd::services(
            session.clone(),
            admission.clone(),
            long_calls.clone(),
            long_reads.clone(),
            &mut registry,
        );
        let keys = bellwether_http::Api::new(session.clone(), admission, long_calls, long_reads, registry);

        // Plain HTTP is the fallback instead of one route for each path. So 404, 405 and CORS have one place, and
        // keys come from the raw path, which axum would decode into new memory.
        let plain = keys.clone();
        let router =
            services.fallback(async move |request: Request<Body>| {
                match bellwether_http::Api::is_call(&request) {
                    true => routes::unknown_call(request.uri().path()).into_http(),
                    false => plain.dispatch(request).await,
                }
            });
        Self { router, keys, kv, origins: origins::Origins::of(node.config()), session }
    }

    /// Attaches the client's connection to the request while authentication is on.
    pub fn note_remote<B>(&self, request: &mut Request<B>, remote: &Arc<Remote>) {
        if self.session.auth_enabled() {
            request.extensions_mut().insert(remote.clone());
        }
    }

    /// Returns a refusal if a page of another origin must not make this request. The refusal has the form of
    /// the request's protocol.
    pub fn refuse_page<B>(&self, request: &Request<B>) -> Option<Response<Body>> {
        let origin = self.origins.refuses(request)?;
        // The settings of this node do not name the addresses of other members for clients.
        let members = self.session.status().members;
        if members.iter().any(|member| origins::is_origin_of(member.client_url(), origin)) {
            return None;
        }
        let why =
            format!("pages of {origin} may only read here; start the nodes with --cors-origins={origin}");
        let path = request.uri().path();
        Some(refusal(path, Status::permission_denied(why.clone()), || bellwether_http::forbidden(path, why)))
    }
}

/// The reply of a node that still reads its data. Liveness checks succeed, because a restart would only begin
/// the work again.
pub fn while_opening<B>(request: &Request<B>) -> Response<Body> {
    let not_ready =
        bellwether_etcd::Refused::Other(Error::NotReady { why: bellwether_http::OPENING.to_owned() });
    refusal(request.uri().path(), not_ready.into(), || bellwether_http::while_opening(request))
}

/// A refusal in the form of the request's protocol, which the path shows.
fn refusal(path: &str, status: Status, over_http: impl FnOnce() -> Response<Body>) -> Response<Body> {
    let mut response = if bellwether_etcd::calls::find_json(path).is_some() {
        bellwether_etcd::refused_over_json(status)
    } else if routes::find_call(path).is_some() {
        status.into_http()
    } else {
        over_http()
    };
    cors::allow(response.headers_mut());
    response
}
