//! The Lock service: the first client in the queue holds the lock.

use bytes::Bytes;
use tonic::Request;

use super::long_calls::Waiter;
use super::{Api, Refused, Result, RpcResult};
use bellwether_etcd_api::etcdserverpb::DeleteRangeRequest;
use bellwether_etcd_api::v3lockpb::lock_server::Lock as Service;
use bellwether_etcd_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use bellwether_node::session::QueueEntry;

pub(crate) struct Lock(pub Api);

impl Service for Lock {
    async fn lock(&self, request: Request<LockRequest>) -> RpcResult<LockResponse> {
        self.0.check_size(request.get_ref())?;
        let work = |api: Api, request: LockRequest, waiter| {
            api.contend(request.name, request.lease, Bytes::new(), Api::lock_response, waiter)
        };
        self.0.blocking_unary(request, work).await
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> RpcResult<UnlockResponse> {
        self.0.unary(request, async |api, request| api.unlock(request.key).await).await
    }
}

impl Api {
    /// Puts the caller into the queue, and calls `served` when the caller is first. The waiter gets the
    /// result of `served`. A caller that is not served, or that has disconnected by then, leaves the queue.
    pub(crate) async fn contend<T, F>(
        self,
        name: Bytes,
        lease: i64,
        value: Bytes,
        served: impl FnOnce(Api, QueueEntry) -> F,
        mut waiter: Waiter<T>,
    ) where
        F: Future<Output = Result<T>>,
    {
        let (session, timeout) = (self.session.clone(), self.timeout());
        let lined_up = match session.line_up(&name, lease, value, timeout).await {
            Ok(lined_up) => lined_up,
            Err(error) => {
                waiter.send(Err(Refused::from(error).in_service()));
                return;
            }
        };
        let place = lined_up.place.clone();
        // If this lease was already first in the queue, the lock belongs to an earlier call, so this call must not
        // release it.
        let ours = lined_up.found.is_none() || !lined_up.first;

        let work = async {
            if !lined_up.first {
                session.wait_for_turn(&name, &place, timeout).await?;
            }
            served(self, lined_up).await
        };
        let result = tokio::select! { biased;
            result = work => result,
            () = waiter.closed() => Err(Refused::SessionExpired),
        };

        let served = result.is_ok();
        let is_delivered = waiter.send(result.map_err(Refused::in_service));
        if ours && !(served && is_delivered) {
            session.leave_line(&place, timeout).await;
        }
    }

    /// Replies to a client whose turn has come. Checks its queue entry again after a wait, because the lease may have
    /// expired meanwhile.
    async fn lock_response(self, lined_up: QueueEntry) -> Result<LockResponse> {
        let QueueEntry { place, first, revision, at, .. } = lined_up;
        if first {
            return Ok(LockResponse { header: self.header_in_term(revision, at.term), key: place.key });
        }
        match self.session.holds(&place, self.timeout()).await? {
            true => Ok(LockResponse { header: self.header_now(), key: place.key }),
            false => Err(Refused::SessionExpired),
        }
    }

    async fn unlock(&self, key: Bytes) -> Result<UnlockResponse> {
        let deleted = self.delete_range(DeleteRangeRequest { key, ..Default::default() }).await;
        let deleted = deleted.map_err(Refused::in_service)?;
        Ok(UnlockResponse { header: deleted.header })
    }
}
