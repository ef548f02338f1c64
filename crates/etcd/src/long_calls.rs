//! Calls that may last: streams, waits for a lock, and work on all data of the node.
//!
//! These calls have a limit of their own. Most of them only wait, and they would use up the limit of the
//! requests that do work. If a client requires a leader, its stream ends with an error when this member has
//! lost its leader.

use std::pin::Pin;

use futures::{Stream, StreamExt};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};

use super::{Api, Refused, Result, RpcResult, requires_leader, timeout_of, within};
use crate::calls;
use bellwether_api::credentials::Head;
use bellwether_api::policy::Call;
use bellwether_base::error::Error;

/// The call whose requests are checked one by one: see `watch.rs`.
const WATCH: &str = "Watch/Watch";

/// A stream of replies as the generated services want it.
pub(crate) type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The client that waits for a call's result.
pub(crate) struct Waiter<T>(oneshot::Sender<Result<T>>);

impl<T> Waiter<T> {
    /// Returns when the client has given up.
    pub(crate) async fn closed(&mut self) {
        self.0.closed().await;
    }

    /// Sends the result. Returns false if the client has given up and will never see the result.
    pub(crate) fn send(self, result: Result<T>) -> bool {
        self.0.send(result).is_ok()
    }
}

impl Api {
    /// Answers a call with one reply that may take as long as the client waits. `work` runs to its end even
    /// if the client disconnects, because it may have to clean up.
    pub(crate) async fn blocking_unary<Q, T: Send + 'static, F>(
        &self,
        request: Request<Q>,
        work: impl FnOnce(Api, Q, Waiter<T>) -> F,
    ) -> RpcResult<T>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let call = calls::call_of(request.extensions());
        let began = self.begin(call);
        let answer = self.wait(call, request, work).await.map(Response::new).map_err(Status::from);
        self.count(call, began, answer.as_ref().err());
        answer
    }

    /// Answers a call with one reply whose work may take longer than any timeout. The work goes on if the
    /// client disconnects.
    pub(crate) async fn long_unary<Q, T: Send + 'static, F>(
        &self,
        request: Request<Q>,
        work: impl FnOnce(Api, Q) -> F,
    ) -> RpcResult<T>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let answered = |api, message, waiter: Waiter<T>| {
            let work = work(api, message);
            async move {
                waiter.send(work.await);
            }
        };
        self.blocking_unary(request, answered).await
    }

    async fn wait<Q, T: Send + 'static, F>(
        &self,
        call: &Call,
        request: Request<Q>,
        work: impl FnOnce(Api, Q, Waiter<T>) -> F,
    ) -> Result<T>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let _permit = self.common.long_calls.enter().map_err(Refused::Other)?;
        drop(self.enter(Head::of(&request))?);
        let api = self.identify(call, Head::of(&request)).await?;
        let timeout = timeout_of(request.metadata().as_ref());
        let (sender, answer) = oneshot::channel();
        tokio::spawn(work(api, request.into_inner(), Waiter(sender)));
        let stopping = |_| Refused::Other(Error::Stopping);
        let answer = async { answer.await.map_err(stopping)? };
        match timeout {
            Some(timeout) => within(timeout, answer).await,
            None => answer.await,
        }
    }

    /// Answers with a stream of replies. If the client requires a leader, the stream ends when this member
    /// has lost its leader.
    pub(crate) async fn stream<Q, T, S>(
        &self,
        request: Request<Q>,
        replies: impl FnOnce(Api, Q) -> S,
    ) -> RpcResult<ResponseStream<T>>
    where
        T: Send + 'static,
        S: Stream<Item = Result<T, Status>> + Send + 'static,
    {
        let call = calls::call_of(request.extensions());
        let began = self.begin(call);
        let permit = self.common.long_calls.enter().map_err(|error| Refused::Other(error).in_stream())?;
        drop(self.enter(Head::of(&request)).map_err(Refused::in_stream)?);
        let api = match self.identify(call, Head::of(&request)).await {
            // As in etcd, such a client may open a stream of watches, but none of its watches is created.
            Err(Refused::Unauthorized(_)) if call.label() == WATCH => self.clone(),
            api => api.map_err(Refused::in_stream)?,
        };
        let needs_leader = requires_leader(request.metadata().as_ref());
        let timeout = timeout_of(request.metadata().as_ref());
        let replies = replies(api.clone(), request.into_inner());
        Ok(Response::new(Box::pin(async_stream::stream! {
            let _permit = permit;
            let mut guard = StreamMetricsGuard { api: &api, call, began, error: Some(client_left()) };
            let mut leaderless = std::pin::pin!(api.session.leaderless());
            let mut overdue = std::pin::pin!(tokio::time::sleep(timeout.unwrap_or_default()));
            let mut replies = std::pin::pin!(replies);
            guard.error = loop {
                tokio::select! { biased;
                    () = leaderless.as_mut(), if needs_leader => break Some(Status::from(Refused::NoLeader)),
                    () = overdue.as_mut(), if timeout.is_some() => break Some(Status::from(Refused::DeadlineExceeded)),
                    reply = replies.next() => match reply {
                        Some(Ok(reply)) => yield Ok(reply),
                        Some(Err(status)) => break Some(status),
                        None => break None,
                    },
                }
            };
            if let Some(status) = guard.error.clone() {
                if is_broken_request(&status) {
                    guard.error = Some(client_left());
                }
                yield Err(status);
            }
        })))
    }
}

fn client_left() -> Status {
    Status::cancelled("the client left")
}

/// Whether the client has reset its stream of requests, or closed its connection. tonic reports that as a server's
/// error, and keeps the transport's error as the source.
fn is_broken_request(status: &Status) -> bool {
    matches!(status.code(), Code::Unknown | Code::Internal) && std::error::Error::source(status).is_some()
}

/// Counts a stream when it is dropped, because the client may leave at any moment.
struct StreamMetricsGuard<'a> {
    api: &'a Api,
    call: &'static Call,
    began: Instant,
    error: Option<Status>,
}

impl Drop for StreamMetricsGuard<'_> {
    fn drop(&mut self) {
        self.api.count(self.call, self.began, self.error.as_ref());
    }
}
