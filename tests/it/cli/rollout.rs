//! Releases under `run --watch`: the way back, groups, and `bellwether rollout`.

use rustix::process::Signal;
use serde_json::Value;
use tokio::process::Child;

use super::conventions::user::{ScriptOutput, User};
use super::run::wait_until;
use crate::support::child::signal;
use crate::support::{Cluster, WAIT_TIMEOUT, eventually};

/// Logs its starts and stops. It fails in the mode `crash` unless there is a file `fixed`, and is ready in any other
/// mode once there is no file `hold-MODE`.
const SERVER: &str = r#"
echo "start $1 $MODE" >> log
echo "$BELLWETHER_REVISION" > "revision-$1"
[ "$MODE" != crash ] || [ -e fixed ] || exit 9
[ ! -e broken ] || exit 3
trap 'rm -f "ready-$1"; echo "stop $1" >> log; exit 0' TERM
while :; do
    [ -e "hold-$MODE" ] || [ -e "hold-$1" ] || [ -e "ready-$1" ] || { echo "ready $1" >> log; echo "$MODE" > "ready-$1"; }
    [ ! -e "die-$MODE" ] || { rm "ready-$1"; exit 8; }
    sleep 0.05
done
"#;

async fn user() -> User {
    let user = User::new().await;
    user.write("server", SERVER);
    user.put("web/mode", "\"one\"").await;
    user
}

