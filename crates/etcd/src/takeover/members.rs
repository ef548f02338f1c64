//! Finds the members of a stopped etcd, and which of them vote.
//!
//! A wrong result loses data, because a member that believes it is the only voter bootstraps the cluster without the
//! writes of the others. etcd has three records of its members, and they can differ:
//!
//! - The newest snapshot and the changes in the log after it. Raft counts these voters, in every version.
//! - The bucket `members` of the database. Before version 3.6, etcd writes it but does not read it, so it can have
//!   members from before a restore. From 3.6 on, it is etcd's list of members.
//! - `confState` in the database. No version reads it, and a restore leaves it as it was. It is not used here.
//!
//! So the first record decides until version 3.5, and the second one from 3.6 on. If the first one then has other
//! voters, etcd's own records conflict, and the takeover is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;

use crate::takeover::files::{EtcdDatabase, EtcdSnapshot, LogEntry, V2Node};
use bellwether_base::error::invalid;

use super::stopped::decode;

/// The kind of the log entries with a [`MemberChange`]. All others have requests.
pub(crate) const MEMBER_CHANGE: i32 = 1;

const ADD: i32 = 0;
const REMOVE: i32 = 1;
const UPDATE: i32 = 2;
const ADD_LEARNER: i32 = 3;

/// A member as etcd stores it, in JSON.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct EtcdMember {
    /// Empty if the member has never started.
    pub name: String,
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    pub is_learner: bool,
}

/// A change of the members in the log.
#[derive(Clone, PartialEq, Message)]
struct MemberChange {
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    member: u64,
    /// [`Details`] in JSON. Empty for a removal.
    #[prost(bytes = "bytes", tag = "4")]
    context: Bytes,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Details {
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(rename = "isPromote")]
    is_promotion: bool,
}

/// One record of the members.
#[derive(Debug, Default)]
pub(crate) struct MemberList {
    pub members: BTreeMap<u64, EtcdMember>,
    pub removed: BTreeSet<u64>,
}

impl MemberList {
    pub(crate) fn from_database(database: &EtcdDatabase) -> io::Result<Self> {
        let mut list = Self::default();
        for (key, member) in database.items("members")? {
            list.members.insert(id(&key)?, serde_json::from_slice(&member)?);
        }
        list.removed =
            database.items("members_removed")?.keys().map(|key| id(key)).collect::<io::Result<_>>()?;
        Ok(list)
    }

    pub(crate) fn from_snapshot(snapshot: &EtcdSnapshot) -> io::Result<Self> {
        let part = |member: &V2Node, name: &str| -> io::Result<EtcdMember> {
            member
                .child(name)
                .map_or(Ok(EtcdMember::default()), |part| Ok(serde_json::from_str(&part.value)?))
        };

        let mut list = Self::default();
        for (key, member) in snapshot.store.list(&["0", "members"]) {
            let (id, name) = (id(key.as_bytes())?, part(member, "attributes")?.name);
            let is_learner = snapshot.learners.contains(&id);
            if is_learner || snapshot.voters.contains(&id) {
                list.members.insert(id, EtcdMember { name, is_learner, ..part(member, "raftAttributes")? });
            }
        }
        if let Some(unknown) = snapshot.voters.iter().find(|id| !list.members.contains_key(id)) {
            return Err(ambiguous_voters(format_args!("its snapshot has no URL for the voter {unknown:x}")));
        }

        let removed = snapshot.store.list(&["0", "removed_members"]);
        list.removed = removed.map(|(key, _)| id(key.as_bytes())).collect::<io::Result<_>>()?;
        Ok(list)
    }

    /// Applies the changes among these entries.
    pub(crate) fn after(mut self, entries: &[LogEntry]) -> io::Result<Self> {
        entries
            .iter()
            .filter(|entry| entry.kind == MEMBER_CHANGE)
            .try_for_each(|entry| self.change(entry))?;
        Ok(self)
    }

    /// etcd checks a change when it applies it, so its log also has those that it has refused.
    fn change(&mut self, entry: &LogEntry) -> io::Result<()> {
        let MemberChange { kind, member: id, context } = decode(entry.data.clone())?;
        let Details { name, peer_urls, is_promotion } =
            if context.is_empty() { Details::default() } else { serde_json::from_slice(&context)? };
        let peer_urls = peer_urls.unwrap_or_default();

        let others = self.members.iter().filter(|(other, _)| **other != id);
        let is_url_taken = others.flat_map(|(_, other)| &other.peer_urls).any(|url| peer_urls.contains(url));
        if self.removed.contains(&id) || is_url_taken {
            return Ok(());
        }

        match (kind, self.members.get_mut(&id)) {
            (REMOVE, Some(_)) => {
                self.members.remove(&id);
                self.removed.insert(id);
            }
            (UPDATE, Some(member)) => member.peer_urls = peer_urls,
            (ADD, Some(member)) if is_promotion => member.is_learner = false,
            (ADD | ADD_LEARNER, None) if !is_promotion => {
                self.members.insert(id, EtcdMember { name, peer_urls, is_learner: kind == ADD_LEARNER });
            }
            (ADD | ADD_LEARNER | REMOVE | UPDATE, _) => {}
            _ => return Err(invalid(format!("etcd's log has an unknown change of its members ({kind})"))),
        }
        Ok(())
    }

