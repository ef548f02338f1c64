//! The rules that Go applies to each certificate of a chain.
//!
//! webpki takes only the name and the key of a trusted certificate, so a trusted CA never expires for it, and any
//! trusted certificate can sign others. Go checks a trusted certificate like the rest of its chain.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::asn1_rs::Tag;
use x509_parser::oid_registry::{OID_PKIX_AUTHORITY_INFO_ACCESS, OID_X509_EXT_EXTENDED_KEY_USAGE};
use x509_parser::prelude::{GeneralName, ParsedExtension, X509Certificate, X509Extension};
use x509_parser::x509::{AttributeTypeAndValue, X509Name, X509Version};

const EMPTY_SEQUENCE: [u8; 2] = [0x30, 0];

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
pub(crate) fn check(
    certificate: &X509Certificate<'_>,
    depth: usize,
    role: Role,
    now: UnixTime,
) -> Result<(), Flaw> {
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

    let mut extensions = certificate.extensions().iter();
    if extensions.any(|it| it.oid == OID_X509_EXT_EXTENDED_KEY_USAGE && it.value == EMPTY_SEQUENCE) {
        return Ok(());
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

/// Checks the certificate at this `depth` against the others of its chain, which ends with the trusted one.
pub(crate) fn check_in_chain(chain: &[X509Certificate<'_>], depth: usize) -> Result<(), Flaw> {
    let untrusted = &chain[..chain.len() - 1];
    if untrusted.get(depth).is_some_and(|it| requires_policy(it, depth)) && !share_a_policy(untrusted) {
        return Err(Flaw::UnsupportedExtension);
    }

    // Below any name constraint, Go must be able to find the domain of each name.
    let is_constrained = chain[depth + 1..].iter().any(|it| matches!(it.name_constraints(), Ok(Some(_))));
    let names = chain[depth].subject_alternative_name().map_err(|_| Flaw::Malformed)?;
    let have_domains = names.iter().flat_map(|it| &it.value.general_names).all(|name| match name {
        GeneralName::URI(uri) => host_of(uri).is_some(),
        GeneralName::RFC822Name(address) => {
            address.rsplit_once('@').is_some_and(|(user, domain)| !user.is_empty() && is_domain(domain))
        }
        _ => true,
    });
    if is_constrained && !have_domains { Err(Flaw::Malformed) } else { Ok(()) }
}

/// This is stricter than Go, which also follows mappings and `anyPolicy`.
fn share_a_policy(chain: &[X509Certificate<'_>]) -> bool {
    const ANY_POLICY: &str = "2.5.29.32.0";
    let is_mapped = chain.iter().any(|it| !matches!(it.policy_mappings(), Ok(None)));
    let policies = chain.iter().map(|it| BTreeSet::from_iter(it.extensions().iter().flat_map(policies_in)));
    let shared = policies.reduce(|shared, next| &shared & &next).unwrap_or_default();
    !is_mapped && shared.iter().any(|policy| policy != ANY_POLICY)
}

fn policies_in(extension: &X509Extension<'_>) -> BTreeSet<String> {
    let ParsedExtension::CertificatePolicies(all) = extension.parsed_extension() else {
        return BTreeSet::new();
    };
    all.iter().map(|it| it.policy_id.to_id_string()).collect()
}

/// The constraint begins to apply a given number of certificates further down.
fn requires_policy(certificate: &X509Certificate<'_>, depth: usize) -> bool {
    let constraints = certificate.policy_constraints();
    !constraints.is_ok_and(|it| {
        it.is_none_or(|it| it.value.require_explicit_policy.is_none_or(|skip| skip as usize > depth))
    })
}

pub(crate) fn is_well_formed(certificate: &X509Certificate<'_>) -> bool {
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
            GeneralName::DNSName(name) | GeneralName::RFC822Name(name) => name.is_ascii(),
            GeneralName::URI(uri) => is_uri(uri),
            GeneralName::IPAddress(address) => matches!(address.len(), 4 | 16),
            // These are the tags of the four kinds above.
            GeneralName::Invalid(tag, _) => !matches!(tag.0, 1 | 2 | 6 | 7),
            _ => true,
        }),
        ParsedExtension::CertificatePolicies(all) => all.len() == policies_in(extension).len(),
        ParsedExtension::NameConstraints(_) => extension.value != EMPTY_SEQUENCE,
        // Go parses only these: most of 2.5.29.*, and one more.
        ParsedExtension::ParseError { .. } => {
            !matches!(extension.oid.as_bytes(), [0x55, 0x1d, 14 | 15 | 17 | 19 | 30..=33 | 35..=37 | 54])
                && extension.oid != OID_PKIX_AUTHORITY_INFO_ACCESS
        }
        _ => true,
    }
}

fn is_uri(uri: &str) -> bool {
    let mut escapes = uri.split('?').take(1).flat_map(|before_query| before_query.split('%').skip(1));
    uri.bytes().all(|byte| (b' '..=b'~').contains(&byte))
        && escapes.all(|rest| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2)
        && host_of(uri).is_none_or(is_domain)
}

fn host_of(uri: &str) -> Option<&str> {
    let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
    authority.rsplit('@').next().filter(|host| !host.is_empty())
}

fn is_domain(name: &str) -> bool {
    name.split('.').all(|label| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic()))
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

/// A name in a form that is equal for all its encodings, because a CA may sign its lists with another tool.
pub(crate) fn parts_of(name: &X509Name<'_>) -> BTreeSet<String> {
    name.iter_attributes().filter_map(text_of).map(|part| part.trim().to_lowercase()).collect()
}

/// The value of one part of a name. `None` if Go cannot read it.
pub(crate) fn text_of(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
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
