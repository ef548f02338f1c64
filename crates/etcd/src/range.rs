//! Range reads of any length.
//!
//! A range is read in steps, and other requests go first between two steps. A reply of up to
//! [`STREAMED_BYTES`] is built whole. A longer reply is sent while it is read, at the pace at which its
//! client takes it, so the node holds only one step of it in memory. It counts as a long call, and lasts as
//! long as the client reads it.
//!
//! A gRPC message starts with its length. So the rows that have not been read yet are measured first, from
//! the index and at the same revision.
//!
//! An encoded message may be cut between any two fields, because the encodings of two messages, one after the
//! other, are the encoding of both messages merged. So each part of a long reply is an encoded
//! `RangeResponse` with some of the rows.
//!
//! Any number of ranges may begin at once, but only a few grow beyond their first rows, and only while there is room for
//! more replies. A sorted range holds all its rows, so it waits for their memory first.
//!
//! [`Api::range_stream`] is `RangeStream` of etcd 3.7: the same steps, each in its own message.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures::Stream;
use http::HeaderMap;
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message;
use prost::encoding::{encoded_len_varint, key_len};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use tonic::Status;

use super::direct::begin_frame;
use super::{Api, Common, Refused, Result, check, convert};
use bellwether_api::limits::MAX_REQUEST_DURATION;
use bellwether_api::long_reads::Collecting;
use bellwether_api::memory::Budgets;
use bellwether_api::working_memory::{Need, Share, WorkingMemory};
use bellwether_base::error::Error;
use bellwether_etcd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use bellwether_etcd_api::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};
use bellwether_etcd_api::mvccpb;
use bellwether_node::session::ReadOptions;
use bellwether_node::session::ops::{KeyValue, Pace, RangeQuery, RangeRead};
use bellwether_node::{Budget, SMALL_BYTES};

/// A reply with more bytes of rows than this is sent while it is read. Up to this many bytes are held twice
/// for a moment, which is less than a request may hold.
const STREAMED_BYTES: usize = 1 << 20;
/// The memory of a row apart from its key and value.
const ROW_BYTES: usize = size_of::<mvccpb::KeyValue>();
/// A reply that takes more memory than this grows only while it has a turn.
const SHORT_BYTES: usize = 8 << 10;
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Keys in the first part of a streamed range, as in etcd: a client can begin without waiting for more.
const FIRST_PART_KEYS: usize = 10;

/// The number of the field with the rows in a `RangeResponse`.
const KVS_FIELD: u32 = 2;
/// The number of the field with the value in a `KeyValue`.
const VALUE_FIELD: u32 = 5;

/// A reply to a range.
pub(crate) enum RangeReply {
    Whole(RangeResponse),
    Streamed(Box<StreamedRange>),
}

/// The part of a range that has been read.
struct PartialRange {
    read: RangeRead,
    reply: RangeResponse,
    /// The size of the keys and values that have been read.
    bytes: usize,
}

impl PartialRange {
    fn new(api: &Api, read: RangeRead) -> Self {
        let reply = RangeResponse { header: api.header(read.revision()), ..RangeResponse::default() };
        Self { read, reply, bytes: 0 }
    }

    /// Reads the next rows. Returns false after the last row.
    fn step(&mut self) -> Result<bool> {
        Ok(self.read.step(|kv| {
            self.bytes += kv.key.len() + kv.value.len();
            self.reply.kvs.push(kv.into());
        })?)
    }

    /// Waits until more rows may be read. Otherwise the replies of all clients would grow side by side.
    async fn next_step(&self, api: &Api, turn: &Collecting<'_>) -> Result<()> {
        let Common { long_reads, budgets, .. } = &*api.common;
        let bytes = self.bytes + self.reply.kvs.len() * ROW_BYTES;
        if !turn.has_turn() && bytes > SHORT_BYTES {
            // The read holds these rows once more, and thousands may wait, so none of it is free.
            let _held = budgets.first_rows.charge(SMALL_BYTES + 2 * bytes);
            turn.take_turn().await;
        }
        if !budgets.replies.has_room_for(bytes) {
            api.room_in([&budgets.replies], bytes).await?;
        }
        long_reads.next_step().await;
        Ok(())
    }

