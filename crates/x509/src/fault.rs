//! The reasons for which a connection fails and on which advice depends.
//!
//! [`ConnectFault::of`] finds the reason by the error's type, so it does not depend on the wording of rustls or of the
//! operating system. The facts of a node carry only a string. For them,
//! [`ConnectFault::describe`] puts a fixed phrase into the message, which [`ConnectFault::named_in`] reads back.

use std::error::Error;
use std::io;

use rustls::{AlertDescription, CertificateError, InvalidMessage, OtherError};

use crate::NAME_THE_HOSTS;

const SIGN_DIRECTLY: &str = "such a certificate must be in the file of trusted CAs, or be signed directly by one of them. \
    `bellwether certs` makes a CA and its certificates";
const ALLOW_BOTH_USES: &str = "a node is both server and client of the others, so give its certificate \
    extendedKeyUsage=serverAuth,clientAuth. A client's needs clientAuth";
const USE_MODERN_KEYS: &str =
    "use RSA with 2048 bits or more, P-256, P-384 or Ed25519, and sign with SHA-256 or better";

/// Unless a variant says otherwise, it is about the certificate of the other end. The earlier a variant, the more
/// specific is its advice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ConnectFault {
    Expired,
    /// The other end finds this end's certificate expired.
    OwnExpired,
    NotValidYet,
    WrongHost,
    /// It is a CA, or has version 1, and no trusted CA has signed it directly.
    WrongKind,
    WrongPurpose,
    WeakAlgorithm,
    Untrusted,
    /// The other end has refused this end's certificate.
    OwnRejected,
    /// The other end answers without TLS.
    Plaintext,
    /// No process listens at the address.
    Refused,
}

/// If a message is about several connections, the first of these counts, because it has the most specific advice.
const PHRASES: [(ConnectFault, &str); 11] = [
    (ConnectFault::Expired, "its certificate has expired"),
    (ConnectFault::OwnExpired, "it finds our certificate expired"),
    (ConnectFault::NotValidYet, "its certificate is not valid yet"),
    (ConnectFault::WrongHost, "its certificate is for another host"),
    (ConnectFault::WrongKind, "its certificate is a CA or has version 1"),
    (ConnectFault::WrongPurpose, "its certificate is for another purpose"),
    (ConnectFault::WeakAlgorithm, "its certificate has an unsupported algorithm"),
    (ConnectFault::Untrusted, "its certificate is not trusted"),
    (ConnectFault::OwnRejected, "it rejects our certificate"),
    (ConnectFault::Plaintext, "it does not use TLS"),
    (ConnectFault::Refused, "Connection refused"),
];
/// In TLS 1.3, a refusal of our certificate arrives after the handshake, and h2 keeps only the text of such an error.
const ALERT_THROUGH_H2: &str = "received fatal alert";

impl ConnectFault {
    /// The fault that this error or one of its causes stands for.
    pub fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        if let Some(error) = error.downcast_ref::<rustls::Error>() {
            return Self::of_tls(error);
        }
        match error.downcast_ref::<io::Error>() {
            Some(error) if error.kind() == io::ErrorKind::ConnectionRefused => Some(Self::Refused),
            // Its `source` would skip the error that it wraps.
            Some(error) => Self::of(error.get_ref()?),
            None => Self::of(error.source()?),
        }
    }

    fn of_tls(error: &rustls::Error) -> Option<Self> {
        use AlertDescription as Alert;
        match error {
            rustls::Error::InvalidCertificate(error) => Some(Self::of_certificate(error)),
            rustls::Error::AlertReceived(Alert::CertificateExpired) => Some(Self::OwnExpired),
            rustls::Error::AlertReceived(
                Alert::AccessDenied
                | Alert::BadCertificate
                | Alert::CertificateRequired
                | Alert::CertificateRevoked
                | Alert::CertificateUnknown
                | Alert::DecryptError
                | Alert::UnknownCA
                | Alert::UnsupportedCertificate,
            ) => Some(Self::OwnRejected),
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => Some(Self::Plaintext),
            _ => None,
        }
    }

    fn of_certificate(error: &CertificateError) -> Self {
        use CertificateError as Why;
        match error {
            Why::Expired | Why::ExpiredContext { .. } => Self::Expired,
            Why::NotValidYet | Why::NotValidYetContext { .. } => Self::NotValidYet,
            Why::NotValidForName | Why::NotValidForNameContext { .. } => Self::WrongHost,
            Why::InvalidPurpose | Why::InvalidPurposeContext { .. } => Self::WrongPurpose,
            Why::UnsupportedSignatureAlgorithmContext { .. }
            | Why::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => Self::WeakAlgorithm,
            Why::Other(OtherError(other)) => match other.downcast_ref() {
                Some(webpki::Error::CaUsedAsEndEntity | webpki::Error::UnsupportedCertVersion) => {
                    Self::WrongKind
                }
                Some(
                    webpki::Error::UnsupportedSignatureAlgorithmContext(_)
                    | webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_),
                ) => Self::WeakAlgorithm,
                _ => Self::Untrusted,
            },
            _ => Self::Untrusted,
        }
    }

    /// The innermost cause of an error, after the phrase of its fault if it has one.
    pub fn describe(error: &(dyn Error + 'static)) -> String {
        let mut cause = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        let fault = Self::of(error);
        match PHRASES.iter().find(|(known, _)| Some(*known) == fault) {
            Some((Self::Refused, phrase)) => (*phrase).to_owned(),
            Some((_, phrase)) => format!("{phrase} ({cause})"),
            None => cause.to_string(),
        }
    }

    /// The fault in a message that contains the result of [`ConnectFault::describe`].
    pub fn named_in(message: &str) -> Option<Self> {
        let named = PHRASES.iter().find(|(_, phrase)| message.contains(phrase)).map(|(fault, _)| *fault);
        named.or(message.contains(ALERT_THROUGH_H2).then_some(Self::OwnRejected))
    }

    /// Whether one end has refused the certificate of the other.
    pub fn is_about_certificates(self) -> bool {
        !matches!(self, Self::Plaintext | Self::Refused)
    }

    /// The advice for the certificate, if the cause is how it was made.
    pub fn advice(self) -> Option<&'static str> {
        match self {
            Self::WrongHost => Some(NAME_THE_HOSTS),
            Self::WrongKind => Some(SIGN_DIRECTLY),
            Self::WrongPurpose => Some(ALLOW_BOTH_USES),
            Self::WeakAlgorithm => Some(USE_MODERN_KEYS),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_is_found_inside_other_errors_and_again_in_its_message() {
        let expired = rustls::Error::InvalidCertificate(CertificateError::Expired);
        let wrapped = io::Error::other(io::Error::new(io::ErrorKind::InvalidData, expired));
        assert_eq!(ConnectFault::named_in(&ConnectFault::describe(&wrapped)), Some(ConnectFault::Expired));

        let in_german = io::Error::new(io::ErrorKind::ConnectionRefused, "Verbindungsaufbau abgelehnt");
        assert_eq!(ConnectFault::named_in(&ConnectFault::describe(&in_german)), Some(ConnectFault::Refused));
        assert_eq!(ConnectFault::of(&io::Error::other("certificate expired, refused")), None);
        for (fault, phrase) in PHRASES {
            assert_eq!(ConnectFault::named_in(phrase), Some(fault));
        }
    }
}
