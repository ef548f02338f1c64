//! The promises of commands that run a user's command, and the ways in which long commands end.

use bellwether_base::env::platform;
use rustix::process::Signal;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use crate::cli::conventions::user::{ScriptOutput, User};
use crate::support::child::{end, lines, next, signal};
use crate::support::{Cluster, WAIT_TIMEOUT, eventually};

/// Each runs the command after it.
const SUPERVISORS: [&str; 5] = [
    "bellwether lock a --ttl 10s --",
    "bellwether elect a --ttl 10s --",
    "bellwether lease run --ttl 10s --",
    "bellwether watch key --initial --",
    "bellwether template a.tmpl --watch --",
];

/// Asks as sudo and ssh do for a password.
const ASKS: &str = "stty -echo </dev/tty; printf 'word? ' >/dev/tty; read x </dev/tty; stty echo </dev/tty; echo \"got $x\"; exit 7";

async fn until_stopped(pid: &str) {
    let pid = pid.trim().parse().expect("a process id");
    let is_stopped = || platform::is_stopped(pid).expect("it exists");
    eventually(WAIT_TIMEOUT, || async { if is_stopped() { Ok(()) } else { Err(format!("{pid} runs")) } })
        .await;
}

async fn user() -> User {
    let user = User::new().await;
    user.put("key", "1").await;
    user.write("a.tmpl", "{% set key = get('key') %}");
    user.write("asks", ASKS);
    user
}

