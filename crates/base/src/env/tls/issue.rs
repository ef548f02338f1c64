//! Issues certificates for a first try of TLS: a CA, and certificates that the CA signs.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, Error, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SignatureAlgorithm,
};
use time::{Duration, OffsetDateTime};

use crate::env::disk::{cannot, directory_of, sync_all, sync_directory_of};

/// The lifetime of a certificate. Certificates that nobody renews should expire, but not in the middle of a
/// course.
const DAYS: i64 = 365;
/// The curve that every client supports and that makes handshakes cheapest.
static KEYS: &SignatureAlgorithm = &PKCS_ECDSA_P256_SHA256;
const AUTHORITY_DAYS: i64 = 10 * DAYS;

/// A certificate and its key, in PEM.
pub struct Issued {
    pub certificate: String,
    pub key: String,
}

impl Issued {
    /// Writes both to new files. Only the owner may read the file of the key.
    pub fn store(&self, certificate: &Path, key: &Path) -> io::Result<()> {
        // The certificate comes last, because callers take it as the sign that both exist.
        replace_file(key, 0o600, &self.key).map_err(cannot("write", key))?;
        replace_file(certificate, 0o644, &self.certificate).map_err(cannot("write", certificate))
    }
}

/// Neither a reader, nor a crash, nor a full disk finds or leaves a part of the text at `path`.
fn replace_file(path: &Path, mode: u32, text: &str) -> io::Result<()> {
    // The library's own ways to create and write would name the temporary file in their errors.
    let create = |new: &Path| File::options().write(true).create_new(true).mode(mode).open(new);
    let new = tempfile::Builder::new().make_in(directory_of(path), create)?;
    new.as_file().write_all(text.as_bytes())?;
    sync_all(new.as_file())?;
    new.persist(path)?;
    sync_directory_of(path);
    Ok(())
}

/// A CA that can sign certificates.
pub struct Authority(Issuer<'static, KeyPair>);

/// `name` is the owner of the certificate. `hosts` lists the names and addresses of a node, and is empty for
/// a client.
fn params(name: &str, hosts: &[String], days: i64) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.remove(DnType::CommonName);
    params.distinguished_name.push(DnType::CommonName, name);
    // A machine whose clock is slightly behind must accept the certificate, too.
    params.not_before = OffsetDateTime::now_utc() - Duration::hours(1);
    params.not_after = OffsetDateTime::now_utc() + Duration::days(days);
    Ok(params)
}

impl Authority {
    pub fn create(name: &str) -> Result<(Self, Issued), Error> {
        let mut params = params(name, &[], AUTHORITY_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate_for(KEYS)?;
        let pem = key.serialize_pem();
        let certificate = CertifiedIssuer::self_signed(params, key)?.pem();
        let issued = Issued { certificate, key: pem };
        Ok((Self::from_pem(&issued)?, issued))
    }

    pub fn from_pem(issued: &Issued) -> Result<Self, Error> {
        Issuer::from_ca_cert_pem(&issued.certificate, KeyPair::from_pem(&issued.key)?).map(Self)
    }

    /// Issues a certificate for a node, or for a client if `hosts` is empty.
    pub fn issue(&self, name: &str, hosts: &[String]) -> Result<Issued, Error> {
        let key = KeyPair::generate_for(KEYS)?;
        let certificate = with_usages(params(name, hosts, DAYS)?).signed_by(&key, &self.0)?;
        Ok(Issued { certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

/// Issues a certificate for a node without a CA.
pub fn self_signed(name: &str, hosts: &[String]) -> Result<Issued, Error> {
    let key = KeyPair::generate_for(KEYS)?;
    let certificate = with_usages(params(name, hosts, DAYS)?).self_signed(&key)?;
    Ok(Issued { certificate: certificate.pem(), key: key.serialize_pem() })
}

/// Allows both uses, because members accept connections and also make them.
fn with_usages(mut params: CertificateParams) -> CertificateParams {
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params
}
