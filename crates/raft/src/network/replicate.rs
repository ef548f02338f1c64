//! Streams log entries to a follower, without waiting for the responses to earlier ones. Both ends of the stream are
//! here: the leader runs [`replicate`], and the follower [`RaftServer::append`].

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::Instant;
use tonic::Status;

use bellwether_base::env::Timer;
use bellwether_base::proto::peer as pb;

use super::super::timing::Timing;
use super::super::types::{RaftLogId, from_raft_id};
use super::client::{AppendRequest, AppendResult, append_from_pb, append_to_pb, unreachable};
use super::faults::through;
use super::merge::{Merged, merge_adjacent};
use super::pool::{Lane, Peer};
use super::sent::MessageKind;
use super::server::{RaftServer, reply_to_pb, request_from_pb, stopped};

/// The longest time for which the report of a commit waits for an upcoming write. The timer adds up to 1 ms.
const MAX_COMMIT_DELAY: Duration = Duration::from_millis(1);

/// The pause of a follower that is over its budget. Its disk writes about a message in this time.
const BUDGET_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The most waiting messages that become one request for the engine. Flow control limits their bytes.
const MAX_MERGED_MESSAGES: usize = 256;

/// The messages of one stream that wait for their responses.
#[derive(Default)]
struct Unanswered {
    /// The time at which each was sent, and its size, the oldest first.
    messages: VecDeque<(Instant, usize)>,
    /// True after more responses than messages, which only the lab causes.
    miscounted: bool,
}

impl Unanswered {
    /// Returns the time at which the answered message was sent.
    fn note_answer(&mut self) -> Instant {
        let answered = self.messages.pop_front();
        self.miscounted |= answered.is_none();
        answered.map_or_else(Instant::now, |(sent, _)| sent)
    }

    fn is_empty(&self) -> bool {
        self.messages.is_empty() && !self.miscounted
    }

    /// The time that the next answer may take. openraft itself has no deadline for a stream.
    fn response_timeout(&self, peer: &Peer) -> Duration {
        let bytes = self.messages.front().map_or(0, |(_, bytes)| *bytes as u64);
        // The lab may change the delay at any time.
        let delay = peer.link().map_or(Duration::ZERO, |link| link.delay());
        peer.timing().response_timeout() + Timing::transmission(bytes) + delay
    }
}

/// Converts the requests to messages, and notes them in `unanswered`.
///
/// The engine reports each commit in a message without entries. If a write is [upcoming](crate::upcoming), the
/// message with its entry replaces that one.
fn outgoing<S>(
    first: AppendRequest,
    rest: S,
    peer: Arc<Peer>,
    unanswered: Arc<Mutex<Unanswered>>,
) -> impl Stream<Item = pb::AppendRequest> + Send + 'static
where
    S: Stream<Item = AppendRequest> + Send + Unpin + 'static,
{
    let mut rest = rest.fuse();
    async_stream::stream! {
        let noted = |message: pb::AppendRequest| {
            unanswered.lock().messages.push_back((Instant::now(), message.encoded_len()));
            peer.sent().note(MessageKind::Entries);
            message
        };
        let mut timer = Timer::default();
        yield noted(append_to_pb(first, Some(peer.header()), peer.own_applied()));
        while let Some(mut request) = rest.next().await {
            let until = Instant::now() + MAX_COMMIT_DELAY;
            while request.entries.is_empty()
                && peer.upcoming_writes().any()
                && let Some(Some(later)) = timer.before(until, rest.next()).await
            {
                request = later;
            }
            yield noted(append_to_pb(request, None, peer.own_applied()));
        }
    }
}

