//! TLS on the node's only port, for clients and between members.
//!
//! A member announces a dedicated protocol in its ClientHello (ALPN). The accepting node then presents its peer
//! certificate instead of the one for clients, and verifies against the peer CA. Members use only TLS 1.3.
//!
//! [`setup`] turns the files into what rustls needs, and reads them again when they change ([`FromFiles`]).
//! New connections then use the new certificate. Existing connections continue, unless the certificate of the
//! other end is no longer trusted.

mod certificate;
mod config;
pub mod issue;
mod members;
mod setup;
#[cfg(test)]
mod tests;
mod validity;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::{Acceptor, ClientHello};
use rustls::{CertificateError, HandshakeKind};
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, TlsStream};

use super::Workers;
use super::from_files::FromFiles;
use super::net::{BoxStream, Stream};
use crate::metrics::Metrics;
pub use bellwether_x509::ConnectFault;
pub use certificate::Certificate;
pub use config::{Certificates, TlsConfig, TlsVersion};
use setup::Setup;
use validity::DAY_SECONDS;
pub use validity::{Renewal, Validity};

/// The first byte of a connection that speaks TLS: a record with a handshake (RFC 8446, section 5.1).
pub const FIRST_BYTE: u8 = 22;
/// The ALPN protocol that members announce.
const MEMBER_PROTOCOL: &[u8] = b"bellwether/1";
/// The label of the value to which a member's proof is bound (RFC 8446, section 7.5).
const EXPORTER: &[u8] = b"EXPORTER-bellwether-member";

/// The channel binding: a value that only the two ends of one connection know. A man in the middle has two connections
/// with different values.
pub type Binding = [u8; 32];

/// The other end of a connection, as the accepting side knows it.
pub struct TlsPeer {
    pub binding: Binding,
    /// The certificate of the other end, if one was required.
    pub certificate: Option<Arc<Certificate>>,
    /// True if the other end connects as a member.
    pub is_member: bool,
}

/// This node's certificates, and the CAs that it trusts. All clones share them.
#[derive(Clone)]
pub struct Tls {
    config: Arc<TlsConfig>,
    setup: Arc<FromFiles<Setup>>,
}

impl Tls {
    /// Returns `None` if neither clients nor members use TLS.
    pub fn load(config: &TlsConfig) -> Result<Option<Self>, String> {
        if config.members.is_none() {
            return Ok(None);
        }
        let config = Arc::new(config.clone());
        let read = {
            let config = config.clone();
            move || Setup::read(&config)
        };
        let setup = FromFiles::load("Certificates", setup::files(&config), Box::new(read))?;
        Ok(Some(Self { config, setup }))
    }

    /// Whether clients must use TLS. Members always must.
    pub fn is_for_clients(&self) -> bool {
        self.config.clients.is_some()
    }

