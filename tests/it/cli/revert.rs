//! Earlier states: `--at` for the commands that read, and `revert --prefix`.

use std::time::{Duration, SystemTime};

use bellwether_client::internal::RevertAction;
use bellwether_client::{Op, ReadOptions, Txn, Value, WriteOptions};
use bellwether_etcd_api::etcdserverpb::PutRequest;
use futures::{StreamExt, stream};
use serde_json::json;

use crate::cli::conventions::user::{ScriptOutput, User};
use crate::support::{
    Cluster, Etcd, LONGER_ELECTION_TIMEOUT, Request, WAIT_TIMEOUT, client, eventually, run_ok,
};

async fn revision(cluster: &Cluster) -> u64 {
    client(cluster).revision_at("now", WAIT_TIMEOUT).await.expect("a revision").revision
}

/// Stores this many keys below `many/`.
async fn fill(cluster: &Cluster, keys: usize) {
    let (client, numbers) = (client(cluster), (0..keys).collect::<Vec<_>>());
    let options = WriteOptions { timeout: WAIT_TIMEOUT, ..WriteOptions::default() };
    let write = async |numbers: &[usize]| {
        let put =
            |txn: Txn, n: &usize| txn.then(Op::put(&format!("many/{n:06}"), Value::Json(n.to_string())));
        client.txn(&numbers.iter().fold(Txn::new(), put), &options).await.expect("written");
    };
    stream::iter(numbers.chunks(125)).for_each_concurrent(4, write).await;
}

/// Waits until the last write is so old that the next one gets a time of its own. Returns a time in between.
pub async fn pause() -> SystemTime {
    let between = SystemTime::now() + Duration::from_secs(1);
    let has_passed =
        || async { between.elapsed().ok().filter(|it| it.as_millis() > 1).ok_or("too early".to_owned()) };
    eventually(WAIT_TIMEOUT, has_passed).await;
    between
}

#[track_caller]
fn is_refused(ran: ScriptOutput, code: i32, why: &str) {
    assert!(ran.code == Some(code) && ran.stderr.contains(why), "expected {code} and {why:?}: {ran:?}");
}

