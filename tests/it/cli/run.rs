//! `bellwether run`: a program with keys as its environment.

use rustix::process::Signal;
use tokio::process::Child;

use super::conventions::user::{ScriptOutput, User};
use crate::support::child::signal;
use crate::support::{Cluster, WAIT_TIMEOUT, eventually};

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

async fn wait_until(user: &User, file: &str, text: &str) {
    let has_text = async || user.read(file).contains(text).then_some(());
    let state = || format!("no {text:?} in {file}: {}{}", user.read("log"), user.read("notes"));
    eventually(WAIT_TIMEOUT, async || has_text().await.ok_or_else(state)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_gets_the_variables_of_an_export_and_later_folders_win() {
    let user = User::new().await;
    user.run_ok(
        r#"bellwether put base/db/host '"a $(b) \"c\"\n"'; bellwether put base/db/port 1; bellwether put base/v 1.10
           bellwether put web/db-port --raw two; bellwether put web/list '[1,"x"]'; bellwether put web/v 3 --ttl 1h
           bellwether put webshop/v 4"#,
    )
    .await;

    let script = r#"printf '%s|' "$DB_HOST" "$DB_PORT" "$V" "$LIST" "$OWN" "${SHOP_V-}" "$(cat)"; exit 7"#;
    user.write("script", script);
    let ran = user.run("echo input | V=0 OWN=kept bellwether run base/ web -- sh script").await;
    assert_eq!((ran.code, &*ran.out), (Some(7), "a $(b) \"c\"\n|two|1.10|[1,\"x\"]|kept||input|"), "{ran:?}");
    assert!(ran.stderr.contains("1 key, the first \"web/v\""), "{ran:?}");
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
        ("path/", 1, "PATH, which chooses the code"),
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
    user.run_ok("bellwether put one/a 4 --ttl 1h; bellwether del two/path").await;
    wait_until(&user, "notes", "\"one/a\" has got a TTL").await;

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
