//! The Auth service: users, roles and permissions.

use tonic::{Code, Request, Status};

use super::error::{NO_LEADER, TRY_ANOTHER_NODE};
use super::{Api, Result, RpcResult};
use bellwether_etcd_api::authpb;
use bellwether_etcd_api::etcdserverpb::auth_server::Auth as Service;
use bellwether_etcd_api::etcdserverpb::*;
use bellwether_node::session::Written;
use bellwether_node::session::ops::{Done, Permission, PermissionKind, Unauthorized, UserChange};

pub(crate) struct Auth(pub Api);

impl Api {
    async fn change_users(&self, change: UserChange) -> Result<Option<ResponseHeader>> {
        let (Done { revision }, at) =
            self.session.change_users(change, self.write_options()).await.and_then(Written::applied)?;
        Ok(self.header_in_term(revision, at.term))
    }
}

/// Answers a call that changes users. `$change` makes the change from the request. The reply has only a
/// header.
macro_rules! changes {
    ($self:ident, $request:ident, $response:ident, $change:expr) => {{
        let change: fn(_) -> Result<UserChange> = $change;
        let work =
            async |api: Api, request| Ok($response { header: api.change_users(change(request)?).await? });
        $self.0.unary($request, work).await
    }};
}

fn permission(sent: authpb::Permission) -> Permission {
    let kind = match sent.perm_type() {
        authpb::permission::Type::Read => PermissionKind::Read,
        authpb::permission::Type::Write => PermissionKind::Write,
        authpb::permission::Type::Readwrite => PermissionKind::ReadWrite,
    };
    Permission { kind: kind.into(), key: sent.key, range_end: sent.range_end }
}

fn to_etcd_permission(permission: Permission) -> authpb::Permission {
    let kind = match permission.kind() {
        PermissionKind::Read => authpb::permission::Type::Read,
        PermissionKind::Write => authpb::permission::Type::Write,
        PermissionKind::ReadWrite => authpb::permission::Type::Readwrite,
    };
    authpb::Permission { perm_type: kind.into(), key: permission.key, range_end: permission.range_end }
}

impl Service for Auth {
    async fn auth_enable(&self, request: Request<AuthEnableRequest>) -> RpcResult<AuthEnableResponse> {
        changes!(self, request, AuthEnableResponse, |_| Ok(UserChange::Enable))
    }

    async fn auth_disable(&self, request: Request<AuthDisableRequest>) -> RpcResult<AuthDisableResponse> {
        changes!(self, request, AuthDisableResponse, |_| Ok(UserChange::Disable))
    }

    async fn auth_status(&self, request: Request<AuthStatusRequest>) -> RpcResult<AuthStatusResponse> {
        let status = async |api: Api, _| {
            let (enabled, auth_revision) = api.session.auth_status(api.read_options(false)).await?;
            Ok(AuthStatusResponse { header: api.header_now(), enabled, auth_revision })
        };
        self.0.unary(request, status).await
    }

    async fn authenticate(&self, request: Request<AuthenticateRequest>) -> RpcResult<AuthenticateResponse> {
        let login = async |api: Api, AuthenticateRequest { name, password }| {
            let token = api.session.login(&name, &password, api.timeout()).await;
            let token = token.map_err(|error| api.send_elsewhere(error))?;
            Ok(AuthenticateResponse { header: api.header_now(), token })
        };
        // etcd's Go client logs in before it opens a stream again. An error with one of etcd's own messages would end
        // all its watches, although the code says "try again".
        self.0.unary(request, login).await.map_err(|status| match status.code() {
            _ if status.message() == TRY_ANOTHER_NODE => status,
            // Without a leader, a member accepts the passwords that it knows.
            Code::Unavailable if status.message() == NO_LEADER => Status::unavailable(
                "no login now: this member does not know that password, and has no leader to ask",
            ),
            Code::Unavailable => Status::unavailable(format!("no login now: {}", status.message())),
            _ => status,
        })
    }

    async fn user_add(&self, request: Request<AuthUserAddRequest>) -> RpcResult<AuthUserAddResponse> {
        changes!(self, request, AuthUserAddResponse, |request: AuthUserAddRequest| {
            let has_password = !request.options.is_some_and(|options| options.no_password);
            Ok(UserChange::AddUser { name: request.name, password: has_password.then_some(request.password) })
        })
    }

    async fn user_get(&self, request: Request<AuthUserGetRequest>) -> RpcResult<AuthUserGetResponse> {
        let roles = async |api: Api, AuthUserGetRequest { name }| {
            let roles = api.session.roles_of(&name, api.read_options(false)).await?;
            Ok(AuthUserGetResponse { header: api.header_now(), roles })
        };
        self.0.unary(request, roles).await
    }

