//! `bellwether run`: a program with keys as its environment.

use rustix::process::Signal;
use tokio::process::Child;

use super::conventions::user::{ScriptOutput, User};
use crate::support::child::signal;
use crate::support::{Cluster, WAIT_TIMEOUT, bellwether, eventually};

/// Logs its starts and signals. After SIGTERM, it ends with 9 as soon as there is no file `busy`.
const SERVER: &str = r#"
trap 'echo hup >> log' HUP
trap 'echo term >> log; while [ -e busy ]; do sleep 0.05; done; exit 9' TERM
echo "start ${A-none} ${B-none}" >> log
while :; do sleep 0.05; done
"#;

fn start_server(user: &User, flags: &str) -> Child {
    user.write("server", SERVER);
    user.start(&format!("exec bellwether run {flags} -- sh server 2> notes"))
}

pub(super) async fn wait_until(user: &User, file: &str, text: &str) {
    let has_text = async || user.read(file).contains(text).then_some(());
    let state = || format!("no {text:?} in {file}: {}{}", user.read("log"), user.read("notes"));
    eventually(WAIT_TIMEOUT, async || has_text().await.ok_or_else(state)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_gets_the_variables_of_an_export_and_later_folders_win() {
    let user = User::new().await;
    user.run_ok(
        r#"bellwether put base/db/host '"a $(b) \"c\"\n"'; bellwether put base/db/port 1; bellwether put base/v 1.10
           bellwether put web/db-port --raw two; bellwether put web/list '[1,"x"]'; bellwether put web/w 3 --ttl 1h
           bellwether put webshop/v 4"#,
    )
    .await;

    let script = r#"printf '%s|' "$DB_HOST" "$DB_PORT" "$V" "$LIST" "$OWN" "${SHOP_V-}" "$(cat)"; exit 7"#;
    user.write("script", script);
    let ran = user.run("echo input | V=0 OWN=kept bellwether run base/ web -- sh script").await;
    assert_eq!((ran.code, &*ran.out), (Some(7), "a $(b) \"c\"\n|two|1.10|[1,\"x\"]|kept||input|"), "{ran:?}");
    assert!(ran.stderr.contains("1 key, the first \"web/w\""), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_never_starts_without_its_variables() {
    let user = User::new().await;
    user.run_ok(
        r#"set -e; for key in good/a twice/a-b twice/a/b path/path load/ld/preload own/bellwether/endpoint; do bellwether put $key 1; done
           bellwether put leased/a 1 --ttl 1h; bellwether put zero/a '"\u0000"'; printf '\xff' | bellwether put bytes/a --raw -
           text() { head -c $1 /dev/zero | tr '\0' x; }; text 200000 | bellwether put long/a --raw -
           for n in $(seq 16); do text 100000 | bellwether put many/$n --raw -; done"#,
    )
    .await;

    for (folder, code, why) in [
        ("missing/", 3, "\"missing/\" has no keys"),
        ("leased/", 3, "has no keys without a lease"),
        ("''", 2, "name a folder"),
        ("twice/", 1, "would both become A_B"),
        ("path/", 1, "PATH, which chooses the code that runs; if you mean that, add --allow PATH"),
        ("load/", 1, "LD_PRELOAD, which chooses the code"),
        ("own/", 1, "BELLWETHER_ENDPOINT, which is a setting"),
        ("zero/", 1, "zero byte"),
        ("bytes/", 1, "is not text"),
        ("long/", 1, "has 200000 bytes"),
        ("many/", 1, "a program can get"),
    ] {
        let ran = user.run(&format!("bellwether run good/ {folder} --watch -- echo started")).await;
        assert!(
            ran.code == Some(code) && ran.stderr.contains(why) && ran.out.is_empty(),
            "{folder}: {ran:?}"
        );
    }

    user.node.kill9(0);
    let ran = user.run("bellwether run good/ -- echo started").await;
    assert!(ran.code != Some(0) && ran.out.is_empty(), "{ran:?}");
    let _server = start_server(&user, "good/ --wait-for-cluster");
    wait_until(&user, "notes", "waiting for the cluster").await;
    user.node.start(0).await;
    assert_eq!(user.wait_for("log").await, "start 1 none\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_restarts_the_program_once_and_nothing_else_does() {
    let user = User::new().await;
    user.run_ok("bellwether txn --put one/a=1 --put one/b=0 --put one/z=0 --put two/b=1").await;
    let server = start_server(&user, "one/ two/ --watch");
    wait_until(&user, "log", "start 1 1").await;

    // A daemon goes on after SIGHUP, and still needs its restarts.
    signal(&server, Signal::HUP);
    wait_until(&user, "log", "hup").await;
    user.run_ok("bellwether txn --put one/a=2 --put two/b=2").await;
    wait_until(&user, "log", "start 2 2").await;

    // None of these changes a variable, except the last, which is refused.
    user.run_ok(
        r#"bellwether put one/a '"2"'; bellwether put one/b 5 --ttl 1h; bellwether lock one/job -- true; bellwether put one/c 1 --ttl 1h
           bellwether txn --put one/a=3 --put two/path=3"#,
    )
    .await;
    wait_until(&user, "notes", "would become PATH").await;
    // Each skipped release is reported, but no heartbeat.
    user.node.put(0, "/key/one/beat?ttl=1h", "1").await.expect(200);
    let skipped = user.node.put(0, "/key/one/a", "4").await.expect(200).json()["revision"].clone();
    wait_until(&user, "notes", &format!("revision {skipped} are refused")).await;
    assert_eq!(user.read("notes").matches("would become PATH").count(), 2);

    user.node.kill9(0);
    wait_until(&user, "notes", "the command keeps running").await;
    user.node.start(0).await;
    user.node.wait_leader().await;
    user.run_ok("bellwether txn --delete one/a --delete two/path").await;
    wait_until(&user, "log", "start none 2").await;

    signal(&server, Signal::TERM);
    assert_eq!(ScriptOutput::of(server).await.code, Some(9));
    assert_eq!(user.read("log"), "start 1 1\nhup\nterm\nstart 2 2\nterm\nstart none 2\nterm\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_should_end_is_not_started_again() {
    for (is_signal_first, code) in [(true, 9), (false, 143)] {
        let user = User::new().await;
        user.put("one/a", "1").await;
        user.write("busy", "");
        let server = start_server(&user, "one/ --watch");
        wait_until(&user, "log", "start").await;

        if is_signal_first {
            signal(&server, Signal::TERM);
            wait_until(&user, "log", "term").await;
        }
        user.put("one/a", "2").await;
        if is_signal_first {
            // By the time that another process has seen the change, this one has.
            user.run_ok("bellwether run one/ -- sleep 0.5").await;
        } else {
            wait_until(&user, "log", "term").await;
            signal(&server, Signal::TERM);
        }
        std::fs::remove_file(user.path("busy")).expect("removed");
        assert_eq!(ScriptOutput::of(server).await.code, Some(code));
        assert_eq!(user.read("log"), "start 1 none\nterm\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_folders_are_read_at_one_revision() {
    let user = User::new().await;
    let release = async |number: u64| {
        let txn =
            format!(r#"{{"then":[{{"put":"one/a","value":{number}}},{{"put":"two/b","value":{number}}}]}}"#);
        user.node.post(0, "/v1/txn", &txn).await.expect(200);
    };
    release(0).await;
    let releases = async {
        for number in 1.. {
            release(number).await;
        }
    };
    let starts =
        r#"set -e; for _ in $(seq 20); do bellwether run one/ two/ -- sh -c '[ "$A" = "$B" ]'; done"#;
    tokio::select! {
        _ = user.run_ok(starts) => {}
        () = releases => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_run_needs_no_quorum() {
    let user = User::of(Cluster::started(3, &[]).await);
    user.run_ok("bellwether put one/a 1 --ack all; bellwether get one/a").await;
    user.node.kill9(1);
    user.node.kill9(2);
    assert_eq!(user.run_ok("bellwether run one/ --local -- printenv A").await.out, "1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_that_is_replaced_during_the_stop_never_starts() {
    let user = User::new().await;
    user.run_ok("bellwether put one/a 1; touch busy").await;
    let _server = start_server(&user, "one/ --watch");
    wait_until(&user, "log", "start 1").await;

    user.put("one/a", "2").await;
    wait_until(&user, "log", "term").await;
    user.run_ok("bellwether put one/a 3; rm busy").await;
    wait_until(&user, "log", "start 3").await;
    assert_eq!(user.read("log"), "start 1 none\nterm\nstart 3 none\n");
}

async fn variables(user: &User, arguments: &str) -> String {
    let show = "env | grep -iE '^(x_|java_)' | LC_ALL=C sort | xargs";
    user.run_ok(&format!("bellwether run {arguments} -- sh -c \"{show}\"")).await.out.trim().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn null_is_no_variable_and_flags_choose_the_names() {
    let user = User::new().await;
    user.write(
        "a.yaml",
        "x: {gone: a, blank: , text: 'null', Same: 1}\nx_same: null\npath: null\nJAVA_OPTS: -Xmx1g\n",
    );
    user.run_ok("bellwether apply a.yaml --into base/; bellwether put web/x/gone null").await;

    assert_eq!(
        variables(&user, "base/ web/ --allow JAVA_OPTS").await,
        "JAVA_OPTS=-Xmx1g X_SAME=1 X_TEXT=null"
    );
    let kept = variables(&user, "base/ --keep-case --allow HOME,JAVA_OPTS").await;
    assert_eq!(kept, "JAVA_OPTS=-Xmx1g x_Same=1 x_gone=a x_text=null");
    for refused in ["base/ --allow PATH", "base/ --keep-case"] {
        assert_eq!(user.run(&format!("bellwether run {refused} -- true")).await.code, Some(1));
    }

    for format in ["env", "docker-env", "properties"] {
        let ran = user.run_ok(&format!("bellwether export base/x/ -o {format}")).await;
        assert!(!ran.out.to_lowercase().contains("blank") && ran.stderr.contains("has no null"), "{ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hotfix_with_a_ttl_arrives_but_no_key_of_a_program_does() {
    let user = User::new().await;
    user.write("a.tmpl", "{{ tree('web/x/') }}");
    user.run_ok(
        "set -e; bellwether txn --put base/x/a=0 --put base/x/d=0 --put base/x/held=0 --put web/x/a=1 --put web/x/b=1 --put web/x/c=1
         bellwether put web/x/a 2 --ttl 1h; bellwether txn --put web/x/b=2 --put web/x/c=2 --ttl 1h; bellwether put web/x/d 2 --ttl 1h
         lease=$(bellwether lease grant --ttl 1h)
         for n in 1 2; do bellwether put web/x/held $n --lease $lease; bellwether put web/x/beat $n --ttl 4m; done",
    )
    .await;
    let check = async || {
        assert_eq!(variables(&user, "base/ web/").await, "X_A=2 X_B=2 X_C=2 X_D=2 X_HELD=0");
        assert_eq!(user.run_ok("bellwether template a.tmpl").await.out, r#"{"a":2,"b":2,"c":2}"#);
    };
    check().await;

    // Both are written more often than one page of the history shows.
    for key in ["a?ttl=1h", "beat?ttl=4m"].repeat(10) {
        user.node.put(0, &format!("/key/web/x/{key}"), "2").await.expect(200);
    }
    check().await;
    let newest = user.node.put(0, "/key/other", "1").await.expect(200).json()["revision"].clone();
    user.node
        .post(0, "/v3/kv/compaction", &format!(r#"{{"revision":{newest},"physical":true}}"#))
        .await
        .expect(200);
    check().await;
    user.run_ok("bellwether put web/x/a 2 --ttl 2h; bellwether put web/x/beat 3 --ttl 4m").await;
    check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hotfix_with_a_compacted_history_arrives_without_a_quorum() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    cluster.put(leader, "/key/app/a", "1").await.expect(200);
    let hotfix = cluster.put(leader, "/key/app/a?ttl=1h", "2").await.expect(200).json()["revision"].clone();
    let compaction = format!(r#"{{"revision":{hotfix},"physical":true}}"#);
    cluster.post(leader, "/v3/kv/compaction", &compaction).await.expect(200);
    (0..3).filter(|node| *node != leader).for_each(|node| cluster.kill9(node));

    let run = ["run", "app/", "--local", "--endpoint", &cluster.url(leader), "--", "printenv", "A"];
    let ran = bellwether(&run);
    assert_eq!(ran.stdout, b"2\n", "{ran:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_program_follows_a_hotfix_and_is_killed_only_after_its_time() {
    let user = User::new().await;
    user.run_ok("bellwether put one/a 1; touch busy").await;
    let server = start_server(&user, "one/ --watch --stop-timeout 300ms");
    wait_until(&user, "log", "start 1").await;
    user.run_ok("bellwether put one/a 2 --ttl 1h").await;
    wait_until(&user, "log", "start 2").await;
    assert!(user.read("notes").contains("sh has not ended within 300ms, so it got SIGKILL"));

    // The limit is not for a stop.
    signal(&server, Signal::TERM);
    wait_until(&user, "log", "start 2 none\nterm").await;
    wait_until(&user, "notes", "start its server with `exec`").await;
    user.run_ok("rm busy").await;
    assert_eq!(ScriptOutput::of(server).await.code, Some(9));
}

/// A first process and its worker, which log their signals. The first ends after SIGTERM or SIGINT once there is no
/// file `busy`, and the worker at once.
const POOL: &str = r#"
import os, signal, time
name = "first" if os.fork() else "worker"
wanted = {signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH, signal.SIGTERM, signal.SIGINT}
signal.pthread_sigmask(signal.SIG_BLOCK, wanted)
signal.signal(signal.SIGWINCH, print)
log = open(name, "w", buffering=1)
log.write("up\n")
while (got := signal.sigwait(wanted)) not in (signal.SIGTERM, signal.SIGINT): log.write(got.name + "\n")
log.write(got.name + "\n")
while name == "first" and os.path.exists("busy"): time.sleep(0.02)
"#;

async fn start_pool(supervisor: &str) -> (User, Child) {
    let user = User::new().await;
    user.put("one/a", "1").await;
    user.write("pool.py", POOL);
    user.write("busy", "");
    let child = user.start(&format!("exec bellwether {supervisor} -- python3 pool.py 2> notes"));
    for name in ["first", "worker"] {
        wait_until(&user, name, "up").await;
    }
    (user, child)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_first_process_of_a_service_gets_its_signals() {
    for supervisor in ["run one/", "register web 1"] {
        let (user, child) = start_pool(supervisor).await;
        let signals = [Signal::HUP, Signal::USR1, Signal::USR2, Signal::WINCH, Signal::TERM];
        for (sent, name) in signals.into_iter().zip(["HUP", "USR1", "USR2", "WINCH", "TERM"]) {
            signal(&child, sent);
            wait_until(&user, "first", name).await;
        }
        assert_eq!(user.read("worker"), "up\n");

        user.run_ok("rm busy").await;
        assert_eq!(ScriptOutput::of(child).await.code, Some(0));
        assert_eq!(user.read("worker"), "up\nSIGTERM\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ctrl_c_and_a_lost_lock_reach_all_processes_of_a_service() {
    let (user, child) = start_pool("run one/").await;
    signal(&child, Signal::INT);
    wait_until(&user, "worker", "SIGINT").await;
    user.run_ok("rm busy").await;
    ScriptOutput::of(child).await;

    // The first process is still busy, and the lock leaves it 12 s.
    let (user, child) = start_pool("lock job --ttl 60s -- bellwether run one/").await;
    user.run_ok("bellwether del --prefix locks/").await;
    wait_until(&user, "worker", "SIGTERM").await;
    assert!(!user.read("notes").contains("lost"), "the lock's holder still waits");
    user.run_ok("rm busy").await;
    assert_ne!(ScriptOutput::of(child).await.code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_behind_a_plain_script_is_restarted_and_stopped() {
    let user = User::new().await;
    user.put("one/a", "1").await;
    user.write("server", SERVER);
    let script = user.start("exec bellwether run one/ --watch -- sh -c 'sh server; echo over' 2> notes");
    wait_until(&user, "log", "start 1").await;
    user.put("one/a", "2").await;
    wait_until(&user, "log", "start 2").await;

    signal(&script, Signal::TERM);
    assert_eq!(ScriptOutput::of(script).await.code, Some(143));
    assert_eq!(user.read("log"), "start 1 none\nterm\nstart 2 none\nterm\n");
}