/// The response to a request that names entries which the follower had when it voted for this leader.
///
/// A new leader probes for the end of each follower's log, with one round trip for each step, and streams no writes
/// until then. But the vote has named that end, and was on disk together with it. If the leader has the
/// same entry, both logs are equal up to it (Raft, section 5.3). These entries are from earlier terms, so their
/// acknowledgement commits nothing (section 5.4.2).
fn known_from_vote(peer: &Peer, request: &AppendRequest) -> Option<RaftLogId> {
    let term = request.vote.leader_id.term;
    let end = peer.voted_with(term)?;

    // The first probe carries only entries of this term, so at best the one before them is known.
    let named = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
    let matched = named.filter(|id| id.index <= end.index).max()?;

    // After a response without news, the engine would repeat its request for ever.
    if peer.has_acknowledged(term, from_raft_id(matched)) {
        return None;
    }
    peer.note_acknowledged(term, Some(from_raft_id(matched)));
    Some(matched)
}

/// Sends requests as they come, and yields the responses in order.
///
/// - The stream takes one request before it connects. If it failed before that, openraft would start it again
///   without a pause.
/// - The stream ends without an error only after all responses. Otherwise the engine would continue with requests
///   that it has given up in the meantime.
/// - If the follower owes a response and sends none for one to two times [`Unanswered::response_timeout`], the stream
///   fails, and the next one has a new connection. That time does not run while the follower waits for its disk,
///   because the next stream would bring new entries and fail in the same way.
pub(crate) fn replicate<S>(peer: Arc<Peer>, mut requests: S) -> impl Stream<Item = AppendResult> + Send
where
    S: Stream<Item = AppendRequest> + Send + Unpin + 'static,
{
    async_stream::try_stream! {
        let Some(first) = requests.next().await else { return };
        if let Some(matched) = known_from_vote(&peer, &first) {
            yield Ok(Some(matched));
            return;
        }
        let (term, renewals) = (first.vote.leader_id.term, peer.renewals());
        let bulk = peer.connection(Lane::Bulk).await.map_err(unreachable)?;
        peer.admission(&bulk).await.map_err(unreachable)?;
        peer.may_lead().map_err(unreachable)?;
        let silent = || {
            bulk.close();
            peer.note_silence();
            unreachable(format!("{} does not reply", peer.url()))
        };

        let unanswered = Arc::<Mutex<Unanswered>>::default();
        let response_timeout = || unanswered.lock().response_timeout(&peer);
        let all_answered = || unanswered.lock().is_empty();
        let messages = outgoing(first, requests, peer.clone(), unanswered.clone());
        let messages = through(peer.link().cloned(), |link| &link.send, Lane::Bulk, Box::pin(messages));
        let mut messages = Box::pin(messages.peekable());
        // The peer waits only some time for the first message, so the call begins after the lab's delay.
        tokio::time::timeout(response_timeout() * 2, messages.as_mut().peek()).await.map(drop).map_err(|_| silent())?;
        let mut client = bulk.client();
        let opening = bulk.unless_closed(tokio::time::timeout(response_timeout() * 2, client.append(messages)));
        let opened = opening.await.and_then(Result::ok).ok_or_else(silent)?;
        let replies = opened.map_err(|status| unreachable(peer.failed(&bulk, &status)))?.into_inner();

        let _open = peer.note_stream(bulk.clone());
        let replies = through(peer.link().cloned(), |link| &link.receive, Lane::Control, replies);
        let mut replies = pin!(replies.take_until(bulk.closed()));
        let mut stalled = false;
        loop {
            match tokio::time::timeout(response_timeout(), replies.next()).await {
                Ok(Some(reply)) => {
                    let reply = reply.map_err(|status| unreachable(peer.failed(&bulk, &status)))?;
                    let sent = unanswered.lock().note_answer();
                    peer.metrics().replication.note(sent.elapsed());
                    stalled = false;
                    yield append_from_pb(&peer, term, sent, reply)?;
                }
                Ok(None) if all_answered() => return,
                Ok(None) => Err(unreachable(format!("the connection to {} ended before its reply", peer.url())))?,
                Err(_) if all_answered() || peer.is_writing() => stalled = false,
                Err(_) if !stalled => stalled = true,
                Err(_) => Err(silent())?,
            }
            if peer.renewals() != renewals && all_answered() {
                return;
            }
        }
    }
}

