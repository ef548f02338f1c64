//! `docs/reference/guarantees.md` names a test for each guarantee. This module checks that these tests exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::docs::sources;

/// The page has more names than this. If fewer are found, it writes them in another way.
const MANY: usize = 200;

/// The page writes tests in backquotes, and has no other code of only lowercase letters, digits and
/// underscores.
fn is_test(code: &&str) -> bool {
    let is_part = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '_';
    code.contains('_') && code.chars().all(is_part)
}

fn tests_in(page: &str) -> BTreeSet<&str> {
    // Every second part is between backquotes.
    page.split('`').skip(1).step_by(2).filter(is_test).collect()
}

fn functions_in(sources: &str) -> BTreeSet<&str> {
    sources.split("fn ").skip(1).filter_map(|rest| rest.split('(').next()).collect()
}

#[test]
fn every_promise_names_a_test_that_is_there() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/guarantees.md");
    let page = fs::read_to_string(page).expect("the page");
    let sources: String = sources().iter().map(|source| fs::read_to_string(source).expect("text")).collect();
    let (tests, functions) = (tests_in(&page), functions_in(&sources));
    assert!(tests.len() > MANY, "only {} names were found", tests.len());
    let missing: Vec<&str> = tests.difference(&functions).copied().collect();
    assert!(
        missing.is_empty(),
        "docs/reference/guarantees.md names tests that do not exist:\n{}",
        missing.join("\n")
    );
}

/// The counter-test: a wrong name is found, and other code is no name.
#[test]
fn a_promise_without_its_test_is_noticed() {
    let tests = tests_in("`reads_are_fresh`, `writes_are_lost`; `outcome: not_applied`, `min_revision=N`");
    let functions = functions_in("async fn reads_are_fresh() {}\nfn writes_are_kept() {}");
    assert_eq!(tests.difference(&functions).collect::<Vec<_>>(), [&"writes_are_lost"]);
}
