//! A connection's slot within `MAX_CONNECTIONS`, of which each client gets only [a share](bellwether_base::clients).

use std::sync::Arc;

use parking_lot::Mutex;

use bellwether_base::clients::{Clients, Exhausted, Resource, Usage, UsageGuard};

/// A connection without a slot is in the [reserve](super::reserve), and tries again with each request.
pub(crate) struct Slot {
    pub client: Arc<Usage>,
    limit: usize,
    held: Mutex<Option<UsageGuard>>,
}

impl Slot {
    pub(crate) fn new(client: Arc<Usage>, limit: usize) -> Arc<Self> {
        Arc::new(Self { client, limit, held: Mutex::default() })
    }

    /// Succeeds if the connection has a slot, or gets one now.
    pub(crate) fn take(&self) -> Result<(), Exhausted> {
        let mut held = self.held.lock();
        if held.is_none() {
            *held = Some(self.client.clone().take(Resource::Connections, self.limit)?);
        }
        Ok(())
    }

    pub(crate) fn is_taken(&self) -> bool {
        self.held.lock().is_some()
    }

    /// Whether the next connection of this client would be refused.
    pub(crate) fn is_at_limit(&self) -> bool {
        self.client.has_room(Resource::Connections, self.limit).is_err()
    }

    /// A member may have the address of a client, but is not charged to it.
    pub(crate) fn pass_to_member(&self, clients: &Clients) {
        if let Some(held) = &mut *self.held.lock() {
            *held = clients.take_for_member(Resource::Connections);
        }
    }
}
