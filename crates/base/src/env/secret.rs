//! Authenticates members without certificates, by a shared secret that is never sent.
//!
//! Each side of a connection sends a random number, and proves that it has the secret with a keyed BLAKE3
//! hash over both numbers:
//!
//! ```text
//! connecting  →  number a
//! accepting   →  number b, hash(secret; 2, a, b)
//! connecting  →  hash(secret; 1, a, b)
//! ```
//!
//! An attacker who records this exchange cannot replay it on another connection. An attacker who can change packets
//! could still take over an established connection; only TLS prevents that. On a connection with TLS, the hash also
//! covers a value that only the two ends know (channel binding), which rules out a man in the middle.

use std::fmt::{self, Debug, Formatter};
use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::random;
use super::tls::Binding;

const BYTES: usize = 32;
/// The context for key derivation: the same secret, used for another purpose, yields another key.
const CONTEXT: &str = "bellwether 2026-12 members of a cluster know each other";

/// The error if the other end proves another secret.
pub const OTHER_SECRET: &str = "the other node has a different cluster secret: BELLWETHER_CLUSTER_SECRET_FILE must be the same on every node";
/// The error if the other end hangs up instead. A proxy in front of a stopped node does that, too.
pub const NO_SECRET: &str = "the other node does not know the cluster secret: BELLWETHER_CLUSTER_SECRET_FILE must be the same on every node";

/// The secret that all members of a cluster know, and nobody else.
#[derive(Clone)]
pub struct Secret(Arc<[u8; BYTES]>);

impl Debug for Secret {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("a secret")
    }
}

/// The side that gives a proof. The proof of one side must be useless for the other.
#[derive(Clone, Copy)]
enum Side {
    Connects = 1,
    Accepts = 2,
}

fn not_a_member(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

impl Secret {
    pub fn of(text: &[u8]) -> Self {
        Self(Arc::new(blake3::derive_key(CONTEXT, text)))
    }

    fn proof(
        &self,
        side: Side,
        connects: &[u8; BYTES],
        accepts: &[u8; BYTES],
        binding: Option<&Binding>,
    ) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(&[side as u8]).update(connects).update(accepts);
        hasher.update(binding.map_or(&[], |binding| binding)).finalize()
    }

    /// Proves the secret on the side that connects, before anything else is sent.
    pub(crate) async fn prove<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: &mut S,
        binding: Option<&Binding>,
    ) -> io::Result<()> {
        let own = random::bytes();
        stream.write_all(&own).await?;
        stream.flush().await?;
        let mut answer = [[0; BYTES]; 2];
        let heard = stream.read_exact(answer.as_flattened_mut()).await;
        heard.map_err(|error| match error.kind() {
            // TLS says that the other node does not accept the certificate of this one.
            io::ErrorKind::InvalidData => error,
            _ => not_a_member(NO_SECRET),
        })?;
        let [theirs, proof] = answer;
        if self.proof(Side::Accepts, &own, &theirs, binding) != blake3::Hash::from_bytes(proof) {
            return Err(not_a_member(OTHER_SECRET));
        }
        stream.write_all(self.proof(Side::Connects, &own, &theirs, binding).as_bytes()).await
    }

    /// Checks the secret on the side that accepted the connection.
    pub async fn verify<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: &mut S,
        binding: Option<&Binding>,
    ) -> io::Result<()> {
        let (own, mut theirs, mut proof) = (random::bytes(), [0; BYTES], [0; BYTES]);
        stream.read_exact(&mut theirs).await?;
        let answer = [own, *self.proof(Side::Accepts, &theirs, &own, binding).as_bytes()].concat();
        stream.write_all(&answer).await?;
        stream.flush().await?;
        stream.read_exact(&mut proof).await?;
        if self.proof(Side::Connects, &theirs, &own, binding) != blake3::Hash::from_bytes(proof) {
            return Err(not_a_member("a client without the cluster secret tried to connect as a member"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether each side accepts the other.
    async fn handshake(connects: (&Secret, Binding), accepts: (&Secret, Binding)) -> (bool, bool) {
        let (mut one, mut other) = tokio::io::duplex(1024);
        let accepting = async {
            let demanded = accepts.0.verify(&mut other, Some(&accepts.1)).await.is_ok();
            drop(other);
            demanded
        };
        let connecting = async {
            let introduced = connects.0.prove(&mut one, Some(&connects.1)).await.is_ok();
            drop(one);
            introduced
        };
        tokio::join!(connecting, accepting)
    }

    #[tokio::test]
    async fn only_members_with_the_same_secret_connect() {
        let (ours, theirs) = (Secret::of(b"ours"), Secret::of(b"theirs"));
        let (one, other) = ([1; BYTES], [2; BYTES]);
        assert_eq!(handshake((&ours, one), (&ours, one)).await, (true, true));
        assert_eq!(handshake((&theirs, one), (&ours, one)).await, (false, false));
        assert_eq!(handshake((&ours, one), (&ours, other)).await, (false, false), "somebody is in between");
    }

    /// An attacker replays a handshake that it has recorded.
    #[tokio::test]
    async fn a_recorded_proof_is_useless() {
        let secret = Secret::of(b"ours");
        let numbers = (random::bytes(), random::bytes());
        let overheard = secret.proof(Side::Connects, &numbers.0, &numbers.1, None);
        let (mut stranger, mut member) = tokio::io::duplex(1024);
        let again = async {
            stranger.write_all(&numbers.0).await.expect("room");
            stranger.write_all(overheard.as_bytes()).await.expect("room");
        };
        let (demanded, ()) = tokio::join!(secret.verify(&mut member, None), again);
        assert_eq!(demanded.expect_err("a stranger").kind(), io::ErrorKind::PermissionDenied);
    }
}
