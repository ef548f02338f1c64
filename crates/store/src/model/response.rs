//! The encoding of a stored response to a command with an idempotency key.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

use super::reply::Reply;
use bellwether_base::error::invalid;
use bellwether_base::proto::peer;
use bellwether_base::types::Revision;

/// The beginning of a BLAKE3 hash.
pub(crate) type Digest = [u8; 16];
const DIGEST_BYTES: usize = size_of::<Digest>();

/// The fields of a stored response before the response itself. The state hash has these bytes, and not
/// the response: its encoding could differ between versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResponseHeader {
    /// The hash of the caller and the key.
    pub key: Digest,
    /// The hash of the command.
    pub command: Digest,
    /// The lease clock when the command was applied.
    pub clock_ms: u64,
    /// The store's revision after the command.
    pub revision: Revision,
}

/// The size of an encoded [`ResponseHeader`].
pub(crate) const HEAD_BYTES: usize = 2 * DIGEST_BYTES + 16;

impl ResponseHeader {
    pub(crate) fn decode(stored: &[u8]) -> io::Result<Self> {
        let corrupt = || invalid("a stored response cannot be decoded");
        let mut head = stored.get(..HEAD_BYTES).ok_or_else(corrupt)?;
        let (mut key, mut command) = (Digest::default(), Digest::default());
        head.copy_to_slice(&mut key);
        head.copy_to_slice(&mut command);
        Ok(Self { key, command, clock_ms: head.get_u64_le(), revision: head.get_u64_le() })
    }

    pub(crate) fn encode(&self, response: &peer::Reply) -> Bytes {
        let mut stored = BytesMut::with_capacity(HEAD_BYTES + response.encoded_len());
        stored.put_slice(&self.key);
        stored.put_slice(&self.command);
        stored.put_u64_le(self.clock_ms);
        stored.put_u64_le(self.revision);
        stored.put_slice(&response.encode_to_vec());
        stored.freeze()
    }
}

/// Decodes the reply in a stored response.
pub(crate) fn decode_response(stored: &[u8]) -> io::Result<Reply> {
    let response = stored.get(HEAD_BYTES..).and_then(|response| peer::Reply::decode(response).ok());
    let reply = response.and_then(|response| Reply::try_from(response).ok());
    reply.ok_or_else(|| invalid("a stored response cannot be decoded"))
}
