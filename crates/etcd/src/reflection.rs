//! The reflection service, from which tools such as grpcurl read the message types of a server.

use std::sync::LazyLock;

use axum::extract::Request;
use axum::routing::any;
use tonic_reflection::server::Builder;
use tower::ServiceExt;

use bellwether_etcd_api::ETCD_DESCRIPTORS;

/// Both versions of the protocol, because older tools speak only `v1alpha`.
const V1: &str = "/grpc.reflection.v1.ServerReflection/{*rpc}";
const V1_ALPHA: &str = "/grpc.reflection.v1alpha.ServerReflection/{*rpc}";

/// Most nodes never get such a call, so the first one reads the descriptors.
static SERVICES: LazyLock<axum::Router> = LazyLock::new(|| {
    const READABLE: &str = "the descriptors are compiled into this program";
    let builder = || Builder::configure().register_encoded_file_descriptor_set(ETCD_DESCRIPTORS);
    axum::Router::new()
        .route_service(V1, builder().build_v1().expect(READABLE))
        .route_service(V1_ALPHA, builder().build_v1alpha().expect(READABLE))
});

pub(crate) fn router() -> axum::Router {
    let forward = any(async |request: Request| SERVICES.clone().oneshot(request).await);
    axum::Router::new().route(V1, forward.clone()).route(V1_ALPHA, forward)
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};

    use super::*;

    /// A gRPC frame whose message has only the field `list_services`.
    const LIST_SERVICES: &[u8] = &[0, 0, 0, 0, 2, 0x3a, 0];

    #[tokio::test]
    async fn both_versions_list_the_services() {
        for route in [V1, V1_ALPHA] {
            let request = Request::post(route.replace("{*rpc}", "ServerReflectionInfo"))
                .header("content-type", "application/grpc")
                .body(Body::from(LIST_SERVICES));
            let response = router().oneshot(request.expect("a request")).await.expect("infallible");
            let body = to_bytes(response.into_body(), usize::MAX).await.expect("a body");
            assert!(String::from_utf8_lossy(&body).contains("etcdserverpb.KV"), "{route}: {body:?}");
        }
    }
}