    pub(crate) fn voters(&self) -> Vec<u64> {
        self.members.iter().filter(|(_, member)| !member.is_learner).map(|(id, _)| *id).collect()
    }
}

/// Chooses the record that this version of etcd treats as authoritative. `from_raft` is an error if its files are gone.
pub(crate) fn choose(
    version: &str,
    from_database: MemberList,
    from_raft: io::Result<MemberList>,
) -> io::Result<MemberList> {
    let minor = version.split('.').nth(1).and_then(|minor| minor.parse::<u32>().ok());
    if minor.is_some_and(|minor| minor >= 6) {
        return match from_raft.map(|from_raft| from_raft.voters()) {
            Ok(voters) if voters != from_database.voters() => Err(ambiguous_voters(format_args!(
                "its database has the voters {:x?}, but its snapshot and log have {voters:x?}",
                from_database.voters()
            ))),
            _ => Ok(from_database),
        };
    }

    let mut list = from_raft?;
    // A member announces its name when it starts, and not with the change that adds it.
    for (id, member) in list.members.iter_mut().filter(|(_, member)| member.name.is_empty()) {
        member.name = from_database.members.get(id).map(|known| known.name.clone()).unwrap_or_default();
    }
    Ok(list)
}

pub(crate) fn ambiguous_voters(why: impl std::fmt::Display) -> io::Error {
    invalid(format!(
        "it is not certain which members of etcd vote: {why}. Start etcd again, save a backup with `etcdctl snapshot save`, and make a new cluster from it with `bellwether snapshot restore`"
    ))
}

fn id(key: &[u8]) -> io::Result<u64> {
    let id = std::str::from_utf8(key).ok().and_then(|id| u64::from_str_radix(id, 16).ok());
    id.ok_or_else(|| invalid("a member of etcd has no valid id"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = r#"{"id":1,"peerURLs":["http://a:1"],"name":"a","clientURLs":["http://a:2"]}"#;
    const SECOND: &str = r#"{"id":2,"peerURLs":["http://b:1"]}"#;
    const PROMOTION: &str = r#"{"id":2,"peerURLs":null,"isPromote":true}"#;

    fn list(changes: &[(i32, u64, &'static str)]) -> io::Result<MemberList> {
        let entry = |&(kind, member, context): &(i32, u64, &'static str)| {
            let data = MemberChange { kind, member, context: context.into() }.encode_to_vec().into();
            LogEntry { kind: MEMBER_CHANGE, term: 1, index: 1, data }
        };
        MemberList::default().after(&changes.iter().map(entry).collect::<Vec<_>>())
    }

    #[test]
    fn changes_apply_in_their_order_unless_etcd_has_refused_them() {
        let voters = |more: &[(i32, u64, &'static str)]| {
            list(&[&[(ADD, 1, FIRST)], more].concat()).expect("known").voters()
        };
        assert_eq!(voters(&[(ADD_LEARNER, 2, SECOND)]), [1]);
        assert_eq!(voters(&[(ADD_LEARNER, 2, SECOND), (ADD, 2, PROMOTION), (REMOVE, 1, "")]), [2]);
        assert_eq!(voters(&[(UPDATE, 1, SECOND), (ADD, 2, FIRST)]), [1, 2], "its first URL is free again");

        assert_eq!(voters(&[(ADD, 2, FIRST)]), [1], "the URL is taken");
        assert_eq!(voters(&[(ADD, 2, PROMOTION)]), [1], "there is no such learner");
        assert_eq!(voters(&[(ADD_LEARNER, 2, SECOND), (ADD, 2, SECOND)]), [1], "the id is taken");
        assert_eq!(voters(&[(ADD, 2, SECOND), (REMOVE, 2, ""), (ADD, 2, SECOND)]), [1], "it was removed");
        assert!(list(&[(9, 1, "")]).is_err());
    }

    #[test]
    fn each_version_has_its_own_record_of_the_voters() {
        let (one, two) = (|| list(&[(ADD, 1, FIRST)]), || list(&[(ADD, 1, FIRST), (ADD, 2, SECOND)]));
        let gone = || Err(invalid("gone"));
        let voters =
            |version, from_raft| choose(version, one().expect("known"), from_raft).ok().map(|it| it.voters());
        assert_eq!(voters("3.5.0", two()), Some(vec![1, 2]));
        assert_eq!(voters("3.5.0", gone()), None);
        assert_eq!(voters("3.6.0", gone()), Some(vec![1]));
        assert_eq!(voters("3.7.0", one()), Some(vec![1]));
        assert_eq!(voters("3.7.0", two()), None);
    }
}
