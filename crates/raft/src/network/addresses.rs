//! Addresses of members that the membership does not have: the new ones of members that have moved since its
//! last change, and those for clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use bellwether_base::types::MemberId;

/// A member's new address. It counts only while the membership has the old one, because a later change of the
/// membership is newer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The address in the membership.
    pub from: String,
    pub to: String,
}

/// The addresses by member. Clones share them.
#[derive(Clone, Default)]
pub struct Addresses(Arc<Known>);

#[derive(Default)]
struct Known {
    moves: Mutex<BTreeMap<MemberId, Move>>,
    /// The last addresses for clients that each member has reported. The list is empty if clients and members
    /// use the same address.
    client_urls: Mutex<BTreeMap<MemberId, Vec<String>>>,
}

impl Addresses {
    pub fn new(moves: BTreeMap<MemberId, Move>) -> Self {
        Self(Arc::new(Known { moves: Mutex::new(moves), ..Known::default() }))
    }

    /// The addresses of a member for clients, if the member has reported them.
    pub fn client_urls(&self, member: MemberId) -> Option<Vec<String>> {
        self.0.client_urls.lock().get(&member).cloned()
    }

    pub fn set_client_urls(&self, all: BTreeMap<MemberId, Vec<String>>) {
        *self.0.client_urls.lock() = all;
    }

    /// The current address of a member whose address in the membership is `url`.
    pub fn find(&self, member: MemberId, url: &str) -> String {
        let moves = self.0.moves.lock();
        let moved = moves.get(&member).filter(|moved| moved.from == url);
        moved.map_or(url, |moved| &moved.to).to_owned()
    }

    pub fn set(&self, member: MemberId, moved: Move) {
        self.0.moves.lock().insert(member, moved);
    }

    pub fn all(&self) -> BTreeMap<MemberId, Move> {
        self.0.moves.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_counts_until_the_membership_names_another_address() {
        let addresses = Addresses::default();
        let member = MemberId(2);
        assert_eq!(addresses.find(member, "http://a"), "http://a");
        addresses.set(member, Move { from: "http://a".to_owned(), to: "http://b".to_owned() });
        assert_eq!(addresses.find(member, "http://a"), "http://b");
        assert_eq!(addresses.find(member, "http://b"), "http://b", "the membership was changed");
        assert_eq!(addresses.find(member, "http://c"), "http://c", "and again");
        assert_eq!(addresses.find(MemberId(3), "http://a"), "http://a");
    }
}
