//! The source from which a command reads keys: the cluster, or with `--from` a backup.

use bellwether_client::{Client, Entry, KeyRange, Page, ReadOptions};

use crate::cli::Failure;
use crate::cli::connect::at::AtArgs;
use crate::cli::connect::endpoints::{Endpoints, LocalArgs};
use crate::cli::connect::from::FromArgs;
use crate::cli::connect::ranges;
use bellwether_backup::{History, KeyFilter, Keys};

pub(crate) enum Source {
    Cluster(Client),
    Backup(Keys),
}

/// Some keys at one revision.
pub(crate) struct Selection<'a> {
    pub wanted: KeyFilter<'a>,
    pub at: AtArgs,
    pub options: ReadOptions,
    pub local: LocalArgs,
}

pub(crate) enum Pages<'a> {
    Cluster(Box<bellwether_client::Pages>),
    Backup { keys: &'a mut Keys, raw: bool, has_ended: bool },
}

impl Source {
    /// Reads a backup at once, while signals still end the process. A cluster is only asked later.
    pub(crate) fn open(
        from: &FromArgs,
        endpoints: &Endpoints,
        selection: &Selection<'_>,
    ) -> Result<Self, Failure> {
        let at = selection.at.at.or(selection.options.revision.map(bellwether_base::at::At::Revision));
        match from.open(at, History::Short)? {
            Some(backup) => Ok(Self::Backup(backup.keys(selection.wanted)?)),
            None => selection.local.client(endpoints).map(Self::Cluster),
        }
    }

    pub(crate) fn client(&self) -> Option<Client> {
        match self {
            Self::Cluster(client) => Some(client.clone()),
            Self::Backup(_) => None,
        }
    }

    pub(crate) async fn get(&mut self, selection: &Selection<'_>) -> Result<Option<Entry>, Failure> {
        assert!(!selection.wanted.is_prefix);
        let keys = match self {
            Self::Cluster(client) => {
                return Ok(client.get(selection.wanted.key, &selection.options(client).await?).await?);
            }
            Self::Backup(keys) => keys,
        };
        Ok(keys.next_page(selection.options.raw)?.entries.pop().map(|found| Entry {
            value: found.value,
            revision: Some(found.revision),
            store_revision: Some(keys.revision),
            lease: found.lease,
        }))
    }

    pub(crate) async fn count(&self, selection: &Selection<'_>) -> Result<u64, Failure> {
        match self {
            Self::Cluster(client) => {
                Ok(ranges::count(client, &selection.range(), &selection.options(client).await?).await?)
            }
            Self::Backup(keys) => Ok(keys.count() as u64),
        }
    }

    /// `shape` adjusts the requests to a cluster.
    pub(crate) async fn pages(
        &mut self,
        selection: &Selection<'_>,
        shape: impl FnOnce(bellwether_client::Pages) -> bellwether_client::Pages,
    ) -> Result<Pages<'_>, Failure> {
        Ok(match self {
            Self::Cluster(client) => {
                let options = selection.options(client).await?;
                Pages::Cluster(Box::new(shape(client.pages(&selection.range(), &options))))
            }
            Self::Backup(keys) => Pages::Backup { keys, raw: selection.options.raw, has_ended: false },
        })
    }
}

impl Selection<'_> {
    fn range(&self) -> KeyRange {
        assert!(self.wanted.is_prefix);
        KeyRange::prefix(self.wanted.key)
    }

    async fn options(&self, client: &Client) -> Result<ReadOptions, Failure> {
        self.at.apply(client, self.options.clone()).await
    }
}

impl Pages<'_> {
    /// Returns the next page, or `None` at the end. There is always a first page, which may be empty.
    pub(crate) async fn next(&mut self) -> Result<Option<Page>, Failure> {
        // A backup waits for nothing else, and a signal is only noticed during a wait.
        tokio::task::yield_now().await;
        match self {
            Self::Cluster(pages) => Ok(pages.next().await?),
            Self::Backup { has_ended: true, .. } => Ok(None),
            Self::Backup { keys, raw, has_ended } => {
                let page = keys.next_page(*raw)?;
                *has_ended = keys.peek().is_none();
                Ok(Some(page))
            }
        }
    }

    /// Saves requests for the keys before `start`, which may still be returned.
    pub(crate) fn skip_to(&mut self, start: String) {
        if let Self::Cluster(pages) = self {
            pages.skip_to(start);
        }
    }
}