    async fn user_list(&self, request: Request<AuthUserListRequest>) -> RpcResult<AuthUserListResponse> {
        let names = async |api: Api, _| {
            let users = api.session.users(api.read_options(false)).await?;
            let users = users.users().iter().map(|user| user.name.clone()).collect();
            Ok(AuthUserListResponse { header: api.header_now(), users })
        };
        self.0.unary(request, names).await
    }

    async fn user_delete(
        &self,
        request: Request<AuthUserDeleteRequest>,
    ) -> RpcResult<AuthUserDeleteResponse> {
        changes!(self, request, AuthUserDeleteResponse, |request: AuthUserDeleteRequest| {
            Ok(UserChange::DeleteUser(request.name))
        })
    }

    async fn user_change_password(
        &self,
        request: Request<AuthUserChangePasswordRequest>,
    ) -> RpcResult<AuthUserChangePasswordResponse> {
        changes!(self, request, AuthUserChangePasswordResponse, |request: AuthUserChangePasswordRequest| {
            Ok(UserChange::ChangePassword { name: request.name, password: request.password })
        })
    }

    async fn user_grant_role(
        &self,
        request: Request<AuthUserGrantRoleRequest>,
    ) -> RpcResult<AuthUserGrantRoleResponse> {
        changes!(self, request, AuthUserGrantRoleResponse, |request: AuthUserGrantRoleRequest| {
            Ok(UserChange::GrantRole { user: request.user, role: request.role })
        })
    }

    async fn user_revoke_role(
        &self,
        request: Request<AuthUserRevokeRoleRequest>,
    ) -> RpcResult<AuthUserRevokeRoleResponse> {
        changes!(self, request, AuthUserRevokeRoleResponse, |request: AuthUserRevokeRoleRequest| {
            Ok(UserChange::RevokeRole { user: request.name, role: request.role })
        })
    }

    async fn role_add(&self, request: Request<AuthRoleAddRequest>) -> RpcResult<AuthRoleAddResponse> {
        changes!(self, request, AuthRoleAddResponse, |request: AuthRoleAddRequest| {
            Ok(UserChange::AddRole(request.name))
        })
    }

    async fn role_get(&self, request: Request<AuthRoleGetRequest>) -> RpcResult<AuthRoleGetResponse> {
        let permissions = async |api: Api, AuthRoleGetRequest { role }| {
            let perm = api.session.permissions_of(&role, api.read_options(false)).await?;
            let perm = perm.into_iter().map(to_etcd_permission).collect();
            Ok(AuthRoleGetResponse { header: api.header_now(), perm })
        };
        self.0.unary(request, permissions).await
    }

    async fn role_list(&self, request: Request<AuthRoleListRequest>) -> RpcResult<AuthRoleListResponse> {
        let names = async |api: Api, _| {
            let users = api.session.users(api.read_options(false)).await?;
            let roles = users.roles().iter().map(|role| role.name.clone()).collect();
            Ok(AuthRoleListResponse { header: api.header_now(), roles })
        };
        self.0.unary(request, names).await
    }

    async fn role_delete(
        &self,
        request: Request<AuthRoleDeleteRequest>,
    ) -> RpcResult<AuthRoleDeleteResponse> {
        changes!(self, request, AuthRoleDeleteResponse, |request: AuthRoleDeleteRequest| {
            Ok(UserChange::DeleteRole(request.role))
        })
    }

    async fn role_grant_permission(
        &self,
        request: Request<AuthRoleGrantPermissionRequest>,
    ) -> RpcResult<AuthRoleGrantPermissionResponse> {
        changes!(self, request, AuthRoleGrantPermissionResponse, |request: AuthRoleGrantPermissionRequest| {
            let granted = permission(request.perm.ok_or(Unauthorized::PermissionMissing)?);
            Ok(UserChange::GrantPermission { role: request.name, permission: granted })
        })
    }

    async fn role_revoke_permission(
        &self,
        request: Request<AuthRoleRevokePermissionRequest>,
    ) -> RpcResult<AuthRoleRevokePermissionResponse> {
        changes!(
            self,
            request,
            AuthRoleRevokePermissionResponse,
            |request: AuthRoleRevokePermissionRequest| {
                let AuthRoleRevokePermissionRequest { role, key, range_end } = request;
                Ok(UserChange::RevokePermission { role, key, range_end })
            }
        )
    }
}
