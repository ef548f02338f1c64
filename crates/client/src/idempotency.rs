//! Keys by which the cluster recognises a repeated write.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::Error;

/// Generates unique keys: a random string for this client, and a counter for each write.
pub(crate) struct IdempotencyKeys {
    client: String,
    next: AtomicU64,
}

impl IdempotencyKeys {
    pub(crate) fn new() -> Result<Self, Error> {
        let mut random = [0; 16];
        // Uses the system's generator, because initializing that of the TLS library takes ten times as long as a
        // command.
        getrandom::fill(&mut random).map_err(|_| Error::invalid("the system gives no random numbers"))?;
        let client = random.iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(Self { client, next: AtomicU64::new(0) })
    }

    pub(crate) fn next(&self) -> String {
        format!("{}-{}", self.client, self.next.fetch_add(1, Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_key_comes_twice() {
        let clients = [IdempotencyKeys::new().expect("random"), IdempotencyKeys::new().expect("random")];
        let keys: BTreeSet<String> =
            (0..10).flat_map(|_| clients.iter().map(IdempotencyKeys::next)).collect();
        assert_eq!(keys.len(), 20);
        assert!(keys.iter().all(|key| key.len() <= 255 && key.is_ascii()));
    }
}
