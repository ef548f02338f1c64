//! The Lease service: grants, renews, revokes and lists leases.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use tonic::{Request, Status, Streaming};

use super::long_calls::ResponseStream;
use super::{Api, Refused, Result, RpcResult, timeout_of};
use bellwether_api::credentials::OwnedHead;
use bellwether_api::limits::{MAX_TTL_S, MIN_TTL_S};
use bellwether_base::error::{Error, Refusal};
use bellwether_etcd_api::etcdserverpb::lease_server::Lease as Service;
use bellwether_etcd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use bellwether_node::session::LeaseState;
use bellwether_node::session::ops::Granted;

/// Limit of concurrent keep-alives on one stream. The next one is read when one of them has been answered.
const MAX_PIPELINED: usize = 64;

/// Only etcd's Go client sends this header.
const GO_CLIENT_HEADER: &str = "client-api-version";

/// Whether a renewal may wait for others, by its `number` on its stream and the number of responses so far.
///
/// That is harmless only if no later renewal waits for it, and nothing in a request shows that. It holds for the Go
/// client's `KeepAlive`, which has one stream and sends by the clock. Its `KeepAliveOnce` has a stream for each renewal.
fn may_wait(is_go_client: bool, number: usize, answered: usize) -> bool {
    // After the renewal that fills the pipeline, this node reads no further one.
    is_go_client && number > 0 && number - answered + 1 < MAX_PIPELINED
}

pub struct Lease(pub Api);

impl Service for Lease {
    async fn lease_grant(&self, request: Request<LeaseGrantRequest>) -> RpcResult<LeaseGrantResponse> {
        self.0.unary(request, async |api, request| api.lease_grant(request).await).await
    }

    async fn lease_revoke(&self, request: Request<LeaseRevokeRequest>) -> RpcResult<LeaseRevokeResponse> {
        self.0.unary(request, async |api, request| api.lease_revoke(request.id).await).await
    }

    type LeaseKeepAliveStream = ResponseStream<LeaseKeepAliveResponse>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> RpcResult<Self::LeaseKeepAliveStream> {
        let (api, head) = (self.0.clone(), Arc::new(OwnedHead::of(&request)));
        let deadline = timeout_of(request.metadata().as_ref());
        let is_go_client = request.metadata().contains_key(GO_CLIENT_HEADER);
        let renewals = move |_: Api, requests: Streaming<LeaseKeepAliveRequest>| {
            let answered = Arc::new(AtomicUsize::new(0));
            let counter = answered.clone();
            let renew = move |(number, request): (usize, Result<LeaseKeepAliveRequest, Status>)| {
                let (api, head) = (api.clone(), head.clone());
                let may_wait = may_wait(is_go_client, number, answered.load(Ordering::Relaxed));
                let sharing_timeout =
                    if may_wait { deadline.unwrap_or(api.timeout()) } else { Duration::ZERO };
                async move {
                    let id = request?.id;
                    // The stream may outlive its client's token.
                    let renewed =
                        async { api.reidentify(&head).await?.lease_keep_alive(id, sharing_timeout).await };
                    Ok(renewed.await.map_err(Refused::in_stream)?)
                }
            };
            requests.enumerate().map(renew).buffered(MAX_PIPELINED).inspect(move |_| {
                counter.fetch_add(1, Ordering::Relaxed);
            })
        };
        self.0.stream(request, renewals).await
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> RpcResult<LeaseTimeToLiveResponse> {
        self.0.unary(request, async |api, request| api.lease_time_to_live(request).await).await
    }

    async fn lease_leases(&self, request: Request<LeaseLeasesRequest>) -> RpcResult<LeaseLeasesResponse> {
        self.0.unary(request, async |api, _| api.lease_leases().await).await
    }
}

impl Api {
    async fn lease_grant(&self, request: LeaseGrantRequest) -> Result<LeaseGrantResponse> {
        if request.ttl > MAX_TTL_S {
            return Err(Refused::LeaseTtlTooLarge);
        }
        let id = (request.id != 0).then_some(request.id);
        let (id, granted) =
            self.session.grant_lease(id, request.ttl.max(MIN_TTL_S), self.write_options()).await?;
        let (Granted { revision, ttl_s: ttl }, at) = granted.applied()?;
        let header = self.header_in_term(revision, at.term);
        Ok(LeaseGrantResponse { header, id, ttl, error: String::new() })
    }

    async fn lease_revoke(&self, id: i64) -> Result<LeaseRevokeResponse> {
        let (done, at) = self.session.revoke_lease(id, self.write_options()).await?.applied()?;
        Ok(LeaseRevokeResponse { header: self.header_in_term(done.revision, at.term) })
    }

    /// Renews a lease. The header is made before the renewal: a client that hears of revision n and of a live
    /// lease may conclude that the lease was alive at revision n.
    async fn lease_keep_alive(&self, id: i64, sharing_timeout: Duration) -> Result<LeaseKeepAliveResponse> {
        let header = self.header_now();
        let session = self.session.sharing_renewals(sharing_timeout);
        let ttl = match session.keep_lease_alive(id, self.timeout()).await {
            Err(Error::Refused(Refusal::LeaseNotFound)) => 0,
            renewed => renewed?,
        };
        Ok(LeaseKeepAliveResponse { header, id, ttl })
    }

    async fn lease_time_to_live(&self, request: LeaseTimeToLiveRequest) -> Result<LeaseTimeToLiveResponse> {
        let LeaseTimeToLiveRequest { id, keys } = request;
        let (revision, lease) =
            self.session.lease(id, keys, &*self.common.long_reads, self.timeout()).await?;
        let header = self.header(revision);
        Ok(match lease {
            Some(LeaseState { left_s: ttl, ttl_s: granted_ttl, keys }) => {
                LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys }
            }
            None => LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() },
        })
    }

    /// Lists the leases in the order in which they expire.
    async fn lease_leases(&self) -> Result<LeaseLeasesResponse> {
        let (revision, ids) = self.session.leases(&*self.common.long_reads, self.read_options(false)).await?;
        let leases = ids.into_iter().map(|id| LeaseStatus { id }).collect();
        Ok(LeaseLeasesResponse { header: self.header(revision), leases })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_renewal_waits_while_a_later_one_may_wait_for_it() {
        assert!(may_wait(true, 1, 1) && may_wait(true, 100 + MAX_PIPELINED - 2, 100));
        assert!(!may_wait(false, 1, 1), "another client");
        assert!(!may_wait(true, 0, 0), "KeepAliveOnce");
        assert!(!may_wait(true, 100 + MAX_PIPELINED - 1, 100), "a full pipeline");
    }
}
