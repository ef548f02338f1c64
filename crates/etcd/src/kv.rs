//! The KV service.

use axum::body::Body;
use axum::extract::State;
use prost::Message;
use tonic::{Request, Status, Streaming};

use super::long_calls::ResponseStream;
use super::streaming::{self, Framing};
use super::{Api, Refused, Result, RpcResult, check, convert};
use bellwether_api::working_memory::Need;
use bellwether_etcd_api::etcdserverpb::kv_server::Kv as Service;
use bellwether_etcd_api::etcdserverpb::request_op::Request as Operation;
use bellwether_etcd_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};
use bellwether_node::session::ops::{Deleted, KeyRange, PutDone, RangeQuery};

pub(crate) struct Kv(pub Api);

impl Service for Kv {
    type RangeStreamStream = ResponseStream<RangeStreamResponse>;

    async fn range_stream(&self, request: Request<RangeRequest>) -> RpcResult<Self::RangeStreamStream> {
        self.0.stream(request, Api::range_stream).await
    }

    async fn range(&self, request: Request<RangeRequest>) -> RpcResult<RangeResponse> {
        self.0.unary(request, async |api, request| api.range(request).await).await
    }

    async fn put(&self, request: Request<PutRequest>) -> RpcResult<PutResponse> {
        self.0.unary(request, async |api, request| api.put(request).await).await
    }

    async fn delete_range(&self, request: Request<DeleteRangeRequest>) -> RpcResult<DeleteRangeResponse> {
        self.0.unary(request, async |api, request| api.delete_range(request).await).await
    }

    async fn txn(&self, request: Request<TxnRequest>) -> RpcResult<TxnResponse> {
        self.0.unary(request, async |api, request| api.txn(request).await).await
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> RpcResult<CompactionResponse> {
        self.0.long_unary(request, |api, request| async move { api.compact(request).await }).await
    }
}

/// Serves [`Kv::range_stream`] without the buffer of the generated service.
pub(crate) async fn range_stream(
    State(api): State<Api>,
    request: http::Request<Body>,
) -> http::Response<Body> {
    streaming::serve(api, request, Framing::OneByOne, open_range_stream).await
}

async fn open_range_stream(
    api: Api,
    request: Request<Streaming<RangeRequest>>,
) -> RpcResult<ResponseStream<RangeStreamResponse>> {
    let (metadata, extensions, mut messages) = request.into_parts();
    let message = messages.message().await?.ok_or_else(|| Status::internal("the request has no message"))?;
    Kv(api).range_stream(Request::from_parts(metadata, extensions, message)).await
}

impl Api {
    /// Returns the reply once there is room to encode it.
    async fn with_room<T: Message>(&self, reply: T) -> Result<T> {
        self.common.budgets.room_for_reply(|| reply.encoded_len()).await;
        Ok(reply)
    }

    pub(crate) async fn put(&self, request: PutRequest) -> Result<PutResponse> {
        check::put(&request)?;
        self.check_size(&request)?;
        let _memory = match request.prev_kv {
            true => {
                let previous = Need::of_value(&self.session, &request.key);
                Some(self.reserve(previous, &self.common.budgets.with_quorum).await?)
            }
            false => None,
        };

        let written = self.session.put(convert::put(request), None, self.write_options()).await?;
        let (PutDone { revision, previous, .. }, at) = written.applied()?;
        self.with_room(convert::put_response(self.header_in_term(revision, at.term), previous)).await
    }

    pub(crate) async fn delete_range(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
        check::delete_range(&request)?;
        self.check_size(&request)?;
        let delete = convert::delete_range(request);
        let memory = &self.common.budgets.with_quorum;
        let _memory = match &delete.range {
            _ if !delete.prev_kv => None,
            KeyRange::One(key) => Some(self.reserve(Need::of_value(&self.session, key), memory).await?),
            range => {
                let previous = RangeQuery { range: range.clone(), ..RangeQuery::default() };
                Some(Box::pin(self.reserve_for(previous, memory)).await?)
            }
        };

        let written = self.session.delete(delete, None, self.write_options()).await?;
        let (Deleted { revision, deleted, previous }, at) = written.applied()?;
        self.with_room(convert::delete_response(self.header_in_term(revision, at.term), deleted, previous))
            .await
    }

    pub(crate) async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        check::txn(&request, self.session.config().max_txn_ops)?;
        let (only_reads, is_serializable) = (only_reads(&request), is_serializable(&request));
        if !only_reads {
            self.check_size(&request)?;
        }

        let (txn, long_reads, budgets) =
            (convert::txn(request), &*self.common.long_reads, &self.common.budgets);
        let need = Need::of_txn(&self.session, &txn, long_reads).await;
        let memory = if is_serializable { &budgets.local } else { &budgets.with_quorum };
        let _memory = self.reserve(need, memory).await?;

        let reply = if only_reads {
            // Nothing needs replication. This member's store answers the transaction, like a range.
            let done = self.session.read_txn(txn, long_reads, self.read_options(is_serializable)).await?;
            convert::txn_response(self.header(done.revision), done)
        } else {
            let (done, at) = self.session.txn(txn, self.write_options()).await?.applied()?;
            convert::txn_response(self.header_in_term(done.revision, at.term), done)
        };
        self.with_room(reply).await
    }

    pub(crate) async fn compact(&self, request: CompactionRequest) -> Result<CompactionResponse> {
        let Ok(revision) = u64::try_from(request.revision) else { return Err(Refused::Compacted) };
        let (done, at) = self.session.compact(revision, self.write_options()).await?.applied()?;
        if request.physical {
            self.session.swept(revision).await;
        }
        Ok(CompactionResponse { header: self.header_in_term(done.revision, at.term) })
    }
}

fn operations(request: &TxnRequest) -> impl Iterator<Item = &Operation> {
    request.success.iter().chain(&request.failure).filter_map(|op| op.request.as_ref())
}

fn only_reads(request: &TxnRequest) -> bool {
    operations(request).all(|operation| match operation {
        Operation::RequestRange(_) => true,
        Operation::RequestPut(_) | Operation::RequestDeleteRange(_) => false,
        Operation::RequestTxn(nested) => only_reads(nested),
    })
}

/// Whether this member may answer a transaction from its own data. That needs at least one operation, and
/// every operation must be a serializable read. A transaction that only compares is a linearizable read (etcd
/// forgets that its comparisons read, too).
fn is_serializable(request: &TxnRequest) -> bool {
    let reads = operations(request).next().is_some();
    reads
        && operations(request).all(|operation| match operation {
            Operation::RequestRange(range) => range.serializable,
            Operation::RequestTxn(nested) => is_serializable(nested),
            Operation::RequestPut(_) | Operation::RequestDeleteRange(_) => false,
        })
}
