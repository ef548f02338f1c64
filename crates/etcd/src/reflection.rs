//! The reflection service, from which tools such as grpcurl read the message types of a server.

use tonic_reflection::server::Builder;

use bellwether_etcd_api::ETCD_DESCRIPTORS;

/// Serves both versions of the protocol, because older tools speak only `v1alpha`.
pub fn router() -> axum::Router {
    let builder = || Builder::configure().register_encoded_file_descriptor_set(ETCD_DESCRIPTORS);
    let router = axum::Router::new();
    // The descriptors are compiled into this program. If they cannot be read, the service has nothing to serve, so it
    // is left out.
    let router = match builder().build_v1() {
        Ok(service) => router.route_service("/grpc.reflection.v1.ServerReflection/{*rpc}", service),
        Err(_) => router,
    };
    match builder().build_v1alpha() {
        Ok(service) => router.route_service("/grpc.reflection.v1alpha.ServerReflection/{*rpc}", service),
        Err(_) => router,
    }
}
