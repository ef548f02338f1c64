//! A local copy of some keys that a watch keeps current, and an election observer that is built on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::jitter::jittered;
use crate::queue::Queue;
use crate::{Change, Changes, Client, Error, KeyRange, KeyValue, Leader, ReadOptions, Watch};

/// A view reports an error if no node has answered for this long. It is longer than an election.
const STALE_AFTER: Duration = Duration::from_secs(3);
/// The pause before the keys are read again, so that a caller who ignores errors does not spin.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The keys of a range at one revision. Only [`View::changed`] moves it to the next, unlike a [`crate::SharedView`].
#[must_use = "a view follows the cluster only through `changed`; `Client::shared_view` does so by itself"]
pub struct View {
    pub(crate) snapshot: Snapshot,
    pub(crate) feed: Feed,
}

/// The keys of a range at one revision. It never changes, and is cheap to clone.
#[derive(Clone)]
pub struct Snapshot {
    /// An update copies the map only while somebody keeps a clone.
    entries: Arc<BTreeMap<Vec<u8>, KeyValue>>,
    revision: u64,
}

/// The source of a view's updates.
pub(crate) struct Feed {
    client: Client,
    range: KeyRange,
    /// `None` if the keys must be read again.
    watch: Option<Watch>,
}

pub(crate) enum Update {
    Changes(Changes),
    Reload(Snapshot),
}

/// Follows the leader of an election.
#[must_use = "an observer reports leaders only through `next`"]
pub struct Observer {
    contenders: View,
    /// The last result, if there was one.
    reported: Option<Option<Leader>>,
}

impl Client {
    /// Reads the keys of a range, to keep them current.
    ///
    /// ```no_run
    /// # async fn example(client: &bellwether_client::Client) -> Result<(), bellwether_client::Error> {
    /// let mut config = client.view(&bellwether_client::KeyRange::prefix("config/")).await?;
    /// loop {
    ///     match config.changed().await {
    ///         Ok(()) => println!("{:?}", config.get("config/color")),
    ///         Err(error) => eprintln!("the configuration may be stale: {error}"),
    ///     }
    /// }
    /// # }
    /// ```
    pub async fn view(&self, range: &KeyRange) -> Result<View, Error> {
        self.view_with(range, &ReadOptions::default()).await
    }

    /// As [`Client::view`], with options for the first read. Unless that is linearizable, the view opens without a
    /// quorum, with keys that may be old. [`View::changed`] then returns errors until it can follow the cluster.
    pub async fn view_with(&self, range: &KeyRange, options: &ReadOptions) -> Result<View, Error> {
        let mut feed = Feed { client: self.clone(), range: range.clone(), watch: None };
        Ok(View { snapshot: feed.load(options).await?, feed })
    }

    /// Follows an election without taking part in it.
    pub async fn observe(&self, name: &str) -> Result<Observer, Error> {
        // Only this call checks the name.
        self.leader(name).await?;
        let contenders = self.view(&KeyRange::prefix(Queue::Elections.prefix(name))).await?;
        Ok(Observer { contenders, reported: None })
    }
}

impl View {
    pub fn get(&self, key: &str) -> Option<&KeyValue> {
        self.snapshot.get(key)
    }

    /// All keys, in their order.
    pub fn entries(&self) -> impl Iterator<Item = &KeyValue> {
        self.snapshot.entries()
    }

    pub fn revision(&self) -> u64 {
        self.snapshot.revision
    }

    /// Waits for a change, and applies it. A compaction or a restore of the cluster is no error.
    ///
    /// After an error, the keys may be stale. The next call returns `Ok` as soon as they are current again, even if
    /// none has changed. Nothing is lost if this function is cancelled.
    pub async fn changed(&mut self) -> Result<(), Error> {
        self.snapshot.apply(self.feed.next().await?);
        Ok(())
    }
}

impl Snapshot {
    pub fn get(&self, key: &str) -> Option<&KeyValue> {
        self.entries.get(key.as_bytes())
    }

    /// All keys, in their order.
    pub fn entries(&self) -> impl Iterator<Item = &KeyValue> {
        self.entries.values()
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn apply(&mut self, update: Update) {
        match update {
            Update::Reload(snapshot) => *self = snapshot,
            Update::Changes(Changes { revision, changes }) => {
                debug_assert!(revision > self.revision, "a watch repeats no revision");
                self.revision = revision;
                let entries = Arc::make_mut(&mut self.entries);
                for change in changes {
                    match change {
                        Change::Put(entry) => entries.insert(entry.key.as_bytes().to_vec(), entry),
                        Change::Delete { key, .. } => entries.remove(key.as_bytes()),
                    };
                }
            }
        }
    }
}

impl Feed {
    /// It is cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Update, Error> {
        if let Some(watch) = &mut self.watch {
            match watch.next().await {
                Ok(changes) => return Ok(Update::Changes(changes)),
                Err(Error::Compacted { .. }) => self.watch = None,
                Err(error) => {
                    self.watch = None;
                    return Err(error);
                }
            }
        }
        tokio::time::sleep(jittered(RETRY_INTERVAL)).await;
        self.load(&ReadOptions::default()).await.map(Update::Reload)
    }

    async fn load(&mut self, options: &ReadOptions) -> Result<Snapshot, Error> {
        let listing = self.client.without_queue().list(&self.range, options).await?;
        // Keys that may be old are not followed. `next` reads them again, which tells when a quorum is back.
        if options.linearizable {
            let mut watch = self.client.watch(&self.range, Some(listing.revision)).await?;
            watch.set_reconnect_timeout(STALE_AFTER);
            self.watch = Some(watch);
        }

        let entries = listing.entries.into_iter().map(|entry| (entry.key.as_bytes().to_vec(), entry));
        Ok(Snapshot { entries: Arc::new(entries.collect()), revision: listing.revision })
    }
}

impl Observer {
    /// Returns the present leader at the first call and after an error. Otherwise waits until another contender leads,
    /// or the leader proclaims another value. `None` means that nobody leads.
    pub async fn next(&mut self) -> Result<Option<Leader>, Error> {
        loop {
            let first = self.contenders.entries().min_by_key(|contender| contender.create_revision);
            let leader = first.map(|first| Leader {
                value: first.value.clone(),
                fencing_token: first.create_revision,
                revision: first.revision,
            });
            let is_current = self.contenders.feed.watch.is_some();
            if is_current && self.reported.as_ref() != Some(&leader) {
                self.reported = Some(leader.clone());
                return Ok(leader);
            }
            self.contenders.changed().await.inspect_err(|_| self.reported = None)?;
        }
    }
}
