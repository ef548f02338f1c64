//! `bellwether lab grade`: correct nodes pass, and each planted bug fails its own stage with its own explanation.
//!
//! This file has the chapter and its exercises, and `variants` has Raft.

mod appeals;
mod class;
mod live;
mod starter;
mod tasks;
mod variants;

use std::cell::Cell;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::repository::read;
use crate::support::{WAIT_TIMEOUT, eventually, output_text, seed};

const PROGRAM: &str = env!("CARGO_BIN_EXE_bellwether");
/// The node's timeout in seconds. Its heartbeats then survive a busy machine.
const TIMEOUT: &str = "1.5";

thread_local! {
    /// Counts the repetitions of a grading, so that each has its own seed.
    static RUN: Cell<u64> = const { Cell::new(0) };
}

fn grader(dir: &Path, flags: &[&str], command: &[&str]) -> Command {
    grader_with(TIMEOUT, dir, flags, command)
}

fn grader_with(timeout: &str, dir: &Path, flags: &[&str], command: &[&str]) -> Command {
    let (mut grader, seed) = (Command::new(PROGRAM), seed() + RUN.get());
    grader.args(["lab", "grade", "--timeout", &format!("{timeout}s"), "--seed", &seed.to_string()]);
    grader.args(flags).arg("--").args(command).current_dir(dir).env("TIMEOUT_SECONDS", timeout);
    grader
}

fn changed(source: String, changes: &[(&str, &str)]) -> String {
    changes.iter().fold(source, |source, (old, new)| {
        assert_eq!(source.matches(old).count(), 1, "the example no longer has {old} once");
        source.replace(old, new)
    })
}

/// Grades the example node after these replacements in its text. Returns the output and the page.
fn grade_changed(changes: &[(&str, &str)], flags: &[&str]) -> (Output, String) {
    grade_source(&changed(read("examples/node/node.py"), changes), flags)
}

fn grade_source(source: &str, flags: &[&str]) -> (Output, String) {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("node.py"), source).expect("written");

    let flags = [flags, &["--record", "grade.html"]].concat();
    let output = grader(dir.path(), &flags, &["python3", "node.py"]).output().expect("it runs");
    (output, std::fs::read_to_string(dir.path().join("grade.html")).unwrap_or_default())
}

/// All chosen stages before `stage` must pass, and its finding must contain `words`.
fn fails_at(stage: &str, words: &str, flags: &[&str], changes: &[(&str, &str)]) {
    let (output, page) = grade_changed(changes, &[flags, &["--output", "json"]].concat());
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let failed = report["stages"].as_array().expect("stages").iter().find(|it| it["outcome"] != "passed");
    let failed = failed.unwrap_or_else(|| panic!("the bug for {stage} passed: {report:#}"));
    assert!(failed["name"] == stage && failed["finding"].to_string().contains(words), "{stage}: {failed:#}");
    assert_eq!((output.status.code(), &report["passed"]), (Some(1), &Value::Bool(false)));
    assert!(page.contains("◀ contradiction"), "{stage}: the diagram marks nothing");
}

#[test]
#[ignore = "a whole grading: .ci/run slow"]
fn the_example_node_passes_the_basic_level_but_loses_an_acknowledged_write() {
    fails_at("durability", "only when a majority has stored it", &["--stage", "1,2,3,4,5,6,7,8,9,10"], &[]);
}