    fn whole(self) -> RangeResponse {
        let (count, more) = summary(&self.read);
        RangeResponse { count, more, ..self.reply }
    }
}

impl Api {
    /// Reads the whole reply, unless it is too long for the memory of this node.
    pub(crate) async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let sorted = sorted_query(&request);
        let (query, options) = self.check_range(request)?;
        let read = self.session.range(query, options).await?;
        let _memory = self.room_to_begin(&read, sorted).await?;
        let (mut partial, turn) = (PartialRange::new(self, read), self.common.long_reads.collecting());
        while partial.step()? {
            self.require_room_for(&partial)?;
            partial.next_step(self, &turn).await?;
        }
        Ok(partial.whole())
    }

    /// Returns the whole reply if it is short, and otherwise a reply that is sent while it is read.
    pub(crate) async fn range_reply(&self, request: RangeRequest) -> Result<RangeReply> {
        let sorted = sorted_query(&request);
        let (query, options) = self.check_range(request)?;
        let mut partial = PartialRange::new(self, self.session.range(query, options).await?);
        let Budgets { first_rows, replies, .. } = &*self.common.budgets;
        let may_wait = sorted.is_some() || first_rows.is_exceeded() || replies.is_exceeded();
        if !may_wait && !partial.step()? {
            return Ok(RangeReply::Whole(partial.whole()));
        }

        // On the heap: most calls have been answered before this line, and all of them would carry this state.
        Box::pin(async move {
            let _memory = if may_wait { self.room_to_begin(&partial.read, sorted).await? } else { None };
            if may_wait && !partial.step()? {
                return Ok(RangeReply::Whole(partial.whole()));
            }
            self.continue_range(partial).await
        })
        .await
    }

    async fn continue_range(&self, mut partial: PartialRange) -> Result<RangeReply> {
        let turn = self.common.long_reads.collecting();
        loop {
            partial.next_step(self, &turn).await?;
            if !partial.step()? {
                return Ok(RangeReply::Whole(partial.whole()));
            }
            if partial.bytes > STREAMED_BYTES
                && let Some(rest) = partial.read.fork()
            {
                // To measure millions of keys takes seconds, and no more memory.
                drop(turn);
                let _held = self.common.budgets.replies.charge(partial.bytes);
                let (common, permit) = (self.common.clone(), self.common.long_calls.enter()?);
                let streamed = StreamedRange::new(partial.reply, partial.read, rest, common, permit).await?;
                return Ok(RangeReply::Streamed(Box::new(streamed)));
            }
            // A sorted range is built whole, and its JSON takes several times its size.
            if self.common.over_json {
                self.require_room_for(&partial)?;
            }
        }
    }

    /// Refuses a reply that is too long to be built whole.
    fn require_room_for(&self, partial: &PartialRange) -> Result<()> {
        let fits = partial.bytes <= self.session.config().memory.range_bytes;
        if fits { Ok(()) } else { Err(Refused::ReplyExceedsMemory) }
    }

    /// Waits until all these budgets have room at once, or refuses the read at its timeout.
    async fn room_in<const N: usize>(&self, budgets: [&Budget; N], bytes: usize) -> Result<()> {
        let waiting = async {
            while let Some(budget) = budgets.iter().find(|budget| !budget.has_room_for(bytes)) {
                budget.room_for(bytes).await;
            }
        };
        tokio::time::timeout(self.timeout(), waiting).await.map_err(|_| {
            let why = "too many long replies have not been read".to_owned();
            Error::Overloaded { why, retry_after: RETRY_AFTER }.into()
        })
    }

    /// Waits until this much memory is free.
    pub(crate) async fn reserve<'a>(&self, need: Need, memory: &'a WorkingMemory) -> Result<Share<'a>> {
        // The gateway holds the reply as a message, and twice more on its way to JSON.
        let whole = if self.common.over_json { need + need } else { need };
        if !whole.fits(&self.session.config().memory) {
            return Err(Refused::ReplyExceedsMemory);
        }
        Ok(memory.reserve(need, self.timeout()).await?)
    }

    /// Like [`Api::reserve`], for all rows of this query.
    pub(crate) async fn reserve_for<'a>(
        &self,
        query: RangeQuery,
        memory: &'a WorkingMemory,
    ) -> Result<Share<'a>> {
        self.reserve(Need::of_reads(&self.session, vec![query], &self.common.long_reads).await, memory).await
    }

    /// Waits until there is room for the first step of a read whose rows are collected, or for all rows of a sorted one.
    async fn room_to_begin(
        &self,
        read: &RangeRead,
        sorted: Option<Box<RangeQuery>>,
    ) -> Result<Option<Share<'_>>> {
        let Budgets { first_rows, replies, local, .. } = &*self.common.budgets;
        if let Some(query) = sorted {
            return self.reserve_for(*query, local).await.map(Some);
        }
        let has_more_steps = |mut fork: RangeRead| fork.measure(|_, _| ()).unwrap_or(false);
        let bytes = match first_rows.is_exceeded() && read.fork().is_some_and(has_more_steps) {
            true => usize::MAX,
            false => replies.needed_by(read),
        };
        self.room_in([first_rows, replies], bytes).await.map(|()| None)
    }

    fn check_range(&self, request: RangeRequest) -> Result<(RangeQuery, ReadOptions)> {
        if !request.serializable {
            self.refuse_as_learner()?;
        }
        check::range(&request)?;
        let options = self.read_options(request.serializable);
        Ok((convert::range(request), options))
    }

    /// The reply as several messages, each with some of the rows.
    pub(crate) fn range_stream(
        self,
        request: RangeRequest,
    ) -> impl Stream<Item = Result<RangeStreamResponse, Status>> + Send + 'static {
        async_stream::try_stream! {
            check::range(&request)?;
            refuse_unordered(&request)?;
            let (query, options) = self.check_range(request)?;
            let mut read = self.session.range(query, options).await.map_err(Refused::from)?;
            read.give_way();
            let mut has_more = true;
            let mut is_first = true;
            while has_more {
                room_for_step(&self.common, &read).await;
                let mut part = RangeResponse::default();
                has_more = read.step(|kv| part.kvs.push(kv.into())).map_err(Refused::from)?;
                if std::mem::take(&mut is_first) && part.kvs.len() > FIRST_PART_KEYS {
                    let rest = part.kvs.split_off(FIRST_PART_KEYS);
                    let first = RangeResponse { kvs: std::mem::replace(&mut part.kvs, rest), ..RangeResponse::default() };
                    let _held = self.common.budgets.streams.charge(part.encoded_len());
                    yield streamed(first);
                }
                if !has_more {
                    part.header = self.header(read.revision());
                    (part.count, part.more) = summary(&read);
                } else if part.kvs.is_empty() {
                    self.common.long_reads.next_step().await;
                    continue;
                }
                yield streamed(part);
                self.common.long_reads.next_step().await;
            }
        }
    }
}

