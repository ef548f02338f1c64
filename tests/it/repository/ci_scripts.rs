//! The scripts that run the tests: no check may pass without running, and no test may see the caller's settings or
//! leave something behind.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use bellwether_base::env::platform;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tempfile::TempDir;

use crate::repository::docs::sources;
use crate::support::repository::{entries, read, root};
use crate::support::{WAIT_TIMEOUT, eventually, output_text};

/// A shell script in the place of a test binary.
struct Script {
    dir: TempDir,
    path: PathBuf,
}

impl Script {
    /// Cargo's runner knows a test binary by a path like this one.
    fn as_test(text: &str) -> Self {
        Self::at("deps/it-0123456789abcdef", text)
    }

    fn at(path: &str, text: &str) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join(path);
        fs::create_dir_all(path.parent().expect("a directory")).expect("created");
        // A file that this process has written may still be open in another test's fork, and then cannot be run.
        let written = Command::new("sh")
            .args(["-c", r#"printf '#!/bin/sh\n%s\n' "$1" >"$0""#])
            .arg(&path)
            .arg(text)
            .status();
        assert!(written.expect("a shell").success());
        fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).expect("changed");
        Self { dir, path }
    }

    /// Runs it as cargo would.
    fn run(&self, env: &[(&str, &str)]) -> Output {
        self.command(runner()).arg(&self.path).envs(env.iter().copied()).output().expect("the runner starts")
    }

    /// A command in its directory, which knows nothing of the run that this test is part of.
    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.dir.path());
        command.env_remove("CI").env_remove("TEST_ALLOWED_SKIPS").env_remove("TEST_SKIP_LOG");
        command
    }

    /// A script like `.ci/run`, with `--keep-going`. Its steps are the functions `first` and `second`, which find this
    /// script in `$script` and its directory in `$dir`.
    fn steps(&self, functions: &str) -> Command {
        let text = format!("source \"$0\"; STEPS=(first second); {functions}; run_steps --keep-going");
        let mut command = self.command("bash");
        command.args(["-euo", "pipefail", "-c", &text]).arg(root().join(".ci/steps"));
        command
            .env("script", &self.path)
            .env("dir", self.dir.path())
            .env("CARGO_TARGET_DIR", self.dir.path());
        command
    }

    async fn wait_written(&self, file: &str) {
        eventually(WAIT_TIMEOUT, || async {
            let is_written = fs::read(self.dir.path().join(file)).is_ok_and(|bytes| bytes.ends_with(b"\n"));
            if is_written { Ok(()) } else { Err(format!("{file} is missing")) }
        })
        .await;
    }

    fn read(&self, file: &str) -> String {
        read(self.dir.path().join(file)).trim().to_owned()
    }

    async fn wait_gone(&self, pid_file: &str) {
        let pid = self.read(pid_file).parse().expect("a process id");
        eventually(WAIT_TIMEOUT, || async {
            // A zombie has no command line.
            let is_zombie = fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.is_empty());
            if platform::usage(pid).is_none() || is_zombie {
                Ok(())
            } else {
                Err(format!("{pid} still runs"))
            }
        })
        .await;
    }
}

fn runner() -> PathBuf {
    root().join("tests/testkit/bin/cargo-runner")
}

const SETTINGS: [(&str, &str); 5] = [
    ("BELLWETHER_UNRELATED", "1"),
    ("PORT", "1"),
    ("ETCD_NAME", "a"),
    ("http_proxy", "http://127.0.0.1:1"),
    ("XDG_CONFIG_HOME", "/a"),
];

#[test]
fn a_test_sees_none_of_the_caller_s_settings() {
    let script = Script::as_test("env; ls -A \"$HOME\" >home");
    let env = output_text(&script.run(&[&SETTINGS[..], &[("TEST_SEED", "7 8")]].concat()));

    for (name, _) in SETTINGS {
        assert!(!env.lines().any(|line| line.starts_with(&format!("{name}="))), "{env}");
    }
    assert!(env.contains("TEST_SEED=7 8\n") && env.contains("PROPTEST_RNG_SEED=7 8\n"), "{env}");
    assert_eq!(script.read("home"), ".curlrc");
}