/// Standard output ends only when the last process that has it is gone.
#[tokio::test(flavor = "multi_thread")]
async fn a_command_ends_with_its_killed_supervisor() {
    let user = user().await;
    user.write("leaves.py", "import os, time; os.setpgrp(); print('began', flush=True); time.sleep(600)");
    user.write("stubborn", "trap '' TERM; sleep 600 & python3 leaves.py; wait");
    let kill = async |supervisor: &str| {
        let mut child = user.start(&format!("exec {supervisor} sh stubborn"));
        let mut output = lines(&mut child);
        assert_eq!(next(&mut output).await, "began");
        signal(&child, Signal::KILL);
        assert!(matches!(timeout(WAIT_TIMEOUT, output.next_line()).await, Ok(Ok(None))), "{supervisor}");
    };
    futures::future::join_all(SUPERVISORS.map(kill)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_children_of_a_script_that_traps_sigterm_end_before_the_supervisor() {
    let user = user().await;
    user.write("tidy", "trap 'exit 1' TERM; (trap '' TERM; echo began; exec sleep 600) & wait");
    let terminate = async |supervisor: &str| {
        let mut child = user.start(&format!("exec {supervisor} sh tidy"));
        let mut output = lines(&mut child);
        assert_eq!(next(&mut output).await, "began");
        signal(&child, Signal::TERM);
        assert!(matches!(timeout(WAIT_TIMEOUT, output.next_line()).await, Ok(Ok(None))), "{supervisor}");
    };
    futures::future::join_all(SUPERVISORS.map(terminate)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(target_os = "linux")]
async fn a_command_keeps_its_huge_pages() {
    let (user, shows) = (user().await, "sed -n /THP_enabled/p /proc/self/status");
    let under_lock = user.run_ok(&format!("bellwether lock a -- {shows}")).await;
    assert_eq!(under_lock.out, user.run_ok(shows).await.out);
}

#[tokio::test(flavor = "multi_thread")]
async fn nohup_protects_the_supervisor_and_its_command() {
    let script = "nohup bellwether lock a -- sh -c 'kill -HUP $PPID; sleep 0.5; echo survived'";
    assert_eq!(user().await.run_ok(script).await.out, "survived\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_stays_but_the_children_of_a_killed_command_do_not() {
    let user = user().await;
    let mut child =
        user.start("bellwether lock a -- sh -c '(while [ ! -e go ]; do sleep 0.05; done; echo alive) &'");
    let mut output = lines(&mut child);
    assert!(end(&mut child).await.success());
    user.write("go", "");
    assert_eq!(next(&mut output).await, "alive");

    let ran = user.run("bellwether lock a --ttl 5s -- sh -c 'sleep 600 & kill -KILL $$'").await;
    assert_eq!(ran.code, Some(137));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_may_ask_on_the_terminal() {
    let user = user().await;
    let nested = ["bellwether lock outer -- bellwether lock inner --"];
    for supervisor in SUPERVISORS.into_iter().chain(nested) {
        for input in ["", "</dev/null"] {
            // The script can read only if it has the terminal again.
            let mut terminal = user.terminal(&format!(
                "{supervisor} sh asks {input}; echo \"code $?\"; read y; echo \"then $y\""
            ));
            terminal.until("word? ").await;
            terminal.press("yes\n").await;
            terminal.until("got yes").await;
            terminal.until("code 7").await;
            terminal.press("more\n").await;
            terminal.until("then more").await;
        }

        let mut terminal = user.terminal(&format!("exec {supervisor} sh asks"));
        terminal.until("word? ").await;
        terminal.press("\x03").await;
        assert_eq!(terminal.exit_code().await, Some(130), "{supervisor}");
    }
    assert_eq!(user.run_ok("bellwether lease list --json").await.out, "[]\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn ctrl_z_pauses_the_command_with_its_supervisor() {
    let user = user().await;
    user.write("works", "echo $$ > pid; echo 'word? '; while [ ! -e go ]; do sleep 0.05 & wait; done; rm go; echo 'got yes'; exit 7");
    let mut terminal = user.terminal("PS1='ready> ' exec bash --norc -i");
    for command in ["lock a -- sh asks", "watch key --initial -- sh asks", "lock a -- sh works </dev/null"] {
        terminal.until("ready> ").await;
        terminal.press(&format!("bellwether {command}\n")).await;
        terminal.until("word? ").await;
        terminal.press("\x1a").await;
        terminal.until("Stopped").await;
        terminal.until("ready> ").await;
        if command.contains("works") {
            until_stopped(&user.read("pid")).await;
            user.write("go", "");
        }

        terminal.press("fg; echo \"code $?\"\n").await;
        terminal.until(&format!("{}\r\n", command.replace("</", "< /"))).await;
        if command.contains("asks") {
            terminal.press("yes\n").await;
        }
        terminal.until("got yes").await;
        terminal.until("code 7").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_ends_a_paused_command() {
    let user = user().await;
    for supervisor in SUPERVISORS {
        let mut child = user.start(&format!("exec {supervisor} sh -c 'echo $$; kill -STOP $$; sleep 600'"));
        let pid = next(&mut lines(&mut child)).await;
        until_stopped(&pid).await;
        signal(&child, Signal::TERM);
        assert_eq!(end(&mut child).await.code(), Some(143), "{supervisor}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_long_command_ends_at_sigint_and_at_sigterm() {
    let (user, old) = (user().await, Cluster::started(1, &[]).await);
    let import = format!("import --etcd {} copied/", old.url(0));
    // Each prints something when it is under way.
    let others = [
        "watch key --initial",
        "template b.tmpl --watch",
        "status --watch",
        "snapshot save backups --every 1h",
        &import,
    ];
    user.write("b.tmpl", "{{ get('key') }}\n");
    let supervisors = SUPERVISORS.map(|supervisor| format!("{supervisor} sh -c 'echo; exec sleep 600'"));
    for command in supervisors.into_iter().chain(others.map(|command| format!("bellwether {command}"))) {
        for (sent, code) in [(Signal::INT, 130), (Signal::TERM, 143)] {
            let mut child = user.start(&format!("exec {command} 2>&1"));
            let mut output = lines(&mut child);
            next(&mut output).await;
            signal(&child, sent);
            // A signal is the regular end of a copy that follows etcd.
            let code = if command.contains("import") { 0 } else { code };
            assert_eq!(end(&mut child).await.code(), Some(code), "{command}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_ends_a_command_whose_output_nobody_reads() {
    let user = user().await;
    user.put("long", &format!("\"{}\"", "x".repeat(500_000))).await;
    let block = async |command: &str| {
        let mut child = user.start(&format!("exec bellwether {command}"));
        child.stdout.as_mut().expect("piped").read_u8().await.expect("it has begun to write");
        signal(&child, Signal::TERM);
        assert_eq!(end(&mut child).await.code(), Some(143), "{command}");
    };
    futures::future::join_all(["watch long --initial", "export", "get long"].map(block)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_template_runs_its_command_until_it_has_succeeded_once() {
    let user = user().await;
    user.write("a.tmpl", "{{ get('key') }}\n");
    let template = |command: &str| format!("exec bellwether template a.tmpl --file out -- sh -c '{command}'");
    let reload = template("cat out >> loaded");
    assert_eq!(user.run(&template("exit 9")).await.code, Some(9));
    user.run_ok(&reload).await;
    user.run_ok(&reload).await;
    assert_eq!(user.read("loaded"), "1\n");

    user.put("key", "2").await;
    let child = user.start(&template("echo > began; exec sleep 600"));
    user.wait_for("began").await;
    signal(&child, Signal::KILL);
    ScriptOutput::of(child).await;
    user.run_ok(&reload).await;
    assert_eq!(user.read("loaded"), "1\n2\n");
    assert_eq!(user.run_ok("ls -A | grep -c bellwether || true").await.out, "0\n", "no marker is left");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_that_continues_as_suggested_misses_nothing() {
    let user = user().await;
    // The order of the names is not that of the revisions.
    for key in ["w/c", "w/b", "w/a"] {
        user.put(key, "1").await;
    }
    let handler = "key=${BELLWETHER_CHANGED_KEY#w/}\n\
                   case $key in b|e) [ -e $key ] || { touch $key; exit 9; };; esac\n\
                   echo $key >> log\n\
                   case $key in c) bellwether txn --put w/d=1 --put w/e=1 --put w/f=1;; f) kill $PPID;; esac";
    user.write("handler", handler);

    let mut flags = "--initial".to_owned();
    for code in [9, 9, 143] {
        let ran = user.run(&format!("bellwether watch w/ {flags} -- sh handler")).await;
        assert_eq!(ran.code, Some(code), "{ran:?}");
        let (_, advice) = ran.stderr.split_once("watch with ").expect("an advice");
        flags = advice.trim().trim_end_matches(" again").to_owned();
    }
    assert_eq!(user.read("log").replace('\n', ""), "aabcddef");
}
