//! Writes certificates byte by byte, because libraries refuse to make the odd ones.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, PrivatePkcs8KeyDer};

// The last numbers of the extensions 2.5.29.*.
pub(crate) const KEY_USAGE: u8 = 15;
pub(crate) const ALTERNATIVE_NAMES: u8 = 17;
pub(crate) const BASIC_CONSTRAINTS: u8 = 19;
pub(crate) const NAME_CONSTRAINTS: u8 = 30;
pub(crate) const POLICIES: u8 = 32;
pub(crate) const POLICY_MAPPINGS: u8 = 33;
pub(crate) const POLICY_CONSTRAINTS: u8 = 36;
pub(crate) const PURPOSES: u8 = 37;
pub(crate) const UNKNOWN: u8 = 99;

// The kinds of alternative names.
pub(crate) const EMAIL: u8 = 0x81;
pub(crate) const HOST: u8 = 0x82;
pub(crate) const URI: u8 = 0x86;
pub(crate) const ADDRESS: u8 = 0x87;
pub(crate) const REGISTERED_ID: u8 = 0x88;

pub(crate) const UTF8: u8 = 12;
const ED25519: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70";
const TRUE: &[u8] = b"\x01\x01\xff";

pub(crate) fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = match u16::try_from(content.len()).expect("a short field").to_be_bytes() {
        [0, low @ ..0x80] => vec![low],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag], &length[..], content].concat()
}

pub(crate) fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    der(0x30, &parts.concat())
}

/// A name that consists of these common names, each with the tag of its encoding.
pub(crate) fn name(parts: &[(u8, &[u8])]) -> Vec<u8> {
    let part = |(tag, text): &(u8, &[u8])| der(0x31, &sequence(&[&der(6, &[0x55, 4, 3]), &der(*tag, text)]));
    der(0x30, &Vec::from_iter(parts.iter().flat_map(part)))
}

pub(crate) fn one_name(kind: u8, text: &[u8]) -> Vec<u8> {
    sequence(&[&der(kind, text)])
}

pub(crate) fn permitted(kind: u8, text: &[u8]) -> Vec<u8> {
    sequence(&[&der(0xa0, &one_name(kind, text))])
}

pub(crate) fn path_length(most: u8) -> Vec<u8> {
    sequence(&[TRUE, &der(2, &[most])])
}

/// 1 is the purpose of a server, and 2 that of a client.
pub(crate) fn purpose(number: u8) -> Vec<u8> {
    sequence(&[&der(6, &[0x2b, 6, 1, 5, 5, 7, 3, number])])
}

pub(crate) fn policies(ids: &[&[u8]]) -> Vec<u8> {
    der(0x30, &Vec::from_iter(ids.iter().flat_map(|id| sequence(&[&der(6, id)]))))
}

/// Requires a policy from so many certificates further down.
pub(crate) fn policy_after(certificates: u8) -> Vec<u8> {
    one_name(0x80, &[certificates])
}

pub(crate) fn extension(id: &[u8], is_critical: bool, value: &[u8]) -> Vec<u8> {
    sequence(&[&der(6, id), if is_critical { TRUE } else { &[] }, &der(4, value)])
}

fn key_pair(key: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key; 32]).expect("a seed")
}

pub(crate) fn private_key(key: u8) -> PrivateKeyDer<'static> {
    PrivatePkcs8KeyDer::from(sequence(&[&der(2, &[0]), ED25519, &der(4, &der(4, &[key; 32]))])).into()
}

fn bits(bytes: &[u8]) -> Vec<u8> {
    der(3, &[&[0], bytes].concat())
}

fn signed(content: &[u8], key: u8) -> Vec<u8> {
    sequence(&[content, ED25519, &bits(key_pair(key).sign(content).as_ref())])
}

fn new_year(year: u8) -> Vec<u8> {
    der(23, format!("{year:02}0101000000Z").as_bytes())
}

#[derive(Clone)]
pub(crate) struct Draft {
    pub version: u8,
    pub serial: Vec<u8>,
    pub subject: Vec<u8>,
    pub issuer: Vec<u8>,
    /// The years after 2000 at whose start it begins and ends.
    pub years: [u8; 2],
    /// Each number stands for a key.
    pub key: u8,
    pub signer: u8,
    pub extensions: Vec<Vec<u8>>,
}

impl Draft {
    /// Signed by itself, and without extensions.
    pub(crate) fn new(common_name: &str, key: u8) -> Self {
        let subject = name(&[(UTF8, common_name.as_bytes())]);
        let (issuer, extensions) = (subject.clone(), Vec::new());
        Self { version: 3, serial: vec![key], subject, issuer, years: [20, 40], key, signer: key, extensions }
    }

    pub(crate) fn below(self, issuer: &Self) -> Self {
        Self { issuer: issuer.subject.clone(), signer: issuer.key, ..self }
    }

    pub(crate) fn into_ca(self) -> Self {
        self.with(BASIC_CONSTRAINTS, &sequence(&[TRUE]))
    }

    pub(crate) fn with(mut self, id: u8, value: &[u8]) -> Self {
        self.extensions.push(extension(&[0x55, 0x1d, id], false, value));
        self
    }

    pub(crate) fn with_critical(mut self, id: u8, value: &[u8]) -> Self {
        self.extensions.push(extension(&[0x55, 0x1d, id], true, value));
        self
    }

    /// The bytes that the signature covers.
    pub(crate) fn content(&self) -> Vec<u8> {
        let version = (self.version != 1).then(|| der(0xa0, &der(2, &[self.version.wrapping_sub(1)])));
        let extensions =
            (!self.extensions.is_empty()).then(|| der(0xa3, &der(0x30, &self.extensions.concat())));
        sequence(&[
            &version.unwrap_or_default(),
            &der(2, &self.serial),
            ED25519,
            &self.issuer,
            &der(0x30, &self.years.map(new_year).concat()),
            &self.subject,
            &sequence(&[ED25519, &bits(key_pair(self.key).public_key().as_ref())]),
            &extensions.unwrap_or_default(),
        ])
    }

    pub(crate) fn der(&self) -> CertificateDer<'static> {
        signed(&self.content(), self.signer).into()
    }

    /// A list in which its issuer revokes it.
    pub(crate) fn revocation(&self) -> CertificateRevocationListDer<'static> {
        let entries = sequence(&[&sequence(&[&der(2, &self.serial), &new_year(21)])]);
        let number = der(0xa0, &sequence(&[&extension(&[0x55, 0x1d, 20], false, &der(2, &[1]))]));
        let times = self.years.map(new_year).concat();
        signed(&sequence(&[&der(2, &[1]), ED25519, &self.issuer, &times, &entries, &number]), self.signer)
            .into()
    }
}
