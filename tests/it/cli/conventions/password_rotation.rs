//! Commands that run for a long time, while their password and its file change at different moments.

use std::time::Duration;

use tokio::process::Child;
use tokio::time::sleep;

use super::user::{ScriptOutput, User};
use crate::support::{WAIT_TIMEOUT, eventually};

const BELLWETHER: &str = "BELLWETHER_USER=root BELLWETHER_PASSWORD_FILE=password exec bellwether";
const COMMANDS: [&str; 8] = [
    "lock job -- sh -c 'echo > locked'",
    "elect job -- sh -c 'echo > elected'",
    "elect job --watch > leaders",
    "watch color --initial > changes",
    "template color.tmpl --watch --keep-going > colors",
    "template late.tmpl --watch --keep-going > late 2> missing",
    "snapshot save --follow continuous > followed",
    "snapshot save --every 2s scheduled > saved",
];
const GAP: Duration = Duration::from_secs(3);

async fn user_with_password() -> User {
    let user = User::new().await;
    for key in ["color", "locks/job/holder", "elections/job/holder"] {
        user.put(key, "1").await;
    }
    user.write("color.tmpl", "{{ get('color') }}\n\n");
    user.write("late.tmpl", "{{ get('late') }}\n\n");
    user.run_ok("echo first > password; bellwether auth enable < password").await;
    user
}

async fn wait_until(user: &User, script: &str) {
    eventually(WAIT_TIMEOUT, || async {
        let ran = user.run(script).await;
        if ran.code == Some(0) { Ok(()) } else { Err(format!("{script}: {ran:?}")) }
    })
    .await;
}

async fn start_all(user: &User) -> [Child; COMMANDS.len()] {
    let running = COMMANDS.map(|command| user.start(&format!("{BELLWETHER} {command}")));
    for file in ["leaders", "changes", "colors", "missing", "followed", "saved"] {
        user.wait_for(file).await;
    }
    for queue in ["locks", "elections"] {
        wait_until(user, &format!("test $({BELLWETHER} ls {queue}/job/ --count) = 2")).await;
    }
    running
}

/// The restart makes the watches log in again.
async fn change_password_before_its_file(user: &User) {
    user.run_ok("echo second | bellwether user passwd root --user root:first").await;
    user.node.stop(0).await;
    user.node.start(0).await;
}

fn assert_all_run(running: &mut [Child]) {
    for (child, command) in running.iter_mut().zip(COMMANDS) {
        assert_eq!(child.try_wait().expect("a child"), None, "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_outlast_a_rotation_in_either_order() {
    let user = user_with_password().await;
    let mut running = start_all(&user).await;

    change_password_before_its_file(&user).await;
    sleep(GAP).await;
    user.write("password", "second");
    user.run_ok(&format!("{BELLWETHER} put color 222")).await;
    wait_until(&user, "grep 222 colors && grep 222 changes").await;

    user.write("password", "third");
    user.run_ok("bellwether txn --put color=333 --put late=333 --user root:second").await;
    sleep(GAP).await;
    user.run_ok("echo third | bellwether user passwd root --user root:second").await;
    wait_until(&user, "grep 333 colors && grep 333 late && bellwether get late --from continuous").await;
    assert_all_run(&mut running);

    user.run_ok(&format!("{BELLWETHER} txn --delete locks/job/holder --delete elections/job/holder")).await;
    user.wait_for("locked").await;
    user.wait_for("elected").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_that_is_wrong_from_the_start_is_not_retried() {
    let user = user_with_password().await;
    user.write("password", "wrong");
    for command in COMMANDS {
        let ran = user.run(&format!("{BELLWETHER} {command}")).await;
        assert_eq!(ran.code, Some(7), "{command}: {ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_has_the_same_exit_code_through_the_gateway() {
    let user = user_with_password().await;
    user.write("password", "wrong");
    for command in ["user list", "role list", "alarm list", "login"] {
        let ran = user.run(&format!("{BELLWETHER} {command}")).await;
        assert_eq!(ran.code, Some(7), "{command}: {ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a minute: .ci/run slow"]
async fn a_password_that_stays_wrong_ends_the_commands() {
    let user = user_with_password().await;
    let mut running = start_all(&user).await;

    change_password_before_its_file(&user).await;
    sleep(Duration::from_secs(40)).await;
    assert_all_run(&mut running);
    for (child, command) in running.into_iter().zip(COMMANDS) {
        let ran = ScriptOutput::of(child).await;
        assert_eq!(ran.code, Some(7), "{command}: {ran:?}");
    }
}
