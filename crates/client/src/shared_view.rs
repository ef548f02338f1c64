//! A view that a task keeps current, for the handlers of a server.

use tokio::sync::watch;

use crate::view::Feed;
use crate::{Client, Error, KeyRange, KeyValue, ReadOptions, Snapshot, View};

/// The current keys of a range. Reading them sends no request, and clones share one watch, which ends with the last.
#[derive(Clone)]
#[must_use = "dropping a view ends it"]
pub struct SharedView(watch::Receiver<State>);

struct State {
    snapshot: Snapshot,
    error: Option<Error>,
}

impl Client {
    /// Reads the keys of a range, and keeps them current in the background.
    pub async fn shared_view(&self, range: &KeyRange) -> Result<SharedView, Error> {
        self.shared_view_with(range, &ReadOptions::default()).await
    }

    /// As [`Client::shared_view`], with the options of [`Client::view_with`].
    pub async fn shared_view_with(
        &self,
        range: &KeyRange,
        options: &ReadOptions,
    ) -> Result<SharedView, Error> {
        let View { snapshot, feed } = self.view_with(range, options).await?;
        let (state, view) = watch::channel(State { snapshot, error: None });
        tokio::spawn(follow(feed, state));
        Ok(SharedView(view))
    }
}

impl SharedView {
    pub fn get(&self, key: &str) -> Option<KeyValue> {
        self.0.borrow().snapshot.get(key).cloned()
    }

    /// All keys as of one revision, for settings that belong together.
    pub fn snapshot(&self) -> Snapshot {
        self.0.borrow().snapshot.clone()
    }

    /// The reason for which the keys may be stale. They stay during an outage, so test this in your health check.
    pub fn error(&self) -> Option<Error> {
        match self.0.has_changed() {
            Ok(_) => self.0.borrow().error.clone(),
            Err(_) => Some(Error::Lost { why: "the runtime of the view has ended".to_owned() }),
        }
    }

    /// Waits until the keys or the error may have changed since this clone last waited, and returns the error.
    pub async fn changed(&mut self) -> Result<(), Error> {
        // `error` reports a closed channel, too.
        let _ = self.0.changed().await;
        self.error().map_or(Ok(()), Err)
    }
}

async fn follow(mut feed: Feed, state: watch::Sender<State>) {
    loop {
        let update = tokio::select! {
            update = feed.next() => update,
            () = state.closed() => return,
        };
        state.send_modify(|state| state.error = update.map(|update| state.snapshot.apply(update)).err());
    }
}
