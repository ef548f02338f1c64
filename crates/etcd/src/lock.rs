//! The Lock service: the first client in the queue holds the lock.

use bytes::Bytes;
use tonic::Request;

use super::{Answer, Api, Refused, Result};
use bellwether_etcd_api::etcdserverpb::DeleteRangeRequest;
use bellwether_etcd_api::v3lockpb::lock_server::Lock as Service;
use bellwether_etcd_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use bellwether_node::session::LinedUp;

pub struct Lock(pub Api);

impl Service for Lock {
    async fn lock(&self, request: Request<LockRequest>) -> Answer<LockResponse> {
        self.0.check_size(request.get_ref())?;
        let work = |api: Api, request: LockRequest, waiter| {
            api.contend(request.name, request.lease, Bytes::new(), Api::locked, waiter)
        };
        self.0.waiting(request, work).await
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Answer<UnlockResponse> {
        self.0.unary(request, async |api, request| api.unlock(request.key).await).await
    }
}

impl Api {
    /// Replies to a client whose turn has come. Checks the place again after a wait, because the lease may
    /// have expired meanwhile.
    async fn locked(self, lined_up: LinedUp) -> Result<LockResponse> {
        let LinedUp { place, first, revision, at, .. } = lined_up;
        if first {
            return Ok(LockResponse { header: self.header_in_term(revision, at.term), key: place.key });
        }
        match self.session.holds(&place, self.timeout()).await? {
            true => Ok(LockResponse { header: self.header(self.session.revision()), key: place.key }),
            false => Err(Refused::SessionExpired),
        }
    }

    async fn unlock(&self, key: Bytes) -> Result<UnlockResponse> {
        let deleted = self.delete_range(DeleteRangeRequest { key, ..Default::default() }).await;
        let deleted = deleted.map_err(Refused::in_service)?;
        Ok(UnlockResponse { header: deleted.header })
    }
}
