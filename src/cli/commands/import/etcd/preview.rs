//! `bellwether import --etcd --dry-run`: compares the keys of both clusters, each at one revision.

use std::collections::VecDeque;

use bellwether_base::text::{cell, excerpt, excerpts};
use bellwether_etcd_api::etcdserverpb::RangeRequest;
use bellwether_etcd_api::mvccpb::KeyValue;
use bytes::Bytes;

use super::super::writes::Tally;
use super::cluster::Cluster;
use super::{FIRST_ROWS, Mirror, rows_after};
use crate::cli::Failure;
use crate::cli::ui::output::Format;
use crate::cli::ui::preview::{Action, Difference, Preview};

impl Mirror {
    pub(crate) async fn preview(self, format: Format) -> Result<(), Failure> {
        let (mut source, mut target) = (Rows::new(self.from, &self.range), Rows::new(self.to, &self.range));
        let (mut preview, mut tally) = (Preview::new(format), Tally::default());
        while let Some(key) =
            [source.first_key().await?, target.first_key().await?].into_iter().flatten().min()
        {
            let (action, from, to) = match (target.take(&key), source.take(&key)) {
                (Some(old), Some(new)) if old == new => {
                    tally.unchanged += 1;
                    continue;
                }
                (Some(old), Some(new)) => {
                    tally.changed += 1;
                    let [from, to] = excerpts(&old, &new);
                    (Action::Change, Some(from), Some(to))
                }
                (None, Some(new)) => {
                    tally.added += 1;
                    (Action::Add, None, Some(excerpt(&new)))
                }
                (_, None) if self.deletes => {
                    tally.removed += 1;
                    (Action::Delete, None, None)
                }
                (_, None) => continue,
            };
            let [from, to] = [from, to].map(|value| value.map(|value| cell(&value).into_owned()));
            preview.add(&Difference {
                action,
                key: String::from_utf8_lossy(&key).into_owned(),
                from,
                to,
                lease: None,
            })?;
        }
        preview.end(tally)
    }
}

/// The keys of a range, in order, read only as far as they are needed.
struct Rows {
    cluster: Cluster,
    /// `None` after the last page.
    next: Option<RangeRequest>,
    ready: VecDeque<KeyValue>,
}

impl Rows {
    fn new(cluster: Cluster, (key, range_end): &(Bytes, Bytes)) -> Self {
        let first = RangeRequest {
            key: key.clone(),
            range_end: range_end.clone(),
            limit: FIRST_ROWS,
            ..RangeRequest::default()
        };
        Self { cluster, next: Some(first), ready: VecDeque::new() }
    }

    async fn first_key(&mut self) -> Result<Option<Bytes>, Failure> {
        if let Some(mut request) = self.next.take_if(|_| self.ready.is_empty()) {
            let page = self.cluster.range(request.clone()).await?;
            if request.revision == 0 {
                request.revision = page.header.unwrap_or_default().revision;
            }
            self.next = page.kvs.last().filter(|_| page.more).map(|last| RangeRequest {
                key: [&last.key[..], &[0]].concat().into(),
                limit: rows_after(&page),
                ..request
            });
            self.ready = page.kvs.into();
        }
        Ok(self.ready.front().map(|row| row.key.clone()))
    }

    fn take(&mut self, key: &Bytes) -> Option<Bytes> {
        self.ready.pop_front_if(|row| row.key == key).map(|row| row.value)
    }
}