#[test]
#[ignore = "a whole grading: .ci/full long"]
fn bellwether_passes_every_level() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut grader = grader(dir.path(), &["--level", "raft", "--junit", "grade.xml"], &[PROGRAM, "serve"]);
    // Unoptimised nodes beside other tests need more than the default.
    let output = grader.env("BELLWETHER_ELECTION_TIMEOUT_MS", "1000").output().expect("it runs");
    assert!(
        output.status.success() && output_text(&output).contains("Passed 22 of 22"),
        "{}",
        output_text(&output)
    );

    let junit = std::fs::read_to_string(dir.path().join("grade.xml")).expect("written");
    assert!(junit.contains(r#"tests="23" failures="0" errors="0" skipped="0""#), "{junit}");
}

#[test]
#[ignore = "a whole grading: .ci/run slow"]
fn the_chapter_as_written_passes_its_level_and_gets_partial_credit_for_the_next() {
    let source = read("tests/it/course/grade/chapter.py");
    let (output, _) = grade_source(&source, &["--level", "chapter"]);
    assert!(
        output.status.success() && output_text(&output).contains("Passed 5 of 5"),
        "{}",
        output_text(&output)
    );

    let (output, _) =
        grade_source(&source, &["--stage", "routes,replication,failover", "--output", "gradescope"]);
    let results: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let scores: Vec<&Value> =
        results["tests"].as_array().expect("tests").iter().map(|it| &it["score"]).collect();
    assert_eq!((output.status.code(), &results["score"]), (Some(1), &Value::from(2)), "{results:#}");
    assert_eq!(scores, [1, 0, 1], "the chapter's code does not replicate deletes");
}

#[test]
#[ignore = "a whole grading: .ci/full long"]
fn a_node_without_pre_votes_passes_the_basic_level() {
    let (_, words, right, wrong) = BUGS[8];
    let (output, _) = grade_changed(&[(right, wrong)], &[]);
    let printed = output_text(&output);
    assert!(
        output.status.success() && printed.contains("Passed 8 of 8") && printed.contains(words),
        "{printed}"
    );
}

/// The example Raft node with the variables and the routes of the course's last chapter.
#[test]
fn a_node_of_the_raft_chapters_is_graded_with_one_flag() {
    let routes = r#"        url = urlparse(target)
        if url.path == "/debug":
            state = {"nodeId": NAME, "state": self.role, "term": self.term, "leaderId": self.leader}
            return 200, state | {"stateMachine": self.data}
        if url.path.startswith("/kv"):
            key = body["key"] if body else url.path.removeprefix("/kv/")
            status, reply = self.on_key("PUT" if body else method, key, body and body["value"], True)
            return {503: 500, 404: 200}.get(status, status), reply
        if not url.path.startswith("/raft/"):
            return 404, {}
"#;
    let changes = [
        (
            r#"[url for url in os.environ.get("PEERS""#,
            r#"["http://" + url for url in os.environ.get("PEER_IDS""#,
        ),
        ("        url = urlparse(target)\n", routes),
    ];
    let source = changed(read("examples/raft/node.py"), &changes);
    let (output, _) =
        grade_source(&source, &["--api", "consensus", "--stage", "routes,replication,failover"]);
    assert!(output.status.success(), "{}", output_text(&output));

    let (output, _) = grade_source(&source, &[]);
    let printed = output_text(&output);
    assert!(printed.contains("needs --api consensus") && printed.contains("Skipped 7"), "{printed}");
}

/// A stage, words of its explanation, and the right and the wrong text of the example node.
const BUGS: [(&str, &str, &str, &str); 9] = [
    ("routes", "gets 404", r#"404, {"error": "Key not found""#, r#"200, {"error": "Key not found""#),
    (
        "leader",
        "does not follow it",
        r#"follow(message["term"], message["leader"])"#,
        r#"follow(message["term"], None)"#,
    ),
    (
        "replication",
        "delete was not replicated",
        r#"= message["data"], "#,
        r#"= self.data | message["data"], "#,
    ),
    ("failover", "no node leads", "elif time.monotonic() >", "elif not self.heard and time.monotonic() >"),
    (
        "return",
        "must catch up",
        r#"if is_new_leader or message["version"] > self.version:"#,
        r#"if message["version"][1] == self.version[1] + 1:"#,
    ),
    ("two-down", "while both other nodes were down", "(others + 1) * 2 > len(PEERS) + 1", "True"),
    (
        "lag",
        "overtake each other",
        "message[\"version\"] > self.version:\n                self.data, self.version = message[\"data\"], message[\"version\"]",
        "message[\"version\"] != self.version:\n                self.data, self.version = message[\"data\"], max(message[\"version\"], self.version)",
    ),
    ("partition", "two leaders acknowledge", "time.monotonic() - at < TIMEOUT for", "True for"),
    (
        "disruption",
        "Ask for pre-votes first",
        r#"if not self.wins("/internal/pre-vote", request):"#,
        "if False:",
    ),
];

#[test]
#[ignore = "long: .ci/full long"]
fn each_planted_bug_fails_its_own_stage_and_no_earlier_one() {
    // The gradings mostly wait.
    for bugs in BUGS.chunks(5) {
        std::thread::scope(|scope| {
            for (stage, words, right, wrong) in bugs {
                let place = BUGS.iter().position(|bug| bug.0 == *stage).expect("it is listed");
                let stages = BUGS[..=place].iter().map(|bug| bug.0).collect::<Vec<_>>().join(",");
                scope.spawn(move || match *stage {
                    // A leader that is left alone in an earlier stage shows this bug, too.
                    "partition" => fails_at(stage, words, &["--stage", stage], &[(right, wrong)]),
                    _ => fails_at(stage, words, &["--stage", &stages], &[(right, wrong)]),
                });
            }
        });
    }
}

/// Without the check of its majority, the frozen leader wakes up as a leader for certain.
#[test]
#[ignore = "long: .ci/full long"]
fn a_leader_that_reads_its_own_data_is_not_linearizable() {
    let (_, _, right, wrong) = BUGS[7];
    fails_at("linearizability", "no order of the requests explains", &["--stage", "11"], &[(right, wrong)]);
}

#[test]
#[ignore = "long: .ci/full long"]
fn a_policy_must_choose_the_leader_if_one_is_named() {
    let highest_first = [("random.uniform(1, 1.5)", "(4 - int(NAME[-1]))")];
    let flags = |policy| ["--stage", "leader", "--election", policy];
    fails_at("leader", "node-1 leads, because it has the lowest name", &flags("lowest-id"), &highest_first);
    let (output, _) = grade_changed(&highest_first, &flags("highest-id"));
    assert!(output.status.success(), "{}", output_text(&output));
}

#[test]
#[ignore = "long: .ci/full long"]
fn a_slow_second_leader_and_a_leader_of_an_old_term_are_noticed() {
    let (_, words, right, wrong) = BUGS[7];
    let slow = "        if self.command == 'PUT' and time.monotonic() - max(node.answered.values()) > 1:\n            time.sleep(4.5)\n        # The caller may";
    fails_at("partition", words, &["--stage", "8"], &[(right, wrong), ("        # The caller may", slow)]);

    let ahead =
        [(r#""term": self.term, "leaderId""#, r#""term": self.term + (self.role != "leader"), "leaderId""#)];
    fails_at("leader", "is already in term", &["--stage", "2"], &ahead);
}

#[test]
fn a_node_may_call_its_peers_before_it_listens() {
    let calls = "__main__\":\n    for peer in PEERS:\n        with contextlib.suppress(OSError):\n            urllib.request.urlopen(peer)";
    let (output, _) = grade_changed(&[("__main__\":", calls)], &["--stage", "leader"]);
    assert!(output.status.success(), "{}", output_text(&output));
}

#[test]
#[ignore = "long: .ci/full long"]
fn a_port_that_is_not_free_after_a_restart_is_explained() {
    let no_reuse = "__main__\":\n    ThreadingHTTPServer.allow_reuse_address = False";
    let (output, _) = grade_changed(&[("__main__\":", no_reuse)], &["--stage", "return"]);
    assert!(
        output.status.code() == Some(1) && output_text(&output).contains("SO_REUSEADDR"),
        "{}",
        output_text(&output)
    );
}

#[test]
fn a_failed_grading_fails_even_if_nobody_reads_its_output() {
    let dir = tempfile::tempdir().expect("a directory");
    for format in ["text", "json", "junit", "gradescope"] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let output = grader(dir.path(), &["--output", format], &["false"]).stdout(writer).output();
        assert_eq!(output.expect("it runs").status.code(), Some(1), "{format}");
    }
}

#[test]
#[ignore = "waits for the grader to give up: .ci/run slow"]
fn a_node_that_does_not_start_is_explained() {
    for (right, wrong, words) in [
        ("def run(self) -> None:", "def run(self) -> None", "has a syntax error"),
        (r#"int(os.environ.get("PORT", "4000"))"#, "0", "listens on the wrong port"),
        ("status, reply = 400,", "print('SyntaxError'); os._exit(1); _ =", "such as invalid JSON"),
        ("server.serve_forever()", "pass", "must keep running in the foreground"),
    ] {
        let (output, _) = grade_changed(&[(right, wrong)], &["--stage", "routes"]);
        assert!(
            output.status.code() == Some(1) && output_text(&output).contains(words),
            "{words}: {}",
            output_text(&output)
        );
    }

    let dir = tempfile::tempdir().expect("a directory");
    for (command, words) in [
        (["no-such-python", "node.py"], "interpreter no-such-python is missing"),
        (["python3", "node.py"], "A file or"),
    ] {
        let output = grader(dir.path(), &[], &command).output().expect("it runs");
        assert!(
            output.status.code() == Some(1) && output_text(&output).contains(words),
            "{words}: {}",
            output_text(&output)
        );
    }
}

#[test]
fn a_students_text_stays_text() {
    let wicked = r#"print("\x1b[2J</pre><script>alert(1)</script>]]>\x00")"#;
    let changes = [
        (r#"print(f"[{NAME}] Store Node listening on port {server.server_port}")"#, wicked),
        (r#"{"nodeId": NAME,"#, r#"{"nodeId": "</title></svg><script>","#),
    ];
    for format in ["text", "junit"] {
        let (output, page) = grade_changed(&changes, &["--output", format]);
        let printed = output_text(&output);
        assert!(printed.contains("alert(1)") && !printed.contains(['\u{1b}', '\0']), "{printed:?}");
        assert_eq!(printed.contains("<script>"), format == "text", "{printed}");
        assert!(page.contains("alert(1)") && !page.contains("<script"), "{page}");
    }
}

/// The node starts a child in a session of its own, which no signal to its group reaches.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn nothing_outlives_the_grader() {
    let script =
        "cd $TMPDIR; trap '' INT TERM; setsid sleep 600 & echo $$ $! > pids.part; mv pids.part pids; wait";
    for signal in [Signal::INT, Signal::KILL] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut grader = grader(dir.path(), &[], &["sh", "-c", script]);
        let mut grader = grader.env("TMPDIR", dir.path()).stderr(Stdio::null()).spawn().expect("it starts");
        let pids =
            || async { std::fs::read_to_string(dir.path().join("pids")).map_err(|error| error.to_string()) };
        let pids = eventually(WAIT_TIMEOUT, pids).await;

        kill_process(Pid::from_child(&grader), signal).expect("it runs");
        assert_eq!(grader.wait().expect("it ends").code(), (signal == Signal::INT).then_some(130));
        // A zombie has no command line.
        let runs = |pid: &&str| std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|it| !it.is_empty());
        eventually(WAIT_TIMEOUT, || async {
            pids.split_whitespace().find(runs).map_or(Ok(()), |pid| Err(format!("{pid} runs")))
        })
        .await;
    }
}
