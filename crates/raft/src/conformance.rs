//! Runs openraft's conformance suite for storage on our log and our state machine.
#![cfg(test)]

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};

use super::log_store::LogStore;
use super::state_machine::StateMachine;
use super::testing::{PROMPT, storage_on};
use super::types::TypeConfig;
use bellwether_base::env::fake_disk::FakeDisk;
use bellwether_base::proto::BATCH_FORMAT;

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine> for Builder {
    async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError<TypeConfig>> {
        let (log, store) = storage_on(&FakeDisk::new(), &PROMPT);
        // The suite applies entries that it never appended.
        store.log_is_durable_upto(u64::MAX);
        Ok(((), LogStore::new(log.clone()), StateMachine::new(store, log, PROMPT, BATCH_FORMAT)))
    }
}

#[tokio::test(start_paused = true)]
async fn storage_keeps_the_engines_contract() {
    Suite::<TypeConfig, LogStore, StateMachine, Builder, ()>::test_all(Builder)
        .await
        .expect("openraft's conformance suite");
}
