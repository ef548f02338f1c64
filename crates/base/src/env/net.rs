//! The network as a replaceable interface: bind, accept, connect. HTTP and gRPC run over its streams.

use std::fs;
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use rustix::io::Errno;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream, UnixListener, UnixStream};

use super::tls::Certificate;

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The first bytes that a member sends when it connects to another member; HTTP/2 follows. They tell the
/// accepting node on which thread the connection belongs, and which limits count it.
pub const MEMBER_PREFACE: &[u8] = b"BELLWETHER MEMBER 1\r\n";

/// A connected byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Moves the stream to the runtime that calls this function. A runtime wakes only for its own streams.
    fn adopt(self: Box<Self>) -> io::Result<BoxStream>;

    /// Lets the stream fail if the other host has vanished. Must be called every few seconds.
    fn check_peer(&self) {}

    /// The address of this end, if it has one.
    fn local_ip(&self) -> Option<IpAddr> {
        None
    }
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

    /// The addresses to which `authority` leads. Empty if they are not known in time.
    fn look_up<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, Vec<SocketAddr>> {
        Box::pin(async { authority.parse().into_iter().collect() })
    }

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
    /// Whether that address is a client URL beyond loopback, which serves anybody under any name.
    pub is_opened: bool,
    pub uses_tls: bool,
    /// A client on another machine, without a verified certificate, at a port in protected mode. It is served only
    /// while authentication is on.
    pub is_outsider: bool,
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
        Self {
            address,
            audience: Audience::default(),
            uses_tls: false,
            is_opened: false,
            is_outsider: false,
            user: None,
            certificate: None,
            token: Mutex::default(),
        }
    }
}

/// TCP through the operating system.
pub struct RealNet;

impl Stream for TcpStream {
    fn adopt(self: Box<Self>) -> io::Result<BoxStream> {
        Ok(Box::new(TcpStream::from_std(self.into_std()?)?))
    }

    fn check_peer(&self) {
        super::platform::limit_retransmission(&SockRef::from(self), UNACKNOWLEDGED_TIMEOUT);
    }

    fn local_ip(&self) -> Option<IpAddr> {
        self.local_addr().ok().map(|address| address.ip().to_canonical())
    }
}

/// Limit of connections that wait to be accepted. The kernel does not refuse further connections, but lets
/// them wait.
const BACKLOG: u32 = 1024;

/// TCP keepalive, which closes a connection after 90 s without a response. A client that waits for hours sends nothing,
/// and may have disappeared without closing its connection.
const KEEP_ALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

/// Keepalive pauses while sent data, such as a ping, is unacknowledged. This timeout closes such a connection after
/// the same 90 s, instead of after a quarter of an hour.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(90);

struct RealListener(tokio::net::TcpListener);

impl Listener for RealListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        Box::pin(async {
            let (stream, addr) = self.0.accept().await?;
            stream.set_nodelay(true)?;
            SockRef::from(&stream).set_tcp_keepalive(&KEEP_ALIVE)?;
            // A socket for both families shows a client of IPv4 as `::ffff:10.0.0.1`.
            let addr =
                if let IpAddr::V4(ip) = addr.ip().to_canonical() { (ip, addr.port()).into() } else { addr };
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
            let ip: IpAddr = host.parse().map_err(io::Error::other)?;
            let socket = match bound_socket(SocketAddr::new(ip, port)) {
                // `::` means all interfaces, also on a system without IPv6.
                Err(error) if ip == Ipv6Addr::UNSPECIFIED && lacks_ipv6(&error) => {
                    bound_socket((Ipv4Addr::UNSPECIFIED, port).into())?
                }
                socket => socket?,
            };
            Ok(Box::new(RealListener(socket.listen(BACKLOG)?)) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let addresses: Vec<SocketAddr> = tokio::net::lookup_host(authority).await?.collect();
            Ok(connect_to_any(&addresses).await?.0)
        })
    }
}

fn bound_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if address.is_ipv6() {
        // Otherwise a setting of the system would decide whether `::` includes IPv4.
        SockRef::from(&socket).set_only_v6(false)?;
    }
    // A restarted node must get its port back, although old connections still exist.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

fn lacks_ipv6(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::ADDRNOTAVAIL)
    )
}

