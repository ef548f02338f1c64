//! Grades that are wrong, or lost, for a reason outside of the student's code.

use std::fs;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::{PROGRAM, changed, grade_changed, grader, grader_with};
use crate::support::repository::read;
use crate::support::{WAIT_TIMEOUT, eventually, output_text};

#[test]
#[ignore = "waits for the grader to give up: .ci/run slow"]
fn a_wrong_timeout_is_named() {
    let (output, _) =
        grade_changed(&[("\nHEARTBEAT =", "\nTIMEOUT = 30\nHEARTBEAT =")], &["--stage", "leader"]);
    let printed = output_text(&output);
    assert!(printed.contains("timeout is 1.5s: pass any other with --timeout"), "{printed}");
}

#[test]
#[ignore = "waits for the grader to give up: .ci/run slow"]
fn the_files_of_a_manual_run_fail_no_correct_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let changes = [(r#"Path(os.environ.get("DATA_DIR", ".")) / "state.json""#, r#"Path(f"{NAME}.json")"#)];
    fs::write(dir.path().join("node.py"), changed(read("examples/raft/node.py"), &changes)).expect("written");
    // The entries are those of an earlier version of the program.
    let old = r#"{"term": 1, "log": [{"key": "a", "value": 1}]}"#;
    fs::write(dir.path().join("node-1.json"), old).expect("written");
    fs::create_dir(dir.path().join("__pycache__")).expect("made");
    fs::write(dir.path().join("__pycache__/a.pyc"), "stale").expect("written");

    let command = ["sh", "-c", "echo >__pycache__/a.pyc; exec python3 node.py"];
    let output = grader_with("0.5", dir.path(), &["--stage", "routes"], &command).output();
    let output = output.expect("it runs");
    let printed = output_text(&output);
    assert!(output.status.success() && printed.contains("passed without them: node-1.json. "), "{printed}");
    assert_eq!(fs::read_to_string(dir.path().join("node-1.json")).expect("it stays"), old);
}

#[test]
#[ignore = "needs a file system that records reads: .ci/run slow"]
fn a_file_of_a_manual_run_that_is_only_read_fails_no_correct_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let changes = [(r#"os.environ.get("DATA_DIR", ".")"#, r#"json.load(open("config.json"))"#)];
    let source = changed(read("examples/raft/node.py"), &changes);
    for (name, text) in
        [("node.py", &*source), ("config.json", r#"".""#), ("state.json", "[]"), ("notes.txt", "")]
    {
        fs::write(dir.path().join(name), text).expect("written");
    }

    let output = grader_with("0.5", dir.path(), &["--stage", "routes"], &["python3", "node.py"]).output();
    let printed = output_text(&output.expect("it runs"));
    assert!(printed.contains("passed without them: state.json. "), "{printed}");
}

#[test]
#[ignore = "waits for the grader to give up: .ci/run slow"]
fn a_file_that_the_nodes_write_and_need_is_there_after_a_failed_stage() {
    let dir = tempfile::tempdir().expect("a directory");
    let changes = [
        (
            "    server.serve_forever()",
            "    time.sleep(0.3)\n    open('runs', 'r+').write('1')\n    server.serve_forever()",
        ),
        ("404, {\"error\": \"Key not found\"", "410, {\"error\": \"Key not found\""),
    ];
    fs::write(dir.path().join("node.py"), changed(read("examples/node/node.py"), &changes)).expect("written");
    fs::write(dir.path().join("runs"), "0").expect("written");

    let output =
        grader(dir.path(), &["--stage", "routes,leader"], &["python3", "node.py"]).output().expect("it runs");
    let printed = output_text(&output);
    assert!(printed.contains("gets 404") && printed.contains("Passed 1 of 2"), "{printed}");
}

#[test]
fn the_stages_after_the_time_limit_are_errors() {
    let dir = tempfile::tempdir().expect("a directory");
    let assignment = "command = 'sleep 600'\nstages = [9, 10]\ntime_limit = '1s'";
    fs::write(dir.path().join("assignment.toml"), assignment).expect("written");
    let output = Command::new(PROGRAM).args(["lab", "grade", "-o", "junit"]).current_dir(dir.path()).output();
    let printed = output_text(&output.expect("it runs"));
    assert!(printed.contains(r#"<error message="the time limit was over"/>"#), "{printed}");
}

#[test]
#[ignore = "waits for the grader to give up: .ci/run slow"]
fn elections_that_nobody_wins_are_not_blamed_on_the_timer() {
    let (output, _) = grade_changed(&[(r#"reply.get("granted", False)"#, "False")], &["--stage", "leader"]);
    let printed = output_text(&output);
    assert!(
        printed.contains("No candidate gets a majority") && !printed.contains("pass any other"),
        "{printed}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grading_that_is_stopped_leaves_its_results() {
    // Only a node with peers hangs.
    let script = "[ -z \"$PEERS\" ] || exec sleep 600; exec python3 node.py";
    for signal in [Signal::INT, Signal::KILL] {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("node.py"), read("examples/node/node.py")).expect("written");
        let flags = ["--stage", "1,2", "--junit", "grade.xml", "--report", "grade.json", "--json"];
        let mut grader = grader(dir.path(), &flags, &["sh", "-c", script]);
        let grader = grader.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it starts");

        let text = |file| fs::read_to_string(dir.path().join(file)).unwrap_or_default();
        let has_a_point = || async {
            if text("grade.json").contains("\"score\":1") { Ok(()) } else { Err(text("grade.json")) }
        };
        eventually(WAIT_TIMEOUT, has_a_point).await;
        kill_process(Pid::from_child(&grader), signal).expect("it runs");
        let output = grader.wait_with_output().expect("it ends");

        let report: Value = serde_json::from_str(&text("grade.json")).expect("JSON");
        assert!(report["passed"] == false && report["complete"] == false, "{report}");
        assert!(text("grade.xml").contains("errors=\"1\""), "{}", text("grade.xml"));
        assert_eq!(output.stdout == text("grade.json").as_bytes(), signal == Signal::INT);
    }
}

#[test]
#[ignore = "waits for the grader to give up: .ci/run slow"]
fn a_grader_without_files_blames_nobody() {
    let dir = tempfile::tempdir().expect("a directory");
    let pool = "    time.sleep(1)\n    pool = [socket.create_connection(('127.0.0.1', urlparse(it).port)) for it in PEERS * 20]\n    spawn(node.run)";
    let source = changed(read("examples/raft/node.py"), &[("    spawn(node.run)", pool)]);
    fs::write(dir.path().join("node.py"), source).expect("written");

    let script = "ulimit -n 100; exec \"$0\" lab grade --timeout 1s --stage leader -- python3 node.py";
    let output = Command::new("sh").args(["-c", script, PROGRAM]).current_dir(dir.path()).output();
    let printed = output_text(&output.expect("it runs"));
    assert!(printed.contains("Too many open files") && !printed.contains("FAILED"), "{printed}");
}

/// A limit of processes would not bind root, so the grader is left too little memory for a thread's stack.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for the search for a wrong port: .ci/run slow"]
async fn a_grader_without_threads_waits_for_a_slow_start() {
    use rustix::process::{Resource, Rlimit, prlimit};

    const STACK_KIB: u64 = 256 * 1024;
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("node.py"), read("examples/node/node.py")).expect("written");
    // The first search comes after `WRONG_PORT_INTERVAL`.
    let script = "touch $TMPDIR/started; sleep 5; exec python3 node.py";
    let mut grader = grader(dir.path(), &["--stage", "routes"], &["sh", "-c", script]);
    grader.env("TMPDIR", dir.path()).env("RUST_MIN_STACK", (STACK_KIB * 1024).to_string());
    let grader = grader.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    let has_started = || async { fs::metadata(dir.path().join("started")).map_err(|it| it.to_string()) };
    eventually(WAIT_TIMEOUT, has_started).await;

    let status = fs::read_to_string(format!("/proc/{}/status", grader.id())).expect("it runs");
    let used = status.split_whitespace().skip_while(|word| *word != "VmSize:").nth(1);
    let used_kib: u64 = used.and_then(|it| it.parse().ok()).expect("a size");
    let bytes = Some((used_kib + STACK_KIB / 2) * 1024);
    let limit = Rlimit { current: bytes, maximum: bytes };
    prlimit(Some(Pid::from_child(&grader)), Resource::As, limit).expect("it is lowered");

    let output = grader.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{}", output_text(&output));
}

#[test]
fn a_lab_without_files_blames_neither_the_command_nor_the_ports() {
    let dir = tempfile::tempdir().expect("a directory");
    let script =
        format!("ulimit -n 22; exec \"$0\" lab up --port {} -- sleep 60", crate::support::free_ports(4)[0]);
    let output = Command::new("sh").args(["-c", &script, PROGRAM]).current_dir(dir.path()).output();
    let printed = output_text(&output.expect("it runs"));
    assert!(printed.contains("cannot start the lab: Too many open files"), "{printed}");
    assert!(!printed.contains("--port"), "{printed}");
}
