//! `bellwether import --etcd --dry-run`: compares the keys of both clusters, each at one revision.

use std::collections::VecDeque;

use bellwether_etcd_api::etcdserverpb::RangeRequest;
use bellwether_etcd_api::mvccpb::KeyValue;
use bytes::Bytes;

use super::super::writes::Tally;
use super::cluster::Cluster;
use super::{FIRST_ROWS, Mirror, rows_after};
use crate::cli::Failure;
use crate::cli::ui::preview::Preview;

impl Mirror {
    pub(crate) async fn preview(self, mut preview: Preview) -> Result<(), Failure> {
        let (mut source, mut target) = (Rows::new(self.from, &self.range), Rows::new(self.to, &self.range));
        let mut tally = Tally::default();
        while let Some(key) =
            [source.first_key().await?, target.first_key().await?].into_iter().flatten().min()
        {
            let name = String::from_utf8_lossy(&key);
            match (target.take(&key), source.take(&key)) {
                (old, new) if old == new => tally.unchanged += 1,
                (old, Some(new)) => {
                    *(if old.is_some() { &mut tally.changed } else { &mut tally.added }) += 1;
                    preview.add_values(&name, old.as_deref(), Some(&new))?;
                }
                (Some(old), None) if self.deletes => {
                    tally.removed += 1;
                    preview.add_deletion(&name, &old)?;
                }
                (_, None) => {}
            }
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
