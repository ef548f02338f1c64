//! The network as a replaceable interface: bind, accept, connect. HTTP and gRPC run over its streams.

use std::fs;
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixListener, UnixStream};

use super::tls::Certificate;

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The first bytes that a member sends when it connects to another member; HTTP/2 follows. They tell the
/// accepting node on which thread the connection belongs, and which limits count it.
pub const MEMBER_PREFACE: &[u8] = b"BELLWETHER MEMBER 1\r\n";

/// A connected byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Moves the stream to the runtime that calls this function. A runtime wakes only for its own streams.
    fn adopt(self: Box<Self>) -> io::Result<BoxStream>;
}

pub type BoxStream = Box<dyn Stream>;

pub trait Listener: Send {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>>;
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

pub trait Net: Send + Sync + 'static {
    /// Binds a port. `host` is an IP address, and port 0 means any free port.
    fn bind<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;
    /// Connects to `authority`, which is `host:port`.
    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<BoxStream>>;

    /// Connects as one member to another. HTTP/2 follows.
    fn connect_as_member<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let mut stream = self.connect(authority).await?;
            stream.write_all(MEMBER_PREFACE).await?;
            Ok(stream)
        })
    }
}

/// The purpose of an address on which a node listens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Audience {
    #[default]
    Everybody,
    Clients,
    Members,
}

/// The other end of a connection.
pub struct Remote {
    pub address: SocketAddr,
    /// The purpose of the address to which the other end has connected.
    pub audience: Audience,
    /// The user whom the certificate names, if certificates identify users.
    pub user: Option<Arc<str>>,
    /// The certificate of a member, if members have certificates.
    pub certificate: Option<Arc<Certificate>>,
    /// The last valid token on this connection, because most clients send the same token with each request.
    pub token: Mutex<Option<KnownToken>>,
}

/// A token's user, and the time of the last check.
pub struct KnownToken {
    pub token: Box<[u8]>,
    pub user: Arc<str>,
    /// The revision of the users at the login.
    pub revision: u64,
    /// The revision of the users at the last check.
    pub seen_at: u64,
    pub seen_ms: u64,
}

impl Remote {
    pub fn new(address: SocketAddr) -> Self {
        let audience = Audience::default();
        Self { address, audience, user: None, certificate: None, token: Mutex::default() }
    }
}

/// TCP through the operating system.
pub struct RealNet;

impl Stream for TcpStream {
    fn adopt(self: Box<Self>) -> io::Result<BoxStream> {
        Ok(Box::new(TcpStream::from_std(self.into_std()?)?))
    }
}

/// Limit of connections that wait to be accepted. The kernel does not refuse further connections, but lets
/// them wait.
const BACKLOG: u32 = 1024;

/// Closes a connection after a minute and a half without an answer. A client that waits for hours sends
/// nothing, and may have disappeared without closing its connection.
const KEEP_ALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

struct RealListener(tokio::net::TcpListener);

impl Listener for RealListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        Box::pin(async {
            let (stream, addr) = self.0.accept().await?;
            stream.set_nodelay(true)?;
            SockRef::from(&stream).set_tcp_keepalive(&KEEP_ALIVE)?;
            Ok((Box::new(stream) as BoxStream, addr))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

impl Net for RealNet {
    fn bind<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let ip: std::net::IpAddr = host.parse().map_err(io::Error::other)?;
            let addr = SocketAddr::new(ip, port);
            let socket = match addr {
                SocketAddr::V4(_) => tokio::net::TcpSocket::new_v4()?,
                SocketAddr::V6(_) => tokio::net::TcpSocket::new_v6()?,
            };
            // A restarted node must get its port back, although old connections still exist.
            socket.set_reuseaddr(true)?;
            socket.bind(addr)?;
            Ok(Box::new(RealListener(socket.listen(BACKLOG)?)) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(Self::connect_to(authority))
    }
}

impl RealNet {
    pub(super) async fn connect_to(addresses: impl tokio::net::ToSocketAddrs) -> io::Result<BoxStream> {
        let stream = TcpStream::connect(addresses).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }
}

/// The address that stands for all clients of a socket in the file system. They are on this machine.
const HERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

impl Stream for UnixStream {
    fn adopt(self: Box<Self>) -> io::Result<BoxStream> {
        Ok(Box::new(UnixStream::from_std(self.into_std()?)?))
    }
}

struct FileListener(UnixListener);

impl Listener for FileListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        Box::pin(async {
            let (stream, _) = self.0.accept().await?;
            Ok((Box::new(stream) as BoxStream, HERE))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(HERE)
    }
}

/// Listens on a socket in the file system. Replaces a socket that an earlier process has left behind.
pub async fn bind_file(path: &Path) -> io::Result<Box<dyn Listener>> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket());
    if is_socket && UnixStream::connect(path).await.is_err() {
        fs::remove_file(path)?;
    }
    Ok(Box::new(FileListener(UnixListener::bind(path)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_abandoned_socket_is_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("node.sock");
        drop(bind_file(&path).await.expect("a new file"));
        let mut listener = bind_file(&path).await.expect("nobody listens there");
        assert!(bind_file(&path).await.is_err(), "a process listens there");
        let connected = UnixStream::connect(&path);
        let (accepted, connected) = tokio::join!(listener.accept(), connected);
        assert!(accepted.is_ok_and(|(_, address)| address.ip().is_loopback()) && connected.is_ok());
        fs::write(dir.path().join("notes"), "text").expect("written");
        assert!(bind_file(&dir.path().join("notes")).await.is_err(), "it is no socket");
    }
}
