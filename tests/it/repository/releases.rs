//! The workflows, and the scripts that make a release.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::support::output_text;
use crate::support::repository::{entries, read, root};

const TAG: &str = concat!("v", env!("CARGO_PKG_VERSION"));

/// The scripts, steps and local actions that a workflow names, and that do not exist.
fn missing_in(workflow: &str) -> Vec<&str> {
    let has_step = |script: &str, step: &str| {
        let text = read(script);
        let list = text.split_once("\nSTEPS=(").and_then(|(_, rest)| rest.split_once(')')).expect("a list").0;
        list.split_whitespace().any(|it| it == step)
    };
    let mut missing = Vec::new();
    for field in
        workflow.lines().filter(|line| !line.trim().starts_with('#')).flat_map(|it| it.split([',', '}']))
    {
        // The words after a script of .ci are its steps, and so are those of a matrix.
        let mut script = None;
        for word in field.split_whitespace().take_while(|word| *word != "${{") {
            let is_path =
                [".ci/", "./", "bench/", "packaging/", "tests/"].iter().any(|it| word.starts_with(it));
            match (word.trim_start_matches('{'), script) {
                (".ci/run" | ".ci/full", _) => script = Some(word),
                ("step:" | "steps:", _) => script = Some(".ci/full"),
                _ if is_path && !root().join(word).exists() => missing.push(word),
                (_, Some(script)) if !word.starts_with("--") && !has_step(script, word) => missing.push(word),
                _ => {}
            }
        }
    }
    missing
}

#[test]
fn the_workflows_name_only_scripts_and_steps_that_exist() {
    let wrong = "- run: .ci/run lint lnit\n- {step: package, script: packaging/gone}\n- uses: ./.github/gone";
    assert_eq!(missing_in(wrong), ["lnit", "package", "packaging/gone", "./.github/gone"]);

    for file in entries(".github/workflows").into_iter().chain(entries(".github/actions/tools")) {
        assert_eq!(missing_in(&read(&file)), [""; 0], "{}", file.display());
    }
}

#[test]
fn a_draft_has_the_files_their_checksums_and_its_section_of_the_changelog() {
    let dir = tempfile::tempdir().expect("a directory");
    let (gh, files) = (dir.path().join("gh"), dir.path().join("files"));
    let mock = r#"#!/bin/sh
        case $1-$2 in
            repo-view) echo https://example.org/r ;;
            release-view) [ -e "$0.draft" ] ;;
            *) touch "$0.draft"; echo "$@"; cat ;;
        esac"#;
    fs::write(&gh, mock)
        .and_then(|()| fs::set_permissions(&gh, fs::Permissions::from_mode(0o755)))
        .expect("written");
    fs::create_dir(&files).and_then(|()| fs::write(files.join("a.whl"), "abc")).expect("written");

    let path = format!("{}:{}", dir.path().display(), std::env::var("PATH").expect("a path"));
    let mut draft = Command::new(root().join("packaging/draft-release"));
    draft.arg(TAG).arg(&files).env("PATH", path);
    let [printed, again] = [(); 2].map(|()| output_text(&draft.output().expect("it runs")));
    assert!(again.contains("a draft already"), "{again}");

    let link = format!("](https://example.org/r/blob/{TAG}/docs/");
    for words in [" --draft ", "/a.whl", "/SHA256SUMS", &link] {
        assert!(printed.contains(words), "{words}: {printed}");
    }
    assert!(!printed.contains("\n## ") && !printed.contains("as commit 084428dc"), "{printed}");
    let sums = fs::read_to_string(files.join("SHA256SUMS")).expect("written");
    assert_eq!(sums, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad  a.whl\n");
}

#[test]
fn a_tag_must_be_the_version_of_everything() {
    let check = root().join("packaging/check-version");
    let own = Command::new(&check).arg(TAG).output().expect("it runs");
    assert!(own.status.success(), "{}", output_text(&own));

    let other = Command::new(&check).arg("v0.3.0").output().expect("it runs");
    assert!(
        !other.status.success() && output_text(&other).contains("pyproject.toml"),
        "{}",
        output_text(&other)
    );
}
