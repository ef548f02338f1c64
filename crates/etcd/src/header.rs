//! The header of every etcd reply.

use bellwether_base::types::Revision;
use bellwether_etcd_api::etcdserverpb::ResponseHeader;

use super::Api;

impl Api {
    /// The header of a reply that shows the store at `revision`.
    pub(crate) fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        self.header_in_term(revision, self.session.term())
    }

    /// The header of a reply that shows the store at this member's current revision.
    pub(crate) fn header_now(&self) -> Option<ResponseHeader> {
        self.header(self.session.revision())
    }

    /// The header of a reply to a write that was committed in `raft_term`.
    pub(crate) fn header_in_term(&self, revision: Revision, raft_term: u64) -> Option<ResponseHeader> {
        // All ids are 0 while the member has no cluster, as in replies of an etcd member that is just starting.
        let (cluster_id, member_id) =
            self.session.ids().map_or((0, 0), |(cluster, member)| (cluster.0, member.0));
        Some(ResponseHeader { cluster_id, member_id, revision: revision.cast_signed(), raft_term })
    }
}

/// The header of a reply inside a transaction, which has only the revision.
pub(crate) fn bare(revision: Revision) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision: revision.cast_signed(), ..ResponseHeader::default() })
}
