//! The table of requests about users and roles, for gRPC and for the JSON gateway.

use tonic::Status;

use super::gateway::Call;
use super::proto::*;
use super::side::{Transport, UserChannel};

macro_rules! calls {
    ($($name:ident, $method:ident, $path:literal, $request:ty => $reply:ty;)*) => {
        #[derive(Clone, Debug, PartialEq)]
        pub enum UsersRequest { $($name($request)),* }

        #[derive(Clone, Debug, PartialEq)]
        pub enum UsersReply { $($name($reply)),* }

        impl UsersRequest {
            pub async fn ask(&self, transport: &Transport<'_>, client: &mut AuthClient<UserChannel>) -> Result<UsersReply, Status> {
                match self {
                    $(Self::$name(request) => {
                        let call = Call { service: "etcdserverpb.Auth", method: stringify!($name), path: $path };
                        let reply = transport.call(&call, request.clone(), async |it| client.$method(it).await);
                        reply.await.map(UsersReply::$name)
                    })*
                }
            }
        }

        impl UsersReply {
            pub fn header(&mut self) -> &mut Option<ResponseHeader> {
                match self { $(Self::$name(reply) => &mut reply.header),* }
            }
        }
    };
}

calls! {
    AuthEnable, auth_enable, "auth/enable", AuthEnableRequest => AuthEnableResponse;
    AuthStatus, auth_status, "auth/status", AuthStatusRequest => AuthStatusResponse;
    UserAdd, user_add, "auth/user/add", AuthUserAddRequest => AuthUserAddResponse;
    UserGet, user_get, "auth/user/get", AuthUserGetRequest => AuthUserGetResponse;
    UserList, user_list, "auth/user/list", AuthUserListRequest => AuthUserListResponse;
    UserDelete, user_delete, "auth/user/delete", AuthUserDeleteRequest => AuthUserDeleteResponse;
    UserChangePassword, user_change_password, "auth/user/changepw",
        AuthUserChangePasswordRequest => AuthUserChangePasswordResponse;
    UserGrantRole, user_grant_role, "auth/user/grant", AuthUserGrantRoleRequest => AuthUserGrantRoleResponse;
    UserRevokeRole, user_revoke_role, "auth/user/revoke",
        AuthUserRevokeRoleRequest => AuthUserRevokeRoleResponse;
    RoleAdd, role_add, "auth/role/add", AuthRoleAddRequest => AuthRoleAddResponse;
    RoleGet, role_get, "auth/role/get", AuthRoleGetRequest => AuthRoleGetResponse;
    RoleList, role_list, "auth/role/list", AuthRoleListRequest => AuthRoleListResponse;
    RoleDelete, role_delete, "auth/role/delete", AuthRoleDeleteRequest => AuthRoleDeleteResponse;
    RoleGrantPermission, role_grant_permission, "auth/role/grant",
        AuthRoleGrantPermissionRequest => AuthRoleGrantPermissionResponse;
    RoleRevokePermission, role_revoke_permission, "auth/role/revoke",
        AuthRoleRevokePermissionRequest => AuthRoleRevokePermissionResponse;
}
