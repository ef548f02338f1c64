//! The gRPC health service: whether this member is ready to serve, as `/readyz` says.

use std::time::Duration;

use futures::Stream;
use tonic::{Request, Response, Status};

use super::long_calls::ResponseStream;
use super::{Api, RpcResult};
use bellwether_etcd_api::health::health_check_response::ServingStatus;
use bellwether_etcd_api::health::health_server::Health as Service;
use bellwether_etcd_api::health::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
};

/// How often a watch checks the state of the member.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The only service that a client may ask for: the server as a whole, as in etcd.
const SERVER: &str = "";

pub(crate) struct Health(pub Api);

impl Health {
    fn serving(api: &Api) -> ServingStatus {
        let status = api.session.status();
        let ready = status.not_ready.is_none() && !status.draining;
        if ready { ServingStatus::Serving } else { ServingStatus::NotServing }
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

impl Service for Health {
    async fn check(&self, request: Request<HealthCheckRequest>) -> RpcResult<HealthCheckResponse> {
        if request.get_ref().service != SERVER {
            return Err(Status::not_found("unknown service"));
        }
        Ok(Response::new(response(Self::serving(&self.0))))
    }

    async fn list(&self, _: Request<HealthListRequest>) -> RpcResult<HealthListResponse> {
        let statuses = [(SERVER.to_owned(), response(Self::serving(&self.0)))].into();
        Ok(Response::new(HealthListResponse { statuses }))
    }

    type WatchStream = ResponseStream<HealthCheckResponse>;

    async fn watch(&self, request: Request<HealthCheckRequest>) -> RpcResult<Self::WatchStream> {
        self.0.stream(request, |api, request| changes(api, request.service == SERVER)).await
    }
}

/// Yields the member's current state, and each new state after it.
fn changes(api: Api, known: bool) -> impl Stream<Item = Result<HealthCheckResponse, Status>> {
    async_stream::stream! {
        let mut last_sent = None;
        loop {
            let now = if known { Health::serving(&api) } else { ServingStatus::ServiceUnknown };
            if last_sent != Some(now) {
                last_sent = Some(now);
                yield Ok(response(now));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
