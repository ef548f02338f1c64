//! Checks permissions. [`Users::authorize`] checks one access. Apply checks a whole command by the same permissions.

use super::{UserPermissions, Users};
use crate::model::types::KeyRange;
use bellwether_base::proto::log::{self, Unauthorized};
use bellwether_base::text::truncated;

/// The caller of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Principal<'a> {
    /// A caller that has not logged in.
    Anonymous,
    /// A user who logged in at this revision of the users.
    User { name: &'a str, revision: u64 },
    /// A member of the cluster, for its own purposes.
    Member,
}

/// The permission that an operation needs.
#[derive(Clone, Copy, Debug)]
pub enum Access<'a> {
    /// No permission and no login.
    Open,
    /// A login, but no permission.
    Login,
    Read(&'a KeyRange),
    ReadKey(&'a [u8]),
    Write(&'a KeyRange),
    WriteKey(&'a [u8]),
    /// The role root.
    Root,
}

impl Access<'_> {
    /// Completes the sentence "This needs ...". The caller sees it, so the keys must be those of its request.
    pub fn describe(self) -> String {
        let name = |key: &[u8]| format!("{:?}", truncated(&String::from_utf8_lossy(key)));
        let keys = |range: &KeyRange| match range {
            KeyRange::One(key) => format!("the key {}", name(key)),
            KeyRange::Between(key, end) if end.strip_suffix(&[0]) == Some(key) => {
                format!("the key {}", name(key))
            }
            KeyRange::Between(start, end) if KeyRange::end_of_prefix(start).as_ref() == Some(end) => {
                format!("all keys with the prefix {}", name(start))
            }
            KeyRange::Between(start, end) => format!("all keys from {} up to {}", name(start), name(end)),
            KeyRange::From(start) if **start <= [0][..] => "all keys".to_owned(),
            KeyRange::From(start) => format!("all keys from {} on", name(start)),
        };
        match self {
            Access::Open | Access::Login => "a login".to_owned(),
            Access::Read(range) => format!("the permission to read {}", keys(range)),
            Access::ReadKey(key) => format!("the permission to read the key {}", name(key)),
            Access::Write(range) => format!("the permission to write {}", keys(range)),
            Access::WriteKey(key) => format!("the permission to write the key {}", name(key)),
            Access::Root => "the role root".to_owned(),
        }
    }
}

impl<'a> From<Option<&'a log::Caller>> for Principal<'a> {
    fn from(caller: Option<&'a log::Caller>) -> Self {
        match caller.and_then(|caller| Some((caller.who.as_ref()?, caller.auth_revision))) {
            None => Principal::Anonymous,
            Some((log::caller::Who::Member(_), _)) => Principal::Member,
            Some((log::caller::Who::User(name), revision)) => Principal::User { name, revision },
        }
    }
}

impl Users {
    /// Returns `Ok` if the caller has the permission.
    pub fn authorize(&self, principal: Principal<'_>, access: Access<'_>) -> Result<(), Unauthorized> {
        match access {
            Access::Open => Ok(()),
            access => self.permissions_of(principal)?.map_or(Ok(()), |permissions| permissions.allow(access)),
        }
    }

    /// The permissions of the caller, or `None` if the caller has all permissions.
    pub(crate) fn permissions_of(
        &self,
        principal: Principal<'_>,
    ) -> Result<Option<&UserPermissions>, Unauthorized> {
        let Some(known) = self.0.as_deref().filter(|known| known.all.enabled) else { return Ok(None) };
        match principal {
            Principal::Member => Ok(None),
            Principal::Anonymous => Err(Unauthorized::UserEmpty),
            Principal::User { name, revision } => {
                let permissions = known.permissions.get(name).ok_or(Unauthorized::PermissionDenied)?;
                if revision < permissions.since {
                    return Err(Unauthorized::UserChanged);
                }
                Ok(if permissions.is_root { None } else { Some(permissions) })
            }
        }
    }
}

impl UserPermissions {
    fn allow(&self, access: Access<'_>) -> Result<(), Unauthorized> {
        let allowed = match access {
            Access::Open | Access::Login => true,
            Access::Read(range) => self.read.cover(range),
            Access::ReadKey(key) => self.read.contain(key),
            Access::Write(range) => self.write.cover(range),
            Access::WriteKey(key) => self.write.contain(key),
            Access::Root => false,
        };
        if allowed { Ok(()) } else { Err(Unauthorized::PermissionDenied) }
    }

    pub(crate) fn require(&self, access: Access<'_>) -> Result<(), MissingPermission> {
        self.allow(access).map_err(|_| access.describe())
    }
}

pub(crate) type MissingPermission = String;
