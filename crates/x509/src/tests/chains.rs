//! Certificates together with their issuers.

use super::*;
use crate::flaw_of_chain;

#[test]
fn a_chain_must_lead_to_a_trusted_key() {
    let verifier = trusting(&[root()]);
    assert_eq!(verdict(&verifier, &[leaf(), middle()]), Ok(()));
    assert_eq!(verdict(&verifier, &[leaf()]), Err(None));
    assert_eq!(verdict(&verifier, &[leaf(), Draft { signer: 9, ..middle() }]), Err(None));
    assert!(Verifier::new(Vec::new(), Vec::new(), &provider()).is_err());
}

#[test]
fn an_expired_ca_vouches_for_nobody_until_a_renewed_copy_is_trusted() {
    let shown = [leaf(), middle()];
    assert_eq!(verdict(&trusting(&[expired(root())]), &shown), Err(Some(Flaw::Expired)));
    assert_eq!(verdict(&trusting(&[expired(root()), root()]), &shown), Ok(()));
}

#[test]
fn a_trusted_leaf_vouches_only_for_itself() {
    let verifier = trusting(&[leaf()]);
    assert_eq!(verdict(&verifier, &[leaf()]), Ok(()));
    assert_eq!(verdict(&verifier, &[Draft::new("root", 9).below(&leaf())]), Err(Some(Flaw::NoCa)));
}

#[test]
fn a_ca_or_version_1_is_accepted_only_directly_below_a_trusted_ca() {
    for odd in [leaf().into_ca(), Draft { version: 1, ..leaf() }] {
        let verifier = trusting(&[expired(middle()), middle()]);
        assert_eq!(verdict(&verifier, std::slice::from_ref(&odd)), Ok(()));
        assert_eq!(verdict(&verifier, &[Draft { signer: 9, ..odd.clone() }]), Err(None));
        assert_eq!(verdict(&verifier, &[Draft { issuer: root().subject, ..odd.clone() }]), Err(None));
        assert_eq!(verdict(&trusting(&[root()]), &[odd.clone(), middle()]), Err(None));

        let constrained = middle().with(NAME_CONSTRAINTS, &permitted(HOST, b"a"));
        assert_eq!(verdict(&trusting(&[constrained]), &[odd]), Err(None));
    }
    for impossible in [Draft { version: 1, ..leaf().into_ca() }, Draft { version: 2, ..leaf() }] {
        assert_eq!(verdict(&trusting(&[middle()]), &[impossible]), Err(None));
    }
}

#[test]
fn a_revocation_counts_for_one_serial_number_of_one_issuer() {
    let after = |revoked: Draft| {
        let verifier = Verifier::new(vec![root().der()], vec![revoked.revocation()], &provider());
        verdict(&verifier.expect("a list"), &[leaf(), middle()])
    };
    let in_other_words = Draft { issuer: name(&[(19, b"MIDDLE ")]), ..leaf() };
    for revoked in [leaf(), middle(), root(), in_other_words] {
        assert_eq!(after(revoked), Err(Some(Flaw::Revoked)));
    }
    assert_eq!(after(Draft { serial: vec![9], ..leaf() }), Ok(()));
    assert_eq!(after(leaf().below(&root())), Ok(()));
}

#[test]
fn a_certificate_that_the_chain_does_not_need_must_be_well_formed() {
    let extra = Draft { serial: vec![0x80], ..Draft::new("extra", 9) };
    assert_eq!(verdict(&trusting(&[root()]), &[leaf(), middle(), extra]), Err(Some(Flaw::Malformed)));
}

#[test]
fn below_a_name_constraint_each_name_needs_a_domain() {
    let constraint = permitted(HOST, b"a");
    let names: [(u8, &[u8], bool); 6] = [
        (URI, b"spiffe://a/b", true),
        (URI, b"file:///a", false),
        (EMAIL, b"a@b", true),
        (EMAIL, b"@b", false),
        (EMAIL, b"a@b..c", false),
        (HOST, b"a", true),
    ];
    for (kind, text, has_domain) in names {
        let leaf = leaf().with(ALTERNATIVE_NAMES, &one_name(kind, text));
        let constrained = trusting(&[middle().with(NAME_CONSTRAINTS, &constraint)]);
        assert_eq!(
            verdict(&constrained, std::slice::from_ref(&leaf)).is_ok(),
            has_domain,
            "{}",
            text.escape_ascii()
        );
        // A certificate's own constraint is about those below it.
        assert_eq!(verdict(&trusting(&[middle()]), &[leaf.with(NAME_CONSTRAINTS, &constraint)]), Ok(()));
    }
}

#[test]
fn a_required_policy_must_be_in_each_certificate_below_the_trusted_one() {
    const ANY: &[u8] = &[0x55, 0x1d, POLICIES, 0];
    let accepts = |middle: Draft, of_middle: &[&[u8]], of_leaf: &[u8]| {
        let shown =
            [leaf().with(POLICIES, &policies(&[of_leaf])), middle.with(POLICIES, &policies(of_middle))];
        verdict(&trusting(&[root().with(POLICY_CONSTRAINTS, &policy_after(0))]), &shown).is_ok()
    };
    let requiring = |after| middle().with(POLICY_CONSTRAINTS, &policy_after(after));
    assert!(accepts(middle(), &[&[41]], &[42]));
    assert!(accepts(requiring(2), &[&[41]], &[42]));
    assert!(accepts(requiring(0), &[&[41], &[42]], &[42]));
    assert!(!accepts(requiring(0), &[&[41]], &[42]));
    assert!(!accepts(requiring(1), &[&[41]], &[42]));
    assert!(!accepts(requiring(0), &[ANY], ANY));

    let mapping = sequence(&[&sequence(&[&der(6, &[42]), &der(6, &[43])])]);
    assert!(!accepts(requiring(0).with(POLICY_MAPPINGS, &mapping), &[&[42]], &[42]));
}

#[test]
fn a_node_is_told_which_of_its_trusted_certificates_are_useless() {
    let pinned = leaf().with(BASIC_CONSTRAINTS, &sequence(&[]));
    let trusted = [expired(root()), root(), expired(middle()), pinned, Draft::new("plain", 9)];
    assert_eq!(
        trusting(&trusted).unusable_issuers(NOW),
        [
            r#"the certificate "CN=middle" has expired"#,
            r#"the certificate "CN=plain" lacks basicConstraints=CA:TRUE"#
        ]
    );
}

#[test]
fn a_node_is_told_the_flaw_of_its_own_chain() {
    let flaw = |middle: Draft, trusted: Option<Draft>| {
        let verifier = trusted.map(|trusted| trusting(&[trusted]));
        flaw_of_chain(&[leaf().der(), middle.der()], verifier.as_ref(), Role::Server, NOW)
    };
    assert_eq!(flaw(middle(), Some(root())), None);
    assert_eq!(flaw(middle(), Some(Draft::new("another", 9))), None);
    assert!(flaw(middle(), Some(expired(root()))).is_some_and(|flaw| flaw.contains("CN=root")));
    assert!(flaw(expired(middle()), None).is_some_and(|flaw| flaw.contains("CN=middle")));
}