#[test]
fn a_test_s_temporary_directory_needs_no_quotes() {
    let script = Script::as_test("echo $TMPDIR >dir");
    let odd = script.dir.path().join("My [Files]");
    fs::create_dir(&odd).expect("created");

    assert!(script.run(&[("TMPDIR", &odd.display().to_string())]).status.success());
    assert!(!script.read("dir").contains([' ', '[']), "{}", script.read("dir"));
}

#[test]
fn the_program_of_cargo_run_sees_all_of_them() {
    let output = Script::at("debug/bellwether", "env; echo arguments: $#; exit 3").run(&SETTINGS);

    let env = output_text(&output);
    assert!(SETTINGS.iter().all(|(name, value)| env.contains(&format!("{name}={value}\n"))), "{env}");
    assert!(env.contains("arguments: 0\n"), "{env}");
    assert_eq!(output.status.code(), Some(3));
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_process_that_is_left_behind_is_killed_and_fails_the_run() {
    // Each has lost one of the two marks by which it can be found.
    let script = Script::as_test(
        "env -i setsid sleep 601 >/dev/null 2>&1 & echo $! >first; sleep 602 9<&- >/dev/null 2>&1 & echo $! >second",
    );
    let output = script.run(&[]);

    let text = output_text(&output);
    assert!(!output.status.success() && text.contains("sleep 601") && text.contains("sleep 602"), "{text}");
    script.wait_gone("first").await;
    script.wait_gone("second").await;
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_killed_test_leaves_neither_processes_nor_files() {
    let script = Script::as_test(
        "mktemp -d >dir; sleep 600 >/dev/null 2>&1 & echo $! >pid; kill -STOP $!; kill -KILL $$",
    );
    assert_eq!(script.run(&[]).status.code(), Some(128 + 9));

    script.wait_gone("pid").await;
    assert!(!Path::new(&script.read("dir")).exists());
}

#[test]
fn a_skip_is_listed_last_and_fails_in_ci_unless_it_is_allowed() {
    let skip = root().join("tests/testkit/bin/skip");
    let script =
        Script::as_test(&format!("'{}' disks::full 'no root' || exit; echo results >&2", skip.display()));

    for env in [&[][..], &[("CI", "false")], &[("CI", "true"), ("TEST_ALLOWED_SKIPS", "other, disks::*")]] {
        let output = script.run(env);
        assert!(output.status.success(), "{env:?}");
        assert_eq!(output_text(&output), "results\nSKIPPED disks::full: no root\n", "{env:?}");
    }
    for env in [&[("CI", "true")][..], &[("CI", "1")], &[("CI", "true"), ("TEST_ALLOWED_SKIPS", "disks")]] {
        let output = script.run(env);
        assert!(!output.status.success() && output_text(&output).contains("no root"), "{env:?}: {output:?}");
    }
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_second_interrupt_does_not_stop_the_cleaning() {
    let script =
        Script::as_test("cd \"$TMPDIR\"; seq 3000 | xargs touch; pwd >\"$OLDPWD/dir\"; exec sleep 600");
    let mut command = script.command(runner());
    let mut run =
        command.arg(&script.path).process_group(0).stderr(Stdio::null()).spawn().expect("it starts");
    script.wait_written("dir").await;

    eventually(WAIT_TIMEOUT, || async {
        // It fails when the group is gone.
        let _ = kill_process_group(Pid::from_child(&run), Signal::INT);
        if Path::new(&script.read("dir")).exists() {
            Err("the files are still there".to_owned())
        } else {
            Ok(())
        }
    })
    .await;
    assert!(!run.wait().expect("a child").success());
}

#[test]
fn an_editor_may_pass_the_runner_s_own_flags() {
    let script = Script::as_test("echo \"$@\"");
    let flags = ["-Z", "unstable-options", "--report-time"];
    let output = script.command(runner()).arg(&script.path).args(flags).output().expect("the runner starts");
    assert_eq!(output_text(&output).trim(), flags.join(" "));
}

#[test]
#[cfg(target_os = "linux")]
fn the_verdict_of_a_run_has_the_skips_whatever_happens_to_the_logs() {
    let skip = root().join("tests/testkit/bin/skip");
    let script = Script::as_test(&format!("'{}' disks 'no root'; printf 'no newline'", skip.display()));
    let steps = r#"first() { "$testkit/bin/cargo-runner" "$script"; }; second() { : >"$logs/first.log"; }"#;
    let output = script.steps(steps).output().expect("bash starts");

    let text = output_text(&output);
    assert!(output.status.success() && text.contains("\nSKIPPED disks: no root\nci: INCOMPLETE"), "{text}");
}

#[test]
fn a_step_in_the_background_runs_beside_the_next_and_can_fail_the_run() {
    let script = Script::as_test("");
    let steps = r#"STEPS_IN_BACKGROUND=first
        first() { until [ -e "$dir/second" ]; do sleep 0.1; done; echo waited; false; echo continued; }
        second() { touch "$dir/second"; }"#;
    let output = script.steps(steps).output().expect("bash starts");

    let text = output_text(&output);
    assert!(text.contains("waited\n") && !text.contains("continued"), "{text}");
    assert!(!output.status.success() && text.contains("ci: FAILED") && text.ends_with(" first\n"), "{text}");
}

/// The paused process has only the mark of the inner supervisor, like a node of a Rust test.
#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_signal_ends_a_whole_run() {
    let to_group: fn(Pid, Signal) -> rustix::io::Result<()> = kill_process_group;
    for (send, signal) in [
        (to_group, Signal::INT),
        (to_group, Signal::TERM),
        (to_group, Signal::HUP),
        (kill_process, Signal::TERM),
        (kill_process, Signal::KILL),
    ] {
        let script = Script::as_test(
            "env -i setsid sleep 600 >/dev/null 2>&1 & kill -STOP $!; echo $! >pid; exec sleep 600",
        );
        let steps = r#"first() { cd "$dir"; "$testkit/bin/cargo-runner" "$script"; }; second() { touch "$dir/second"; }"#;
        let mut run = script
            .steps(steps)
            .process_group(0)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("bash starts");
        script.wait_written("pid").await;

        send(Pid::from_child(&run), signal).expect("it still runs");
        assert!(!run.wait().expect("a child").success(), "{signal:?}");
        script.wait_gone("pid").await;
        assert!(!script.dir.path().join("second").exists(), "{signal:?}");
    }
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn the_tests_end_with_cargo() {
    let script = Script::as_test("echo $$ >pid; exec sleep 600");
    let mut cargo = script.command("sh");
    cargo.stderr(Stdio::null());
    let mut cargo =
        cargo.args(["-c", r#""$0" "$1"; true"#]).arg(runner()).arg(&script.path).spawn().expect("sh starts");
    script.wait_written("pid").await;

    cargo.kill().and_then(|()| cargo.wait()).expect("it still runs");
    script.wait_gone("pid").await;
}

/// The files below a directory, except what tools have left there.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in entries(dir) {
        let name = path.file_name().expect("a name").to_string_lossy();
        if name.starts_with('.') || ["target", "node_modules"].contains(&&*name) {
            continue;
        }
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.push(path);
        }
    }
    found
}

/// The executable scripts below a directory, except those that make fixtures.
fn scripts(dir: &Path) -> Vec<PathBuf> {
    let mut found = files(dir);
    found.retain(|path| !path.ends_with("make") && !path.ends_with("make-pasts"));
    found.retain(|path| path.metadata().is_ok_and(|file| file.permissions().mode() & 0o100 != 0));
    found
}

/// The lines of a script that are no comments.
fn code_of(script: &Path) -> String {
    let text = read(script);
    text.lines().filter(|line| !line.trim_start().starts_with('#')).collect::<Vec<_>>().join("\n")
}

/// The code of `.ci/run` and `.ci/full`, and of all test scripts that they call, directly or not.
/// Also returns the test scripts that nothing calls.
fn reachable_code() -> (String, Vec<PathBuf>) {
    let mut code = code_of(Path::new(".ci/run")) + &code_of(Path::new(".ci/full"));
    let mut uncalled = ["tests", "tools", "clients"].map(|dir| scripts(Path::new(dir))).concat();
    uncalled.retain(|script| !script.starts_with(root().join("tests/testkit")));
    assert!(uncalled.len() > 15, "only {uncalled:?} were found");

    while let Some(at) = uncalled.iter().position(|script| code.contains(&relative(script))) {
        code += &code_of(&uncalled.remove(at));
    }
    (code, uncalled)
}

fn relative(path: &Path) -> String {
    path.strip_prefix(root()).expect("in the repository").display().to_string()
}

#[test]
fn every_test_script_has_a_step() {
    let (_, uncalled) = reachable_code();
    assert!(uncalled.is_empty(), "no step of .ci/run or .ci/full calls {uncalled:?}");
}

/// A step selects a file of Python tests by its path, by that of its directory, or by `DIRECTORY/test_*.py`.
#[test]
fn every_python_test_has_a_step() {
    let (code, _) = reachable_code();
    let selects = |path: &Path| {
        let path = relative(path);
        code.split_whitespace().any(|word| word == path || word == format!("{path}/test_*.py"))
    };
    let mut tests = files(Path::new("tests"));
    tests.retain(|file| relative(file).contains("/test_") && relative(file).ends_with(".py"));
    assert!(tests.len() > 30, "only {tests:?} were found");

    tests.retain(|file| !selects(file) && !file.parent().is_some_and(selects));
    assert!(tests.is_empty(), "no step of .ci/run or .ci/full selects {tests:?}");
}

#[test]
fn every_step_is_in_its_list() {
    for script in [".ci/run", ".ci/full"] {
        let text = read(script);
        let (_, list) = text.split_once("STEPS=(").expect("a list of steps");
        let listed: Vec<&str> = list.split(')').next().expect("its end").split_whitespace().collect();

        for function in text.lines().filter_map(|line| line.strip_suffix("() {")) {
            let is_called = text.lines().any(|line| line.split_whitespace().next() == Some(function));
            assert!(listed.contains(&function) || is_called, "{script} never runs {function}");
        }
    }
}

#[test]
fn every_ignored_test_names_the_step_that_runs_it() {
    const FORM: &str = r#"#[ignore = "waits for a timeout: .ci/run slow"]"#;
    let (code, _) = reachable_code();
    let mut ignored = 0;
    for file in sources() {
        for line in read(&file)
            .lines()
            .map(str::trim)
            .filter(|line| line.starts_with("#[") && line.contains("ignore") && !line.contains("ignore_"))
        {
            let step = line.rsplit_once(": ").and_then(|(_, end)| end.split('"').next());
            // The simulation's step runs its whole package with optimisation, and CI runs on Linux.
            let is_simulation = line.contains("debug_assertions") && step == Some(".ci/full simulation");
            if is_simulation || line.contains(r#"not(target_os = "linux")"#) {
                continue;
            }
            let is_run =
                step.is_some_and(|step| step.starts_with(".ci/") && code.contains(&format!(" \"{step}\"")));
            assert!(is_run, "{}: no step runs {line}. Name one, as in {FORM}", file.display());
            let is_measurement = matches!(step, Some(".ci/full overload" | ".ci/full soak"));
            assert!(
                !is_measurement || file.starts_with(root().join("tests/it")),
                "only tests/it is measured: {line}"
            );
            ignored += 1;
        }
    }
    assert!(ignored > 30, "only {ignored} ignored tests were found");
}
