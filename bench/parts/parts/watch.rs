//! Hands changes from the store to watchers of one key.

use bellwether_base::types::LogId;
use bellwether_node::config::Memory;
use bellwether_node::watch::{Delivery, Hub, Subject, WatchSpec, WatchStream, limits::Limits};
use bellwether_store::KeyRange;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

use super::{MANY, VALUE_BYTES, batch, key, put, store::Fed, value};

/// Longer than any run, because no watcher needs progress notifications.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(600);

pub struct Watched {
    fed: Fed,
    applied: watch::Sender<Option<LogId>>,
    streams: Vec<WatchStream>,
}

impl Watched {
    /// Opens a separate stream for each watcher.
    pub fn by(watchers: usize) -> Self {
        let fed = Fed::empty();
        let hub = Hub::new(fed.store.clone(), Arc::default(), Limits::new(&Memory::FULL, PROGRESS_INTERVAL));
        let applied = watch::Sender::new(None);
        let (feed, changes) = (hub.clone(), applied.subscribe());
        fed.runtime.spawn(async move { feed.feed(changes, || true).await });
        let open = |_| {
            let mut stream = hub.open_stream().expect("within the limits");
            let range = KeyRange::One(key(0));
            let subject = Subject { range, puts: true, deletes: true, previous: false };
            let spec = WatchSpec { id: None, subject, start: None, progress: false };
            stream.create(spec).expect("within the limits");
            stream
        };
        let streams = (0..watchers).map(open).collect();
        let mut watched = Self { fed, applied, streams };
        // The first round also does work that is not repeated.
        watched.change();
        watched.hand_out();
        watched
    }

    /// Changes the key [`MANY`] times without telling the watchers.
    pub fn change(&mut self) {
        let value = value(VALUE_BYTES);
        let puts = (0..MANY).map(|_| put(key(0), value.clone()));
        self.fed.apply(&batch(puts.collect()));
        self.fed.flush();
    }

    /// Hands all changes to all watchers. Returns the number of events.
    pub fn hand_out(&mut self) -> u64 {
        let Self { fed, applied, streams } = self;
        applied.send_replace(fed.last());
        fed.runtime.block_on(async {
            let mut events = 0;
            for stream in streams {
                events += receive(stream).await;
            }
            events
        })
    }
}

async fn receive(stream: &mut WatchStream) -> u64 {
    let mut received = 0;
    while received < MANY {
        match stream.next().await.expect("not ended") {
            Delivery::Events { events, .. } => received += events.len() as u64,
            other => panic!("not an event: {other:?}"),
        }
    }
    received
}
