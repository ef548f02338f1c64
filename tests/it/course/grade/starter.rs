//! `bellwether lab new`, and the grading of its starters without any argument.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use super::{PROGRAM, changed};
use crate::support::output_text;

fn lab(dir: &Path, words: &[&str]) -> Output {
    Command::new(PROGRAM).arg("lab").args(words).current_dir(dir).output().expect("it runs")
}

/// `solution` has changes of the main file after which node-1 always leads, and sends its data at each tick.
fn fails_until_solved(language: &str, main_file: &str, solution: &[(&str, &str)]) {
    let dir = tempfile::tempdir().expect("a directory");
    assert!(lab(dir.path(), &["new", "my store", "--language", language]).status.success());
    let store = dir.path().join("my store");

    let output = lab(&store, &["grade"]);
    let printed = output_text(&output);
    assert!(output.status.code() == Some(1) && printed.contains("must elect itself"), "{printed}");
    assert!(printed.contains("That is 0 of 10 points"), "{printed}");

    let source = fs::read_to_string(store.join(main_file)).expect("written");
    fs::write(store.join(main_file), changed(source, solution)).expect("written");
    let output = lab(&store, &["grade", "--stage", "1,2,3", "--record", "grade.html"]);
    assert!(output.status.success(), "{}", output_text(&output));
    let page = fs::read_to_string(store.join("grade.html")).expect("written");
    assert!(page.contains(r#"<g class="output"><title>[node-3] Store Node listening"#), "{page}");
    assert!(page.contains("× copy"), "repeated messages have no count: {page}");
}

#[test]
#[ignore = "waits for the grader to give up: .ci/run slow"]
fn the_python_starter_fails_until_it_has_a_leader() {
    let tick = r#"        if plumbing.NODE_ID == "node-1":
            self.role, self.leader_id = "leader", "node-1"
            for peer in plumbing.PEERS:
                plumbing.send(peer, "copy", self.data, lambda reply: reply["term"])
        # TODO (task 1)"#;
    let store = "        self.leader_id, self.data = \"node-1\", message\n        # TODO (tasks 3";
    fails_until_solved(
        "python",
        "node.py",
        &[("        # TODO (task 1)", tick), ("        # TODO (tasks 3", store)],
    );
}

#[test]
#[ignore = "needs npm: .ci/full long"]
fn the_typescript_starter_fails_until_it_has_a_leader() {
    let tick = r#"if (plumbing.NODE_ID !== "node-1") return;
    [this.role, this.leaderId] = ["leader", "node-1"];
    for (const peer of plumbing.PEERS) plumbing.send(peer, "copy", { data: [...this.data] }, (reply) => reply.term);
    // TODO (task 1)"#;
    let store = "[this.leaderId, this.data] = [\"node-1\", new Map(message.data)];\n    // TODO (tasks 3";
    fails_until_solved(
        "typescript",
        "src/node.ts",
        &[("// TODO (task 1)", tick), ("// TODO (tasks 3", store)],
    );
}

#[test]
fn an_assignment_file_is_read_only_without_a_command() {
    let dir = tempfile::tempdir().expect("a directory");
    let explained = |words: &[&str]| {
        let output = lab(dir.path(), words);
        (output.status.code(), output_text(&output))
    };
    assert!(matches!(explained(&["grade"]), (Some(2), text) if text.contains("no command starts the node")));

    fs::write(dir.path().join("assignment.toml"), "command = \"false\"\nlevl = \"raft\"").expect("written");
    assert!(matches!(explained(&["up"]), (Some(2), text) if text.contains("levl: there is no such field")));
    assert!(
        matches!(explained(&["grade", "--", "false"]), (Some(1), text) if text.contains("Passed 0 of 8"))
    );
    assert!(
        matches!(explained(&["new", ".", "--language", "python"]), (Some(1), text) if text.contains("already"))
    );
    assert!(!dir.path().join("node.py").exists());
}
