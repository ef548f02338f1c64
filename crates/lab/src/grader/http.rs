//! One request to a student's server, in the plainest form: a new connection each time, no chunks, and the usual
//! spelling of the headers. The server may answer in HTTP/1.0, and may end its reply by closing the connection.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_TYPE, HOST};
use http::{Method, Request};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_util::task::AbortOnDropHandle;

use super::shortage;

/// Limit of a reply. The grader's values are a few bytes.
const MAX_REPLY_BYTES: usize = 256 * 1024;

/// A server that listens on `localhost` may have either address.
pub(crate) async fn connect(port: u16) -> io::Result<TcpStream> {
    let stream = match TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.inspect_err(shortage::note) {
        Ok(stream) => stream,
        Err(error) => TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await.map_err(|_| error)?,
    };
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Returns the status and the body. The caller sets a deadline.
pub(crate) async fn exchange(
    port: u16,
    method: Method,
    path: &str,
    body: &str,
) -> Result<(u16, String), String> {
    let stream = connect(port).await.map_err(|error| error.kind().to_string())?;
    let opened = http1::Builder::new().title_case_headers(true).handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = opened.map_err(|error| error.to_string())?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));

    let request = Request::builder().method(method).uri(path);
    let request = request.header(HOST, format!("127.0.0.1:{port}")).header(CONNECTION, "close");
    let request = if body.is_empty() { request } else { request.header(CONTENT_TYPE, "application/json") };
    let request = request.body(Full::new(Bytes::from(body.to_owned()))).map_err(|error| error.to_string())?;

    let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), MAX_REPLY_BYTES).collect().await;
    Ok((status, String::from_utf8_lossy(&body.map_err(|error| error.to_string())?.to_bytes()).into_owned()))
}
