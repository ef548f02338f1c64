//! The certificate by which the other end of a connection identifies itself, and the dates and contents of
//! the files that say which certificates are valid.

use std::io;
use std::sync::Arc;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use x509_parser::prelude::{CertificateRevocationList, FromDer, GeneralName, X509Certificate};

use crate::error::invalid;

/// A certificate that was valid when its connection began.
pub struct Certificate {
    pub common_name: Option<Arc<str>>,
    /// The hosts for which the certificate was issued.
    hosts: Vec<String>,
    /// True if a member has presented the certificate, and false for a client.
    pub is_member: bool,
    /// The certificate itself, followed by its intermediate certificates.
    pub chain: Vec<CertificateDer<'static>>,
    pub shown_at: UnixTime,
}

impl Certificate {
    pub fn new(chain: &[CertificateDer<'_>], is_member: bool) -> io::Result<Self> {
        let own = chain.first().ok_or_else(|| invalid("no certificate was shown"))?;
        let parsed = parse(own).map_err(invalid)?;
        let common_name = bellwether_x509::common_names(own).pop();
        let hosts = parsed.subject_alternative_name().ok().flatten();
        let hosts = hosts.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
            GeneralName::DNSName(host) => Some((*host).to_owned()),
            _ => None,
        });
        Ok(Self {
            common_name: common_name.filter(|name| !name.is_empty()).map(Into::into),
            hosts: hosts.collect(),
            is_member,
            chain: chain.iter().map(|part| part.clone().into_owned()).collect(),
            shown_at: UnixTime::now(),
        })
    }

    /// Whether the certificate was issued for the member with this name.
    pub fn names(&self, member: &str) -> bool {
        self.common_name.as_deref() == Some(member) || self.hosts.iter().any(|host| host == member)
    }

    /// Whether the certificate was issued for this host, which is a name or an address.
    pub fn is_for_host(&self, host: &str) -> bool {
        let own = self.chain.first().map(ParsedCertificate::try_from);
        let host = ServerName::try_from(host.trim_matches(['[', ']']));
        matches!((own, host), (Some(Ok(own)), Ok(host)) if verify_server_name(&own, &host).is_ok())
    }
}

pub(crate) fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, String> {
    X509Certificate::from_der(certificate).map(|(_, parsed)| parsed).map_err(|error| error.to_string())
}

pub(crate) fn validity_of(certificate: &CertificateDer<'_>) -> Result<super::Validity, String> {
    let parsed = parse(certificate)?;
    let dates = parsed.validity();
    Ok(super::Validity { not_before: dates.not_before.timestamp(), not_after: dates.not_after.timestamp() })
}

/// The time at which a newer list replaces this one, in seconds since 1970, if the list names it.
pub(crate) fn next_update_of(list: &CertificateRevocationListDer<'_>) -> Option<i64> {
    let (_, list) = CertificateRevocationList::from_der(list).ok()?;
    list.next_update().map(|next| next.timestamp())
}
