//! Generates users, roles and permissions, and the user of each request.
//!
//! A sequence with users begins by creating some and turning authentication on. After that, no request
//! changes `root`, because the next sequence needs this user at its beginning.

use super::*;

const ROLES: [&str; 2] = ["one", "other"];
/// Limit of permissions for each role at the beginning.
const PERMISSIONS: usize = 3;

impl Generator {
    /// Creates the users, and turns authentication on.
    pub(super) fn founding(&mut self) -> Vec<EtcdRequest> {
        let role = |name: &str| UsersRequest::RoleAdd(AuthRoleAddRequest { name: name.to_owned() });
        let mut all = vec![add(ROOT), grant_role(ROOT, ROOT)];
        all.extend(ROLES.map(role));
        for name in ROLES {
            let permissions = self.rng.random_range(1..=PERMISSIONS);
            all.extend((0..permissions).map(|_| self.grant_permission(name)));
        }
        for (user, role) in OTHERS.into_iter().zip(ROLES) {
            all.extend([add(user), grant_role(user, role)]);
        }
        all.push(UsersRequest::AuthEnable(AuthEnableRequest {}));
        all.into_iter().map(EtcdRequest::Users).chain(OTHERS.map(EtcdRequest::Login)).collect()
    }

    pub(super) fn speaker(&mut self) -> Option<&'static str> {
        match self.rng.random_range(0..12) {
            0 => None,
            1..4 => Some(ROOT),
            4..9 => Some(OTHERS[0]),
            _ => Some(OTHERS[1]),
        }
    }

    /// A change of users. Most of them require root.
    pub(super) fn change_of_users(&mut self) -> EtcdRequest {
        let user = self.one_of(&[OTHERS[0], OTHERS[0], OTHERS[1], "nobody", ""]);
        let role = self.one_of(&[ROLES[0], ROLES[0], ROLES[1], "none", ""]);
        let (name, range_end) = (user.to_owned(), self.range_end());
        EtcdRequest::Users(match self.rng.random_range(0..24) {
            0..4 => return EtcdRequest::Login(self.one_of(&OTHERS)),
            4..9 => self.grant_permission(role),
            9..12 => UsersRequest::RoleRevokePermission(AuthRoleRevokePermissionRequest {
                role: role.to_owned(),
                key: self.key(),
                range_end,
            }),
            12 => add(user),
            13 => UsersRequest::UserDelete(AuthUserDeleteRequest { name }),
            14 => UsersRequest::UserChangePassword(AuthUserChangePasswordRequest {
                password: name.clone(),
                name,
                ..AuthUserChangePasswordRequest::default()
            }),
            15 => grant_role(user, role),
            16 => UsersRequest::UserRevokeRole(AuthUserRevokeRoleRequest { name, role: role.to_owned() }),
            17 => UsersRequest::RoleAdd(AuthRoleAddRequest { name: role.to_owned() }),
            18 => UsersRequest::RoleDelete(AuthRoleDeleteRequest { role: role.to_owned() }),
            19 => UsersRequest::UserGet(AuthUserGetRequest { name }),
            20 => UsersRequest::RoleGet(AuthRoleGetRequest { role: role.to_owned() }),
            21 => UsersRequest::UserList(AuthUserListRequest {}),
            22 => UsersRequest::RoleList(AuthRoleListRequest {}),
            _ => UsersRequest::AuthStatus(AuthStatusRequest {}),
        })
    }

    fn grant_permission(&mut self, role: &str) -> UsersRequest {
        let permission = Permission {
            perm_type: self.rng.random_range(0..3),
            key: self.key(),
            range_end: self.range_end(),
        };
        UsersRequest::RoleGrantPermission(AuthRoleGrantPermissionRequest {
            name: role.to_owned(),
            perm: if self.once_in(40) { None } else { Some(permission) },
        })
    }
}

fn add(name: &str) -> UsersRequest {
    let (name, password) = (name.to_owned(), name.to_owned());
    UsersRequest::UserAdd(AuthUserAddRequest { name, password, ..AuthUserAddRequest::default() })
}

fn grant_role(user: &str, role: &str) -> UsersRequest {
    UsersRequest::UserGrantRole(AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() })
}
