//! The Cluster service: lists the members and changes them.

use tonic::Request;

use super::{Api, Refused, Result, RpcResult};
use bellwether_etcd_api::etcdserverpb::cluster_server::Cluster as Service;
use bellwether_etcd_api::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest,
    MemberUpdateResponse,
};
use bellwether_node::MemberStatus;
use bellwether_node::config::parse_node_url;
use bellwether_node::session::ops::{MemberAddress, MemberChange, NewMember};

pub(crate) struct Cluster(pub Api);

/// Converts a member to etcd's form. A member that has not started yet has neither a name nor client URLs, and
/// counts as a voter unless it was added as a learner.
fn member(status: MemberStatus) -> Member {
    let (name, client_ur_ls) = match status.has_started {
        true => (status.name.to_string(), status.client_urls),
        false => (String::new(), Vec::new()),
    };
    Member {
        id: status.id.0,
        name,
        peer_ur_ls: vec![status.url],
        client_ur_ls,
        is_learner: status.stays_learner,
    }
}

/// A node has one address for other members: the first one.
fn url(urls: &[String]) -> Result<String> {
    let urls: Result<Vec<String>, String> = urls.iter().map(|url| parse_node_url(url)).collect();
    urls.ok().and_then(|urls| urls.into_iter().next()).ok_or(Refused::BadMemberUrls)
}

impl Api {
    async fn members(&self, request: MemberListRequest) -> Result<MemberListResponse> {
        if request.linearizable {
            self.session.readable(self.read_options(false)).await?;
        }
        let members = self.session.status().members.into_iter().map(member).collect();
        Ok(MemberListResponse { header: self.header(0), members })
    }

    /// Changes the members. Returns the id of the changed member, and all members after the change.
    async fn change_members(&self, change: MemberChange) -> Result<(u64, Vec<Member>)> {
        let changed = self.session.change_members(change, self.timeout()).await?;
        Ok((changed.member.0, changed.members.into_iter().map(member).collect()))
    }

    async fn add_member(&self, request: MemberAddRequest) -> Result<MemberAddResponse> {
        let new =
            NewMember { url: url(&request.peer_ur_ls)?, stays_learner: request.is_learner, replaces: 0 };
        let (id, members) = self.change_members(MemberChange::Add(new)).await?;
        let member = members.iter().find(|member| member.id == id).cloned();
        Ok(MemberAddResponse { header: self.header(0), member, members })
    }

    async fn remove_member(&self, request: MemberRemoveRequest) -> Result<MemberRemoveResponse> {
        let (_, members) = self.change_members(MemberChange::Remove(request.id)).await?;
        Ok(MemberRemoveResponse { header: self.header(0), members })
    }

    async fn update_member(&self, request: MemberUpdateRequest) -> Result<MemberUpdateResponse> {
        let address = MemberAddress { member: request.id, url: url(&request.peer_ur_ls)? };
        let (_, members) = self.change_members(MemberChange::Move(address)).await?;
        Ok(MemberUpdateResponse { header: self.header(0), members })
    }

    async fn promote_member(&self, request: MemberPromoteRequest) -> Result<MemberPromoteResponse> {
        let (_, members) = self.change_members(MemberChange::Promote(request.id)).await?;
        Ok(MemberPromoteResponse { header: self.header(0), members })
    }
}

impl Service for Cluster {
    async fn member_list(&self, request: Request<MemberListRequest>) -> RpcResult<MemberListResponse> {
        self.0.unary(request, async |api, request| api.members(request).await).await
    }

    async fn member_add(&self, request: Request<MemberAddRequest>) -> RpcResult<MemberAddResponse> {
        self.0.unary(request, async |api, request| api.add_member(request).await).await
    }

    async fn member_remove(&self, request: Request<MemberRemoveRequest>) -> RpcResult<MemberRemoveResponse> {
        self.0.unary(request, async |api, request| api.remove_member(request).await).await
    }

    async fn member_update(&self, request: Request<MemberUpdateRequest>) -> RpcResult<MemberUpdateResponse> {
        self.0.unary(request, async |api, request| api.update_member(request).await).await
    }

    async fn member_promote(
        &self,
        request: Request<MemberPromoteRequest>,
    ) -> RpcResult<MemberPromoteResponse> {
        self.0.unary(request, async |api, request| api.promote_member(request).await).await
    }
}
