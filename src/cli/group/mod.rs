//! The keys through which the instances of `run --group` take turns, and which `rollout` reads.
//!
//! They are ordinary keys, and hold neither a value of a folder nor a hash of one. For the group `prod/web`:
//!
//! | key | lifetime | content |
//! |---|---|---|
//! | `groups/prod/web/instances/ID` | the instance's lease | its [`Status`] |
//! | `groups/prod/web/attempt` | permanent | the latest [`Attempt`] to restart for a release |
//! | `locks/groups:prod:web/LEASE` | a turn | the queue of an ordinary lock |
//!
//! `web/shared/groups.js` reads the same keys for the console.

mod records;
mod release;

use std::fmt::{self, Display, Formatter};

pub(crate) use self::records::{Attempt, Identity, Outcome, State, Status};
#[cfg(test)]
pub(crate) use self::release::FolderMark;
pub(crate) use self::release::Release;
use crate::cli::ui::output::shell;
use crate::cli::{Exit, Failure};

pub(crate) const ROOT: &str = "groups/";
const ATTEMPT: &str = "attempt";
const INSTANCES: &str = "instances";
/// Leaves room for the rest of a lock's name, which has at most 255 bytes.
const MAX_NAME_BYTES: usize = 200;

/// The name of a group, such as `prod/web`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group(String);

/// The kind of a group's key.
pub(crate) enum Record {
    Attempt,
    Status,
}

impl Group {
    pub(crate) fn parse(name: &str) -> Result<Self, String> {
        let is_plain = |part: &str| {
            part.starts_with(|first: char| first.is_ascii_alphanumeric())
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        };
        if !name.split('/').all(is_plain) || name.len() > MAX_NAME_BYTES {
            return Err(format!(
                "write a name such as prod/web, of at most {MAX_NAME_BYTES} bytes: each part begins with a letter or digit, and may also have . _ and -"
            ));
        }
        // Otherwise its keys could be those of another group.
        if name.split('/').any(|part| [ATTEMPT, INSTANCES].contains(&part)) {
            return Err(format!("no part of the name may be {ATTEMPT:?} or {INSTANCES:?}"));
        }
        Ok(Self(name.to_owned()))
    }

    /// `None` for a key that somebody else keeps below [`ROOT`].
    pub(crate) fn of_key(key: &str) -> Option<(Self, Record)> {
        let (folder, last) = key.strip_prefix(ROOT)?.rsplit_once('/')?;
        match folder.rsplit_once('/') {
            Some((name, INSTANCES)) => Some((Self::parse(name).ok()?, Record::Status)),
            _ if last == ATTEMPT => Some((Self::parse(folder).ok()?, Record::Attempt)),
            _ => None,
        }
    }

    pub(crate) fn prefix(&self) -> String {
        format!("{ROOT}{self}/")
    }

    pub(crate) fn attempt_key(&self) -> String {
        self.prefix() + ATTEMPT
    }

    pub(crate) fn status_key(&self, instance: &Identity) -> String {
        format!("{}{INSTANCES}/{}", self.prefix(), instance.id)
    }

    /// The name of a lock has no slash.
    pub(crate) fn lock_name(&self) -> String {
        format!("{ROOT}{self}").replace('/', ":")
    }
}

impl Display for Group {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The failure of a user who lacks `access` to these keys, or prefixes if they end with a slash.
pub(crate) fn missing_grants(access: &str, targets: &[String]) -> Failure {
    let grant = |target: &String| {
        let flag = if target.ends_with('/') { " --prefix" } else { "" };
        format!("`bellwether role grant-permission ROLE {access} {}{flag}`", shell::word(target))
    };
    let grants = Vec::from_iter(targets.iter().map(grant)).join(" and ");
    Failure::new(
        Exit::Authentication,
        format!("permission denied: you need {access} on {}", targets.join(" and ")),
    )
    .hint(format!("a user with the role root can grant that to one of your roles, with {grants}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_belongs_to_one_group() {
        let instance = Identity::of_this_process();
        for name in ["web", "prod", "prod/web", "prod/web.v2/eu-1"] {
            let group = Group::parse(name).expect("a name");
            assert!(
                matches!(Group::of_key(&group.attempt_key()), Some((it, Record::Attempt)) if it == group)
            );
            assert!(
                matches!(Group::of_key(&group.status_key(&instance)), Some((it, Record::Status)) if it == group)
            );
        }
        for bad in
            ["", "/", "/web", "prod/", "prod//web", "prod:web", "prod/instances", "attempt", "-x", "a b"]
        {
            assert!(Group::parse(bad).is_err(), "{bad}");
        }
        assert!(Group::of_key("groups/admins/alice").is_none());
    }
}
