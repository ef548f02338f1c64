//! The KV service.

use tonic::Request;

use super::long_calls::ResponseStream;
use super::{Api, Refused, Result, RpcResult, check, convert};
use bellwether_etcd_api::etcdserverpb::kv_server::Kv as Service;
use bellwether_etcd_api::etcdserverpb::request_op::Request as Operation;
use bellwether_etcd_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};
use bellwether_node::session::ops::{Deleted, PutDone};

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

impl Api {
    pub(crate) async fn put(&self, request: PutRequest) -> Result<PutResponse> {
        check::put(&request)?;
        self.check_size(&request)?;
        let written = self.session.put(convert::put(request), None, self.write_options()).await?;
        let (PutDone { revision, previous, .. }, at) = written.applied()?;
        Ok(convert::put_response(self.header_in_term(revision, at.term), previous))
    }

    pub(crate) async fn delete_range(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
        check::delete_range(&request)?;
        self.check_size(&request)?;
        let written = self.session.delete(convert::delete_range(request), None, self.write_options()).await?;
        let (Deleted { revision, deleted, previous }, at) = written.applied()?;
        Ok(convert::delete_response(self.header_in_term(revision, at.term), deleted, previous))
    }

    pub(crate) async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        check::txn(&request, self.session.config().max_txn_ops)?;
        if only_reads(&request) {
            // Nothing needs replication. This member's store answers the transaction, like a range.
            let options = self.read_options(is_serializable(&request));
            let done =
                self.session.read_txn(convert::txn(request), &*self.common.long_reads, options).await?;
            return Ok(convert::txn_response(self.header(done.revision), done));
        }
        self.check_size(&request)?;
        let written = self.session.txn(convert::txn(request), self.write_options()).await?;
        let (done, at) = written.applied()?;
        Ok(convert::txn_response(self.header_in_term(done.revision, at.term), done))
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
