//! The path of every request: from its route, through admission and authentication, to its handler and back.

use std::sync::{Arc, OnceLock};

use axum::body::Body;
use http::{HeaderValue, Method, Response, StatusCode};
use prometheus_client::metrics::histogram::Histogram;
use tokio::time::Instant;

use crate::event_source::EventSource;
use crate::handlers::observe::scrape::Scrape;
use crate::relay;
use crate::reply::error::{ApiError, ApiResult};
use crate::reply::{self, memory};
use crate::request::{Request, Shared, conditions};
use crate::routes::{self, HTTP, RouteMatch, RouteSpec};
use bellwether_api::admission::Admission;
use bellwether_api::credentials::{self, Head};
use bellwether_api::policy::{AccessLevel, Limit};
use bellwether_api::{RequestBody, cors};
use bellwether_base::env::net::Remote;
use bellwether_base::metrics::RequestLabels;
use bellwether_node::Session;

pub(crate) struct Dispatcher {
    session: Session,
    admission: Arc<Admission>,
    shared: Shared,
    scrape: Scrape,
    /// The id of the cluster. Once a node has one, it keeps it.
    cluster: OnceLock<HeaderValue>,
    /// The durations of each route's successes. To find them by their labels would cost every request a hash.
    successes: Box<[OnceLock<Histogram>]>,
}

impl Dispatcher {
    pub(crate) fn new(session: Session, admission: Arc<Admission>, shared: Shared, scrape: Scrape) -> Self {
        let successes = HTTP.iter().map(|_| OnceLock::new()).collect();
        Self { session, admission, shared, scrape, cluster: OnceLock::new(), successes }
    }

    pub(crate) async fn dispatch<B: RequestBody>(
        &self,
        remote: Option<&Arc<Remote>>,
        request: http::Request<B>,
    ) -> Response<Body> {
        let (began, method) = (Instant::now(), request.method().clone());
        let found = routes::find_http(&method, request.uri().path());
        let spec = if let RouteMatch::Surface(spec) = found { Some(spec) } else { None };
        let event_source = EventSource::of(&request);

        let answer = match found {
            RouteMatch::Surface(spec) => self.admit_and_handle(spec, remote, request).await,
            RouteMatch::Preflight => Ok(cors::preflight()),
            RouteMatch::OtherMethod => {
                Err(ApiError::method_not_allowed(&routes::methods_of(request.uri().path())))
            }
            RouteMatch::Nothing => Err(ApiError::no_route(request.uri().path())),
        };
        let mut response = answer.unwrap_or_else(|error| {
            let as_stream = event_source.and_then(|client| client.refusal(&error));
            as_stream.unwrap_or_else(|| self.refuse(spec, error))
        });

        if method == Method::HEAD {
            reply::strip_body(&mut response);
        }
        // The reply to a change is never refused for its size, because the change has been made.
        let may_refuse = !spec.is_some_and(RouteSpec::changes_cluster);
        let is_open = spec.is_none_or(|spec| spec.terms.right == AccessLevel::None);
        let budget = if is_open { &self.shared.open_replies } else { &self.shared.budgets.replies };
        let held = memory::hold(budget, response, may_refuse);
        let mut response = held.unwrap_or_else(|error| self.refuse(spec, error));
        cors::allow(response.headers_mut());
        reply::require_revalidation(&method, &mut response);

        self.measure(&method, spec, &response, began);
        response
    }

    /// The member that the request is addressed to, unless that is this node.
    pub(crate) fn addressee(&self, headers: &http::HeaderMap) -> Option<String> {
        relay::addressee(&self.session, headers)
    }

    /// Passes the request on to that member, if its sender has logged in.
    pub(crate) async fn relay<B: RequestBody>(
        &self,
        remote: Option<&Arc<Remote>>,
        member: &str,
        request: http::Request<B>,
    ) -> Response<Body> {
        let (head, body) = request.into_parts();
        let (may_write, is_v1) = (!head.method.is_safe(), head.uri.path().starts_with("/v1/"));
        let relaying = async {
            let route = (head.method.as_str(), head.uri.path());
            let sender = Head { headers: &head.headers, remote };
            let session = credentials::identify(&self.session, sender, AccessLevel::Read, route).await?;
            relay::forward(&session, &self.shared, member, http::Request::from_parts(head, body)).await
        };
        let mut response = relaying.await.unwrap_or_else(|error| error.into_response(may_write, is_v1));
        // An error here concerns the other member or the link to it, not this node.
        response.extensions_mut().insert(bellwether_api::ByDesign);
        cors::allow(response.headers_mut());
        response
    }