/// The follower's end.
impl RaftServer {
    /// Appends a leader's entries, and answers in their order.
    pub fn append<S>(
        &self,
        messages: S,
    ) -> impl Stream<Item = Result<pb::AppendReply, Status>> + Send + 'static
    where
        S: Stream<Item = Result<pb::AppendRequest, Status>> + Send + 'static,
    {
        // While a message waits, flow control holds the leader back. Its heartbeats have another connection.
        let machine = self.consensus.inner.machine.clone();
        let messages = async_stream::stream! {
            for await message in messages {
                while machine.is_over_budget() {
                    tokio::time::sleep(BUDGET_POLL_INTERVAL).await;
                }
                yield message;
            }
        };

        let election = self.consensus.inner.election.clone();
        // A broken stream ends the input. If the leader is alive, it opens another one.
        let (checker, refused) = (self.clone(), Arc::<Mutex<Option<Status>>>::default());
        let refusal = refused.clone();
        let requests = messages.scan(self.consensus.inner.detector.guard_stream(), move |_, message| {
            let request = message.and_then(request_from_pb).ok();
            let checked = request.as_ref().map_or(Ok(()), |request| checker.check_committed(request));
            if let Err(status) = checked {
                *refused.lock() = Some(status);
                return std::future::ready(None);
            }
            if let Some(request) = &request {
                election.note_message(&request.vote);
            }
            std::future::ready(request)
        });

        // The engine responds to each request once, and in order.
        let unanswered = Arc::<Mutex<VecDeque<_>>>::default();
        let submitted = unanswered.clone();
        let merged =
            requests.ready_chunks(MAX_MERGED_MESSAGES).map(merge_adjacent).flat_map(futures::stream::iter);
        let requests = merged.map(move |Merged { request, earlier_ends }| {
            submitted.lock().push_back(earlier_ends);
            request
        });
        let replies = self.consensus.inner.raft.stream_append(requests).flat_map(move |reply| {
            let mut earlier_ends = unanswered.lock().pop_front().expect("each response has its request");
            // A rejection concerns the first message, and ends the stream.
            if !matches!(reply, Ok(Ok(_))) {
                earlier_ends.clear();
            }
            futures::stream::iter(earlier_ends.into_iter().map(|end| Ok(Ok(end))).chain([reply]))
        });

        let this = self.clone();
        let encode = move |result| reply_to_pb(result, this.declines());
        let replies = replies.map(move |reply| reply.map(&encode).map_err(stopped));
        let ending = futures::stream::once(async move { refusal.lock().take().map(Err) });
        replies.chain(ending.filter_map(std::future::ready))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::pending;

    use bytes::Bytes;
    use http_body_util::StreamBody;
    use hyper::body::{Frame, Incoming};
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use openraft::EntryPayload;
    use prost::Message;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::super::ask::Answer;
    use super::super::pool::tests::pool;
    use super::*;
    use crate::types::{Member, RaftEntry, RaftVote, to_raft_id};
    use bellwether_base::env::net::MEMBER_PREFACE;
    use bellwether_base::types::{LogId, MemberId};

    /// Accepts every call, answers the first question, and reads nothing.
    async fn silent_peer(listener: TcpListener) {
        let serve = |call: http::Request<Incoming>| {
            let path = call.uri().path().to_owned();
            async move {
                let silence = async_stream::stream! {
                    let _held = call;
                    if path.ends_with("/Ask") {
                        let pong = pb::Answer { id: 1, answer: Some(Answer::Pong(pb::Done {})) }.encode_to_vec();
                        let framed = [&[0, 0, 0, 0, pong.len() as u8], &pong[..]].concat();
                        yield Ok::<_, Infallible>(Frame::data(Bytes::from(framed)));
                    }
                    pending::<()>().await;
                };
                Ok::<_, Infallible>(http::Response::new(StreamBody::new(silence)))
            }
        };
        let (mut stream, _) = listener.accept().await.expect("a connection");
        stream.read_exact(&mut [0; MEMBER_PREFACE.len()]).await.expect("the first bytes");
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        let _ = server.serve_connection(TokioIo::new(stream), service_fn(serve)).await;
    }

    async fn peer_that_only_answers_one_ping() -> Arc<Peer> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        tokio::spawn(silent_peer(listener));
        pool().0.peer(MemberId(2), &Member { url, ..Member::default() })
    }

