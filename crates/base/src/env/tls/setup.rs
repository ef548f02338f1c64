//! Turns files into the configuration that rustls needs.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bellwether_x509::{
    ConnectFault, DECRYPT_THE_KEY, NAME_THE_HOSTS, Role, Verifier, common_names, flaw_of_chain, names_hosts,
};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};

use super::certificate::{self, Certificate};
use super::config::{Certificates, TlsConfig, TlsVersion};
use super::members::ProvedBySecret;
use super::{MEMBER_PROTOCOL, Validity};
use crate::env::from_files::cannot_use;

/// The protocols that clients may choose.
const CLIENT_PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];
/// The first byte of a revocation list in DER: the tag of a sequence.
const DER_SEQUENCE: u8 = 0x30;
/// The endings that users may leave out of the names of cipher suites. Go, in which etcd is written, knows
/// some suites by such a shorter name.
const HASHES: [&str; 3] = ["", "_SHA256", "_SHA384"];

/// The content of all files, read at the same time.
pub(crate) struct Setup {
    clients: Option<AcceptorSetup>,
    members: AcceptorSetup,
    connecting: Arc<ClientConfig>,
    dates: Dates,
    warnings: Vec<String>,
}

/// The dates in each file, in seconds since 1970. The names have no directory.
#[derive(Default)]
pub(crate) struct Dates {
    /// The validity of the certificate that expires first.
    pub ends: Vec<(String, Validity)>,
    /// The time at which the first revocation list should have been replaced.
    pub next_updates: Vec<(String, i64)>,
}

/// The configuration for accepting one kind of connections.
struct AcceptorSetup {
    config: Arc<ServerConfig>,
    verifier: Arc<dyn ClientCertVerifier>,
}

/// The content of one side's files.
struct SideFiles {
    chain: Vec<CertificateDer<'static>>,
    identity: Arc<SingleCertAndKey>,
    /// `None` without trusted CAs.
    verifier: Option<Arc<Verifier>>,
}

impl Setup {
    pub(crate) fn read(config: &TlsConfig) -> Result<Self, String> {
        let members = config.members.as_ref().ok_or("there are no certificates for members")?;
        let mut dates = Dates::default();
        let for_members = SideFiles::read(members, &mut dates)?;
        let mut warnings = Vec::from_iter(for_members.refusal_by_members(&members.cert));
        warnings.extend(for_members.unusable_issuers(members));
        let clients = match &config.clients {
            Some(files) => {
                let clients = SideFiles::read(files, &mut dates)?;
                warnings.extend(clients.lack_of_hosts(&files.cert));
                warnings.extend(clients.flaw(&files.cert, Role::Server));
                warnings.extend(clients.unusable_issuers(files));
                let oldest: &[_] =
                    if config.min_version == TlsVersion::V1_2 { &[&TLS12, &TLS13] } else { &[&TLS13] };
                Some(clients.accepting(provider(&config.cipher_suites)?, oldest, &CLIENT_PROTOCOLS)?)
            }
            None => None,
        };
        dates.ends.dedup();
        dates.next_updates.dedup();
        warnings.sort();
        warnings.dedup();
        let provider = Arc::new(aws_lc_rs::default_provider());
        Ok(Self {
            clients,
            connecting: for_members.connecting(&provider)?,
            members: for_members.accepting(provider, &[&TLS13], &[MEMBER_PROTOCOL])?,
            dates,
            warnings,
        })
    }

    /// Returns `None` if clients speak plaintext.
    pub(crate) fn accepting(&self, is_member: bool) -> Option<&Arc<ServerConfig>> {
        self.side(is_member).map(|side| &side.config)
    }

    fn side(&self, is_member: bool) -> Option<&AcceptorSetup> {
        if is_member { Some(&self.members) } else { self.clients.as_ref() }
    }

    pub(crate) fn connecting(&self) -> &Arc<ClientConfig> {
        &self.connecting
    }

    pub(crate) fn dates(&self) -> &Dates {
        &self.dates
    }

    pub(crate) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Whether this node trusts the certificate, evaluated at the time when it was presented. So a connection stays
    /// open when its certificate expires.
    pub(crate) fn trusts(&self, certificate: &Certificate) -> bool {
        let (Some(side), Some((own, between))) =
            (self.side(certificate.is_member), certificate.chain.split_first())
        else {
            return false;
        };
        side.verifier.verify_client_cert(own, between, certificate.shown_at).is_ok()
    }
}

