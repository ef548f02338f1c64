//! The Lease service: grants, renews, revokes and lists leases.

use std::sync::Arc;

use futures::{FutureExt, StreamExt};
use tonic::{Request, Status, Streaming};

use super::long_calls::ResponseStream;
use super::pipeline::{MAX_SLOTS, Pipeline};
use super::{Api, Refused, Result, RpcResult};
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

pub(crate) struct Lease(pub Api);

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
        let pipeline = Pipeline::new(self.0.common.spare_slots.clone());

        let renewals = move |_: Api, requests: Streaming<LeaseKeepAliveRequest>| {
            let entered = requests.then(move |request| {
                let pipeline = pipeline.clone();
                async move { (request, pipeline.slot().await) }
            });
            let renewing = entered.map(move |(request, slot)| {
                let (api, head) = (api.clone(), head.clone());
                let renewed = async move {
                    let id = request?.id;
                    // The stream may outlive its client's token.
                    let renewed = async { api.reidentify(&head).await?.lease_keep_alive(id).await };
                    Ok(renewed.await.map_err(Refused::in_stream)?)
                };
                renewed.map(|response: Result<_, Status>| (response, slot))
            });
            // A response keeps its slot while it waits behind earlier ones.
            renewing.buffered(MAX_SLOTS).map(|(response, _slot)| response)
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
    async fn lease_keep_alive(&self, id: i64) -> Result<LeaseKeepAliveResponse> {
        let header = self.header_now();
        let ttl = match self.session.keep_lease_alive(id, self.timeout()).await {
            Err(Error::Refused(Refusal::LeaseNotFound)) => 0,
            renewed => renewed?,
        };
        Ok(LeaseKeepAliveResponse { header, id, ttl })
    }

    async fn lease_time_to_live(&self, request: LeaseTimeToLiveRequest) -> Result<LeaseTimeToLiveResponse> {
        let LeaseTimeToLiveRequest { id, keys } = request;
        let (revision, lease) =
            self.session.lease(id, keys, &self.common.long_reads.collecting(), self.timeout()).await?;
        let header = self.header(revision);
        Ok(match lease {
            Some(LeaseState { left_s: ttl, ttl_s: granted_ttl, keys }) => {
                // The read has given up its turn, so any number of them could wait here with their keys.
                let bytes = keys.iter().map(|key| key.len() + 2).sum();
                self.common.budgets.replies.empty_reservation().grow_to(bytes)?;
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
