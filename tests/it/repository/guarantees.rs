//! Connects `docs/reference/guarantees.md` to the tests that check it.
//!
//! `guarantees.txt` lists the tests of each guarantee, and this module checks that they exist.

use std::collections::BTreeSet;

use crate::repository::docs::sources;
use crate::support::repository::read;

const LIST: &str = include_str!("guarantees.txt");
/// The list has more names than this. If fewer are found, it writes them in another way.
const MANY: usize = 200;

fn tests_in(list: &str) -> BTreeSet<&str> {
    list.lines()
        .filter_map(|line| line.strip_prefix("    "))
        .map(|name| name.trim_start_matches('!'))
        .collect()
}

fn functions_in(sources: &str) -> BTreeSet<&str> {
    sources.split("fn ").skip(1).filter_map(|rest| rest.split('(').next()).collect()
}

fn section(line: &str) -> Option<&str> {
    line.strip_prefix('[')?.strip_suffix(']')
}

#[test]
fn every_guarantee_names_an_existing_test() {
    let sources: String = sources().iter().map(read).collect();
    let (tests, functions) = (tests_in(LIST), functions_in(&sources));
    assert!(tests.len() > MANY, "only {} names were found", tests.len());
    let missing: Vec<&str> = tests.difference(&functions).copied().collect();
    assert!(missing.is_empty(), "guarantees.txt names tests that do not exist:\n{}", missing.join("\n"));
}

#[test]
fn every_section_of_the_guarantees_has_tests() {
    let page = read("docs/reference/guarantees.md");
    let headings: Vec<&str> = page.lines().filter_map(|line| line.strip_prefix("## ")).collect();
    assert_eq!(headings, LIST.lines().filter_map(section).collect::<Vec<_>>());
}

/// The counter-test: a wrong name is found, and a case is no name.
#[test]
fn a_guarantee_without_its_test_is_noticed() {
    let tests = tests_in("[Reads]\nany read\n    reads_are_fresh\n    !writes_are_lost\n");
    let functions = functions_in("async fn reads_are_fresh() {}\nfn writes_are_kept() {}");
    assert_eq!(tests.difference(&functions).collect::<Vec<_>>(), [&"writes_are_lost"]);
}
