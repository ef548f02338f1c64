//! Computes which keys a user may read and write.

use std::sync::Arc;

use bytes::Bytes;

use super::{ROOT, role_position};
use crate::model::types::KeyRange;
use bellwether_base::proto::log::permission::Kind;
use bellwether_base::proto::log::{Permission, Role, User};

/// The permissions of all roles of a user, combined. Clones share the spans.
#[derive(Clone)]
pub(crate) struct UserPermissions {
    /// True if the user has all permissions, regardless of `read` and `write`.
    pub is_root: bool,
    /// Logins from before this revision of the users are invalid.
    pub since: u64,
    pub read: Arc<Spans>,
    pub write: Arc<Spans>,
}

impl UserPermissions {
    /// `roles` are all roles, in the order of their names.
    pub(super) fn of(user: &User, roles: &[Role]) -> Self {
        let own = user.roles.iter().filter_map(|name| roles.get(role_position(roles, name).ok()?));
        let granted: Vec<_> = own.flat_map(|role| &role.permissions).collect();
        let spans = |other: Kind| {
            Arc::new(Spans::of(granted.iter().filter(|it| it.kind() != other).map(|it| Span::of(&range(it)))))
        };
        let is_root = user.roles.iter().any(|role| role == ROOT);
        Self { is_root, since: user.since, read: spans(Kind::Write), write: spans(Kind::Read) }
    }
}

fn range(permission: &Permission) -> KeyRange {
    KeyRange::of_request(&permission.key, &permission.range_end)
}

/// Brings permissions from etcd into the order that a grant relies on: by their ranges, and each range once.
pub(crate) fn sorted_permissions(mut permissions: Vec<Permission>) -> Vec<Permission> {
    permissions.sort_by(|a, b| (&a.key, &a.range_end).cmp(&(&b.key, &b.range_end)));
    permissions.dedup_by(|later, kept| {
        let is_same_range = (&later.key, &later.range_end) == (&kept.key, &kept.range_end);
        // Any two different kinds add up to both.
        if is_same_range && later.kind != kept.kind {
            kept.set_kind(Kind::ReadWrite);
        }
        is_same_range
    });
    permissions
}

/// Whether a permission covers any keys.
pub(crate) fn is_range(permission: &Permission) -> bool {
    !permission.key.is_empty() && range(permission).has_keys()
}

/// The keys from `start` up to but not including `end`. If `end` is `None`, all keys from `start`
/// on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    start: Bytes,
    end: Option<Bytes>,
}

impl Span {
    fn of(range: &KeyRange) -> Self {
        match range {
            // The next possible key is this key with a zero byte at its end.
            KeyRange::One(key) => Self { start: key.clone(), end: Some([key, &[0][..]].concat().into()) },
            KeyRange::Between(start, end) => Self { start: start.clone(), end: Some(end.clone()) },
            KeyRange::From(start) => Self { start: start.clone(), end: None },
        }
    }
}

/// Spans in order, with a gap between any two.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Spans(Vec<Span>);

impl Spans {
    fn of(spans: impl Iterator<Item = Span>) -> Self {
        let mut sorted: Vec<Span> = spans.collect();
        sorted.sort();
        let mut merged: Vec<Span> = Vec::new();
        for span in sorted {
            match merged.last_mut() {
                Some(last) if last.end.as_ref().is_none_or(|end| span.start <= *end) => {
                    let goes_on = last.end.is_some() && (span.end.is_none() || span.end > last.end);
                    if goes_on {
                        last.end = span.end;
                    }
                }
                _ => merged.push(span),
            }
        }
        Self(merged)
    }

    /// The last span that begins at or before the key.
    fn around(&self, key: &[u8]) -> Option<&Span> {
        self.0.get(self.0.partition_point(|span| span.start <= key).checked_sub(1)?)
    }

    pub(super) fn contain(&self, key: &[u8]) -> bool {
        self.around(key).is_some_and(|span| span.end.as_ref().is_none_or(|end| key < *end))
    }

    /// Whether the spans contain all keys of a sorted set, of which `first_from` returns the first key that is not
    /// below its argument. It looks at one key of each span, so a large set costs no more than a small one.
    pub(crate) fn contain_all<'a>(&self, first_from: impl Fn(&[u8]) -> Option<&'a Bytes>) -> bool {
        let mut next = first_from(&[]);
        while let Some(key) = next {
            if !self.contain(key) {
                return false;
            }
            next = self.around(key).and_then(|span| first_from(span.end.as_ref()?));
        }
        true
    }

    /// Whether the range lies within a single span. An empty range is covered if its start is, as
    /// in etcd.
    pub(super) fn cover(&self, range: &KeyRange) -> bool {
        if let KeyRange::One(key) = range {
            return self.contain(key);
        }
        let Span { start, end } = Span::of(range);
        // The lowest possible key is a single zero byte.
        let start = if start.is_empty() { Bytes::from_static(&[0]) } else { start };
        self.around(&start).is_some_and(|span| match (&span.end, &end) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(last), Some(end)) => start < *last && end <= last,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_set_is_checked_like_each_of_its_keys_with_one_lookup_per_span() {
        let all = ["a", "a\0", "b", "c", "cc", "d", "e", "z"].map(Bytes::from);
        let ranges = [
            KeyRange::One("a".into()),
            KeyRange::Between("c".into(), "d".into()),
            KeyRange::From("e".into()),
        ];
        let spans = Spans::of(ranges.iter().map(Span::of));

        for subset in 0..1 << all.len() {
            let keys: Vec<&Bytes> =
                (0..all.len()).filter(|i| subset >> i & 1 == 1).map(|i| &all[i]).collect();
            let looks = Cell::new(0);
            let contained = spans.contain_all(|start| {
                looks.update(|looks| looks + 1);
                keys.iter().copied().find(|key| *key >= start)
            });
            assert_eq!(contained, keys.iter().all(|key| spans.contain(key)), "{keys:?}");
            assert!(looks.get() <= ranges.len(), "{keys:?}");
        }
    }
}