fn start(user: &User, name: &str, flags: &str) -> Child {
    let ready = format!(r#"--ready 'grep -qx "$MODE" ready-{name}'"#);
    user.start(&format!("exec bellwether run web/ {flags} --watch {ready} -- sh server {name} 2>> notes"))
}

/// Three instances that are ready, and an empty log.
async fn start_group(user: &User, flags: &str) -> [Child; 3] {
    let group = ["a", "b", "c"].map(|name| start(user, name, &format!("--group prod/web {flags}")));
    wait_for_states(user, &["current"; 3]).await;
    user.write("log", "");
    group
}

async fn wait_for_states(user: &User, wanted: &[&str]) {
    eventually(WAIT_TIMEOUT, async || {
        let ran = user.run("bellwether rollout -o json").await;
        let rows: Vec<Value> = serde_json::from_str(&ran.out).unwrap_or_default();
        let mut states = Vec::from_iter(rows.iter().filter_map(|row| row["state"].as_str()));
        states.sort_unstable();
        if states == wanted { Ok(()) } else { Err(format!("{ran:?} {}", user.read("notes"))) }
    })
    .await;
}

/// Returns the revision.
async fn release(user: &User, mode: &str) -> u64 {
    let reply = user.node.put(0, "/key/web/mode", &format!("{mode:?}")).await.expect(200).json();
    reply["revision"].as_u64().expect("a revision")
}

async fn expect_wait(user: &User, flags: &str, code: i32) -> ScriptOutput {
    let ran = user.run(&format!("bellwether rollout prod/ --wait {flags}")).await;
    assert_eq!(ran.code, Some(code), "{ran:?}\n{}{}", user.read("log"), user.read("notes"));
    ran
}

fn starts(user: &User) -> Vec<String> {
    let log = user.read("log");
    log.lines().filter_map(|line| Some(line.strip_prefix("start ")?.split_once(' ')?.1.to_owned())).collect()
}

/// The position in its group of the instance that was the first to log something.
fn first_in_log(user: &User) -> usize {
    let log = user.read("log");
    ["a", "b", "c"].iter().position(|name| log.split_whitespace().nth(1) == Some(name)).expect("a name")
}

async fn compact(user: &User) {
    let newest = user.node.put(0, "/key/other", "1").await.expect(200).json()["revision"].clone();
    user.node.post(0, "/v3/kv/compaction", &format!(r#"{{"revision":{newest}}}"#)).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_program_goes_back_and_takes_the_next_release() {
    let user = user().await;
    let _server = user.start("exec bellwether run web/ --watch -- sh server a 2> notes");
    wait_until(&user, "log", "ready a").await;
    let good = release(&user, "two").await;
    wait_until(&user, "log", "start a two\nready").await;

    let bad = release(&user, "crash").await;
    wait_until(&user, "notes", &format!("back at revision {good}, because revision {bad} failed")).await;
    wait_until(&user, "log", "crash\nstart a two\nready").await;
    assert_eq!(user.read("revision-a"), format!("{good}\n"));
    assert_eq!(user.run("bellwether run web/ --watch -- sh server first").await.code, Some(9));

    release(&user, "three").await;
    wait_until(&user, "log", "start a three").await;
    assert_eq!(starts(&user), ["one", "two", "crash", "crash", "two", "crash", "three"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_ends_after_exit_code_0_and_if_the_way_back_fails() {
    for (script, code, starts) in [("exit 0", 0, "one two "), ("exit 7", 7, "one two two one ")] {
        let user = user().await;
        user.write("once", format!("printf '%s ' $MODE >> log; [ ! -e used ] || {script}; touch used; echo up > up; exec sleep 600"));
        let server = user.start("exec bellwether run web/ --watch -- sh once");
        user.wait_for("up").await;
        release(&user, "two").await;
        assert_eq!(ScriptOutput::of(server).await.code, Some(code));
        assert_eq!(user.read("log"), starts);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_start_that_is_never_ready_ends_the_run() {
    let user = user().await;
    let ran = user
        .run("bellwether run web/ --ready 'echo no $MODE >&2; false' --ready-timeout 200ms -- sleep 600")
        .await;
    assert!(ran.code == Some(1) && ran.stderr.contains("exited with code 1: no one"), "{ran:?}");

    for flags in [
        "--ready ' '",
        "--group web",
        "--watch --group a:b",
        "--register k word",
        "--register '' 1",
        "--register services/ 1",
        "--raw",
    ] {
        let ran = user.run(&format!("bellwether run web/ {flags} -- echo started")).await;
        assert!(ran.code == Some(2) && ran.out.is_empty(), "{flags}: {ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_registration_lasts_from_readiness_until_before_the_stop() {
    let user = user().await;
    user.write("server", SERVER.replace("trap '", "trap 'bellwether get services/a >> at-stop 2>&1; "));
    user.write("hold-one", "");
    let server = start(&user, "a", "--register services/a here --string --drain 0s");
    let is_registered = async || user.node.get(0, "/key/services/a").await.status == 200;
    let wait_registered = async || {
        eventually(WAIT_TIMEOUT, async || is_registered().await.then_some(()).ok_or("no key".to_owned()))
            .await;
    };
    wait_until(&user, "log", "start a one").await;
    assert!(!is_registered().await);
    user.run_ok("mv hold-one hold-two").await;
    wait_registered().await;

    release(&user, "two").await;
    wait_until(&user, "log", "start a two").await;
    assert!(!is_registered().await);
    user.run_ok("rm hold-two").await;
    wait_registered().await;

    signal(&server, Signal::TERM);
    assert_eq!(ScriptOutput::of(server).await.code, Some(0));
    assert_eq!(user.read("at-stop").matches("key not found").count(), 2, "{}", user.read("at-stop"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_restarts_one_instance_at_a_time() {
    let user = user().await;
    expect_wait(&user, "", 3).await;
    let _group = start_group(&user, "").await;

    let revision = release(&user, "secret").await;
    expect_wait(&user, "", 0).await;
    let log = user.read("log");
    let steps = Vec::from_iter(log.lines().filter_map(|line| line.split(' ').next()));
    assert_eq!(steps, ["stop", "start", "ready"].repeat(3), "{log}");
    for name in ["a", "b", "c"] {
        assert_eq!(user.read(&format!("revision-{name}")), format!("{revision}\n"));
    }
    assert!(!user.run_ok("bellwether export groups/").await.out.contains("secret"));

    // Neither a heartbeat nor a write of the same value restarts anybody.
    release(&user, "secret").await;
    user.run_ok("bellwether put web/beat 1 --ttl 1h").await;
    expect_wait(&user, "", 0).await;
    assert_eq!(user.read("log"), log);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_release_halts_the_group_until_an_undo_or_a_retry() {
    let user = user().await;
    let _group = start_group(&user, "").await;

    release(&user, "crash").await;
    let ran = expect_wait(&user, "", 4).await;
    assert!(
        ran.stderr.contains("exited with code 9") && ran.stderr.contains("rollout prod/web --retry"),
        "{ran:?}"
    );
    wait_for_states(&user, &["failed", "halted", "halted"]).await;
    release(&user, "one").await;
    expect_wait(&user, "", 0).await;
    assert_eq!(starts(&user), ["crash", "crash", "one"]);

    release(&user, "crash").await;
    expect_wait(&user, "", 4).await;
    expect_wait(&user, "--retry", 4).await;
    assert_eq!(starts(&user), ["crash", "crash", "one"].repeat(3));
    user.write("fixed", "");
    expect_wait(&user, "--retry", 0).await;
    assert_eq!(starts(&user)[9..], ["crash"; 3]);

    user.put("web/path", "1").await;
    assert!(expect_wait(&user, "", 4).await.stderr.contains("would become PATH"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_does_not_wait_for_a_release_that_is_never_ready() {
    let user = user().await;
    let _group = start_group(&user, "").await;
    user.write("hold-stuck", "");
    release(&user, "stuck").await;
    wait_until(&user, "log", "stuck").await;
    assert!(expect_wait(&user, "--timeout 300ms", 6).await.stderr.contains("3 of 3 instances"));

    release(&user, "one").await;
    expect_wait(&user, "--timeout 30s", 0).await;
    assert_eq!(starts(&user), ["stuck", "one"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_fails_soon_after_it_was_ready_goes_back_too() {
    let user = user().await;
    let _server = start(&user, "a", "--group prod/web");
    wait_for_states(&user, &["current"]).await;
    release(&user, "two").await;
    expect_wait(&user, "", 0).await;

    user.write("hold-two", "");
    user.write("die-two", "");
    wait_until(&user, "log", "start a two\nstart a one").await;
    assert!(expect_wait(&user, "", 4).await.stderr.contains("exited with code 8"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_instance_is_stopped_while_another_is_starting() {
    let user = user().await;
    user.write("hold-b", "");
    user.put("own/port", "1").await;
    let _group = [start(&user, "a", "own/ --group prod/web"), start(&user, "b", "--group prod/web")];
    wait_for_states(&user, &["current", "starting"]).await;
    user.put("own/port", "2").await;
    wait_for_states(&user, &["starting", "waiting"]).await;
    expect_wait(&user, "--timeout 1s", 6).await;
    assert_eq!(starts(&user).len(), 2);

    user.run_ok("rm hold-b").await;
    expect_wait(&user, "", 0).await;
    assert_eq!(starts(&user).len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn while_no_start_works_further_releases_cost_no_instance() {
    let user = user().await;
    let _group = start_group(&user, "").await;
    user.write("broken", "");
    release(&user, "two").await;
    wait_until(&user, "notes", "the command stays at revision").await;
    assert!(expect_wait(&user, "", 4).await.stderr.contains("is down"));

    release(&user, "three").await;
    wait_until(&user, "notes", "waits until a new instance is ready").await;
    let revision =
        async || user.node.get(0, "/v1/keys?limit=1").await.json()["revision"].as_u64().expect("a revision");
    let before = revision().await;
    assert!(expect_wait(&user, "--timeout 2s", 6).await.stderr.contains("--retry"));
    assert!(revision().await < before + 10, "a group that waits keeps writing");
    assert_eq!(starts(&user), ["two", "two", "one"]);

    user.run_ok("rm broken").await;
    let _replacement = start(&user, "d", "--group prod/web");
    expect_wait(&user, "", 0).await;
    assert_eq!(starts(&user)[3..], ["three"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_that_starts_during_a_halt_gets_the_correction() {
    let user = user().await;
    let _group = start_group(&user, "").await;
    release(&user, "crash").await;
    expect_wait(&user, "", 4).await;
    user.run_ok("touch fixed hold-crash").await;
    let _newcomer = start(&user, "d", "--group prod/web --ready-timeout 1h");
    wait_until(&user, "log", "start d crash").await;

    release(&user, "two").await;
    expect_wait(&user, "", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_failure_halts_those_that_still_wait() {
    let user = user().await;
    let _group = start_group(&user, "").await;
    // The second one stays in its turn until the first one has gone back.
    user.write("next", SERVER.replace("die-$MODE", "die-$1-$MODE").replace("hold-$MODE", "hold-$1-$MODE"));
    user.run_ok("mv next server").await;
    ["a", "b", "c"].iter().for_each(|name| user.write(&format!("hold-{name}-two"), ""));
    release(&user, "two").await;
    wait_until(&user, "log", " two").await;
    let first = ["a", "b", "c"][first_in_log(&user)];
    user.run_ok(&format!("rm hold-{first}-two")).await;
    eventually(WAIT_TIMEOUT, async || if starts(&user).len() == 2 { Ok(()) } else { Err(user.read("log")) })
        .await;
    user.write(&format!("die-{first}-two"), "");
    wait_for_states(&user, &["failed", "starting", "waiting"]).await;

    user.run_ok("rm hold-*").await;
    wait_for_states(&user, &["current", "failed", "halted"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_goes_on_without_an_instance_that_is_stopped() {
    let user = user().await;
    let group = ["a", "b"]
        .map(|name| start(&user, name, &format!("--group prod/web --register s/{name} 1 --drain 2s")));
    wait_for_states(&user, &["current"; 2]).await;
    signal(&group[0], Signal::TERM);
    release(&user, "two").await;
    expect_wait(&user, "", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_that_ends_an_instance_costs_no_second_one() {
    let user = user().await;
    let _group = start_group(&user, "").await;
    user.write("quitter", SERVER.replace("exit 9", "exit 0"));
    user.run_ok("mv quitter server").await;
    release(&user, "crash").await;
    expect_wait(&user, "", 4).await;

    user.put("web/other", "1").await;
    wait_until(&user, "notes", "waits until a new instance is ready").await;
    assert_eq!(starts(&user), ["crash"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_lost_all_instances_fails_the_wait() {
    let user = user().await;
    let [_web, api] = ["web", "api"].map(|name| start(&user, name, &format!("--group prod/{name}")));
    wait_for_states(&user, &["current"; 2]).await;
    release(&user, "two").await;
    expect_wait(&user, "", 0).await;
    signal(&api, Signal::TERM);
    wait_for_states(&user, &["current"]).await;

    let refused = expect_wait(&user, "", 3).await;
    user.run_ok(refused.stderr.split('`').nth(1).expect("a command")).await;
    expect_wait(&user, "", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_halt_outlives_an_instance_that_is_killed_in_its_turn() {
    let user = user().await;
    let group = start_group(&user, "").await;
    user.write("hold-stuck", "");
    // The good release is older than the history, but is still current where that begins.
    compact(&user).await;
    release(&user, "stuck").await;
    wait_until(&user, "log", "stuck").await;
    signal(&group[first_in_log(&user)], Signal::KILL);
    assert!(expect_wait(&user, "", 4).await.stderr.contains("before it was ready"));

    let _newcomer = start(&user, "d", "--group prod/web --ready-timeout 3s");
    wait_until(&user, "log", "start d one\nready d").await;
    wait_for_states(&user, &["halted"; 3]).await;
    assert_eq!(starts(&user), ["stuck", "stuck", "one"]);

    compact(&user).await;
    let late = ScriptOutput::of(start(&user, "e", "--group prod/web --ready-timeout 100ms")).await;
    assert!(late.code == Some(1) && user.read("notes").contains("cannot be read any more"), "{late:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_that_is_frozen_in_its_turn_halts_the_group_until_it_is_ready() {
    let user = user().await;
    let group = start_group(&user, "").await;
    user.write("hold-two", "");
    release(&user, "two").await;
    wait_until(&user, "log", "two").await;
    let frozen = &group[first_in_log(&user)];
    signal(frozen, Signal::STOP);
    user.run_ok("rm hold-two").await;
    expect_wait(&user, "", 4).await;
    wait_until(&user, "notes", "the command stays at revision").await;
    assert_eq!(starts(&user), ["two"]);

    signal(frozen, Signal::CONT);
    wait_for_states(&user, &["current"; 3]).await;
    assert_eq!(starts(&user), ["two"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_instance_is_outdated_even_after_a_deletion_and_a_compaction() {
    let user = user().await;
    user.run_ok("bellwether put web/old 1; bellwether put web/new 1").await;
    let server = start(&user, "a", "--group prod/web");
    wait_for_states(&user, &["current"]).await;
    signal(&server, Signal::STOP);
    user.node.delete(0, "/key/web/old").await.expect(200);
    compact(&user).await;
    // The wait outlasts the lease of the status.
    assert!(expect_wait(&user, "--timeout 15s", 6).await.stderr.contains("is outdated"));

    signal(&server, Signal::CONT);
    wait_for_states(&user, &["current"]).await;
    assert_eq!(starts(&user), ["one"; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_with_folders_of_their_own_share_a_halt() {
    let user = user().await;
    user.run_ok("bellwether put hosts/a/port 1; bellwether put hosts/b/port 2").await;
    let _group = ["a", "b"].map(|name| start(&user, name, &format!("hosts/{name}/ --group prod/web")));
    wait_for_states(&user, &["current"; 2]).await;
    release(&user, "crash").await;
    expect_wait(&user, "", 4).await;
    wait_until(&user, "notes", "the command stays at revision").await;
    assert_eq!(starts(&user), ["one", "one", "crash", "crash", "one"]);

    // This host's folder is newer than the release to which it goes back.
    user.put("hosts/c/port", "3").await;
    let _newcomer = start(&user, "c", "hosts/c/ --group prod/web");
    wait_until(&user, "log", "start c one").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_that_was_undone_is_tried_again() {
    for flags in ["", "--group prod/web"] {
        let user = user().await;
        user.write("server", format!("[ -n \"$OLD\" ] || [ -e fixed ] || exit 9\n{SERVER}"));
        user.put("web/old", "1").await;
        let _server = start(&user, "a", flags);
        wait_until(&user, "log", "ready a").await;
        user.node.delete(0, "/key/web/old").await.expect(200);
        wait_until(&user, "notes", "is back at revision").await;
        if !flags.is_empty() {
            expect_wait(&user, "", 4).await;
        }

        // The refusal shows that the instance has seen a change.
        user.run_ok("touch fixed; bellwether txn --put web/old=1 --put web/path=1").await;
        wait_until(&user, "notes", "are refused").await;
        if !flags.is_empty() {
            user.run_ok("until bellwether get groups/prod/web/attempt | grep lifted; do sleep 0.1; done")
                .await;
        }
        let reply =
            user.node.post(0, "/v1/txn", r#"{"then":[{"delete":"web/old"},{"delete":"web/path"}]}"#).await;
        let revision = reply.expect(200).json()["revision"].as_u64().expect("a revision");
        eventually(WAIT_TIMEOUT, async || {
            let runs = user.read("revision-a").trim().parse::<u64>();
            if runs.is_ok_and(|runs| runs >= revision) { Ok(()) } else { Err(user.read("notes")) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_cannot_be_spawned_goes_back() {
    let user = user().await;
    let _server = start(&user, "a", "--allow PATH");
    wait_until(&user, "log", "ready a").await;
    user.put("web/path", "\"/nowhere\"").await;
    wait_until(&user, "log", "stop a\nstart a one").await;
    assert!(user.read("notes").contains("cannot run sh"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_instance_starts_without_a_quorum_and_joins_later() {
    let user = User::of(Cluster::started(3, &[]).await);
    user.write("server", SERVER);
    user.run_ok("bellwether put web/mode --string one --ack all; bellwether get web/mode").await;
    user.node.kill9(1);
    user.node.kill9(2);
    let _server = start(&user, "a", "--local --group prod/web --register services/a 1");
    wait_until(&user, "log", "ready a").await;

    user.node.start(1).await;
    wait_for_states(&user, &["current"]).await;
    user.run_ok("until bellwether get services/a; do sleep 0.1; done; bellwether put web/mode --string two")
        .await;
    expect_wait(&user, "", 0).await;
    assert_eq!(starts(&user), ["one", "two"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_permission_names_a_grant_that_is_enough() {
    let user = user().await;
    user.run_ok(
        "set -e; echo secret > password
         for name in web ci; do
             bellwether role add $name; bellwether user add $name < password; bellwether user grant-role $name $name
         done
         bellwether role grant-permission web read web/ --prefix; bellwether auth enable < password",
    )
    .await;
    let grant = async |role: &str, refused: ScriptOutput| {
        assert!(refused.code == Some(7) && refused.out.is_empty(), "{refused:?}");
        for command in refused.stderr.split('`').filter(|part| part.starts_with("bellwether role")) {
            let command = command.replace("ROLE", role);
            user.run_ok(&format!("BELLWETHER_USER=root BELLWETHER_PASSWORD_FILE=password {command}")).await;
        }
    };
    let login = |name: &str| format!("export BELLWETHER_USER={name} BELLWETHER_PASSWORD_FILE=password;");

    let run = "exec bellwether run web/ --watch --group prod/web --register services/a 1 --ready 'test -e ready-a' -- sh server a";
    grant("web", user.run(&format!("{} {run}", login("web"))).await).await;
    assert_eq!(user.read("log"), "");
    let _server = user.start(&format!("{} {run} 2> notes", login("web")));
    user.run_ok(&format!("{} until bellwether get services/a; do sleep 0.1; done", login("web"))).await;

    let wait = format!("{} bellwether rollout prod/web --wait", login("ci"));
    for _ in ["the group", "its folder"] {
        grant("ci", user.run(&wait).await).await;
    }
    user.run_ok(&format!("{} bellwether put web/mode --string crash", login("root"))).await;
    assert_eq!(user.run(&wait).await.code, Some(4));
    user.write("fixed", "");
    grant("ci", user.run(&format!("{wait} --retry")).await).await;
    user.run_ok(&format!("{wait} --retry")).await;
}
