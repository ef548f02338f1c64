//! Counts the bodies and replies of the calls that tonic serves in their [budgets](bellwether_api::memory).

use axum::body::Body;
use futures::StreamExt;
use http::{Request, Response};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use tonic::Status;

use super::{Common, Refused};

/// The bodies of these calls have any number of requests, so their sum says nothing about their memory.
const ENDLESS: [&str; 3] = ["/Watch", "/LeaseKeepAlive", "/ServerReflectionInfo"];

/// Marks a reply that counts its messages itself.
#[derive(Clone)]
pub(crate) struct Counted;

pub(super) fn request(request: Request<Body>, common: &Common) -> Request<Body> {
    // The gateway has counted the JSON.
    if common.over_json || ENDLESS.iter().any(|method| request.uri().path().ends_with(method)) {
        return request;
    }

    let (mut held, mut bytes) = (common.budgets.bodies.empty_reservation(), 0);
    request.map(|body| {
        Body::new(StreamBody::new(BodyStream::new(body).map(move |frame| {
            let frame = frame?;
            bytes += frame.data_ref().map_or(0, |data| data.len());
            held.grow_to(bytes).map_err(|error| axum::Error::new(Status::from(Refused::from(error))))?;
            Ok::<_, axum::Error>(frame)
        })))
    })
}

pub(super) fn reply(response: Response<Body>, common: &Common) -> Response<Body> {
    if response.extensions().get::<Counted>().is_some()
        || response.headers().contains_key(Status::GRPC_STATUS)
    {
        return response;
    }
    let replies = common.budgets.replies.clone();
    response.map(|body| Body::new(body.map_frame(move |frame| frame.map_data(|data| replies.count(data)))))
}
