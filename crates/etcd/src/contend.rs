//! Calls that queue for a lock or an election, until they are served or given up.

use bytes::Bytes;

use super::long_calls::Waiter;
use super::{Api, Refused, Result};
use bellwether_node::session::LinedUp;

impl Api {
    /// Puts the caller into the queue, and calls `served` when the caller is first. The waiter gets the
    /// result of `served`. A caller that is not served, or that has disconnected by then, leaves the queue.
    pub async fn contend<T, F>(
        self,
        name: Bytes,
        lease: i64,
        value: Bytes,
        served: impl FnOnce(Api, LinedUp) -> F,
        mut waiter: Waiter<T>,
    ) where
        F: Future<Output = Result<T>>,
    {
        let (session, timeout) = (self.session.clone(), self.timeout());
        let lined_up = match session.line_up(&name, lease, value, timeout).await {
            Ok(lined_up) => lined_up,
            Err(error) => {
                waiter.answer(Err(Refused::from(error).in_service()));
                return;
            }
        };
        let place = lined_up.place.clone();
        // If the place was first before this call, an earlier call with the same lease holds it.
        let ours = lined_up.found.is_none() || !lined_up.first;
        let work = async {
            if !lined_up.first {
                session.await_turn(&name, &place, timeout).await?;
            }
            served(self, lined_up).await
        };
        let result = tokio::select! { biased;
            result = work => result,
            lost = session.keep_own_lease(&place, timeout) => Err(lost.into()),
            () = waiter.gone() => Err(Refused::SessionExpired),
        };
        let served = result.is_ok();
        let told = waiter.answer(result.map_err(Refused::in_service));
        if ours && !(served && told) {
            session.leave_line(&place, timeout).await;
        }
    }
}