    #[tokio::test]
    async fn a_vote_answers_each_probe_for_the_end_of_the_voter_s_log_once() {
        const TERM: u64 = 2;
        // The log of the leader ends at 9, before its own first entry.
        let id = |index| LogId { term: if index <= 9 { 1 } else { TERM }, index };
        let entry = |index| RaftEntry { log_id: to_raft_id(id(index)), payload: EntryPayload::Blank };

        for (voted_in, end, probes) in [
            (TERM, 9, &[(9, Some(9)), (9, None), (10, None)][..]),
            (TERM, 7, &[(9, None), (4, Some(7)), (7, None)]),
            (TERM - 1, 9, &[(9, None)]),
        ] {
            let peer = peer_that_only_answers_one_ping().await;
            peer.note_voted_with(voted_in, id(end));
            for (prev, expected) in probes {
                let request = AppendRequest {
                    vote: RaftVote::new_committed(TERM, 1),
                    prev_log_id: Some(to_raft_id(id(*prev))),
                    entries: (prev + 1..=10).map(entry).collect(),
                    leader_commit: None,
                };
                let matched = known_from_vote(&peer, &request).map(|id| id.index);
                assert_eq!(matched, *expected, "after {prev}, for a log that ends at {end}");
            }
        }
    }

    /// The engine reports a commit, and sends the next entry after `gap`. Returns the number of entries in the message
    /// that brings the commit, and its delay.
    async fn news_of_a_commit(is_upcoming: bool, gap: Duration) -> (usize, Duration) {
        let id = |index| to_raft_id(LogId { term: 1, index });
        let report = AppendRequest {
            vote: RaftVote::new_committed(1, 1),
            prev_log_id: Some(id(1)),
            entries: Vec::new(),
            leader_commit: Some(id(1)),
        };
        let first = AppendRequest { leader_commit: None, ..report.clone() };
        let rest = async_stream::stream! {
            yield report.clone();
            tokio::time::sleep(gap).await;
            yield AppendRequest { entries: vec![RaftEntry { log_id: id(2), payload: EntryPayload::Blank }], ..report };
        };

        let peer = pool().0.peer(MemberId(2), &Member::default());
        let _write = is_upcoming.then(|| peer.upcoming_writes().announce());
        let began = Instant::now();
        let mut messages = pin!(outgoing(first, Box::pin(rest), peer, Arc::default()).skip(1));
        let news = messages.next().await.expect("a message");
        assert!(news.commit.is_some());
        (news.entries.len(), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_is_reported_at_once_unless_an_upcoming_write_carries_it() {
        assert_eq!(news_of_a_commit(false, Duration::ZERO).await, (0, Duration::ZERO));
        assert_eq!(news_of_a_commit(false, Duration::from_secs(1)).await, (0, Duration::ZERO));
        assert_eq!(news_of_a_commit(true, Duration::ZERO).await, (1, Duration::ZERO));
        assert_eq!(news_of_a_commit(true, Duration::from_secs(1)).await, (0, MAX_COMMIT_DELAY));
    }

    #[tokio::test]
    async fn a_connection_on_which_nothing_arrives_is_replaced() {
        let peer = peer_that_only_answers_one_ping().await;
        let control = peer.connection(Lane::Control).await.expect("it listens");
        peer.admission(&control).await.expect("the first ping");
        for _ in 0..2 {
            // The first request may still meet frames of the handshake.
            let _ = peer
                .request(Duration::from_millis(200), |control| control.send_ping(pb::Ping::default()))
                .await;
        }
        assert!(control.is_closed(), "the connection is kept");
    }
}
