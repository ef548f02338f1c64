//! The rules that Go applies to each certificate of a chain.
//!
//! webpki takes only the name and the key of a trusted certificate, so a trusted CA never expires for it, and any
//! trusted certificate can sign others. Go checks a trusted certificate like the rest of its chain.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{GeneralName, ParsedExtension, X509Certificate, X509Extension};
use x509_parser::x509::{AttributeTypeAndValue, X509Version};

/// The end of a connection that shows a certificate.
#[derive(Clone, Copy)]
pub enum Role {
    Server,
    Client,
}

/// The reason for which a certificate is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    NotValidYet,
    Expired,
    Revoked,
    WrongPurpose,
    NoCa,
    NoCertSign,
    PathTooLong,
    UnsupportedExtension,
    Malformed,
}

impl Display for Flaw {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotValidYet => "is not valid yet",
            Self::Expired => "has expired",
            Self::Revoked => "is revoked",
            Self::WrongPurpose => "has an extendedKeyUsage that lacks serverAuth or clientAuth",
            Self::NoCa => "lacks basicConstraints=CA:TRUE",
            Self::NoCertSign => "has a keyUsage without keyCertSign",
            Self::PathTooLong => "has more CAs below it than its pathlen allows",
            Self::UnsupportedExtension => "has an unsupported critical extension or policy constraint",
            Self::Malformed => "has a negative serial number, or a malformed name or extension",
        })
    }
}

impl From<Flaw> for CertificateError {
    fn from(flaw: Flaw) -> Self {
        match flaw {
            Flaw::NotValidYet => Self::NotValidYet,
            Flaw::Expired => Self::Expired,
            Flaw::Revoked => Self::Revoked,
            Flaw::WrongPurpose => Self::InvalidPurpose,
            Flaw::NoCa | Flaw::NoCertSign | Flaw::PathTooLong => Self::UnknownIssuer,
            Flaw::UnsupportedExtension => Self::UnhandledCriticalExtension,
            Flaw::Malformed => Self::BadEncoding,
        }
    }
}

/// Checks a certificate at this `depth` of a chain: 0 is the one that was shown, 1 its issuer, and so on.
pub fn check(certificate: &X509Certificate<'_>, depth: usize, role: Role, now: UnixTime) -> Result<(), Flaw> {
    if !is_well_formed(certificate) {
        return Err(Flaw::Malformed);
    }
    if certificate.extensions().iter().any(|it| it.critical && !may_be_critical(it)) {
        return Err(Flaw::UnsupportedExtension);
    }

    let now = now.as_secs().cast_signed();
    if now < certificate.validity().not_before.timestamp() {
        return Err(Flaw::NotValidYet);
    }
    if now > certificate.validity().not_after.timestamp() {
        return Err(Flaw::Expired);
    }

    if depth > 0 {
        check_issuer(certificate, depth - 1)?;
    }
    let usage = certificate.extended_key_usage().map_err(|_| Flaw::Malformed)?;
    let is_allowed = usage.map(|usage| usage.value).is_none_or(|usage| match role {
        Role::Server => usage.any || usage.server_auth,
        Role::Client => usage.any || usage.client_auth,
    });
    if is_allowed { Ok(()) } else { Err(Flaw::WrongPurpose) }
}

fn check_issuer(certificate: &X509Certificate<'_>, cas_below: usize) -> Result<(), Flaw> {
    let constraints = certificate.basic_constraints().map_err(|_| Flaw::Malformed)?.map(|it| it.value);
    // Before version 3, a certificate has no place to say that it is a CA.
    if !constraints.map_or(certificate.version() != X509Version::V3, |it| it.ca) {
        return Err(Flaw::NoCa);
    }
    if constraints.and_then(|it| it.path_len_constraint).is_some_and(|most| cas_below > most as usize) {
        return Err(Flaw::PathTooLong);
    }

    let usage = certificate.key_usage().map_err(|_| Flaw::Malformed)?;
    let may_sign = usage.is_none_or(|usage| usage.value.flags == 0 || usage.value.key_cert_sign());
    if may_sign { Ok(()) } else { Err(Flaw::NoCertSign) }
}

/// Go would evaluate the policies of the chain, which webpki cannot. RFC 5280 makes this extension critical.
pub fn requires_policy(certificate: &X509Certificate<'_>) -> bool {
    let constraints = certificate.policy_constraints();
    !constraints.is_ok_and(|it| it.is_none_or(|it| it.value.require_explicit_policy.is_none()))
}

fn is_well_formed(certificate: &X509Certificate<'_>) -> bool {
    let is_negative = certificate.raw_serial().first().is_some_and(|first| first & 0x80 != 0);
    let mut names = certificate.subject().iter_attributes().chain(certificate.issuer().iter_attributes());
    let mut seen = BTreeSet::new();
    !is_negative
        && names.all(|name| text_of(name).is_some())
        && certificate.extensions().iter().all(|it| seen.insert(it.oid.as_bytes()) && is_readable(it))
}

fn is_readable(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::SubjectAlternativeName(names) => names.general_names.iter().all(|name| match name {
            GeneralName::DNSName(name) | GeneralName::RFC822Name(name) | GeneralName::URI(name) => {
                name.is_ascii()
            }
            GeneralName::IPAddress(address) => matches!(address.len(), 4 | 16),
            GeneralName::Invalid(..) => false,
            _ => true,
        }),
        // These are the standard extensions, 2.5.29.*. Go skips those of vendors.
        ParsedExtension::ParseError { .. } => !extension.oid.as_bytes().starts_with(&[0x55, 0x1d]),
        _ => true,
    }
}

/// Whether Go understands all of this extension.
fn may_be_critical(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::SubjectAlternativeName(names) => names.general_names.iter().any(is_known_name),
        ParsedExtension::NameConstraints(names) => {
            let subtrees = names.permitted_subtrees.iter().chain(&names.excluded_subtrees);
            subtrees.flatten().all(|subtree| is_known_name(&subtree.base))
        }
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::ExtendedKeyUsage(_)
        | ParsedExtension::CRLDistributionPoints(_)
        | ParsedExtension::CertificatePolicies(_)
        | ParsedExtension::PolicyMappings(_)
        | ParsedExtension::PolicyConstraints(_)
        | ParsedExtension::InhibitAnyPolicy(_) => true,
        _ => false,
    }
}

fn is_known_name(name: &GeneralName<'_>) -> bool {
    use GeneralName::{DNSName, IPAddress, RFC822Name, URI};
    matches!(name, DNSName(_) | IPAddress(_) | RFC822Name(_) | URI(_))
}

/// The value of one part of a name. `None` if Go cannot read it.
pub fn text_of(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.attr_value().data;
    let is_valid = match attribute.attr_value().tag() {
        Tag::T61String => return Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = bytes.strip_suffix(&[0, 0]).unwrap_or(bytes).as_chunks() else { return None };
            return units.iter().map(|unit| char::from_u32(u16::from_be_bytes(*unit).into())).collect();
        }
        Tag::Utf8String => true,
        Tag::Ia5String => bytes.is_ascii(),
        Tag::NumericString => bytes.iter().all(|byte| byte.is_ascii_digit() || *byte == b' '),
        Tag::PrintableString => {
            bytes.iter().all(|it| it.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(it))
        }
        _ => false,
    };
    String::from_utf8(bytes.to_vec()).ok().filter(|_| is_valid)
}