    /// Accepts a connection from which `heard` has already been read. Returns the stream as `Err` if a client
    /// must speak plaintext.
    pub async fn accept(
        &self,
        heard: &[u8],
        stream: BoxStream,
    ) -> io::Result<Result<(BoxStream, TlsPeer), BoxStream>> {
        let mut acceptor = Acceptor::default();
        acceptor.read_tls(&mut &*heard)?;
        let start = LazyConfigAcceptor::new(acceptor, stream).await?;
        let is_member = is_member(&start.client_hello());
        let setup = self.setup.now();
        let Some(config) = setup.accepting(is_member) else { return Ok(Err(start.io)) };
        // A member may try an address that the certificate lacks. The kind keeps that apart from a client's failure.
        let stream = start.into_stream(config.clone()).await.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData if is_member => io::Error::new(io::ErrorKind::PermissionDenied, error),
            _ => error,
        })?;
        let shown = stream.get_ref().1.peer_certificates();
        let certificate = shown.map(|chain| Certificate::new(chain, is_member)).transpose()?;
        // rustls verifies nothing when a session is resumed, which a client can do for ever.
        let is_resumed = stream.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed);
        if is_resumed && certificate.as_ref().is_some_and(|certificate| !setup.trusts(certificate)) {
            return Err(io::Error::other(rustls::Error::from(CertificateError::Expired)));
        }
        let (stream, binding) = with_binding(stream.into())?;
        Ok(Ok((stream, TlsPeer { binding, certificate: certificate.map(Arc::new), is_member })))
    }

    /// Starts TLS as a member that has connected to another member at `authority`.
    pub async fn connect(&self, authority: &str, stream: BoxStream) -> io::Result<(BoxStream, Binding)> {
        let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
        let host =
            ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
        let config = self.setup.now().connecting().clone();
        let stream = TlsConnector::from(config).connect(host, stream).await?;
        with_binding(stream.into())
    }

    /// The user whom a client's certificate names, if certificates identify users.
    pub fn user_of(&self, certificate: &Certificate) -> Option<Arc<str>> {
        let counts = self.config.client_cert_auth && !certificate.is_member;
        certificate.common_name.clone().filter(|_| counts)
    }

    /// The name of each file, and the validity of its certificate that expires first.
    pub fn validities(&self) -> Vec<(String, Validity)> {
        self.setup.now().dates().ends.clone()
    }

    /// Reloads the files within a second, even if they look unchanged.
    pub fn reload(&self) {
        self.setup.reload();
    }

    /// The reasons for which certificates in this node's files will be refused.
    pub fn warnings(&self) -> Vec<String> {
        self.setup.now().warnings().to_vec()
    }

    /// Calls `renew` whenever the files were read again.
    pub async fn keep_renewing(self, renew: impl AsyncFn()) {
        let mut changes = self.setup.changes();
        while changes.changed().await.is_ok() {
            renew().await;
        }
    }

    /// Returns when a certificate that was trusted is no longer trusted.
    pub async fn until_revoked(&self, certificate: &Certificate) {
        let mut changes = self.setup.changes();
        while changes.changed().await.is_ok() {
            if !changes.borrow_and_update().trusts(certificate) {
                return;
            }
        }
    }

    /// Reads the files again when they change, and reports when certificates expire.
    pub async fn keep_current(self, workers: Workers, metrics: Arc<Metrics>) {
        self.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        let mut warned_on = BTreeMap::new();
        let files = self.setup.clone();
        let checking = self.setup.keep(workers, |setup| {
            report_dates(setup, &metrics, &mut warned_on);
            metrics.background.note("reload its certificates", &files.last_reload());
        });
        checking.await;
    }
}

/// Reports expired files and those that expire soon. `warned_on` has the day of the last warning about each file.
fn report_dates(setup: &Setup, metrics: &Metrics, warned_on: &mut BTreeMap<String, i64>) {
    let now = UnixTime::now().as_secs().cast_signed();
    let today = now / DAY_SECONDS;
    let mut is_first_today = |file: &String| warned_on.insert(file.clone(), today) != Some(today);

    for (file, next) in &setup.dates().next_updates {
        if *next < now && is_first_today(file) {
            tracing::warn!(
                "{file} is out of date: certificates that were revoked since its last update are still accepted. Replace it with the new list of the CA; the node reloads it automatically"
            );
        }
    }
    for (file, validity) in &setup.dates().ends {
        metrics.note_certificate(file, validity.not_after);
        let left = validity.not_after - now;
        if Renewal::of(left, validity.lifetime_seconds()) != Renewal::NotDue && is_first_today(file) {
            let when = match left.div_euclid(DAY_SECONDS) {
                ..0 => "has expired".to_owned(),
                0 => "expires within a day".to_owned(),
                days => format!("expires in {days} days"),
            };
            tracing::warn!("{file} {when}: replace it and its key; the node reloads them automatically");
        }
    }
}

fn is_member(hello: &ClientHello<'_>) -> bool {
    hello.alpn().is_some_and(|mut protocols| protocols.any(|protocol| protocol == MEMBER_PROTOCOL))
}

/// Whether a file has certificates that remain valid for at least another day.
pub fn is_still_valid(file: &Path) -> bool {
    let soon = UnixTime::now().as_secs().cast_signed() + DAY_SECONDS;
    setup::end_of(file).is_ok_and(|end| end > soon)
}

fn with_binding(stream: TlsStream<BoxStream>) -> io::Result<(BoxStream, Binding)> {
    let binding = match &stream {
        TlsStream::Client(stream) => stream.get_ref().1.export_keying_material([0; 32], EXPORTER, None),
        TlsStream::Server(stream) => stream.get_ref().1.export_keying_material([0; 32], EXPORTER, None),
    };
    Ok((Box::new(stream), binding.map_err(io::Error::other)?))
}

impl Stream for TlsStream<BoxStream> {
    fn adopt(mut self: Box<Self>) -> io::Result<BoxStream> {
        let stream = self.get_mut().0;
        let below = std::mem::replace(stream, Box::new(tokio::io::empty()));
        *stream = below.adopt()?;
        Ok(self)
    }

    fn check_peer(&self) {
        self.get_ref().0.check_peer();
    }
}

/// A placeholder for a stream that is being moved.
impl Stream for tokio::io::Empty {
    fn adopt(self: Box<Self>) -> io::Result<BoxStream> {
        Ok(self)
    }
}