/// The query of a range that holds many rows to sort them. Locks ask for one row.
fn sorted_query(request: &RangeRequest) -> Option<Box<RangeQuery>> {
    let is_sorted = request.sort_target() != SortTarget::Key && !request.range_end.is_empty();
    (is_sorted && request.limit != 1).then(|| Box::new(convert::range(request.clone())))
}

async fn room_for_step(common: &Common, read: &RangeRead) {
    common.budgets.streams.room_for(common.budgets.streams.needed_by(read)).await;
}

fn streamed(part: RangeResponse) -> RangeStreamResponse {
    RangeStreamResponse { range_response: Some(part) }
}

/// Refuses the ranges that etcd does not stream, because it must see them whole: ranges in an order other
/// than by key, and ranges with bounds on revisions. As in etcd, a field to sort by counts only if the request
/// also has an order.
fn refuse_unordered(request: &RangeRequest) -> Result<()> {
    let by_key = match request.sort_order() {
        SortOrder::None => true,
        SortOrder::Ascend => request.sort_target() == SortTarget::Key,
        SortOrder::Descend => false,
    };
    let bounds = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    match (by_key, bounds.iter().all(|bound| *bound == 0)) {
        (false, _) => Err(Refused::CannotStream("custom sort orders")),
        (true, false) => Err(Refused::CannotStream("revision filters")),
        (true, true) => Ok(()),
    }
}

