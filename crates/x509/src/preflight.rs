//! Names the certificates in a node's own files that will be refused, before any connection fails.

use rustls::pki_types::{CertificateDer, UnixTime};

use crate::rules::{self, Flaw, Role};
use crate::verifier::Refusal;
use crate::{Verifier, parse};

impl Verifier {
    /// Describes each trusted certificate that cannot vouch for the certificate of a client or member.
    pub fn unusable_issuers(&self, now: UnixTime) -> Vec<String> {
        let mut usable = Vec::new();
        let mut flawed = Vec::new();
        for trusted in self.trusted().iter().flat_map(parse) {
            // A certificate that is declared to be no CA is meant to vouch only for itself.
            let is_pinned = trusted.basic_constraints().is_ok_and(|it| it.is_some_and(|it| !it.value.ca));
            let issuer = (trusted.subject().to_string(), trusted.public_key().raw.to_vec());
            match self.check(&trusted, usize::from(!is_pinned), Role::Client, now) {
                Ok(()) => usable.push(issuer),
                Err(flaw) => flawed.push((issuer, flaw)),
            }
        }

        // A renewed copy of a CA vouches for all that the old one has signed.
        flawed.retain(|(issuer, _)| !usable.contains(issuer));
        flawed.iter().map(|((subject, _), flaw)| describe(subject, *flaw)).collect()
    }
}

/// Describes why others will refuse this chain in this role. If they trust the same CAs as `verifier`, the trusted
/// certificate is checked, too.
pub fn flaw_of_chain(
    chain: &[CertificateDer<'_>],
    verifier: Option<&Verifier>,
    role: Role,
    now: UnixTime,
) -> Option<String> {
    let (own, intermediates) = chain.split_first()?;
    match verifier.map(|verifier| verifier.verify(own, intermediates, role, now)) {
        Some(Ok(())) => None,
        Some(Err(Refusal::Flawed(subject, flaw))) => Some(describe(&subject, flaw)),
        // The others may trust a CA that this node does not know.
        Some(Err(Refusal::NoChain(_))) | None => {
            chain.iter().flat_map(parse).enumerate().find_map(|(depth, it)| {
                Some(describe(&it.subject().to_string(), rules::check(&it, depth, role, now).err()?))
            })
        }
    }
}

fn describe(subject: &str, flaw: Flaw) -> String {
    format!("the certificate {subject:?} {flaw}")
}
