//! Connects `docs/reference/guarantees.md` to the tests that check it.
//!
//! `guarantees.txt` lists the tests of each guarantee. This module checks that they exist, and generates the
//! appendix `docs/internals/guarantee-tests.md` from the list. `TEST_BLESS=1` rewrites the appendix.

use std::collections::BTreeSet;
use std::fs;

use crate::docs::{anchor, sources};
use crate::support::repository::{read, root};

const LIST: &str = include_str!("guarantees.txt");
/// The list has more names than this. If fewer are found, it writes them in another way.
const MANY: usize = 200;

const HEAD: &str = "\
# The tests behind the guarantees

<!-- Generated from tests/it/guarantees.txt by `just bless`; don't edit. -->

To run a test, use `cargo test --workspace NAME -- --include-ignored`. A *counter-test* removes a protection and
shows what then goes wrong.
`tests/containers/run` also cuts off a leader and a follower in real containers. Four tests cover many cases:

| short name | test | what it does |
|---|---|---|
";

/// The short name, the test, and what it does.
const BROAD_TESTS: [[&str; 3]; 4] = [
    [
        "simulation",
        "random_faults_leave_a_linearizable_history_and_a_whole_cluster",
        "checks the histories of whole clusters under [random faults](simulation.md#faults)",
    ],
    [
        "planted bugs",
        "every_planted_bug_is_noticed",
        "removes one protection at a time; the simulation must fail",
    ],
    [
        "kills",
        "nothing_is_lost_when_nodes_are_killed",
        "checks the history of real nodes under repeated `kill -9`",
    ],
    ["model", "the_store_does_what_the_model_does", "compares the store with a simple model, across crashes"],
];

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

fn appendix() -> String {
    let mut page = HEAD.to_owned();
    page.extend(BROAD_TESTS.map(|[short, test, what]| format!("| *{short}* | `{test}` | {what} |\n")));

    let mut lines = LIST.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).peekable();
    while let Some(line) = lines.next() {
        let text = if let Some(title) = section(line) {
            let link = format!("../reference/guarantees.md#{}", anchor(title));
            format!("\n## {title}\n\n| [case]({link}) | tests |\n|---|---|\n")
        } else {
            let tests = std::iter::from_fn(|| lines.next_if(|line| line.starts_with(' ')));
            format!("| {line} | {} |\n", tests.map(mention).collect::<Vec<_>>().join(", "))
        };
        page += &text;
    }
    page
}

fn mention(line: &str) -> String {
    let name = line.trim();
    match (BROAD_TESTS.iter().find(|[_, test, _]| *test == name), name.strip_prefix('!')) {
        (Some([short, ..]), _) => format!("*{short}*"),
        (None, Some(name)) => format!("counter-test `{name}`"),
        (None, None) => format!("`{name}`"),
    }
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

#[test]
fn the_appendix_is_up_to_date() {
    let page = root().join("docs/internals/guarantee-tests.md");
    if std::env::var_os("TEST_BLESS").is_some_and(|value| value == "1") {
        fs::write(&page, appendix()).expect("a writable page");
    }
    assert!(fs::read_to_string(page).is_ok_and(|text| text == appendix()), "run `just bless`");
}

/// The counter-test: a wrong name is found, and a case is no name.
#[test]
fn a_guarantee_without_its_test_is_noticed() {
    let tests = tests_in("[Reads]\nany read\n    reads_are_fresh\n    !writes_are_lost\n");
    let functions = functions_in("async fn reads_are_fresh() {}\nfn writes_are_kept() {}");
    assert_eq!(tests.difference(&functions).collect::<Vec<_>>(), [&"writes_are_lost"]);
}
