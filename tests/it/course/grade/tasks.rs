//! `solution.py`, which solves the starter: it passes, and each task that it leaves out fails the stage of that number.

use std::fs;

use serde_json::Value;

use super::variants::{Job, expect_at_most, run_all};
use super::{changed, grader_with};
use crate::support::repository::read;

/// The extra, which most students leave out.
const PRE_VOTE: usize = 9;
const LAST_TASK: usize = 22;

/// Returns the results of the stages. `arguments` are those of the solution.
fn grade(changes: &[(&str, &str)], arguments: &str, timeout: &str, stages: &str) -> Vec<Value> {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("node.py"), changed(read("tests/it/course/grade/solution.py"), changes))
        .expect("written");
    fs::write(dir.path().join("plumbing.py"), read("crates/lab/starters/python/plumbing.py"))
        .expect("written");

    let command: Vec<&str> = ["python3", "node.py"].into_iter().chain(arguments.split_whitespace()).collect();
    let output =
        grader_with(timeout, dir.path(), &["--stage", stages, "--json"], &command).output().expect("it runs");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    report["stages"].as_array().expect("stages").clone()
}

fn all_name(task: usize, stages: &[Value]) -> Result<(), String> {
    let names_it = |stage: &Value| {
        let hint = stage["finding"]["hint"].as_str().unwrap_or_default();
        [' ', '.'].iter().any(|end| hint.contains(&format!("task {task}{end}")))
    };
    stages.iter().find(|stage| !names_it(stage)).map_or(Ok(()), |stage| Err(format!("{stage:#}")))
}

fn without(task: usize, has_pre_votes: bool) -> Job<'static> {
    let level = if task <= PRE_VOTE { "basic" } else { "raft" };
    let arguments =
        if has_pre_votes { format!("{level} {task}") } else { format!("{level} {task} {PRE_VOTE}") };
    (arguments.clone(), Box::new(move || all_name(task, &grade(&[], &arguments, "1", &task.to_string()))))
}

#[test]
#[ignore = "several gradings: .ci/run slow"]
fn faults_that_the_next_heartbeat_or_a_short_wait_would_hide_are_found() {
    expect_at_most(0, 1, &run_all(&[7, 8, 15].map(|task| without(task, false)), 1, 3));
}

#[test]
#[ignore = "several gradings: .ci/full long"]
fn half_solved_tasks_and_other_senders_are_found() {
    let job =
        |(task, arguments, change): (usize, &'static str, (&'static str, &'static str))| -> Job<'static> {
            (
                change.1.to_owned(),
                Box::new(move || all_name(task, &grade(&[change], arguments, "1", &task.to_string()))),
            )
        };
    let newer = r#"(message["term"], message["version"]) > (self.copied_in, self.version)"#;
    let one_request_at_a_time = "        busy = vars(self).setdefault('busy', {})
        if now() < busy.get(peer, 0):
            return
        busy[peer] = now() + TIMEOUT

        def on_reply(reply):
            busy[peer] = 0";
    let jobs = [
        (8, "basic 9", (newer, r#"message["version"][1] > self.version[1]"#)),
        (8, "basic 9", ("version >= self.version", "version[::-1] >= self.version[::-1]")),
        (15, "raft 9 15", ("        def on_reply(reply):", one_request_at_a_time)),
        (18, "raft 9", ("(self.term == term or not does(18))", "True")),
    ];
    expect_at_most(0, 1, &run_all(&jobs.map(job), 1, jobs.len()));
}

#[test]
#[ignore = "several stages: .ci/run slow"]
fn a_node_without_a_log_fails_the_stages_on_logs() {
    assert_eq!(all_name(10, &grade(&[], "basic", "1", "long-log,log-matching,late-leader,figure-8")), Ok(()));
}

#[test]
#[ignore = "long timeouts: .ci/full long"]
fn a_timer_that_no_heartbeat_restarts_is_noticed_with_the_chapter_s_timeout() {
    let forgetful = [("now()\n        self.restart_timer()\n        return", "now()\n        return")];
    assert_eq!(all_name(2, &grade(&forgetful, "basic 9", "6", "leader")), Ok(()));
}

#[test]
#[ignore = "all rounds of a stage: .ci/full long"]
fn a_stage_whose_situation_does_not_arise_says_what_it_needs() {
    let refusal = "        term, index = self.term, len(self.log)\n";
    let changes =
        [(refusal, &*format!("        if 'stray' in command[1]:\n            return False\n{refusal}"))];
    let stage = &grade(&changes, "raft", "1", "long-log")[0];
    assert!(
        stage["untested"] == true && stage["remarks"].to_string().contains("uncommitted entries"),
        "{stage:#}"
    );
}

#[test]
#[ignore = "all rounds of a stage: .ci/full long"]
fn a_node_that_hangs_up_before_a_vote_can_be_late_is_tested() {
    let changes = [("plumbing.serve(", "plumbing.TIMEOUT /= 3\nplumbing.serve(")];
    let stage = &grade(&changes, "raft 9", "1", "late-reply")[0];
    assert!(stage["outcome"] == "passed" && stage["untested"] == false, "{stage:#}");
}

#[test]
#[ignore = "a long stage: .ci/full long"]
fn linearizability_tries_a_coup_only_three_times() {
    // Each attempt has a key of its own. This node spoils each attempt, and crashes in a fourth one.
    let spoiling = "        if sum('price' in key for key in self.data) > 3:
            plumbing.os._exit(1)
        if 'new' in str(command[2]):
            return False
        term, index =";
    let stage = &grade(&[("        term, index =", spoiling)], "raft", "1", "linearizability")[0];
    assert!(stage["outcome"] == "passed" && stage["untested"] == false, "{stage:#}");
}

#[test]
#[ignore = "half an hour: .ci/full grader"]
fn ten_gradings_without_each_task() {
    const RUNS: usize = 10;
    const AT_ONCE: usize = 12;
    let omissions: Vec<_> =
        (1..=LAST_TASK).flat_map(|task| [without(task, true), without(task, false)]).collect();
    let misses = run_all(&omissions, RUNS, AT_ONCE);

    let passes = |(arguments, last): (&'static str, usize)| -> Job<'static> {
        let is_due = |stage: &usize| *stage != PRE_VOTE || !arguments.ends_with('9');
        let stages = (1..=last).filter(is_due).map(|it| it.to_string()).collect::<Vec<_>>().join(",");
        let job =
            move || match grade(&[], arguments, "1", &stages).iter().find(|it| it["outcome"] != "passed") {
                Some(stage) => Err(format!("{stage:#}")),
                None => Ok(()),
            };
        (arguments.to_owned(), Box::new(job))
    };
    let correct = [("raft", 23), ("raft 9", 23), ("basic", 9), ("basic 9", 9)].map(passes);
    expect_at_most(0, RUNS, &run_all(&correct, RUNS, AT_ONCE));
    expect_at_most(1, RUNS, &misses);
}
