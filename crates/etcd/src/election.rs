//! The Election service: the first candidate in the queue leads, and proclaims the value of its key.

use bytes::Bytes;
use futures::Stream;
use tonic::{Request, Status};

use super::long_calls::ResponseStream;
use super::{Api, Refused, Result, RpcResult};
use bellwether_etcd_api::etcdserverpb::ResponseHeader;
use bellwether_etcd_api::v3electionpb::election_server::Election as Service;
use bellwether_etcd_api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use bellwether_node::session::QueueEntry;
use bellwether_node::session::ops::TxnDone;

pub(crate) struct Election(pub Api);

impl Service for Election {
    async fn campaign(&self, request: Request<CampaignRequest>) -> RpcResult<CampaignResponse> {
        self.0.check_size(request.get_ref())?;
        let work = |api: Api, request: CampaignRequest, waiter| {
            let CampaignRequest { name, lease, value } = request;
            let campaign_response = {
                let (name, value) = (name.clone(), value.clone());
                |api: Api, lined_up| api.campaign_response(name, value, lined_up)
            };
            api.contend(name, lease, value, campaign_response, waiter)
        };
        self.0.blocking_unary(request, work).await
    }

    async fn proclaim(&self, request: Request<ProclaimRequest>) -> RpcResult<ProclaimResponse> {
        self.0.check_size(request.get_ref())?;
        let work = async |api: Api, ProclaimRequest { leader, value }| {
            let leader = leader.ok_or(Refused::MissingLeaderKey)?;
            let header = api.proclaim(leader, value).await.map_err(Refused::in_service)?;
            Ok(ProclaimResponse { header })
        };
        self.0.unary(request, work).await
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> RpcResult<LeaderResponse> {
        self.0.unary(request, async |api, request| api.leader(request.name).await).await
    }

    type ObserveStream = ResponseStream<LeaderResponse>;

    async fn observe(&self, request: Request<LeaderRequest>) -> RpcResult<Self::ObserveStream> {
        self.0.stream(request, |api, request| api.observe(request.name)).await
    }

    /// Gives up the leadership. If the client no longer leads, it has nothing to give up, which is not an
    /// error.
    async fn resign(&self, request: Request<ResignRequest>) -> RpcResult<ResignResponse> {
        let work = async |api: Api, ResignRequest { leader }| {
            let LeaderKey { key, rev, .. } = leader.ok_or(Refused::MissingLeaderKey)?;
            let (done, at) = api.session.give_up_place(key, rev, api.timeout()).await?;
            Ok(ResignResponse { header: api.header_in_term(done.revision, at.term) })
        };
        self.0.unary(request, work).await
    }
}

impl Api {
    /// Replies to a candidate that has won. If the candidate was already queued with another value, its new value is
    /// proclaimed.
    async fn campaign_response(
        self,
        name: Bytes,
        value: Bytes,
        lined_up: QueueEntry,
    ) -> Result<CampaignResponse> {
        let QueueEntry { place, first, found, revision, at } = lined_up;
        if !first && !self.session.holds(&place, self.timeout()).await? {
            return Err(Refused::NotElected);
        }
        let rev = place.created.cast_signed();
        let leader = LeaderKey { name, key: place.key, rev, lease: place.lease };
        if found.is_some_and(|found| found.value != value) {
            self.proclaim(leader.clone(), value).await?;
        }
        Ok(CampaignResponse { header: self.header_in_term(revision, at.term), leader: Some(leader) })
    }

    async fn proclaim(&self, leader: LeaderKey, value: Bytes) -> Result<Option<ResponseHeader>> {
        let LeaderKey { key, rev, lease, .. } = leader;
        match self.session.proclaim(key, rev, lease, value, self.timeout()).await? {
            (TxnDone { succeeded: true, revision, .. }, at) => Ok(self.header_in_term(revision, at.term)),
            _ => Err(Refused::NotElected),
        }
    }

    async fn leader(&self, name: Bytes) -> Result<LeaderResponse> {
        let mut found = self.session.leader_of(&name, self.timeout()).await?;
        let kv = found.kvs.pop().ok_or(Refused::NobodyElected)?;
        Ok(LeaderResponse { header: self.header(found.revision), kv: Some(kv.into()) })
    }

    /// Yields each leader, and each value that a leader proclaims.
    fn observe(self, name: Bytes) -> impl Stream<Item = Result<LeaderResponse, Status>> {
        async_stream::try_stream! {
            let session = &self.session;
            session.readable(self.read_options(false)).await.map_err(Refused::from)?;
            loop {
                let mut seen = session.next_leader(&name).await.map_err(Refused::from)?;
                let mut value = Some(seen.leader.clone());
                while let Some(kv) = value {
                    let header = self.header(kv.mod_revision);
                    yield LeaderResponse { header, kv: Some(kv.into()) };
                    value = session.next_value(&mut seen).await.map_err(Refused::from)?;
                }
            }
        }
    }
}
