//! Both client protocols on one port.

mod hosts;
mod origins;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::body::Body;
use http::{Request, Response, header};
use prometheus_client::registry::Registry;
use tonic::Status;

use self::hosts::Hosts;
use self::origins::{Origins, RefusedPage};
use crate::routes;
use bellwether_api::admission::{Admission, LongCalls};
use bellwether_api::cors;
use bellwether_api::long_reads::LongReadQueue;
use bellwether_api::memory::Budgets;
use bellwether_base::env::net::Remote;
use bellwether_base::error::Error;
use bellwether_node::{Caller, Node, Session};

/// All protocols of a node's port.
pub(crate) struct Protocols {
    /// Every route of both protocols.
    pub router: axum::Router,
    /// Shortcuts past the router for the most frequent requests: requests for a key over HTTP
    /// ([`bellwether_http::Api::is_for_a_key`]) and calls of etcd's KV service ([`bellwether_etcd::Direct::takes`]).
    pub keys: bellwether_http::Api,
    pub kv: bellwether_etcd::Direct,
    pub budgets: Arc<Budgets>,
    origins: Origins,
    hosts: Hosts,
    /// It names no user and no connection.
    pub(crate) session: Session,
}

impl Protocols {
    pub(crate) fn new(node: &Node) -> Self {
        Self::limited_by(node, LongCalls::of(node))
    }

    fn limited_by(node: &Node, long_calls: LongCalls) -> Self {
        let admission = Arc::new(Admission::of(node));
        let long_reads = Arc::new(LongReadQueue::within(&node.config().memory));
        // This session names no user. Each request gets its own session, made from its headers.
        let session = node.session(Caller::Anybody);
        let budgets = Arc::new(Budgets::of(&session));

        let mut registry = Registry::default();
        let (kv, services) = bellwether_etcd::services(
            session.clone(),
            admission.clone(),
            long_calls.clone(),
            long_reads.clone(),
            budgets.clone(),
            &mut registry,
        );
        let keys = bellwether_http::Api::new(
            session.clone(),
            admission,
            long_calls,
            long_reads,
            budgets.clone(),
            registry,
        );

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
        Self {
            router,
            keys,
            kv,
            budgets,
            origins: Origins::of(node.config()),
            hosts: Hosts::of(node.config()),
            session,
        }
    }

    /// Attaches the client's connection to the request while authentication is on.
    pub(crate) fn note_remote<B>(&self, request: &mut Request<B>, remote: &Arc<Remote>) {
        if self.session.auth_enabled() {
            request.extensions_mut().insert(remote.clone());
        }
    }

    /// Returns a refusal if a web page must not make this request. The refusal has the form of the request's protocol.
    pub(crate) fn refuse_page<B>(&self, request: &Request<B>) -> Option<Response<Body>> {
        let RefusedPage { origin, may_read } = self.origins.refuses(request)?;
        if self.has_member_at(|url| origins::is_origin_of(url, origin)) {
            return None;
        }

        let why = match origin {
            "null" => "a page without an origin, such as a file, gets nothing here; serve it from localhost"
                .to_owned(),
            _ if may_read => {
                format!("pages of {origin} may only read here; start the nodes with --cors-origins={origin}")
            }
            _ => format!("pages of {origin} get nothing here; start the nodes with --cors-origins={origin}"),
        };
        let mut response = forbidden(request, why);
        if !may_read {
            response.headers_mut().remove(header::ACCESS_CONTROL_ALLOW_ORIGIN);
        }
        Some(response)
    }

    /// Returns a refusal if the request may come from a page whose name has come to lead to this node.
    pub(crate) fn refuse_name<B>(&self, request: &Request<B>, remote: &Remote) -> Option<Response<Body>> {
        // Asked first, because a store that does not know the users yet says that authentication is off.
        let knows_users = self.session.knows_users();
        if remote.uses_tls || remote.is_opened || self.session.auth_enabled() {
            return None;
        }
        let host = self.hosts.refuses(request)?;
        if self.has_member_at(|url| hosts::is_host_of(url, host)) {
            return None;
        }

        if !knows_users {
            let why = self.session.not_ready_as_replica();
            let why = why.unwrap_or_else(|| "this node still receives its data".to_owned());
            let status = not_ready(&why);
            return Some(refusal(request.uri().path(), status, || bellwether_http::not_ready(request, why)));
        }
        let authority = hosts::authority_of(request).unwrap_or(host);
        let why = format!(
            "authentication is off, and no setting of this node has the name {host}, so it may be that of a foreign web \
             page; use an address, turn authentication on, or start the nodes with --cors-origins=http://{authority}"
        );
        Some(forbidden(request, why))
    }

    /// The settings of this node need not have the members' URLs for clients.
    fn has_member_at(&self, is_meant: impl Fn(&str) -> bool) -> bool {
        self.session.status().members.iter().any(|member| is_meant(member.client_url()))
    }
}

fn forbidden<B>(request: &Request<B>, why: String) -> Response<Body> {
    let path = request.uri().path();
    refusal(path, Status::permission_denied(why.clone()), || bellwether_http::forbidden(path, why))
}

fn not_ready(why: &str) -> Status {
    bellwether_etcd::Refused::Other(Error::NotReady { why: why.to_owned() }).into()
}

/// The reply of a node that still reads its data. Liveness checks succeed, because a restart would only begin
/// the work again.
pub fn while_opening<B>(request: &Request<B>) -> Response<Body> {
    let status = not_ready(bellwether_http::OPENING);
    refusal(request.uri().path(), status, || bellwether_http::while_opening(request))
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
