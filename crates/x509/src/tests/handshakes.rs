//! Whole handshakes, in memory.

use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::time_provider::TimeProvider;
use rustls::{
    ALL_VERSIONS, ClientConfig, ClientConnection, Connection, Error, ServerConfig, ServerConnection,
};

use super::*;
use crate::{ConnectFault, identity};

#[derive(Debug)]
struct Now;

impl TimeProvider for Now {
    fn current_time(&self) -> Option<UnixTime> {
        Some(NOW)
    }
}

/// A certificate, and the key with which its holder signs.
type End = (Draft, u8);

fn honest(draft: Draft) -> End {
    let key = draft.key;
    (draft, key)
}

fn server() -> Draft {
    Draft::new("server", 4).below(&middle()).with(ALTERNATIVE_NAMES, &one_name(HOST, b"node"))
}

fn presenting((draft, key): &End) -> Arc<SingleCertAndKey> {
    let key = provider().key_provider.load_private_key(private_key(*key)).expect("a key");
    Arc::new(CertifiedKey::new(vec![draft.der()], key).into())
}

/// For each version of TLS, the first error that the client or the server meets.
fn connect(client: &End, server: &End) -> Vec<Result<(), Error>> {
    let verifier = Arc::new(trusting(&[middle()]));
    let with_version = |version| {
        let client = ClientConfig::builder_with_details(provider(), Arc::new(Now))
            .with_protocol_versions(&[version])?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(presenting(client));
        let server = ServerConfig::builder_with_details(provider(), Arc::new(Now))
            .with_protocol_versions(&[version])?
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(presenting(server));
        let client = ClientConnection::new(Arc::new(client), "node".try_into().expect("a name"))?;
        exchange([client.into(), ServerConnection::new(Arc::new(server))?.into()])
    };
    ALL_VERSIONS.iter().copied().map(with_version).collect()
}

fn exchange(mut ends: [Connection; 2]) -> Result<(), Error> {
    while ends[0].wants_write() {
        let mut bytes = Vec::new();
        ends[0].write_tls(&mut bytes).expect("written");
        ends[1].read_tls(&mut &bytes[..]).expect("read");
        ends[1].process_new_packets()?;
        ends.reverse();
    }
    assert!(ends.iter().all(|end| !end.is_handshaking()));
    Ok(())
}

#[test]
fn each_end_must_have_the_key_of_its_certificate() {
    let forged = vec![Err(rustls::CertificateError::BadSignature.into()); ALL_VERSIONS.len()];
    for client in [leaf(), Draft { version: 1, ..leaf() }] {
        assert_eq!(connect(&honest(client.clone()), &honest(server())), [Ok(()), Ok(())]);
        assert_eq!(connect(&(client, 9), &honest(server())), forged);
    }
    assert_eq!(connect(&honest(leaf()), &(server(), 9)), forged);

    assert!(identity(vec![leaf().der()], private_key(leaf().key), &provider()).is_ok());
    assert!(identity(vec![leaf().der()], private_key(9), &provider()).is_err());
}

#[test]
fn a_refused_certificate_ends_the_handshake_with_its_fault() {
    for (client, server, fault) in [
        (leaf(), leaf(), ConnectFault::WrongHost),
        (leaf(), Draft { version: 1, ..leaf() }, ConnectFault::WrongHost),
        (leaf(), expired(server()), ConnectFault::Expired),
        (leaf(), server().with(PURPOSES, &purpose(2)), ConnectFault::WrongPurpose),
        (leaf(), server().below(&root()), ConnectFault::Untrusted),
        (leaf().with(PURPOSES, &purpose(1)), server(), ConnectFault::WrongPurpose),
        (Draft { years: [31, 40], ..leaf() }, server(), ConnectFault::NotValidYet),
        (expired(leaf().into_ca().with(UNKNOWN, &[])), server(), ConnectFault::Expired),
        (root(), server(), ConnectFault::WrongKind),
    ] {
        for result in connect(&honest(client), &honest(server)) {
            assert_eq!(ConnectFault::of(&result.expect_err("refused")), Some(fault));
        }
    }
}

/// A client with several certificates chooses by this list.
#[test]
fn a_server_names_the_issuers_that_it_trusts() {
    let verifier = trusting(&[root(), middle()]);
    let named = Vec::from_iter(verifier.root_hint_subjects().iter().map(AsRef::as_ref));
    assert_eq!(named, [root().subject, middle().subject]);
}
