//! Requests of the caller for another member.

use bytes::Bytes;
use http::{Request, Response};

use super::Session;
use crate::relay::{RelayError, RelayedBody};
use bellwether_raft::types::PromotionPlan;
use bellwether_store::Access;

impl Session {
    /// Sends the request to the member with this name, which answers it as one of this caller.
    pub async fn relay(
        &self,
        name: &str,
        request: Request<Bytes>,
    ) -> Result<Response<RelayedBody>, RelayError> {
        self.authorize("relay", Access::Login).map_err(RelayError::Refused)?;
        let node = self.node();
        let consensus = &self.require_running().map_err(RelayError::Refused)?.consensus;

        // A node that has lost its disk is two members for a while, and only the new one answers.
        let named = consensus.view().members.into_iter().filter(|member| member.name.as_str() == name);
        let member = named.max_by_key(|member| matches!(member.promotion, PromotionPlan::Replace(_)));
        let peer = member.and_then(|member| consensus.peer(member.id)).ok_or(RelayError::NoSuchMember)?;
        let client = self.remote.as_ref().map(|remote| remote.address);
        node.relay.send(&node.local, &peer, request, client, self.caller().to_log()).await
    }
}
