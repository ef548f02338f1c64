//! `GET /v1/locks`: all locks, with their holders and waiters.
//!
//! Each contender is a key `locks/{name}/{lease}`, so the keys of one lock are adjacent, and the oldest one holds it.

use schemars::JsonSchema;
use serde::Serialize;

use super::lock_holder::Holder;
use crate::reply::error::ApiResult;
use crate::reply::lease::LeaseId;
use crate::reply::value::{excerpt, show_key};
use crate::request::Request;
use bellwether_base::types::Revision;
use bellwether_node::session::Session;
use bellwether_node::session::ops::{KeyRange, KeyValue, RangeQuery};

const PREFIX: &[u8] = b"locks/";
const DEFAULT_LOCKS: usize = 100;
/// The waiters that are listed for each lock.
const MAX_WAITERS: usize = 10;

#[derive(Serialize, JsonSchema)]
pub(crate) struct LocksReply {
    /// The locks that are held.
    locks: Vec<ListedLock>,
    /// True if there are more locks than `limit`.
    more: bool,
    /// The store's revision.
    revision: Revision,
}

#[derive(Serialize, JsonSchema)]
struct ListedLock {
    /// The name of the lock.
    name: String,
    /// The client that holds the lock: its `lease`, `fencingToken`, `host`, `pid`, `label` and `age`.
    holder: Contender,
    /// The first ten waiters in queue order, with the same fields as `holder`.
    waiters: Vec<Contender>,
    /// The number of all waiters.
    waiting: usize,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Contender {
    /// The id of the client's lease.
    lease: LeaseId,
    /// The fencing token that the client has while it holds the lock.
    fencing_token: Revision,
    /// The beginning of the value of its key.
    value: String,
    #[serde(flatten)]
    holder: Holder,
}

impl ListedLock {
    fn add(&mut self, mut contender: Contender) {
        if contender.fencing_token < self.holder.fencing_token {
            std::mem::swap(&mut contender, &mut self.holder);
        }
        let place = self.waiters.partition_point(|other| other.fencing_token < contender.fencing_token);
        self.waiters.insert(place, contender);
        self.waiters.truncate(MAX_WAITERS);
        self.waiting += 1;
    }
}

/// The name of the lock, and the contender. `None` for any other key below the prefix.
fn contender_of(session: &Session, kv: &KeyValue) -> Option<(String, Contender)> {
    let rest = kv.key.strip_prefix(PREFIX)?;
    let slash = rest.iter().rposition(|byte| *byte == b'/')?;
    let name = show_key(&rest[..slash]).0.into_owned();
    // A contender's key that was copied without its lease still holds the lock, and never expires.
    let lease = LeaseId::of_key(kv).or_else(|| std::str::from_utf8(&rest[slash + 1..]).ok()?.parse().ok())?;
    let holder = Holder::of(session, kv);
    Some((name, Contender { lease, fencing_token: kv.create_revision, value: excerpt(&kv.value), holder }))
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let end = KeyRange::end_of_prefix(PREFIX).expect("the prefix ends with a slash");
    let query = RangeQuery { range: KeyRange::Between(PREFIX.into(), end), ..RangeQuery::default() };
    let mut read = request.session.range(query, request.read_options()).await?;

    let (limit, mut page) = (request.query.limit_or(DEFAULT_LOCKS), request.page());
    let (mut locks, mut more) = (Vec::<ListedLock>::new(), false);
    loop {
        let step = read.step(|kv| {
            let Some((name, contender)) = contender_of(request.session, &kv) else { return };
            let is_full = locks.len() == limit;
            match locks.last_mut().filter(|last| last.name == name) {
                Some(lock) => lock.add(contender),
                None if is_full => more = true,
                None => locks.push(ListedLock { name, holder: contender, waiters: Vec::new(), waiting: 0 }),
            }
        });
        if !step.map_err(|error| error.at(None))? || more {
            return Ok(request.reply(&LocksReply { locks, more, revision: read.revision() }));
        }
        page.next_step().await?;
    }
}