    /// Admits the request, authenticates its sender, and calls its handler.
    async fn admit_and_handle<B: RequestBody>(
        &self,
        spec: &RouteSpec,
        remote: Option<&Arc<Remote>>,
        request: http::Request<B>,
    ) -> ApiResult {
        let (mut parts, body) = request.into_parts();
        let head = Head { headers: &parts.headers, remote: remote.or_else(|| parts.extensions.get()) };
        let _permit = match spec.terms.limit {
            Limit::Requests => Some(self.admission.enter_for(head.remote)?),
            Limit::None | Limit::LongCalls => None,
        };

        let route = (parts.method.as_str(), parts.uri.path());
        let identified = credentials::identify(&self.session, head, spec.terms.right, route).await;
        let role = (spec.terms.right == AccessLevel::Root).then_some("the role root");
        let session = identified.map_err(|error| ApiError::from(error).or_lacking(role))?;
        // The id helps to impersonate a member, so routes without a login neither show nor confirm it.
        let names_cluster = spec.terms.right != AccessLevel::None;
        if names_cluster {
            conditions::check_cluster(&parts.headers, self.cluster())?;
        }

        let contract = spec.route.contract();
        let mut request = Request::new(&session, &self.shared, contract, &parts.uri, &mut parts.headers)?;
        let answer = routes::handle(spec.route, &mut request, body, &self.scrape).await;
        let mut response = answer.map_err(|error| request.refusal(error))?;
        if let Some(warning) = request.query.warning().and_then(|text| HeaderValue::from_str(text).ok()) {
            response.headers_mut().insert("x-bellwether-warning", warning);
        }
        if let Some(cluster) = self.cluster().filter(|_| names_cluster) {
            response.headers_mut().insert(conditions::CLUSTER, cluster.clone());
        }
        Ok(response)
    }

    fn cluster(&self) -> Option<&HeaderValue> {
        self.cluster.get().or_else(|| {
            let id = HeaderValue::try_from(self.session.ids()?.0.to_string()).expect("an id is hexadecimal");
            Some(self.cluster.get_or_init(|| id))
        })
    }

    /// Builds the reply for a refusal. Refusals also say which node answered, except after an overload, when a
    /// refusal must cost next to nothing. Under `/v1`, refusals are `application/problem+json`.
    fn refuse(&self, spec: Option<&RouteSpec>, error: ApiError) -> Response<Body> {
        let is_v1 = spec.is_some_and(|spec| spec.path.starts_with("/v1/"));
        let response = error.into_response(spec.is_some_and(RouteSpec::changes_cluster), is_v1);
        if response.status() == StatusCode::GATEWAY_TIMEOUT {
            self.session.metrics().request_timeouts.inc();
        }

        let is_limited = spec.is_some_and(|spec| spec.terms.limit != Limit::None);
        if is_limited && response.status() != StatusCode::TOO_MANY_REQUESTS {
            return reply::with_node_headers(&self.session, response);
        }
        response
    }

    fn measure(&self, method: &Method, spec: Option<&RouteSpec>, response: &Response<Body>, began: Instant) {
        let by_labels = || {
            let route = spec.map_or("other", |spec| spec.path);
            let labels =
                RequestLabels { method: method_label(method), route, status: status_class(response) };
            self.session.metrics().request_seconds.get_or_create(&labels).clone()
        };

        let seconds = began.elapsed().as_secs_f64();
        match spec.filter(|spec| spec.method == *method && response.status().is_success()) {
            Some(spec) => self.successes[spec.route as usize].get_or_init(by_labels).observe(seconds),
            None => by_labels().observe(seconds),
        }
    }
}

/// The method's label in the metrics. The set of labels is fixed, whatever methods clients invent.
fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::PUT => "PUT",
        Method::DELETE => "DELETE",
        Method::POST => "POST",
        Method::OPTIONS => "OPTIONS",
        _ => "other",
    }
}

fn status_class(response: &Response<Body>) -> &'static str {
    match response.status().as_u16() / 100 {
        1 => "1xx",
        2 => "2xx",
        3 => "3xx",
        4 => "4xx",
        _ => "5xx",
    }
}
