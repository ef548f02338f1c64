//! Connects a command to a node, for protocols that our client does not speak.

use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

/// A connection with or without TLS.
pub type Stream = Either<TcpStream, TlsStream<TcpStream>>;

/// `authority` is `host:port`, and `protocol` is the name of the protocol in the TLS handshake (ALPN).
pub async fn dial(authority: &str, tls: Option<&ClientConfig>, protocol: &[u8]) -> io::Result<Stream> {
    let stream = TcpStream::connect(authority).await?;
    stream.set_nodelay(true)?;
    let Some(mut tls) = tls.cloned() else { return Ok(Either::Left(stream)) };

    let (host, _) = authority.rsplit_once(':').expect("a connection needs a port");
    let host = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
    tls.alpn_protocols = vec![protocol.to_vec()];
    Ok(Either::Right(TlsConnector::from(Arc::new(tls)).connect(host, stream).await?))
}