fn summary(read: &RangeRead) -> (i64, bool) {
    let (count, more) = read.summary();
    (i64::try_from(count).unwrap_or(i64::MAX), more)
}

/// The bytes that a row adds to an encoded `RangeResponse`. `kv` lacks its value.
fn row_length(kv: KeyValue, value_len: usize) -> usize {
    let field = |number, len: usize| key_len(number) + encoded_len_varint(len as u64) + len;
    // An empty value is left out.
    let value = if value_len == 0 { 0 } else { field(VALUE_FIELD, value_len) };
    field(KVS_FIELD, mvccpb::KeyValue::from(kv).encoded_len() + value)
}

type Frames = Pin<Box<dyn Stream<Item = std::result::Result<Frame<Bytes>, axum::Error>> + Send>>;

/// A reply that is sent while it is read.
pub(crate) struct StreamedRange {
    /// The message's prefix, and the rows that have been read already.
    first: Bytes,
    rest: RangeRead,
    /// The bytes that the prefix has announced for the rows of `rest`.
    rest_bytes: usize,
    last: RangeResponse,
    common: Arc<Common>,
    permit: OwnedSemaphorePermit,
}

impl StreamedRange {
    /// `first` holds the rows that have been read. `measured` and `rest` both continue after these rows.
    async fn new(
        first: RangeResponse,
        mut measured: RangeRead,
        rest: RangeRead,
        common: Arc<Common>,
        permit: OwnedSemaphorePermit,
    ) -> Result<Self> {
        let mut rest_bytes = 0;
        while measured.measure(|kv, value_len| rest_bytes += row_length(kv, value_len))? {
            common.long_reads.next_step().await;
        }
        let (count, more) = summary(&measured);
        let last = RangeResponse { count, more, ..RangeResponse::default() };
        let bytes = first.encoded_len() + rest_bytes + last.encoded_len();
        let length = u32::try_from(bytes).map_err(|_| Refused::ReplyTooLarge)?;
        let mut begins = begin_frame(length, first.encoded_len());
        first.encode(&mut begins).map_err(|_| Refused::ReplyTooLarge)?;
        Ok(Self {
            first: common.budgets.replies.count(begins.freeze()),
            rest,
            rest_bytes,
            last,
            common,
            permit,
        })
    }

    /// The body, followed by `trailers`. The body fails if a row cannot be read; the client then sees a
    /// message that breaks off.
    pub(crate) fn into_body(self, trailers: HeaderMap) -> Body {
        let Self { first, mut rest, rest_bytes, last, common, permit } = self;
        let frames: Frames = Box::pin(async_stream::try_stream! {
            let _permit = permit;
            // Compaction waits for this read as long as for any other request. After that it may end the read.
            let mut waited_for = Some(Instant::now() + MAX_REQUEST_DURATION);
            yield Frame::data(first);
            let mut has_more = true;
            let mut sent_bytes = 0;
            while has_more {
                common.long_reads.next_step().await;
                if waited_for.take_if(|until| *until <= Instant::now()).is_some() {
                    rest.give_way();
                }
                room_for_step(&common, &rest).await;
                let mut part = RangeResponse::default();
                has_more = rest.step(|kv| part.kvs.push(kv.into())).map_err(axum::Error::new)?;
                if !part.kvs.is_empty() {
                    // The rows are freed before the client reads them.
                    let encoded = std::mem::take(&mut part).encode_to_vec();
                    sent_bytes += encoded.len();
                    yield Frame::data(common.budgets.streams.count(encoded.into()));
                }
            }
            debug_assert_eq!(sent_bytes, rest_bytes, "the index has the lengths of the rows");
            yield Frame::data(Bytes::from(last.encode_to_vec()));
            yield Frame::trailers(trailers);
        });
        Body::new(StreamBody::new(frames))
    }
}
