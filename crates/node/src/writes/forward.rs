//! Sends writes to the leader when another member leads.
//!
//! A batch from the `queue` travels to the leader in one message, which is sent only
//! once. If the leader loses its leadership or the connection breaks before the response, the outcome
//! of the batch is *unknown*: the writes may be committed or not. This node then answers its
//! clients at once instead of waiting for the old leader.
//!
//! This node passes on the leader's response after it has applied the writes itself. So a client that
//! writes through a node can read its own write there.

use std::time::Duration;

use tokio::time::Instant;

use crate::health::not_leader;
use crate::planted;
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::peer::{self as pb, forward_reply};
use bellwether_base::types::{Ack, LogId, MemberId, MemberName};
use bellwether_raft::Consensus;
use bellwether_raft::network::ask::{Answer, Question};
use bellwether_raft::network::pool::{Lane, Peer};
use bellwether_raft::network::{refusal_kind, was_never_sent};

use super::Writes;
use super::command_format::format_of;
use super::queue::RETRY_AFTER;
use super::request::{WriteOptions, WriteRequest, WritesDone};

/// Extra time for the responses of a leader that steps down. That leader has answered all its writes,
/// but its responses may arrive after the first message of the next leader.
const RESPONSE_GRACE_PERIOD: Duration = Duration::from_millis(50);
/// The grace period after a leader transfer. That leader is known to run, but may first wait for its own disk.
const TRANSFER_GRACE_PERIOD: Duration = Duration::from_millis(250);

/// Sends the writes to `leader` and returns its response.
pub(crate) async fn send(
    consensus: &Consensus,
    leader: MemberId,
    request: WriteRequest,
) -> Result<WritesDone> {
    let not_applied = || not_leader(consensus);
    let (timeout, next_term) = (request.options.timeout, consensus.next_term());
    let peer = consensus.peer(leader).ok_or_else(not_applied)?;
    let question = Question::Forward(encode_request(request));
    if let Some(Ok(reply)) =
        planted::attempt_with_short_timeout(timeout, || ask(&peer, question.clone())).await
    {
        return receive(consensus, leader, reply).await;
    }

    let deadline = Instant::now() + timeout;
    let superseded = async {
        next_term.await;
        let grace = if consensus.is_transferring() { TRANSFER_GRACE_PERIOD } else { RESPONSE_GRACE_PERIOD };
        tokio::time::sleep(consensus.timing().plus_rtts(grace, 1)).await;
    };
    let answer = tokio::select! { biased;
        answer = ask(&peer, question) => answer,
        () = superseded => {
            return Err(Error::Unknown { why: "the leader changed before it answered".to_owned() });
        }
        () = tokio::time::sleep_until(deadline) => {
            return Err(Error::Unknown { why: format!("no answer from the leader within {timeout:?}") });
        }
    };
    match answer {
        // From here on a change of leader does no harm: the next leader has every write that was
        // answered, so this node will get them.
        Ok(reply) => {
            let received = receive(consensus, leader, reply);
            let why =
                || format!("the leader has answered, but this node could not follow within {timeout:?}");
            let late = |_| Err(Error::Unknown { why: why() });
            tokio::time::timeout_at(deadline, received).await.unwrap_or_else(late)
        }
        Err(ForwardError::NeverSent) => Err(not_applied()),
        Err(ForwardError::Unknown(why)) => Err(Error::Unknown { why }),
    }
}

/// The reason why a message got no response.
enum ForwardError {
    /// The leader has not accepted the writes and never will.
    NeverSent,
    Unknown(String),
}

async fn ask(peer: &Peer, question: Question) -> std::result::Result<pb::ForwardReply, ForwardError> {
    let connection = peer.connection(Lane::Forward).await.map_err(|_| ForwardError::NeverSent)?;
    match peer.call(async { connection.ask(question).await }).await {
        Ok(Answer::Forward(reply)) => Ok(reply),
        Ok(_) => Err(ForwardError::Unknown("the reply belongs to another request".to_owned())),
        Err(status) => {
            let why = peer.failed(&connection, &status);
            // The leader refused the whole message before it read the writes.
            let never_sent = refusal_kind(&status).is_some() || was_never_sent(&status);
            Err(if never_sent { ForwardError::NeverSent } else { ForwardError::Unknown(why) })
        }
    }
}