impl SideFiles {
    fn read(files: &Certificates, dates: &mut Dates) -> Result<Self, String> {
        let chain: Vec<CertificateDer<'_>> = all_in(&files.cert)?;
        dates.ends.push((base_name(&files.cert), earliest_expiry(&files.cert, &chain)?));
        let key = PrivateKeyDer::from_pem_file(&files.key).map_err(|error| match error {
            pem::Error::NoItemsFound => cannot_use(&files.key, DECRYPT_THE_KEY),
            error => cannot_use(&files.key, error),
        })?;
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier = match &files.trusted_ca {
            None => None,
            Some(file) => {
                let trusted: Vec<CertificateDer<'_>> = all_in(file)?;
                dates.ends.push((base_name(file), earliest_expiry(file, &trusted)?));
                let revoked = files.crl.as_deref().map(|file| lists_in(file, dates)).transpose()?;
                let verifier = Verifier::new(trusted, revoked.unwrap_or_default(), &provider);
                Some(Arc::new(verifier.map_err(|why| cannot_use(files.crl.as_ref().unwrap_or(file), why))?))
            }
        };
        let identity = bellwether_x509::identity(chain.clone(), key, &provider)
            .map_err(|error| format!("{} and {}: {error}", files.cert.display(), files.key.display()))?;
        Ok(Self { chain, identity, verifier })
    }

    fn lack_of_hosts(&self, file: &Path) -> Option<String> {
        let warning = || {
            format!("{} names no host, so whoever checks it will refuse it: {NAME_THE_HOSTS}", file.display())
        };
        (!names_hosts(self.chain.first()?)).then(warning)
    }

    /// Explains why members that trust the same CAs as this one will refuse its certificate, if the cause is how it was
    /// issued.
    fn refusal_by_members(&self, file: &Path) -> Option<String> {
        let (verifier, (own, between)) = (self.verifier.as_ref()?, self.chain.split_first()?);
        let warning = verifier.verify_client_cert(own, between, UnixTime::now()).err().and_then(|why| {
            let advice = ConnectFault::of(&why)?.advice()?;
            Some(format!("the other members will refuse {} ({why}): {advice}", file.display()))
        });
        // The advice is about the node's own certificate, so it must not hide a flaw of a CA.
        let flaw = self.flaw(file, Role::Client);
        warning
            .map(|warning| flaw.iter().fold(warning, |warning, flaw| format!("{flaw}; {warning}")))
            .or(flaw)
            .or_else(|| self.flaw(file, Role::Server))
            .or_else(|| self.lack_of_hosts(file))
            .or_else(|| match &common_names(own)[..] {
                [_, .., last] => {
                    Some(format!("{} has several common names, and only {last:?} counts", file.display()))
                }
                _ => None,
            })
    }

    fn flaw(&self, file: &Path, role: Role) -> Option<String> {
        let flaw = flaw_of_chain(&self.chain, self.verifier.as_deref(), role, UnixTime::now())?;
        Some(format!("a client or node that checks {} will refuse it, because {flaw}", file.display()))
    }

    fn unusable_issuers(&self, files: &Certificates) -> Vec<String> {
        let Some((verifier, file)) = self.verifier.as_ref().zip(files.trusted_ca.as_ref()) else {
            return Vec::new();
        };
        let flaws = verifier.unusable_issuers(UnixTime::now()).into_iter();
        flaws
            .map(|flaw| {
                format!(
                    "{}: {flaw}, so this node will refuse the certificates that it has signed",
                    file.display()
                )
            })
            .collect()
    }

