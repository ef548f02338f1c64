//! A stream that its owner can take back from the connection that sends it.
//!
//! A connection may keep the stream that it sends, even when nobody waits for the responses any more. But the stream
//! of a snapshot holds a view of the database, which must end with the transfer.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::{Stream, StreamExt};
use parking_lot::Mutex;

struct HeldStream<S> {
    stream: Option<S>,
    /// The connection's task, while it waits for the next message.
    waiting: Option<Waker>,
}

/// The connection's half: the stream itself, until it is revoked.
pub(crate) struct Revocable<S>(Arc<Mutex<HeldStream<S>>>);

/// The owner's half. Dropping it drops the stream at once; the connection sees the stream's end.
pub(crate) struct Revoker<S>(Arc<Mutex<HeldStream<S>>>);

pub(crate) fn revocable<S: Stream + Unpin>(stream: S) -> (Revocable<S>, Revoker<S>) {
    let held = Arc::new(Mutex::new(HeldStream { stream: Some(stream), waiting: None }));
    (Revocable(held.clone()), Revoker(held))
}

impl<S: Stream + Unpin> Stream for Revocable<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let mut held = self.0.lock();
        let HeldStream { stream: Some(stream), waiting } = &mut *held else { return Poll::Ready(None) };
        let next = stream.poll_next_unpin(context);
        if next.is_pending() {
            match waiting {
                Some(waker) => waker.clone_from(context.waker()),
                None => *waiting = Some(context.waker().clone()),
            }
        }
        next
    }
}

impl<S> Drop for Revoker<S> {
    fn drop(&mut self) {
        let (stream, waiting) = {
            let mut held = self.0.lock();
            (held.stream.take(), held.waiting.take())
        };
        drop(stream);
        if let Some(connection) = waiting {
            connection.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test]
    async fn a_revoked_stream_is_dropped_and_ends_for_the_connection() {
        let held = Arc::new(());
        let inside = held.clone();
        let (mut sent, revoker) = revocable(Box::pin(async_stream::stream! {
            let _held = inside;
            yield 1;
            pending::<()>().await;
        }));
        assert_eq!(sent.next().await, Some(1));
        let waiting = tokio::spawn(async move { (sent.next().await, sent) });
        while revoker.0.lock().waiting.is_none() {
            tokio::task::yield_now().await;
        }
        drop(revoker);
        assert_eq!(Arc::strong_count(&held), 1, "it is still there");
        assert_eq!(waiting.await.expect("no panic").0, None);
    }
}
