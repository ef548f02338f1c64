//! Arbitrary certificates: those that a stranger can send before any login, and those that a trusted CA has signed.

use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::CertificateDer;

use super::*;
use crate::{common_names, flaw_of_chain, names_hosts};

/// The first byte of an input with a whole certificate. Any other is followed by fields.
const FORGED: u8 = 0;

// The fields that are no extensions.
const VERSION: u8 = 0;
const SERIAL: u8 = 1;
const SUBJECT: u8 = 2;

/// Ends a field. A length before the field would make each insertion invalid.
const SEPARATOR: u8 = 0xfe;

/// A field has the depth of its certificate, its id and its value. The highest bit of the depth makes an extension
/// critical. The ids from [`EMAIL`] on add an alternative name to the leaf.
fn chain_with(fields: &[u8]) -> [Draft; 3] {
    let mut chain = [leaf(), middle(), root()];
    let mut names = der(HOST, b"node");
    for field in fields.split(|byte| *byte == SEPARATOR) {
        let [depth, id, value @ ..] = field else { continue };
        let draft = &mut chain[usize::from(depth & 0x7f) % 3];
        match (*id, value) {
            (VERSION, [version, ..]) => draft.version = *version,
            (SERIAL, _) => draft.serial = value.to_vec(),
            (SUBJECT, [tag, text @ ..]) => draft.subject = name(&[(*tag, text)]),
            // A second one would only be refused.
            (BASIC_CONSTRAINTS, _) => draft.extensions = vec![extension(&[0x55, 0x1d, *id], true, value)],
            (EMAIL.., _) => names.extend(der(*id, value)),
            _ => draft.extensions.push(extension(&[0x55, 0x1d, *id], depth & 0x80 != 0, value)),
        }
    }
    let [leaf, middle, root] = chain;
    [leaf.with(ALTERNATIVE_NAMES, &der(0x30, &names)).below(&middle), middle.below(&root), root]
}

fn samples(issued: &[Draft]) -> Vec<Vec<u8>> {
    let field = |depth, id, value: &[u8]| [&[depth, id], value, &[SEPARATOR]].concat();
    let constraint = field(2, NAME_CONSTRAINTS, &permitted(HOST, b"node"));
    let policy = |depth| field(depth, POLICIES, &policies(&[&[42]]));
    let fields = [
        vec![field(0, VERSION, &[1]), field(0, SERIAL, &[0, 0x80])],
        vec![field(0, SUBJECT, b"\x1e\0a\0\0"), field(0, PURPOSES, &purpose(2))],
        vec![field(1, KEY_USAGE, &der(3, &[2, 4])), field(2, BASIC_CONSTRAINTS, &path_length(1))],
        vec![field(1, POLICY_CONSTRAINTS, &policy_after(0)), policy(0), policy(1)],
        vec![constraint.clone(), field(0, URI, b"a://u@b.c/%20?d"), field(0, ADDRESS, &[1; 4])],
        vec![constraint, field(0, EMAIL, b"user@b.c")],
    ];
    let signed = fields.map(|fields| [vec![!FORGED], fields.concat()].concat());
    issued.iter().map(|draft| [&[FORGED], &draft.der()[..]].concat()).chain(signed).collect()
}

/// Does all that a node does with the certificates of another end. Returns whether it accepts them in some role.
fn examine(verifier: &Verifier, chain: &[CertificateDer<'_>]) -> bool {
    drop((common_names(&chain[0]), names_hosts(&chain[0]), verifier.unusable_issuers(NOW)));
    drop(flaw_of_chain(chain, None, Role::Server, NOW));
    let host = "node".try_into().expect("a name");
    verifier.verify_server_cert(&chain[0], &chain[1..], &host, &[], NOW).is_ok()
        | verifier.verify(&chain[0], &chain[1..], Role::Client, NOW).is_ok()
}

#[test]
fn a_certificate_is_accepted_only_as_it_was_signed() {
    let direct = leaf().below(&root());
    let issued = [
        leaf().with(PURPOSES, &purpose(2)),
        direct.clone().into_ca(),
        Draft { version: 1, ..direct },
        middle(),
        root(),
    ];
    let contents = issued.each_ref().map(Draft::content);
    let (provider, verifier, middle) = (provider(), trusting(&[root()]), middle().der());

    bellwether_fuzz::explore_from(&samples(&issued), |input| match input {
        [FORGED, forged @ ..] => {
            let has = |content: &Vec<u8>| forged.windows(content.len()).any(|part| part == content);
            let is_accepted = examine(&verifier, &[forged.into(), middle.clone(), forged.into()]);
            assert!(!is_accepted || contents.iter().any(has), "nobody has signed this");
        }
        [_, fields @ ..] => {
            let [leaf, middle, root] = chain_with(fields).map(|draft| draft.der());
            if let Ok(verifier) = Verifier::new(vec![root], Vec::new(), &provider) {
                examine(&verifier, &[leaf, middle]);
            }
        }
        [] => {}
    });
}