    fn accepting(
        &self,
        provider: Arc<CryptoProvider>,
        versions: &[&'static SupportedProtocolVersion],
        protocols: &[&[u8]],
    ) -> Result<AcceptorSetup, String> {
        let verifier: Arc<dyn ClientCertVerifier> = match &self.verifier {
            Some(verifier) => verifier.clone(),
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let config = ServerConfig::builder_with_provider(provider).with_protocol_versions(versions);
        let config = config.map_err(|error| error.to_string())?.with_client_cert_verifier(verifier.clone());
        let mut config = config.with_cert_resolver(self.identity.clone());
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        Ok(AcceptorSetup { config: Arc::new(config), verifier })
    }

    /// The configuration for connecting to another member.
    fn connecting(&self, provider: &Arc<CryptoProvider>) -> Result<Arc<ClientConfig>, String> {
        let config = ClientConfig::builder_with_provider(provider.clone()).with_protocol_versions(&[&TLS13]);
        let config = config.map_err(|error| error.to_string())?;
        let config = config.dangerous().with_custom_certificate_verifier(match &self.verifier {
            Some(verifier) => verifier.clone(),
            None => Arc::new(ProvedBySecret(provider.signature_verification_algorithms)),
        });
        let mut config = config.with_client_cert_resolver(self.identity.clone());
        config.alpn_protocols = vec![MEMBER_PROTOCOL.to_vec()];
        Ok(Arc::new(config))
    }
}

/// Uses these cipher suites of TLS 1.2, or all of them if `suites` is empty.
fn provider(suites: &[String]) -> Result<Arc<CryptoProvider>, String> {
    let mut provider = aws_lc_rs::default_provider();
    let is_old = |suite: &SupportedCipherSuite| suite.tls13().is_none();
    let name = |suite: &SupportedCipherSuite| suite.suite().as_str().unwrap_or_default();
    let known: Vec<&str> = provider.cipher_suites.iter().filter(|suite| is_old(suite)).map(name).collect();
    let means =
        |chosen: &str, suite: &str| HASHES.iter().any(|hash| suite.strip_suffix(hash) == Some(chosen));
    if let Some(unknown) = suites.iter().find(|chosen| !known.iter().any(|suite| means(chosen, suite))) {
        return Err(format!("BELLWETHER_CIPHER_SUITES: {unknown:?} is not one of {}", known.join(", ")));
    }
    let is_chosen = |suite: &SupportedCipherSuite| suites.iter().any(|chosen| means(chosen, name(suite)));
    if !suites.is_empty() {
        provider.cipher_suites.retain(|suite| !is_old(suite) || is_chosen(suite));
    }
    Ok(Arc::new(provider))
}

/// Reads everything of one kind from a file. An empty result is an error.
pub(crate) fn all_in<T: PemObject>(file: &Path) -> Result<Vec<T>, String> {
    let found = T::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<T>, pem::Error>>);
    let found = found.map_err(|error| cannot_use(file, error))?;
    if found.is_empty() {
        Err(cannot_use(file, "found no certificate or revocation list in PEM"))
    } else {
        Ok(found)
    }
}

/// Reads revocation lists: several in PEM, or one in DER, the only form that etcd reads.
fn lists_in(file: &Path, dates: &mut Dates) -> Result<Vec<CertificateRevocationListDer<'static>>, String> {
    let content = fs::read(file).map_err(|error| cannot_use(file, error))?;
    let lists = if content.first() == Some(&DER_SEQUENCE) { vec![content.into()] } else { all_in(file)? };
    let next = lists.iter().filter_map(certificate::next_update_of).min();
    dates.next_updates.extend(next.map(|next| (base_name(file), next)));
    Ok(lists)
}

/// The name without its directory, which readers of the metrics should not learn.
fn base_name(file: &Path) -> String {
    file.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// The time at which the first certificate in a file expires, in seconds since 1970.
pub(crate) fn end_of(file: &Path) -> Result<i64, String> {
    Ok(earliest_expiry(file, &all_in::<CertificateDer<'_>>(file)?)?.not_after)
}

fn earliest_expiry(file: &Path, certificates: &[CertificateDer<'_>]) -> Result<Validity, String> {
    let ends = certificates.iter().map(certificate::validity_of).collect::<Result<Vec<_>, _>>();
    Ok(ends
        .map_err(|why| cannot_use(file, why))?
        .into_iter()
        .min_by_key(|it| it.not_after)
        .unwrap_or_default())
}

pub(crate) fn files(config: &TlsConfig) -> Vec<PathBuf> {
    let sides = config.clients.iter().chain(&config.members);
    let files = sides.flat_map(|side| {
        [Some(&side.cert), Some(&side.key), side.trusted_ca.as_ref(), side.crl.as_ref()].into_iter().flatten()
    });
    files.cloned().collect()
}
