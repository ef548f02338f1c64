//! Detects from the first bytes of a connection which protocol it speaks, and whether a member has connected.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::activity::Activity;
use super::frames::Frames;
use super::probes::PROBE;
use bellwether_base::env::net::{BoxStream, MEMBER_PREFACE};
use bellwether_base::env::tls::{self, Tls, TlsPeer};
use bellwether_base::metrics::{Counted, Metrics, Traffic};

/// The first bytes of HTTP/2 (RFC 9113, section 3.4). No HTTP/1 request begins with them.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The reply to a client that tries TLS on a port without TLS. Most clients only report that this is not TLS;
/// Go's clients show the text.
const NO_TLS_HERE: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n{\"error\":\"This port speaks no TLS\",\"hint\":\"write http:// instead of https://, or start the node with BELLWETHER_CERT_FILE\"}\n";

/// The kind of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionKind {
    Http1,
    Http2,
    /// Another member, which continues in HTTP/2.
    Member,
}

/// A stream that reports to the [`Activity`] when bytes arrive.
pub(crate) struct MonitoredStream {
    /// Counted for the node, and for the client.
    stream: Counted<Counted<BoxStream>>,
    activity: Arc<Activity>,
    /// Bytes that must be read again: those that showed the protocol, or a probe that was held back.
    first: BytesMut,
    /// Set only for clients that speak HTTP/2.
    frames: Option<Frames>,
    max_read_bytes: u64,
}

impl MonitoredStream {
    pub(crate) fn new(
        stream: BoxStream,
        activity: Arc<Activity>,
        metrics: &Metrics,
        of_client: Traffic,
    ) -> Self {
        let stream = Counted { stream, traffic: of_client };
        let stream = Counted { stream, traffic: metrics.counts.clients.clone() };
        Self { stream, activity, first: BytesMut::new(), frames: None, max_read_bytes: u64::MAX }
    }

    pub(crate) fn read_at_most(&mut self, bytes: usize) {
        self.max_read_bytes = bytes as u64;
    }

    /// Starts TLS if the other end does.
    pub(crate) async fn secure(&mut self, tls: Option<&Tls>) -> io::Result<Option<TlsPeer>> {
        if !self.begins_with(&[tls::FIRST_BYTE]).await? {
            return Ok(None);
        }
        let stream = std::mem::replace(&mut self.stream.stream.stream, Box::new(tokio::io::empty()));
        let refused = match tls {
            Some(tls) => match tls.accept(&self.first.split(), stream).await? {
                Ok((stream, shown)) => {
                    self.stream.stream.stream = stream;
                    return Ok(Some(shown));
                }
                Err(stream) => stream,
            },
            None => stream,
        };
        self.stream.stream.stream = refused;
        self.write_all(NO_TLS_HERE).await?;
        self.shutdown().await?;
        Err(io::Error::new(io::ErrorKind::InvalidData, "this port speaks no TLS with clients: use http://"))
    }

    /// Reads the first bytes until they show the kind of the connection, and reports it to the [`Activity`].
    pub(crate) async fn detect_kind(&mut self, metrics: &Metrics) -> io::Result<ConnectionKind> {
        let connection_kind = if self.begins_with(MEMBER_PREFACE).await? {
            self.first.clear();
            self.stream.traffic = metrics.peers.incoming();
            self.stream.stream.traffic = Traffic::default();
            ConnectionKind::Member
        } else if self.begins_with(HTTP2_PREFACE).await? {
            self.frames = Some(Frames::default());
            ConnectionKind::Http2
        } else {
            ConnectionKind::Http1
        };
        self.activity.set_kind(connection_kind);
        Ok(connection_kind)
    }

    async fn begins_with(&mut self, preface: &[u8]) -> io::Result<bool> {
        // Taken out of `self`, because `read_buf` would otherwise return these bytes again.
        let mut first = std::mem::take(&mut self.first);
        while first.len() < preface.len() && preface.starts_with(&first) {
            let missing = preface.len() - first.len();
            if self.read_buf(&mut (&mut first).limit(missing)).await? == 0 {
                break;
            }
        }
        let begins = first == preface;
        self.first = first;
        Ok(begins)
    }

    fn wrote(&mut self, bytes: usize, cx: &Context<'_>) -> usize {
        self.activity.note_sent(bytes);
        if self.frames.as_mut().is_some_and(|frames| frames.wrote(bytes)) {
            // One task reads and writes. It has a probe to read now, even if the client sends nothing.
            cx.waker().wake_by_ref();
        }
        bytes
    }

    /// Moves the stream to the runtime that calls this function.
    pub(crate) fn adopt(self) -> io::Result<Self> {
        let Counted { stream: Counted { stream, traffic: of_client }, traffic } = self.stream;
        let stream = Counted { stream: stream.adopt()?, traffic: of_client };
        Ok(Self { stream: Counted { stream, traffic }, ..self })
    }
}

impl AsyncRead for MonitoredStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.activity.take_peer_check() {
            self.stream.stream.stream.check_peer();
        }
        if self.frames.as_mut().is_some_and(Frames::take_due_probe) {
            self.first.extend_from_slice(&PROBE);
        }
        if !self.first.is_empty() {
            let count = self.first.len().min(buf.remaining());
            buf.put_slice(&self.first.split_to(count));
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        let most = self.max_read_bytes;
        if buf.remaining() as u64 <= most {
            ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        } else {
            ready!(Pin::new(&mut (&mut self.stream).take(most)).poll_read(cx, buf))?;
        }
        let read = &mut buf.filled_mut()[before..];
        if !read.is_empty() {
            self.activity.note_received();
            if let Some(frames) = &mut self.frames {
                frames.read(read)?;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MonitoredStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, buf))?;
        Poll::Ready(Ok(self.wrote(written, cx)))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, bufs))?;
        Poll::Ready(Ok(self.wrote(written, cx)))
    }

    fn is_write_vectored(&self) -> bool {
        // For HTTP/2 this must be false: h2 then copies small replies into one buffer and writes them in one
        // call, instead of one call for each reply. h2 asks only once, after the first bytes have arrived.
        !self.activity.is_http2() && self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
