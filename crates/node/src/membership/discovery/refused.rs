//! Finds out why a peer refuses this node.
//!
//! A node refuses strangers by closing the connection, so a stranger does not hear the reason there.
//! Therefore it also asks for `/version` in plain HTTP, to which every node responds. Both results together
//! tell the reason ([`reason`]).
//!
//! Example: this node uses TLS and the peer does not. The handshake fails, and the plain request returns
//! a version. So the peer is a node without TLS.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use bellwether_base::error::SPEAKS_TLS;
use bellwether_raft::network::connection::authority;

use crate::membership::bootstrap::decide::NoResponse;
use crate::membership::discovery::hello::{Hello, LocalNode};
use crate::membership::unverified::ACCEPTS_NO_MEMBERS;
use bellwether_base::env::secret::{NO_SECRET, OTHER_SECRET};
use bellwether_base::env::tls::ConnectFault;

/// The beginning of a reply that is read: its head, and the version of a node.
const REPLY_BYTES: u64 = 2048;
/// The field of `/version` that only our nodes have.
const OUR_VERSION: &str = "\"bellwether\"";

/// Sends a hello to a peer. If the peer listens but refuses it, the error has the reason.
pub(crate) async fn ask(local: &LocalNode, url: &str) -> Result<Hello, NoResponse> {
    let first = local.attempt(url).await;
    let Err(Some(_)) = first else { return first.map_err(|_| NoResponse::Silent) };
    let plain_response = plain_reply(local, authority(url)).await;
    if plain_response.is_empty() {
        return Err(NoResponse::Silent);
    }
    // The first attempt may have met a process that was just ending.
    local.attempt(url).await.map_err(|error| match error {
        Some(error) => NoResponse::Refused(reason(local.uses_tls, &plain_response, &error)),
        None => NoResponse::Silent,
    })
}

/// The beginning of the reply to a plain request, or nothing.
async fn plain_reply(local: &LocalNode, authority: &str) -> String {
    let request = format!("GET /version HTTP/1.1\r\nHost: {authority}\r\nConnection: close\r\n\r\n");
    let mut plain_response = Vec::new();
    let asking = async {
        let mut stream = local.net.connect(authority).await?;
        stream.write_all(request.as_bytes()).await?;
        stream.take(REPLY_BYTES).read_to_end(&mut plain_response).await
    };
    // Only the bytes that have arrived matter, not how the connection ends.
    let _ = tokio::time::timeout(local.timing().handshake(), asking).await;
    String::from_utf8_lossy(&plain_response).into_owned()
}

/// Says why a peer refuses this node; the peer's URL comes before this string. `plain_response` is the reply to the
/// plain request, and `error` ended the attempt to connect as a member.
fn reason(uses_tls: bool, plain_response: &str, error: &str) -> String {
    let speaks_tls = plain_response.contains(SPEAKS_TLS);
    if !speaks_tls && !plain_response.contains(OUR_VERSION) {
        let response = plain_response.lines().next().unwrap_or_default();
        return format!(
            "is another program, not a Bellwether node (it answers {response:?}): check this URL"
        );
    }
    if error.contains(ACCEPTS_NO_MEMBERS) {
        return format!("refuses this node: {ACCEPTS_NO_MEMBERS}");
    }
    let fault = ConnectFault::named_in(error);
    let is_about_secrets = [OTHER_SECRET, NO_SECRET].iter().any(|refusal| error.contains(refusal));
    match (uses_tls, speaks_tls) {
        // The secrets are compared after the TLS handshake.
        (true, _) | (false, false) if is_about_secrets => {
            format!("refuses this node: {error}")
        }
        (true, _) if fault.is_some_and(ConnectFault::is_about_certificates) => format!(
            "and this node do not accept each other's certificates ({error}): {}",
            fault.and_then(ConnectFault::advice).unwrap_or("use certificates of the same CA on every node")
        ),
        (true, false) => {
            "does not use TLS, and this node does: set BELLWETHER_CERT_FILE on every node, or on none"
                .to_owned()
        }
        (false, true) => {
            "uses TLS, and this node does not: set BELLWETHER_CERT_FILE on every node, or on none".to_owned()
        }
        _ => format!(
            "refuses this node ({error}): BELLWETHER_CLUSTER_SECRET_FILE must be the same on every node"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_follows_from_both_responses() {
        const TLS: &str = "HTTP/1.1 400 Bad Request\r\n\r\n{\"error\":\"This port speaks TLS\"}";
        const PLAIN: &str = "HTTP/1.1 200 OK\r\n\r\n{\"etcdserver\":\"3.6.0\",\"bellwether\":\"0.2.0\"}";
        let secret = OTHER_SECRET;
        let unknown_ca = "its certificate is not trusted (invalid peer certificate: UnknownIssuer)";
        for (uses_tls, plain_response, error, says) in [
            (false, PLAIN, secret, "different cluster secret"),
            (true, TLS, secret, "different cluster secret"),
            // The peer has closed the connection before it compared the secrets.
            (false, TLS, secret, "uses TLS, and this node does not"),
            // Only the peer has a secret.
            (false, PLAIN, "frame with invalid size", "CLUSTER_SECRET_FILE"),
            (true, TLS, unknown_ca, "of the same CA"),
            (true, TLS, "received fatal alert: UnknownCA", "of the same CA"),
            (true, PLAIN, "received corrupt message of type InvalidContentType", "does not use TLS"),
            (false, "HTTP/1.0 404 Not Found\r\n\r\n", "frame with invalid size", "404 Not Found"),
        ] {
            let reason = reason(uses_tls, plain_response, error);
            assert!(reason.contains(says), "{uses_tls} {plain_response:?} {error:?}: {reason}");
        }
    }
}
