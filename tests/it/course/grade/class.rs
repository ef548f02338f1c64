//! `bellwether lab grade-class`.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::PROGRAM;
use crate::support::repository::read;
use crate::support::{WAIT_TIMEOUT, eventually, output_text};

const ASSIGNMENT: &str = r#"
build = "echo $PWD >> $BUILDS; sh build.sh"
command = "python3 node.py"
stages = ["routes"]
timeout = "300ms"
time_limit = "10s"
weights.routes = 2.5
"#;

fn submit(dir: &Path, name: &str, build: &str, source: &str) {
    let submission = dir.join("in").join(name);
    fs::create_dir_all(&submission).expect("made");
    // The student's own assignment has no effect.
    for (file, text) in [("build.sh", build), ("node.py", source), ("assignment.toml", "command = 1")] {
        fs::write(submission.join(file), text).expect("written");
    }
}

fn grade_class(dir: &Path) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(["lab", "grade-class", "in"]).current_dir(dir).env("BUILDS", dir.join("builds"));
    command
}

fn text_of(dir: &Path, file: &str) -> String {
    fs::read_to_string(dir.join(file)).unwrap_or_default()
}

#[test]
#[ignore = "waits for a time limit: .ci/run slow"]
fn a_broken_submission_costs_only_its_own_points_and_names_stay_text() {
    let (temporary, example) = (tempfile::tempdir().expect("a directory"), read("examples/node/node.py"));
    let dir = temporary.path();
    fs::write(dir.join("assignment.toml"), ASSIGNMENT).expect("written");
    submit(dir, "=1+1 <b> #?", "touch built", &example);
    submit(dir, "packed/hw3/store", "", &example);
    fs::write(dir.join("in/packed/report.pdf"), "").expect("written");
    submit(dir, "with-starter/starter", "", "raise SystemExit('untouched')");
    submit(dir, "with-starter", "", &example);
    fs::remove_file(dir.join("in/with-starter/assignment.toml")).expect("removed");
    submit(dir, "two/handout", "", "raise SystemExit('untouched')");
    submit(dir, "two/mine", "", &example);
    for solution in ["in/two/mine", "in/packed/hw3/store"] {
        fs::remove_file(dir.join(solution).join("assignment.toml")).expect("removed");
    }
    fs::create_dir(dir.join("in/moodle")).expect("made");
    fs::write(dir.join("in/moodle/hw3.zip"), "").expect("written");
    for handout in ["inside", "renamed", "zipped"] {
        submit(dir, handout, "", "raise SystemExit('untouched')");
    }
    submit(dir, "inside/solution", "", &example);
    for file in ["node.py", "build.sh"].map(|it| dir.join("in/renamed").join(it)) {
        fs::rename(&file, file.with_extension("txt")).expect("renamed");
    }
    fs::write(dir.join("in/zipped/solution.zip"), "").expect("written");
    submit(dir, "floods", "", "while True: print('<script>' * 100)");
    submit(dir, "hangs", "sleep 600", &example);
    submit(dir, "wrong", "echo 'error: no semicolon'; false", &example);
    submit(dir, "kills", "", "import os; os.kill(int(os.environ['_BELLWETHER_GUARD'].split('-')[0]), 9)");
    fs::write(dir.join("in/late.zip"), "").expect("written");

    let output = grade_class(dir).output().expect("it runs");
    let printed = output_text(&output);
    assert!(output.status.code() == Some(1) && printed.contains("3 of 12 submissions passed"), "{printed}");
    assert!(printed.contains("your permissions") && printed.contains("late.zip"), "{printed}");
    let rows = [
        "\u{feff}submission,points,max_points,status,first_failure,untested,routes,directory",
        r#""'=1+1 <b> #?",2.5,2.5,passed,,,2.5,"'=1+1 <b> #?""#,
        r#""floods",0,2.5,did not start,routes,,0,"floods""#,
        r#""hangs",0,2.5,did not start,routes,,0,"hangs""#,
        r#""inside",,2.5,not graded,,,,"#,
        r#""kills",,2.5,not graded,,,,"#,
        r#""moodle",,2.5,not graded,,,,"#,
        r#""packed",2.5,2.5,passed,,,2.5,"packed/hw3/store""#,
        r#""renamed",,2.5,not graded,,,,"#,
        r#""two",,2.5,not graded,,,,"#,
        r#""with-starter",2.5,2.5,passed,,,2.5,"with-starter""#,
        r#""wrong",0,2.5,did not start,routes,,0,"wrong""#,
        r#""zipped",,2.5,not graded,,,,"#,
    ];
    assert_eq!(text_of(dir, "grades/grades.csv").lines().collect::<Vec<_>>(), rows);
    assert!(!dir.join("in/=1+1 <b> #?/built").exists(), "the build has changed the original");

    let page = text_of(dir, "grades/index.html");
    assert!(
        page.contains("submissions/%3D1%2B1%20%3Cb%3E%20%23%3F/grade.html") && !page.contains("<b> #"),
        "{page}"
    );
    assert!(page.contains("no semicolon") && printed.contains("did not start: 3"), "{page}\n{printed}");
    let flood = text_of(dir, "grades/submissions/floods/grade.html");
    assert!(flood.contains("Only the last 256 KiB") && flood.len() < 2 << 20 && !flood.contains("<script"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_run_grades_only_what_is_missing_or_has_changed() {
    let (temporary, example) = (tempfile::tempdir().expect("a directory"), read("examples/node/node.py"));
    let dir = temporary.path();
    let assignment = ASSIGNMENT.replace("10s", "10m");
    fs::write(dir.join("assignment.toml"), &assignment).expect("written");
    submit(dir, "a", "", &example);
    submit(dir, "b", "[ -e $BUILDS.go ] || sleep 600", &example);
    let builds = || text_of(dir, "builds").lines().count();

    let mut first = grade_class(dir).stderr(Stdio::null()).spawn().expect("it starts");
    eventually(WAIT_TIMEOUT, || async {
        let table = text_of(dir, "grades/grades.csv");
        if table.contains("\"a\",2.5") && builds() == 2 { Ok(()) } else { Err(table) }
    })
    .await;
    let rival = grade_class(dir).output().expect("it runs");
    kill_process(Pid::from_child(&first), Signal::KILL).expect("it runs");
    first.wait().expect("it ends");
    assert!(output_text(&rival).contains("another grading"), "{rival:?}");

    let run = || {
        let output = grade_class(dir).output().expect("it runs");
        assert!(output.status.success(), "{}", output_text(&output));
        (builds(), text_of(dir, "grades/grades.csv").lines().skip(1).collect::<Vec<_>>().join(" "))
    };
    fs::write(dir.join("builds.go"), "").expect("written");
    assert_eq!(run(), (3, r#""a",2.5,2.5,passed,,,2.5,"a" "b",2.5,2.5,passed,,,2.5,"b""#.to_owned()));

    fs::write(dir.join("assignment.toml"), assignment.replace("2.5", "4")).expect("written");
    submit(dir, "b", "[ -e $BUILDS.tool ]", &example);
    assert_eq!(run(), (4, r#""a",4,4,passed,,,4,"a" "b",0,4,did not start,routes,,0,"b""#.to_owned()));

    // Neither a missing tool nor a run with another seed has a lasting effect.
    assert!(grade_class(dir).args(["--seed", "2"]).output().expect("it runs").status.success());
    fs::write(dir.join("builds.tool"), "").expect("written");
    assert_eq!(run(), (7, r#""a",4,4,passed,,,4,"a" "b",4,4,passed,,,4,"b""#.to_owned()));

    fs::create_dir_all(dir.join("late/c")).expect("made");
    let late = Command::new(PROGRAM)
        .args(["lab", "grade-class", "late"])
        .current_dir(dir)
        .output()
        .expect("it runs");
    assert!(output_text(&late).contains("it has the results of in/"), "{late:?}");
    let foreign = grade_class(dir).args(["--results", "in/a"]).output().expect("it runs");
    assert!(output_text(&foreign).contains("other files than results"), "{foreign:?}");
    let inside = grade_class(dir).args(["--results", "in/a/out"]).output().expect("it runs");
    assert!(
        output_text(&inside).contains("inside a submission") && !dir.join("in/a/out").exists(),
        "{inside:?}"
    );
}

#[test]
#[ignore = "waits for a leader that never comes: .ci/run slow"]
fn a_saved_zero_ends_when_an_archive_appears_beside_the_graded_directory() {
    let temporary = tempfile::tempdir().expect("a directory");
    let dir = temporary.path();
    fs::write(dir.join("assignment.toml"), ASSIGNMENT).expect("written");
    let no_routes = "import http.server as it, os; it.test(port=int(os.environ['PORT']), bind='127.0.0.1')";
    submit(dir, "a/handout", "", no_routes);
    let expect_row = |row: &str| {
        let printed = output_text(&grade_class(dir).output().expect("it runs"));
        assert!(text_of(dir, "grades/grades.csv").contains(row), "{printed}");
    };

    expect_row(r#""a",0,2.5,failed"#);
    fs::write(dir.join("in/a/solution.zip"), "").expect("written");
    expect_row(r#""a",,2.5,not graded"#);
}

#[test]
#[ignore = "several gradings: .ci/run slow"]
fn the_commands_run_where_the_student_ran_them() {
    let example = read("examples/node/node.py");
    for (command, files, directory) in [
        ("cd src && python3 node.py", &["assignment.toml", "src/node.py"][..], "a"),
        ("cd src && python3 node.py", &["hw3/src/node.py"], "a/hw3"),
        ("(cd src; python3 node.py )", &["hw3/assignment.toml", "hw3/src/node.py"], "a/hw3"),
        ("(cd src && python3 node.py)", &["hw3/src/node.py"], "a/hw3"),
        ("cd lib && cd .. && python3 node.py", &["hw3/lib/more.py", "hw3/node.py"], "a/hw3"),
        ("cd $PWD && python3 node.py", &["hw3/node.py"], "a/hw3"),
        ("cd $PWD/src && python3 node.py", &["assignment.toml", "src/node.py"], "a"),
        ("env --chdir=./src python3 node.py", &["assignment.toml", "src/node.py"], "a"),
        ("python3 node.py", &["assignment.toml", "solution/node.py"], "a/solution"),
        ("python3 node.py", &["hw2/node.py", "hw3/assignment.toml", "hw3/node.py"], "a/hw3"),
        ("python3 node.py", &["handout/assignment.toml", "hw3/node.py"], "a/hw3"),
        ("python3 node.py", &["hw3/node.py", "hw3/old/assignment.toml", "hw3/old/node.py"], "a/hw3"),
    ] {
        let temporary = tempfile::tempdir().expect("a directory");
        let dir = temporary.path();
        let assignment = format!("command = '{command}'\nstages = ['routes']\ntimeout = '300ms'");
        fs::write(dir.join("assignment.toml"), assignment).expect("written");
        for file in files.iter().map(|file| dir.join("in/a").join(file)) {
            fs::create_dir_all(file.parent().expect("a directory")).expect("made");
            fs::write(file, &example).expect("written");
        }

        let printed = output_text(&grade_class(dir).output().expect("it runs"));
        let row = format!(r#""a",1,1,passed,,,1,"{directory}""#);
        assert!(text_of(dir, "grades/grades.csv").contains(&row), "{command} with {files:?}: {printed}");
        assert!(!printed.contains("may be in"), "{printed}");
    }
}

#[test]
#[ignore = "several stages: .ci/run slow"]
fn a_row_with_a_failure_names_the_other_copies() {
    let (temporary, example) = (tempfile::tempdir().expect("a directory"), read("examples/node/node.py"));
    let dir = temporary.path();
    let assignment = ASSIGNMENT.replace(r#""routes""#, r#""routes", "durability""#).replace("10s", "1m");
    fs::write(dir.join("assignment.toml"), assignment).expect("written");
    submit(dir, "a", "", &example);
    submit(dir, "a/final", "", &example);

    let printed = output_text(&grade_class(dir).output().expect("it runs"));
    assert!(printed.contains(r#"failed: durability; the work may be in "final""#), "{printed}");
    assert!(text_of(dir, "grades/index.html").contains("the work may be in"));
}