/// The head start of one address over the next, as RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Races the addresses of one host (RFC 8305), because a firewall may drop one family without any answer. Returns
/// the first connection, and its address.
pub(super) async fn connect_to_any(addresses: &[SocketAddr]) -> io::Result<(BoxStream, SocketAddr)> {
    let (mut waiting, mut attempts) = (alternate_families(addresses).into_iter(), FuturesUnordered::new());
    let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the name has no address");
    loop {
        attempts.extend(
            waiting.next().map(|address| async move { (TcpStream::connect(address).await, address) }),
        );
        let ended = tokio::select! { biased;
            ended = attempts.next() => ended,
            () = tokio::time::sleep(ATTEMPT_DELAY), if waiting.len() > 0 => continue,
        };
        match ended {
            Some((Ok(stream), address)) => {
                stream.set_nodelay(true)?;
                return Ok((Box::new(stream), address));
            }
            // A refused connection proves that the process has ended, so it takes precedence over errors such as a
            // missing route.
            Some((Err(_), _)) if failure.kind() == io::ErrorKind::ConnectionRefused => {}
            Some((Err(error), _)) => failure = error,
            None => return Err(failure),
        }
    }
}

/// Interleaves IPv4 and IPv6 addresses, and keeps the first address first.
fn alternate_families(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let is_like_first = |address: &&SocketAddr| address.is_ipv6() == addresses[0].is_ipv6();
    let mut others = addresses.iter().filter(|address| !is_like_first(address));
    let mut ordered = Vec::with_capacity(addresses.len());
    for address in addresses.iter().filter(is_like_first) {
        ordered.push(*address);
        ordered.extend(others.next());
    }
    ordered.extend(others);
    ordered
}

/// The address that stands for all clients of a Unix socket, which are on this machine.
const UNIX_CLIENT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

impl Stream for UnixStream {
    fn adopt(self: Box<Self>) -> io::Result<BoxStream> {
        Ok(Box::new(UnixStream::from_std(self.into_std()?)?))
    }
}

struct UnixSocketListener(UnixListener);

impl Listener for UnixSocketListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        Box::pin(async {
            let (stream, _) = self.0.accept().await?;
            Ok((Box::new(stream) as BoxStream, UNIX_CLIENT_ADDRESS))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(UNIX_CLIENT_ADDRESS)
    }
}

/// Listens on a Unix socket. Replaces a stale socket that an earlier process has left behind.
pub async fn bind_file(path: &Path) -> io::Result<Box<dyn Listener>> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket());
    if is_socket && UnixStream::connect(path).await.is_err() {
        fs::remove_file(path)?;
    }
    Ok(Box::new(UnixSocketListener(UnixListener::bind(path)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_attempt_uses_the_other_family() {
        let addresses =
            ["[::1]:1", "[::2]:1", "[::3]:1", "10.0.0.1:1"].map(|text| text.parse().expect("an address"));
        assert_eq!(alternate_families(&addresses), [0, 3, 1, 2].map(|place| addresses[place]));
        assert_eq!(alternate_families(&[]), []);
    }

    #[tokio::test]
    async fn all_interfaces_include_ipv4_whose_clients_keep_their_address() {
        let mut listener = RealNet.bind("::", 0).await.expect("a port");
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, listener.local_addr().expect("bound").port()));
        let (accepted, connected) = tokio::join!(listener.accept(), TcpStream::connect(address));
        assert_eq!(
            accepted.expect("a client").1,
            connected.and_then(|it| it.local_addr()).expect("connected")
        );
    }

    #[tokio::test]
    async fn only_an_abandoned_socket_is_replaced() {
        // TMPDIR may be too long for the address of a socket.
        let dir = tempfile::tempdir_in("/tmp").expect("a directory");
        let path = dir.path().join("node.sock");
        // It never listens. A closed listener would live on in a child that another test is starting.
        tokio::net::UnixSocket::new_stream().and_then(|socket| socket.bind(&path)).expect("a new file");
        let mut listener = bind_file(&path).await.expect("nobody listens there");
        assert!(bind_file(&path).await.is_err(), "a process listens there");
        let connected = UnixStream::connect(&path);
        let (accepted, connected) = tokio::join!(listener.accept(), connected);
        assert!(accepted.is_ok_and(|(_, address)| address.ip().is_loopback()) && connected.is_ok());
        fs::write(dir.path().join("notes"), "text").expect("written");
        assert!(bind_file(&dir.path().join("notes")).await.is_err(), "it is no socket");
    }
}
