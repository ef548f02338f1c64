//! Checks certificates as etcd does, for nodes and clients alike.
//!
//! rustls leaves certificates to webpki, which refuses two kinds that openssl makes by default and Go accepts:
//!
//! - `openssl req -x509` marks its certificate as a CA.
//! - `openssl x509 -req` makes one of version 1, which has no extensions.
//!
//! Neither is unsafe, so [`Verifier`] checks them itself. A certificate that names no host is unsafe for a server, and
//! stays refused. [`ConnectFault::advice`] says how to make a better one.
//!
//! webpki also accepts chains that Go refuses, such as one below an expired CA. `rules` has those checks.

mod fault;
mod preflight;
mod rules;
mod signature;
#[cfg(test)]
mod tests;
mod verifier;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, Error, InconsistentKeys};
use x509_parser::prelude::{FromDer, X509Certificate};

pub use fault::ConnectFault;
pub use preflight::flaw_of_chain;
pub use rules::Role;
pub use signature::{verify_tls12_signature, verify_tls13_signature};
pub use verifier::Verifier;

/// Advice for a node's certificate that lacks the name by which it is called.
pub const NAME_THE_HOSTS: &str = "a node's certificate must list its hosts in subjectAltName, because the common name \
    does not count. Make one with `bellwether certs`, or give openssl `-addext subjectAltName=DNS:HOST,IP:ADDRESS` \
    (and `-copy_extensions copy` where it signs the request)";
/// Advice for a file in which no private key was found.
pub const DECRYPT_THE_KEY: &str =
    "a key must be in PEM, and without a passphrase, which `openssl pkey` removes";

/// Whether a certificate names any host, as that of a server must.
pub fn names_hosts(certificate: &CertificateDer<'_>) -> bool {
    parse(certificate).is_ok_and(|it| it.subject_alternative_name().is_ok_and(|names| names.is_some()))
}

/// The common names of a certificate's subject. In etcd, the last one names the user.
pub fn common_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(parsed) = parse(certificate) else { return Vec::new() };
    // An unreadable name must not let an earlier one count.
    parsed.subject().iter_common_name().map(|name| rules::text_of(name).unwrap_or_default()).collect()
}

/// The certificate that this side presents. Fails unless the key belongs to the first one of `chain`.
pub fn identity(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<Arc<SingleCertAndKey>, Error> {
    let key = provider.key_provider.load_private_key(key)?;
    let own = parse(chain.first().ok_or(Error::NoCertificatesPresented)?)?;
    if key.public_key().is_some_and(|public| *public != *own.public_key().raw) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed)
}