/// Decodes the leader's response. Returns when the writes are applied on this node.
async fn receive(consensus: &Consensus, leader: MemberId, reply: pb::ForwardReply) -> Result<WritesDone> {
    use forward_reply::Result as Reply;
    match reply.result {
        Some(Reply::Written(written)) => {
            let done = decode_written(written)?;
            if !done.replies.is_empty() {
                consensus.apply_committed(leader, done.at).await;
            }
            Ok(done)
        }
        Some(Reply::Unknown(why)) => Err(Error::Unknown { why }),
        Some(Reply::Invalid(why)) => Err(Error::Invalid(why)),
        Some(Reply::DiskFull(_)) => Err(Error::DiskFull),
        Some(Reply::TooManyRequests(_)) => Err(Error::Overloaded {
            why: "the leader has too many writes waiting".to_owned(),
            retry_after: RETRY_AFTER,
        }),
        Some(Reply::NotApplied(why)) => {
            // A stopping leader refuses writes before it names its transferee. The writes then wait for the new leader.
            // This string is part of the protocol, because released leaders send nothing else.
            if why == Error::Stopping.to_string() {
                consensus.expect_transfer();
            }
            Err(not_leader(consensus))
        }
        None => Err(unknown_kind()),
    }
}

impl Writes {
    /// Replicates writes that another member has forwarded, if this node is the leader. The writes are
    /// never forwarded again: two nodes that each take the other for the leader would send them back
    /// and forth.
    pub(crate) async fn submit_forwarded(&self, request: pb::ForwardRequest) -> pb::ForwardReply {
        let newest = self.versions.own.format;
        if request.format > newest {
            let why = format!(
                "the leader reads requests up to format {newest}, and this one has {}: upgrade the leader",
                request.format
            );
            return encode_result(Err(Error::Invalid(why)));
        }
        let timeout = Duration::from_millis(request.timeout_ms);
        let options = WriteOptions::as_leader(decode_ack(request.ack), timeout);
        encode_result(self.replicate(WriteRequest { commands: request.commands, options }).await)
    }
}

fn encode_request(WriteRequest { commands, options }: WriteRequest) -> pb::ForwardRequest {
    let ack = match options.ack {
        Ack::Leader => 0,
        Ack::Quorum => 1,
        Ack::All => 2,
    };
    let timeout_ms = options.timeout.as_millis() as u64;
    let format = format_of(&commands);
    pb::ForwardRequest { ack, timeout_ms, commands, format }
}

fn decode_ack(ack: u32) -> Ack {
    match ack {
        0 => Ack::Leader,
        2 => Ack::All,
        _ => Ack::Quorum,
    }
}

/// Encodes a result for the follower that forwarded the writes.
fn encode_result(result: Result<WritesDone>) -> pb::ForwardReply {
    use forward_reply::Result as Reply;
    let result = match result {
        Ok(done) => Reply::Written(encode_written(done)),
        Err(Error::Unknown { why }) => Reply::Unknown(why),
        Err(Error::Invalid(why)) => Reply::Invalid(why),
        Err(Error::Overloaded { .. }) => Reply::TooManyRequests(true),
        Err(Error::DiskFull) => Reply::DiskFull(true),
        Err(error) => Reply::NotApplied(error.to_string()),
    };
    pb::ForwardReply { result: Some(result) }
}

fn encode_written(done: WritesDone) -> pb::Written {
    pb::Written {
        term: done.at.term,
        index: done.at.index,
        leader: done.leader.to_string(),
        acked: done.acked.iter().map(ToString::to_string).collect(),
        replies: done.replies.into_iter().map(pb::Reply::from).collect(),
    }
}

fn unknown_kind() -> Error {
    Error::Unknown { why: "the leader's answer is of a kind this version does not know".to_owned() }
}

fn decode_written(written: pb::Written) -> Result<WritesDone> {
    let leader = MemberName::parse(&written.leader).map_err(|why| Error::Unknown { why })?;
    let at = LogId { term: written.term, index: written.index };
    let acked = written.acked.iter().filter_map(|name| MemberName::parse(name).ok()).collect();
    let replies = written.replies.into_iter().map(|reply| reply.try_into().ok()).collect::<Option<_>>();
    Ok(WritesDone { at, replies: replies.ok_or_else(unknown_kind)?, leader, acked, sent: None })
}
