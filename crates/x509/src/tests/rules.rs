//! Single certificates.

use super::*;
use crate::{common_names, names_hosts, parse, rules};

const NUMERIC: u8 = 18;
const PRINTABLE: u8 = 19;
const T61: u8 = 20;
const IA5: u8 = 22;
const UNIVERSAL: u8 = 28;
const BMP: u8 = 30;

fn flaw(draft: &Draft, depth: usize, role: Role) -> Option<Flaw> {
    rules::check(&parse(&draft.der()).expect("a certificate"), depth, role, NOW).err()
}

fn flaw_of_client(draft: &Draft) -> Option<Flaw> {
    flaw(draft, 0, Role::Client)
}

#[test]
fn a_certificate_is_valid_from_its_first_second_to_its_last() {
    let flaws = [[30, 30], [31, 40], [20, 29]].map(|years| flaw_of_client(&Draft { years, ..leaf() }));
    assert_eq!(flaws, [None, Some(Flaw::NotValidYet), Some(Flaw::Expired)]);
}

#[test]
fn listed_purposes_must_include_the_role() {
    let any = sequence(&[&der(6, &[0x55, 0x1d, PURPOSES, 0])]);
    for (purposes, expected) in [
        (purpose(1), [true, false]),
        (purpose(2), [false, true]),
        (purpose(3), [false, false]),
        (any, [true, true]),
        (sequence(&[]), [true, true]),
    ] {
        // Another extension that is empty must not count as an empty list of purposes.
        let draft = leaf().with(BASIC_CONSTRAINTS, &sequence(&[])).with(PURPOSES, &purposes);
        let flaws = [Role::Server, Role::Client].map(|role| flaw(&draft, 0, role));
        assert_eq!(
            flaws,
            expected.map(|is_allowed| (!is_allowed).then_some(Flaw::WrongPurpose)),
            "{purposes:x?}"
        );
    }
}

#[test]
fn an_issuer_must_be_allowed_to_sign_at_its_depth() {
    let plain = || Draft::new("issuer", 1);
    let [may_sign, may_only_authenticate, no_usage] = [[2, 0x04], [7, 0x80], [0, 0]].map(|it| der(3, &it));
    for (issuer, depth, expected) in [
        (plain(), 1, Some(Flaw::NoCa)),
        (plain().with(BASIC_CONSTRAINTS, &sequence(&[])), 1, Some(Flaw::NoCa)),
        (Draft { version: 1, ..plain() }, 1, None),
        (plain().with(BASIC_CONSTRAINTS, &path_length(0)), 1, None),
        (plain().with(BASIC_CONSTRAINTS, &path_length(0)), 2, Some(Flaw::PathTooLong)),
        (plain().with(BASIC_CONSTRAINTS, &path_length(1)), 1, None),
        (root().with(KEY_USAGE, &may_sign), 1, None),
        (root().with(KEY_USAGE, &no_usage), 1, None),
        (root().with(KEY_USAGE, &may_only_authenticate), 1, Some(Flaw::NoCertSign)),
    ] {
        assert_eq!(flaw(&issuer, depth, Role::Client), expected, "{:x?} at {depth}", issuer.extensions);
    }
}

#[test]
fn a_critical_extension_must_be_understood_completely() {
    for (id, value, is_understood) in [
        (UNKNOWN, sequence(&[]), false),
        (PURPOSES, purpose(2), true),
        (ALTERNATIVE_NAMES, one_name(HOST, b"a"), true),
        (ALTERNATIVE_NAMES, one_name(REGISTERED_ID, &[42]), false),
        (NAME_CONSTRAINTS, permitted(HOST, b"a"), true),
        (NAME_CONSTRAINTS, permitted(REGISTERED_ID, &[42]), false),
    ] {
        let expected = (!is_understood).then_some(Flaw::UnsupportedExtension);
        assert_eq!(flaw_of_client(&leaf().with_critical(id, &value)), expected, "{id}: {value:x?}");
        assert_eq!(flaw_of_client(&leaf().with(id, &value)), None, "{id}: {value:x?}");
    }
}

#[test]
fn alternative_names_must_have_the_form_of_their_kind() {
    let names: [(u8, &[u8], bool); 14] = [
        (HOST, "é".as_bytes(), false),
        (HOST, b"\xff", false),
        (EMAIL, b"a@b", true),
        (EMAIL, "é@b".as_bytes(), false),
        (ADDRESS, &[1; 4], true),
        (ADDRESS, &[1; 16], true),
        (ADDRESS, &[1; 5], false),
        (REGISTERED_ID, &[], true),
        (URI, b"spiffe://user@a.b/c%2Fd?e=%", true),
        (URI, b"urn:a", true),
        (URI, b"spiffe://a/%2x", false),
        (URI, b"spiffe://a/\n", false),
        (URI, b"spiffe://a..b/", false),
        (URI, b"spiffe://a b/", false),
    ];
    for (kind, text, is_valid) in names {
        let flaw = flaw_of_client(&leaf().with(ALTERNATIVE_NAMES, &one_name(kind, text)));
        assert_eq!(flaw, (!is_valid).then_some(Flaw::Malformed), "{kind:x}: {}", text.escape_ascii());
    }
}

#[test]
fn what_go_cannot_parse_is_malformed() {
    let garbage = der(5, &[]);
    let issuer_access = extension(&[0x2b, 6, 1, 5, 5, 7, 1, 1], false, &garbage);
    for (number, draft) in (1..).zip([
        Draft { serial: vec![0x80], ..leaf() },
        Draft { issuer: name(&[(UNIVERSAL, b"\0\0\0a")]), ..leaf() },
        Draft { extensions: vec![issuer_access], ..leaf() },
        leaf().with(UNKNOWN, &[]).with(UNKNOWN, &[]),
        leaf().with(KEY_USAGE, &garbage),
        leaf().with(POLICIES, &policies(&[&[42], &[42]])),
        leaf().with(NAME_CONSTRAINTS, &sequence(&[])),
    ]) {
        assert_eq!(flaw_of_client(&draft), Some(Flaw::Malformed), "certificate {number}");
    }
    // Go does not read the alternative names of the issuer.
    assert_eq!(flaw_of_client(&leaf().with(18, &garbage)), None);
}

#[test]
fn a_common_name_that_go_cannot_read_is_empty() {
    let names: [(u8, &[u8], &str); 13] = [
        (UTF8, "é".as_bytes(), "é"),
        (UTF8, b"\xe9", ""),
        (T61, b"\xe9", "é"),
        (BMP, b"\0\xe9\0\0", "é"),
        (BMP, b"\0a\0", ""),
        (BMP, b"\xd8\0", ""),
        (IA5, b"a_b", "a_b"),
        (IA5, "é".as_bytes(), ""),
        (NUMERIC, b"1 2", "1 2"),
        (NUMERIC, b"1a", ""),
        (PRINTABLE, b"*.a1", "*.a1"),
        (PRINTABLE, b"a_b", ""),
        (UNIVERSAL, b"root", ""),
    ];
    for (tag, bytes, expected) in names {
        let draft = Draft { subject: name(&[(UTF8, b"root"), (tag, bytes)]), ..leaf() };
        assert_eq!(common_names(&draft.der()), ["root", expected], "{tag}: {}", bytes.escape_ascii());
    }
}

#[test]
fn a_common_name_names_no_host() {
    assert!(!names_hosts(&leaf().der()));
    assert!(names_hosts(&leaf().with(ALTERNATIVE_NAMES, &one_name(HOST, b"a")).der()));
}