pub fn rfc3339(time: SystemTime) -> String {
    format!("{:.3}", jiff::Timestamp::try_from(time).expect("a time"))
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_read_and_revert_at_a_time() {
    let user = User::new().await;
    user.put("app/color", "\"red\"").await;
    let between = pause().await;
    let time = rfc3339(between);
    user.put("app/color", "\"blue\"").await;
    user.put("app/size", "2").await;

    let in_the_east = rfc3339(between + Duration::from_hours(9));
    let local = format!("export TZ=EAST-9; T='{}'", in_the_east.replace('T', " ").trim_end_matches('Z'));
    for at in [format!("T={time}"), local, "T=2".to_owned()] {
        for (command, out) in [
            ("get app/color", "\"red\"\n"),
            ("get app/ --prefix", "app/color  \"red\"\n"),
            ("ls app/ --count", "1\n"),
            ("export app/ --output jsonl", "{\"key\":\"color\",\"value\":\"red\"}\n"),
        ] {
            let ran = user.run_ok(&format!("{at}; bellwether {command} --at \"$T\"")).await;
            assert!(ran.out == out && !ran.stderr.contains("not exact"), "{at}; {command}: {ran:?}");
        }
    }
    assert_eq!(user.run_ok("bellwether get app/color --at now").await.out, "\"blue\"\n");
    let reverted = user.run_ok(&format!("bellwether revert app/color --at {time}")).await;
    assert_eq!(reverted.out, "app/color has its value of revision 2 again\n");

    let in_berlin = |at| format!("TZ=CET-1CEST,M3.5.0,M10.5.0/3 bellwether ls --at '{at}'");
    is_refused(user.run(&in_berlin("2025-10-26 02:30")).await, 2, "occurs twice");
    is_refused(user.run(&in_berlin("2025-03-30 02:30")).await, 2, "does not exist");
    is_refused(user.run(&in_berlin("2999-01-01 12:00")).await, 2, "in the future");
    for zone in ["Europe/Berln", "CEST", "XXX-99", ":/no/such/file"] {
        is_refused(
            user.run(&format!("TZ={zone} bellwether ls --at '2026-01-31 12:00'")).await,
            2,
            "is unknown",
        );
        user.run_ok(&format!("TZ={zone} bellwether ls --at {time}")).await;
    }
    is_refused(user.run("bellwether revert --prefix app/").await, 2, "needs a time");
    is_refused(user.run("bellwether revert --prefix '' --at 2").await, 2, "--all");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_among_revisions_with_one_recorded_time_is_called_inexact() {
    let user = User::new().await;
    // On a busy machine, two writes may be more than a second apart.
    eventually(WAIT_TIMEOUT, || async {
        user.put("a", "1").await;
        let time = rfc3339(SystemTime::now());
        let before = revision(&user.node).await;
        user.put("a", "2").await;
        let ran = user.run_ok(&format!("bellwether get a --at {time}")).await;
        if ran.out == "1\n" {
            return Err("the second write has a time of its own".to_owned());
        }
        let safe =
            ran.stderr.split("--at ").nth(1).and_then(|rest| rest.split(' ').next()?.parse::<u64>().ok());
        assert!(safe.is_some_and(|safe| safe <= before), "{ran:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_before_the_history_is_refused_with_the_oldest_time() {
    let user = User::new().await;
    user.put("a", "1").await;
    let time = rfc3339(pause().await);
    is_refused(user.run("bellwether revert --prefix a --at '1 day ago'").await, 1, "revision 2");
    user.put("a", "2").await;
    user.node.ask(0, Request::new(http::Method::POST, "/v1/compact?revision=3")).await.expect(200);

    for command in ["get a", "ls", "export", "revert a", "revert --prefix a"] {
        let ran = user.run(&format!("bellwether {command} --at {time}")).await;
        let oldest =
            ran.stderr.split("the oldest available time is ").nth(1).and_then(|it| it.split(',').next());
        let oldest = oldest.unwrap_or_else(|| panic!("{command}: {ran:?}"));
        assert_eq!(user.run_ok(&format!("bellwether get a --at {oldest}")).await.out, "2\n");
        is_refused(ran, 1, "revision 3");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_comes_back_byte_for_byte_at_one_revision() {
    let user = User::new().await;
    let etcd = Etcd::at(&user.node, 0);
    let old: [(&[u8], &[u8]); 5] = [
        (b"p/\x1b[2J\nline", b"\x1b[31m"),
        (b"p/binary", b"\x00\xff"),
        (b"p/empty", b""),
        (b"p/spaced", b" 1.00\n"),
        (b"p/\xff", b"1"),
    ];
    for (key, value) in old {
        let put = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
        etcd.kv().put(put).await.expect("written");
    }
    let at = revision(&user.node).await;
    user.run_ok("bellwether del --prefix p/; bellwether put p/spaced 1.00; bellwether put p/new 1; bellwether put q 1").await;
    let since = revision(&user.node).await;

    let preview = "\
+ p/\\u001b[2J\\u000aline  \\u001b[31m (plain text)
+ p/binary  (2 bytes, not text)
+ p/empty   (plain text)
- p/new  1
~ p/spaced  1.00 ->  1.00 \n\
+ p/\u{fffd}  1
4 to restore, 1 to change, 1 to delete
";
    let command = format!("bellwether revert --prefix p/ --at {at}");
    assert_eq!(user.run_ok(&format!("{command} --dry-run")).await.out, preview);
    assert_eq!(revision(&user.node).await, since, "a dry run writes nothing");
    let ran = user.run_ok(&command).await;
    assert_eq!(ran.out, format!("{preview}4 restored, 1 changed, 1 deleted\n"));
    assert!(!ran.stderr.contains("transaction"), "{ran:?}");

    let mut found = etcd.by_age("p/", 0).await.expect("read");
    found.sort_by(|one, other| one.key.cmp(&other.key));
    assert_eq!(found.iter().map(|kv| (&kv.key[..], &kv.value[..])).collect::<Vec<_>>(), old);
    assert_eq!(user.run_ok("bellwether get q").await.out, "1\n");
    assert!(user.run_ok(&command).await.out.starts_with("nothing to revert"));
    assert_eq!(revision(&user.node).await, since + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_after_the_preview_stay_and_are_named() {
    let user = User::new().await;
    user.run_ok("for key in calm changed deleted recreated; do bellwether put p/$key 1; done").await;
    let command = format!("bellwether revert --prefix p/ --at {}", revision(&user.node).await);
    user.run_ok(
        "for key in calm changed deleted new; do bellwether put p/$key 2; done; bellwether del p/recreated",
    )
    .await;

    let mut declined = user.terminal(&command);
    declined.until("[y/N]").await;
    declined.press("n\n").await;
    assert_eq!(declined.exit_code().await, Some(1));

    let mut terminal = user.terminal(&command);
    terminal.until("Revert 5 keys").await;
    user.run_ok(
        "for key in changed new recreated; do bellwether put p/$key 3; done; bellwether del p/deleted",
    )
    .await;
    terminal.press("y\n").await;
    let screen = terminal.until("0 restored, 1 changed, 0 deleted").await;
    for key in ["changed", "deleted", "new", "recreated"] {
        assert!(screen.contains(&format!("conflict: p/{key} ")), "{screen}");
    }
    assert_eq!(terminal.exit_code().await, Some(4));
    assert_eq!(
        user.run_ok("bellwether ls p/").await.out,
        "p/calm  1\np/changed  3\np/new  3\np/recreated  3\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conflict_that_ends_after_the_preview_is_reported_as_reverted() {
    let user = User::new().await;
    user.run_ok("bellwether txn --put p/a=1 --put p/b=1").await;
    let command = format!("bellwether revert --prefix p/ --only {}", revision(&user.node).await);
    user.put("p/a", "2").await;

    let mut terminal = user.terminal(&command);
    assert!(terminal.until("Revert 1 key").await.contains("conflict: p/a "));
    user.put("p/a", "1").await;
    terminal.press("y\n").await;
    assert!(terminal.until("2 deleted").await.contains("p/a is no conflict after all"));
    assert_eq!(terminal.exit_code().await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_comes_back_with_its_lease_or_is_named() {
    let user = User::new().await;
    let etcd = Etcd::at(&user.node, 0);
    let grant = async || etcd.grant(600).await.expect("a lease");
    let (alive, gone, late) = (grant().await, grant().await, grant().await);
    for (key, lease) in [("p/alive", alive), ("p/gone\n", gone), ("p/late", late), ("p/plain", 0)] {
        etcd.put(key, "1", lease).await.expect("written");
    }
    let at = revision(&user.node).await;
    user.run_ok("bellwether del --prefix p/").await;
    etcd.put("p/plain", "1", alive).await.expect("written");
    etcd.revoke(gone).await.expect("revoked");

    let mut terminal = user.terminal(&format!("bellwether revert --prefix p/ --at {at}"));
    assert!(terminal.until("[y/N]").await.contains("lease gone: p/gone\\u000a "));
    etcd.revoke(late).await.expect("revoked");
    terminal.press("y\n").await;
    let screen = terminal.until("1 restored, 1 changed, 0 deleted; 2 left out").await;
    assert!(screen.contains("lease gone: p/late ") && !screen.contains("p/gone"), "{screen}");
    assert_eq!(terminal.exit_code().await, Some(0));
    let found = etcd.by_age("p/", 0).await.expect("read");
    let leases: Vec<_> = found.iter().map(|kv| (&kv.key[..], kv.lease)).collect();
    assert_eq!(leases, [(&b"p/plain"[..], 0), (b"p/alive", alive)]);

    let single = user.run_ok(&format!("bellwether revert p/late --at {at}")).await;
    assert!(single.stderr.contains("had a time to live"), "{single:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_that_stopped_halfway_is_finished_by_the_next() {
    let user = User::new().await;
    fill(&user.node, 11_500).await;
    let at = revision(&user.node).await;
    user.run_ok("bellwether export --file before.jsonl; bellwether del --prefix many/").await;
    let same = format!("--at {at} --since {}", at + 1);
    let dry = user.run_ok(&format!("bellwether revert --prefix many/ --at {at} --dry-run")).await;
    assert!(dry.stderr.contains("takes 3.") && dry.stderr.contains(&same), "{}", dry.stderr);
    assert_eq!(dry.out.lines().count(), 11_501);

    let first = format!("/v1/revert?prefix=many/&revision={at}&since={}", at + 1);
    user.node
        .ask(0, Request::new(http::Method::POST, first))
        .await
        .expect_json(200, json!({"since": at + 1}));
    assert_eq!(user.run_ok("bellwether ls many/ --count").await.out, "10000\n");

    let ran = user.run_ok(&format!("bellwether revert --prefix many/ {same}")).await;
    assert!(
        ran.out.contains("and 11480 more") && ran.out.ends_with("11500 restored, 0 changed, 0 deleted\n")
    );
    assert_eq!(revision(&user.node).await, at + 4, "the first part is not written twice");
    user.run_ok("bellwether export --output jsonl | cmp - before.jsonl").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_was_restored_and_deleted_is_not_restored_again() {
    let user = User::new().await;
    user.run_ok("bellwether put p/taken 1; bellwether put p/left 1; bellwether del --prefix p/").await;
    let revert = "bellwether revert --prefix p/ --at 3 --since 4";
    user.run_ok(&format!("{revert}; bellwether del p/taken")).await;

    is_refused(user.run(revert).await, 4, "conflict: p/taken ");
    assert_eq!(user.run_ok("bellwether ls p/").await.out, "p/left  1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_leaves_locks_as_they_are() {
    let user = User::new().await;
    let post = async |target: &str| user.node.post(0, target, "").await.expect(200).json();
    let released = post("/v1/locks/released?ttl=600s").await["lease"].as_str().expect("a lease").to_owned();
    let at = revision(&user.node).await;
    user.node.delete(0, &format!("/v1/locks/released?lease={released}")).await.expect(200);
    let token = post("/v1/locks/held?ttl=600s").await["fencingToken"].clone();
    user.put("mistake", "1").await;

    let ran = user.run_ok(&format!("bellwether revert --prefix '' --all --at {at}")).await;
    assert!(ran.out.ends_with("0 restored, 0 changed, 1 deleted\n"), "{ran:?}");
    assert!(ran.stderr.contains("an election: 2 keys"), "{ran:?}");
    user.node.get(0, "/v1/locks/held").await.expect_json(200, json!({"fencingToken": token}));
    user.node.get(0, "/v1/locks/released").await.expect_json(200, json!({"held": false}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_and_a_list_go_on_at_keys_that_fit_no_url() {
    let user = User::new().await;
    let etcd = Etcd::at(&user.node, 0);
    let long = (0..20).map(|n| format!("p/{}{n:02}", "k".repeat(250_000)).into_bytes());
    let keys: Vec<Vec<u8>> = long.chain([b"p/\xfe".to_vec(), b"p/\xff".to_vec()]).collect();
    for key in &keys {
        etcd.kv()
            .put(PutRequest { key: key.clone().into(), ..PutRequest::default() })
            .await
            .expect("written");
    }
    let at = revision(&user.node).await;
    user.run_ok("bellwether del --prefix p/").await;

    // The keys exist first only at the target, then only at the newest revision.
    for (at, done) in [(at, "22 restored, 0 changed, 0 deleted"), (1, "0 restored, 0 changed, 22 deleted")] {
        let ran = user.run_ok(&format!("bellwether revert --prefix p/ --at {at} | tail -1")).await;
        assert!(ran.out.trim() == done && ran.stderr.contains("too much for one transaction"), "{ran:?}");
    }

    let folder = format!("f/{}/", "k".repeat(70_000));
    for n in 0..130 {
        etcd.put(&format!("{folder}{n}"), "1", 0).await.expect("written");
    }
    assert_eq!(user.run_ok("bellwether ls f/ --output raw").await.out, format!("{folder}\n"));

    let then = ReadOptions { revision: Some(at), ..ReadOptions::default() };
    let mut pages = client(&user.node).pages(&bellwether_client::KeyRange::prefix("p/"), &then).with_rows(3);
    let mut listed = Vec::new();
    while let Some(page) = pages.next().await.expect("a page") {
        listed.extend(page.entries.iter().map(|entry| entry.key.as_bytes().to_vec()));
    }
    assert!(listed == keys, "{} keys", listed.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_shows_where_values_differ() {
    let user = User::new().await;
    let same = format!("1{}", "0123456789".repeat(9));
    user.put("p/long", &format!("{same}1")).await;
    user.put("p/plain", "1").await;
    user.put("p/long", &format!("{same}2")).await;
    let lease = user.node.put(0, "/key/p/plain?ttl=600s", "1").await.expect(200).json()["lease"].clone();

    let lease = lease.as_str().expect("a lease");
    let expected = format!("~ p/long\n    - {same}2\n    + {same}1\n~ p/plain  1 (lease {lease}) -> 1\n");
    let ran = user.run_ok("bellwether revert --prefix p/ --at 3 --dry-run").await;
    assert!(ran.out.starts_with(&expected), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_was_ahead_selects_no_wrong_state() {
    let node = Cluster::started(1, &[("LAB", "true")]).await;
    let set_clock = async |ms: u64| node.put(0, "/v1/lab/clock", &json!({"aheadMs": ms}).to_string()).await;
    let at = async |time| node.get(0, &format!("/v1/revision?at={}", rfc3339(time))).await;
    node.put(0, "/key/before", "1").await.expect(200);
    let before_jump = pause().await;
    set_clock(86_400_000).await.expect(200);
    node.put(0, "/key/ahead", "1").await.expect(200);
    set_clock(0).await.expect(200);
    pause().await;
    assert!(node.get(0, "/v1/revision?at=1ms+ago").await.expect(400).text().contains("ambiguous"));
    assert_eq!(revision(&node).await, 3);

    node.put(0, "/key/after", "1").await.expect(200);
    let after_jump = pause().await;
    node.put(0, "/key/mistake", "1").await.expect(200);
    at(after_jump).await.expect_json(200, json!({"revision": 4}));
    // The lease clock shows that the write with the wrong time came later.
    at(before_jump - Duration::from_millis(500)).await.expect_json(200, json!({"revision": 2}));
    assert_eq!(revision(&node).await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_values_are_reverted_across_the_death_of_the_leader() {
    let cluster = Cluster::started(3, &[]).await;
    let (client, options) =
        (client(&cluster), WriteOptions { timeout: WAIT_TIMEOUT, ..WriteOptions::default() });
    let value = Value::bytes(vec![0xff; 1 << 20]);
    for key in ["p/1", "p/2", "p/b"] {
        client.put(key, value.clone(), &options).await.expect("written");
    }
    let at = revision(&cluster).await;
    client.delete_range(&bellwether_client::KeyRange::prefix("p/"), &options).await.expect("deleted");

    let mut preview = client.preview_revert("p/", at, None);
    preview.next().await.expect("a part");
    let mut revert = preview.confirm();
    assert_eq!(revert.next().await.expect("written").map(|part| part.len()), Some(2));
    cluster.kill9(cluster.wait_leader().await);
    let part = revert.next().await.expect("written").expect("a second part");
    assert_eq!((part[0].key.as_str(), part[0].action), (Some("p/b"), RevertAction::Restore));
    assert_eq!(revert.next().await, Ok(None));
    let newest = ReadOptions { raw: true, timeout: WAIT_TIMEOUT, ..ReadOptions::default() };
    assert!(client.get("p/b", &newest).await.expect("read").is_some_and(|found| found.value == value));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_needs_the_permissions_for_the_whole_prefix() {
    let user = User::new().await;
    let prepare = "set -e; printf secret > password
        bellwether put p/a/hidden 1; bellwether put p/b 1; bellwether del p/a/hidden
        for name in stranger reader; do
            bellwether user add $name < password; bellwether role add $name; bellwether user grant-role $name $name
        done
        bellwether role grant-permission reader read p/ --prefix
        bellwether role grant-permission reader write p/a/ --prefix
        bellwether auth enable < password";
    user.run_ok(prepare).await;
    let revert = |name: &str, prefix: &str| {
        format!("bellwether revert --prefix {prefix} --at 3 --user {name} --password-file password")
    };

    user.node.get(0, "/v1/revision?at=now").await.expect(401);
    let stranger = user.run(&format!("{} --dry-run", revert("stranger", "p/"))).await;
    assert!(!format!("{stranger:?}").contains("hidden"), "{stranger:?}");
    is_refused(stranger, 7, "permission denied");
    // The only difference is one that this user may write.
    is_refused(user.run(&revert("reader", "p/")).await, 7, "permission denied");
    assert!(user.run_ok(&revert("reader", "p/a/")).await.out.ends_with("1 restored, 0 changed, 0 deleted\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_halfway_says_what_is_done_and_how_to_finish() {
    let user = User::new().await;
    fill(&user.node, 10_000).await;
    // The last key needs its lease, and this user may not write the other key of that lease.
    let prepare = "set -e; printf secret > password; L=$(bellwether lease grant --ttl 1h)
        bellwether put other 1 --lease $L; bellwether put many/z 1 --lease $L; bellwether del --prefix many/
        bellwether user add ann < password; bellwether role add ann; bellwether user grant-role ann ann
        bellwether role grant-permission ann readwrite many/ --prefix";
    user.run_ok(prepare).await;
    let at = revision(&user.node).await - 1;
    user.run_ok("bellwether auth enable < password").await;

    let revert = "bellwether revert --prefix many/ --password-file password";
    let stopped = user.run(&format!("{revert} --at {at} --user ann")).await;
    let flags = stopped.stderr.rsplit("again with ").next().expect("a text").trim().to_owned();
    is_refused(stopped, 7, "hint: 10000 of 10001 keys are reverted; to finish");
    let finished = user.run_ok(&format!("{revert} {flags} --user root")).await;
    assert!(finished.out.ends_with("10001 restored, 0 changed, 0 deleted\n"), "{finished:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn a_deleted_prefix_of_100_000_keys_comes_back() {
    let _exclusive = crate::support::exclusive().await;
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    fill(&cluster, 100_000).await;
    let endpoints = cluster.urls().join(",");
    let run = |command: &[&str]| run_ok(&[command, &["--endpoint", &endpoints]].concat());
    let export = ["export", "many/", "--output", "jsonl"];
    let before = run(&export);
    assert_eq!(before.lines().count(), 100_000);
    let time = rfc3339(pause().await);

    run(&["del", "--prefix", "many/", "--timeout", "60s"]);
    assert_eq!(run(&["ls", "many/", "--count"]), "0\n");
    assert!(
        run(&["revert", "--prefix", "many/", "--at", &time])
            .ends_with("100000 restored, 0 changed, 0 deleted\n")
    );
    assert!(run(&export) == before, "the exports differ");
}
