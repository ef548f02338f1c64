//! A client that sends any bytes, and returns the bytes of the response.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use super::WAIT_TIMEOUT;

/// The time in which the server must accept the bytes. If it stops reading, the rest is not sent.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// More than any reply that a test needs.
const MAX_RECEIVED_BYTES: usize = 1 << 20;

/// One connection.
pub struct Raw(TcpStream);

/// The received bytes.
#[derive(Debug, Default)]
pub struct Received {
    pub bytes: Vec<u8>,
    /// True if the server closed or reset the connection.
    pub closed: bool,
}

impl Received {
    /// The status of the first reply, or `None` if there is no reply.
    pub fn status(&self) -> Option<u16> {
        let line = self.bytes.split(|byte| *byte == b'\r').next()?;
        let line = std::str::from_utf8(line).ok()?;
        line.strip_prefix("HTTP/1.")?.get(2..5)?.parse().ok()
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes).into_owned()
    }
}

impl Raw {
    pub async fn connect(port: u16) -> io::Result<Self> {
        let stream = TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], port))).await?;
        stream.set_nodelay(true)?;
        Ok(Self(stream))
    }

    /// Connects as another client. Only Linux has all loopback addresses.
    pub async fn connect_from(address: IpAddr, port: u16) -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((address, 0).into())?;
        Ok(Self(socket.connect(([127, 0, 0, 1], port).into()).await?))
    }

    /// Opens a connection and sends a request, which the server must accept.
    pub async fn request(port: u16, bytes: &[u8]) -> Self {
        let mut raw = Self::connect(port).await.expect("the node listens");
        assert!(raw.send(bytes).await, "the node did not accept the request");
        raw
    }

    /// The connection itself, to continue in another protocol.
    pub fn into_stream(self) -> TcpStream {
        self.0
    }

    /// Sends the bytes. Returns false if the server closed the connection or stopped reading.
    pub async fn send(&mut self, bytes: &[u8]) -> bool {
        matches!(timeout(SEND_TIMEOUT, self.0.write_all(bytes)).await, Ok(Ok(())))
    }

    /// Closes the sending side of the connection. Replies can still be read.
    pub async fn half_close(&mut self) {
        // The connection may already be closed.
        let _ = self.0.shutdown().await;
    }

    /// Reads until `enough` returns true, the connection ends, or the time is up.
    pub async fn read_until(&mut self, enough: impl Fn(&[u8]) -> bool) -> Received {
        let mut received = Received::default();
        let reading = async {
            while !enough(&received.bytes) && received.bytes.len() < MAX_RECEIVED_BYTES {
                match self.0.read_buf(&mut received.bytes).await {
                    Ok(0) | Err(_) => {
                        received.closed = true;
                        return;
                    }
                    Ok(_) => {}
                }
            }
        };
        // A timeout shows in the result.
        let _ = timeout(WAIT_TIMEOUT, reading).await;
        received
    }

    /// Reads the head of the next reply, or until the connection ends.
    pub async fn read_head(&mut self) -> Received {
        self.read_until(|bytes| bytes.windows(4).any(|end| end == b"\r\n\r\n")).await
    }

    /// Reads until the server closes the connection.
    pub async fn read_until_closed(&mut self) -> Received {
        self.read_until(|_| false).await
    }

    /// Sends `request` repeatedly without waiting, and counts how often the result contains `answer`.
    pub async fn pipeline(mut self, request: &str, times: usize, answer: &str) -> usize {
        let requests = request.repeat(times);
        let (mut read, mut write) = self.0.split();
        let (mut received, mut answers) = (Vec::new(), 0);
        let sending = async {
            drop(write.write_all(requests.as_bytes()).await);
            std::future::pending().await
        };
        let receiving = async {
            // The limit is for a server that stalls, not for one that is slow.
            while answers < times
                && matches!(timeout(WAIT_TIMEOUT, read.read_buf(&mut received)).await, Ok(Ok(1..)))
            {
                while let Some(at) =
                    received.windows(answer.len()).position(|found| found == answer.as_bytes())
                {
                    answers += 1;
                    received.drain(..at + answer.len());
                }
            }
        };
        tokio::select! { () = sending => {}, () = receiving => {} }
        answers
    }

    /// Sends and reads at the same time, which is necessary if the server answers early.
    pub async fn exchange(port: u16, bytes: &[u8]) -> Received {
        let Ok(mut raw) = Self::connect(port).await else {
            return Received { closed: true, ..Received::default() };
        };
        let (mut read, mut write) = raw.0.split();
        let mut received = Vec::new();
        let sending = async { drop(timeout(SEND_TIMEOUT, write.write_all(bytes)).await) };
        let receiving = async {
            loop {
                match read.read_buf(&mut received).await {
                    Ok(0) | Err(_) => return true,
                    Ok(_) if received.windows(4).any(|end| end == b"\r\n\r\n") => return false,
                    Ok(_) => {}
                }
            }
        };
        let (_, closed) = tokio::join!(sending, timeout(WAIT_TIMEOUT, receiving));
        Received { bytes: received, closed: closed.unwrap_or(false) }
    }
}
