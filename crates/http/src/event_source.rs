//! Refusals for browsers that listen to a stream.

use axum::body::Body;
use http::{Request, Response, StatusCode};

use crate::reply::error::ApiError;
use crate::reply::events::{FROM_CURRENT_STATE, LAST_EVENT_ID};
use crate::request::params::INITIAL;
use crate::request::query::Query;
use crate::routes::Route;
use bellwether_api::event_source;

/// A client that reconnects by itself when a stream ends, but gives up after a status other than 200.
pub(crate) struct EventSource {
    /// The `Last-Event-ID` with which it has reconnected.
    id: Option<String>,
    /// Whether it asks for the current keys first.
    wants_keys: bool,
}

impl EventSource {
    pub(crate) fn of<B>(request: &Request<B>) -> Option<Self> {
        let is_stream =
            [Route::Watch, Route::Events].iter().any(|route| route.surface().path == request.uri().path());
        if !is_stream || !event_source::is_event_source(request) {
            return None;
        }

        let id = request.headers().get(LAST_EVENT_ID).and_then(|id| id.to_str().ok()).map(str::to_owned);
        let query = Query::parse(request.uri().query(), Route::Watch.query());
        Some(Self { id, wants_keys: query.is_ok_and(|query| query.flag(INITIAL)) })
    }

    /// The refusal as a stream, unless the same request would be refused again.
    pub(crate) fn refusal(&self, error: &ApiError) -> Option<Response<Body>> {
        let id = match (error.status(), error.oldest_revision()) {
            // The cursor is of no use any more, so the client gets one that works.
            (StatusCode::GONE, _) if self.wants_keys => Some(FROM_CURRENT_STATE.to_owned()),
            (StatusCode::GONE, Some(oldest)) => Some(oldest.saturating_sub(1).to_string()),
            (status, _) if status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error() => {
                self.id.clone()
            }
            _ => return None,
        };
        Some(event_source::refusal(&error.problem_json(), error.retry_secs(), id.as_deref()))
    }
}
