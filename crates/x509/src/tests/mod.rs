//! `tests/it/security/openssl_certificates.rs` has the certificates that openssl makes, and real nodes.

mod chains;
mod draft;
mod fuzz;
mod handshakes;
mod rules;

use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;

use self::draft::*;
use crate::rules::Flaw;
use crate::verifier::Refusal;
use crate::{Role, Verifier};

/// The start of 2030.
const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1_893_456_000));

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

fn root() -> Draft {
    Draft::new("root", 1).into_ca()
}

fn middle() -> Draft {
    Draft::new("middle", 2).into_ca().below(&root())
}

fn leaf() -> Draft {
    Draft::new("leaf", 3).below(&middle())
}

fn expired(draft: Draft) -> Draft {
    Draft { years: [20, 29], ..draft }
}

fn trusting(trusted: &[Draft]) -> Verifier {
    Verifier::new(trusted.iter().map(Draft::der).collect(), Vec::new(), &provider()).expect("readable")
}

/// The verdict on a client that shows these certificates. A refusal has a flaw if a chain was found.
fn verdict(verifier: &Verifier, shown: &[Draft]) -> Result<(), Option<Flaw>> {
    let shown = Vec::from_iter(shown.iter().map(Draft::der));
    verifier.verify(&shown[0], &shown[1..], Role::Client, NOW).map_err(|refusal| match refusal {
        Refusal::Flawed(_, flaw) => Some(flaw),
        Refusal::NoChain(_) => None,
    })
}
