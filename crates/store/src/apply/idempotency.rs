//! Idempotency keys: a command that a client retries takes effect once.
//!
//! A client that got no response cannot know whether its write was made. If the write has an
//! idempotency key, the client sends it again, to any member, with the same key. The state remembers
//! each key with the response to its command. For example:
//!
//! ```text
//! key k1: add 1 to n     applied: the response is 5
//! key k1: add 1 to n     a retry: the response is 5 again, and n stays 5
//! key k1: add 2 to n     refused: the key belongs to another command
//! ```
//!
//! Every response is stored, even a failed precondition or a missing lease. Otherwise
//! a late copy of the request could take effect after the client was told that it had failed. A
//! client that wants to try again uses a new key. Only two refusals are not remembered: a missing
//! permission and an alarm. They depend on the current state of the cluster, not on the command.

use std::io;

use prost::Message;

use super::commands::Applier;
use crate::model::{Digest, Reply, ResponseHeader, decode_response};
use bellwether_base::error::Refusal;
use bellwether_base::proto::log::{Command, Idempotency};
use bellwether_base::proto::peer;

/// The longest response that is stored, in bytes. Most have less than 50, but a response can have
/// values that were read or replaced. So all responses together take 400 MB of disk at most.
pub(crate) const MAX_RESPONSE_BYTES: usize = if cfg!(test) { 200 } else { 4096 };

impl Applier<'_> {
    /// The response to a command whose key is known, or `None` if the command must be executed.
    pub(super) fn cached_reply(&self, idempotency: &Idempotency) -> io::Result<Option<Reply>> {
        let Some((key, command)) = digests(idempotency) else {
            return Ok(Some(Reply::Refused {
                why: Refusal::Invalid("the idempotency key is malformed".into()),
            }));
        };
        let Some(known) = self.responses.find(&key, self.leases.clock_ms()) else { return Ok(None) };
        if known.command != command {
            return Ok(Some(Reply::Refused { why: Refusal::IdempotencyKeyReused }));
        }
        let place = self.responses.added.binary_search_by_key(&known.number, |(number, _)| *number);
        let in_tail = match place {
            Ok(place) => Some(&self.responses.added[place].1),
            Err(_) => self.tail.response(known.number),
        };
        let first = match in_tail {
            Some(stored) => decode_response(stored)?,
            None => self.view.response(known.number, decode_response)?,
        };
        Ok(Some(Reply::Replayed(Box::new(first))))
    }

    /// Executes a command whose key is not known, and remembers the response.
    pub(super) fn execute_once(&mut self, idempotency: &Idempotency, command: &Command) -> io::Result<Reply> {
        // Every replica stores the whole response, not only the one that gives it to the client.
        let needs_replies = std::mem::replace(&mut self.needs_replies, true);
        let reply = self.execute_command(command)?;
        self.needs_replies = needs_replies;
        let Some((key, command)) = digests(idempotency) else { return Ok(reply) };
        let mut response = peer::Reply::from(reply.clone());
        let revision = self.revision;
        if response.encoded_len() > MAX_RESPONSE_BYTES {
            response = Reply::Refused { why: Refusal::AnswerTooLong { revision } }.into();
        }
        let clock_ms = self.leases.clock_ms();
        self.responses.add(&ResponseHeader { key, command, clock_ms, revision }, &response);
        Ok(reply)
    }
}

fn digests(idempotency: &Idempotency) -> Option<(Digest, Digest)> {
    let Idempotency { key, command } = idempotency;
    Some((key[..].try_into().ok()?, command[..].try_into().ok()?))
}
