//! Issues certificates for a first try of TLS: a CA, and certificates that the CA signs.

use std::io;
use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, Error, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SignatureAlgorithm,
};
use time::{Duration, OffsetDateTime};

use crate::env::disk::cannot;
use crate::env::target::Target;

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
        Target::open_private(key)
            .and_then(|it| it.write(self.key.as_bytes()))
            .map_err(cannot("write", key))?;
        let written =
            Target::of_file(certificate, 0o644).and_then(|it| it.write(self.certificate.as_bytes()));
        written.map_err(cannot("write", certificate))
    }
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
