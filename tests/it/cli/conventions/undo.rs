//! `revert --only`, and how a user finds the revisions for it.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::user::{ScriptOutput, User};
use crate::support::{WAIT_TIMEOUT, eventually};

type State = BTreeMap<String, u64>;

async fn state(user: &User, prefix: &str) -> State {
    let listed = user.node.get(0, &format!("/v1/keys?prefix={prefix}&limit=1000")).await.expect(200).json();
    let entry = |row: &Value| Some((row["key"].as_str()?.to_owned(), row["value"].as_u64()?));
    listed["keys"].as_array().expect("keys").iter().map(|row| entry(row).expect("a number")).collect()
}

/// One transaction, with the keys that it has written and the state after it.
struct Step {
    revision: u64,
    keys: BTreeSet<String>,
    after: State,
}

/// There are few keys and values, so that keys often return to an earlier state.
async fn random_history(user: &User, prefix: &str, rng: &mut SmallRng) -> Vec<Step> {
    let (mut steps, mut after) = (Vec::new(), State::new());
    for _ in 0..8 {
        let keys: BTreeSet<String> = (0..2).map(|_| format!("{prefix}{}", rng.random_range(0..7))).collect();
        let mut operations = Vec::new();
        for key in &keys {
            if after.contains_key(key) && rng.random_bool(0.4) {
                after.remove(key);
                operations.push(json!({"delete": key}));
            } else {
                after.insert(key.clone(), rng.random_range(0..3));
                operations.push(json!({"put": key, "value": after[key]}));
            }
        }
        let done = user.node.post(0, "/v1/txn", &json!({"then": operations}).to_string()).await.expect(200);
        steps.push(Step {
            revision: done.json()["revision"].as_u64().expect("a revision"),
            keys,
            after: after.clone(),
        });
    }
    steps
}

fn named_conflicts(stderr: &str) -> Vec<&str> {
    stderr.lines().filter_map(|line| line.strip_prefix("conflict: ")?.split(' ').next()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_restores_exactly_the_keys_that_are_as_it_left_them() {
    let seed = std::env::var("TEST_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    println!("reproduce: TEST_SEED={seed}");
    let mut rng = SmallRng::seed_from_u64(seed);
    let user = User::new().await;

    for round in 0..30 {
        let prefix = format!("r{round}/");
        let steps = random_history(&user, &prefix, &mut rng).await;
        let first = rng.random_range(1..steps.len());
        let last = rng.random_range(first..steps.len().min(first + 3));
        let (before, after, now) =
            (&steps[first - 1].after, &steps[last].after, &steps[steps.len() - 1].after);

        let (mut expected, mut restored, mut conflicts) = (now.clone(), Vec::new(), Vec::new());
        let keys: BTreeSet<&String> = steps[first..=last].iter().flat_map(|step| &step.keys).collect();
        for key in keys.into_iter().filter(|key| before.get(*key) != after.get(*key)) {
            if now.get(key) == after.get(key) {
                expected.remove(key);
                expected.extend(before.get(key).map(|value| (key.clone(), *value)));
                restored.push(key.as_str());
            } else if now.get(key) != before.get(key) {
                conflicts.push(key.as_str());
            }
        }

        let only = format!("{}..{}", steps[first].revision, steps[last].revision);
        let dry = user.run(&format!("bellwether revert --prefix {prefix} --only {only} --dry-run")).await;
        assert_eq!(&state(&user, &prefix).await, now);
        let real = user.run(&format!("bellwether revert --prefix {prefix} --only {only}")).await;
        assert_eq!(state(&user, &prefix).await, expected, "{real:?}");
        assert_eq!(real.code, Some(if conflicts.is_empty() { 0 } else { 4 }), "{real:?}");
        assert!(real.out.starts_with(&dry.out) && real.code == dry.code, "{dry:?}, {real:?}");
        assert_eq!([named_conflicts(&dry.stderr), named_conflicts(&real.stderr)], [&conflicts[..]; 2]);

        let newest = steps[steps.len() - 1].revision;
        let written = user.node.get(0, &format!("/v1/changes?since={newest}")).await.expect(200).json();
        let written = written["changes"].as_array().expect("changes").iter().map(|row| &row["key"]);
        assert_eq!(Vec::from_iter(written), restored);
    }
}

/// The command between the backticks of the import's note.
fn undo_command(stderr: &str) -> &str {
    stderr.split('`').find(|part| part.starts_with("bellwether revert")).expect("a command")
}

fn file_of(keys: u64) -> String {
    json!((0..keys).map(|n| (format!("k{n:05}"), n)).collect::<State>()).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_third_user_finds_who_did_what_and_undoes_only_the_import() {
    let user = User::new().await;
    user.write("bad.json", file_of(300));
    user.run_ok(
        "echo secret > password; bellwether put config/k00001 7; bellwether role add all
         bellwether role grant-permission all readwrite config/ --prefix
         for name in alice $'bob\\e[2J' carol; do
             bellwether user add \"$name\" < password; bellwether user grant-role \"$name\" all
         done
         bellwether auth enable < password",
    )
    .await;
    let run = async |name: &str, script: &str| {
        user.run(&format!("export BELLWETHER_USER={name} BELLWETHER_PASSWORD_FILE=password; {script}")).await
    };

    let imported = run("alice", "bellwether import bad.json --into config/").await;
    assert_eq!(undo_command(&imported.stderr), "bellwether revert --prefix config/ --only 3");
    run("$'bob\\e[2J'", "for key in k00002 new other; do bellwether put config/$key 99; done").await;

    let listed = run("carol", "bellwether history --prefix config/ --limit 4").await.out;
    let users: Vec<_> = listed.lines().filter_map(|line| line.split(' ').next_back()).collect();
    assert_eq!(users, ["USER", r"bob\u001b[2J", r"bob\u001b[2J", r"bob\u001b[2J", "alice"]);
    let one_key = run("carol", "bellwether history config/k00001 --output json").await.out;
    let one_key: Value = serde_json::from_str(&one_key).expect("JSON");
    assert_eq!((one_key[0].get("user"), one_key[1].get("user")), (Some(&json!("alice")), None));
    let saved = run(
        "root",
        "bellwether snapshot save b.db >&2; bellwether history --prefix config/ --limit 4 --from b.db",
    );
    assert_eq!(saved.await.out, listed);

    run("root", "bellwether role add viewer; bellwether role grant-permission viewer read config/ --prefix")
        .await;
    run("root", "bellwether user add dan < password; bellwether user grant-role dan viewer").await;
    let refused = run("dan", undo_command(&imported.stderr)).await;
    assert!(refused.code == Some(7) && refused.stderr.contains("lacks a permission"), "{refused:?}");

    let undone = run("carol", undo_command(&imported.stderr)).await;
    assert_eq!((undone.code, named_conflicts(&undone.stderr)), (Some(4), vec!["config/k00002"]));
    assert_eq!(
        run("carol", "bellwether ls config/").await.out,
        "config/k00001  7\nconfig/k00002  99\nconfig/new  99\nconfig/other  99\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_undo_of_an_import_spares_what_others_wrote_meanwhile() {
    let user = User::new().await;
    user.write("bad.json", file_of(10_001));

    for (folder, others_folder) in [("shared/", "shared/"), ("quiet/", "elsewhere/")] {
        let script = format!("bellwether import bad.json --into {folder}");
        let mut import = std::pin::pin!(user.run_ok(&script));
        let mut written = State::new();
        let imported = loop {
            let key = format!("{others_folder}other-{}", written.len());
            user.put(&key, "1").await;
            written.insert(key, 1);
            if let std::task::Poll::Ready(imported) = futures::poll!(&mut import) {
                break imported;
            }
        };

        let command = undo_command(&imported.stderr);
        assert!(folder == others_folder || !command.contains(','), "{command}");
        user.run_ok(command).await;
        let count = async |prefix| user.run_ok(&format!("bellwether ls {prefix} --count")).await.out;
        assert_eq!(count(format!("{folder}k")).await, "0\n");
        assert_eq!(count(format!("{others_folder}other")).await, format!("{}\n", written.len()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_shows_the_part_that_changed_and_why_a_key_has_vanished() {
    let user = User::new().await;
    let long = "x".repeat(100);
    for word in ["old", "new"] {
        user.put("c/object", &json!({"a": long, "db": {"pool": {"max": word}}}).to_string()).await;
        user.put("c/list", &format!("{:#}", json!([long, word]))).await;
        user.put("c/text", &json!(format!("{long} {word}")).to_string()).await;
    }

    for (key, part) in [
        ("c/object", r#"db.pool.max "old" → "new""#),
        ("c/list", r#"…xxxxxxxxxxxx","old"] → …xxxxxxxxxxxx","new"]"#),
        ("c/text", r#"…xxxxxxxxxxxxxx old" → …xxxxxxxxxxxxxx new""#),
    ] {
        for command in [format!("bellwether history {key}"), format!("bellwether history --prefix {key}")] {
            let listed = user.run_ok(&command).await.out;
            assert!(listed.contains(part), "{listed}");
            user.terminal(&command).until(part).await;
        }
        let page = user.node.get(0, &format!("/v1/history/{key}?prefix&excerpts")).await.expect(200).json();
        assert_eq!(page["versions"][0]["excerpt"], part);
    }

    user.run_ok("bellwether put gone 1 --ttl 2s; while bellwether get gone; do sleep 0.1; done").await;
    assert!(user.run_ok("bellwether history gone").await.out.contains("deleted (lease expired)"));
    assert_eq!(user.node.get(0, "/v1/history/gone").await.json()["versions"][0]["expired"], true);
    assert!(user.run("bellwether history c").await.stderr.contains("`bellwether history --prefix -- c`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_undo_of_an_interrupted_import_leaves_none_of_its_keys() {
    let user = User::new().await;
    user.write("bad.json", file_of(50_000));

    for folder in ["a/", "b/", "c/"] {
        let import = user.start(&format!("exec bellwether import bad.json --into {folder}"));
        let first_key = format!("/key/{folder}k00000");
        eventually(WAIT_TIMEOUT, || async {
            (user.node.get(0, &first_key).await.status == 200)
                .then_some(())
                .ok_or_else(|| "no key yet".to_owned())
        })
        .await;
        user.run_ok(&format!("kill -INT {}", import.id().expect("it runs"))).await;

        let interrupted = ScriptOutput::of(import).await;
        assert_eq!(interrupted.code, Some(130), "{interrupted:?}");
        user.run_ok(undo_command(&interrupted.stderr)).await;
        assert_eq!(
            user.run_ok(&format!("bellwether ls {folder} --count")).await.out,
            "0\n",
            "{interrupted:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_that_cannot_be_right_is_refused_with_advice() {
    let user = User::new().await;
    for (key, value) in [("a/k", "0"), ("a/k", "1"), ("z", "0"), ("a/k", "0"), ("z", "0"), ("a/k", "2")] {
        user.put(key, value).await;
    }

    // Revision 5 has undone 3, so undoing both one by one would bring the 1 back.
    for (script, code, advice) in [
        ("bellwether revert --prefix a/ --only 3,5", 2, "more than one of these ranges"),
        ("bellwether revert --prefix a/ --only 5,7", 2, "more than one of these ranges"),
        ("bellwether revert --prefix a/ --only 99", 2, "lists the revisions"),
        (
            "bellwether compact --at 7 --yes; bellwether revert --prefix a/ --only 7",
            1,
            "only a backup has now. `--from BACKUP` instead of --only also undoes later",
        ),
    ] {
        let refused = user.run(script).await;
        assert!(refused.code == Some(code) && refused.stderr.contains(advice), "{script}: {refused:?}");
    }
    assert_eq!(user.node.get(0, "/key/a/k").await.etag(), Some(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_summary_of_an_import_includes_the_revisions_that_fit_into_the_list() {
    let user = User::new().await;
    user.write("bad.json", file_of(10_010));
    user.run_ok("bellwether import bad.json --into c/").await;
    // One of these limits is above the size of the newest revision, in whichever order the last ones have arrived.
    for limit in [20, 140] {
        let listed = user.run_ok(&format!("bellwether history --prefix c/ --limit {limit}")).await;
        assert!(listed.stderr.contains("  2..80: 10010 keys"), "{}", listed.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_takes_a_ttl_back_but_leaves_a_registration_its_lease() {
    let user = User::new().await;
    user.run_ok(
        "set -e; for key in other same first second held; do bellwether put $key 1; done; bellwether put beat 1 --ttl 1h
         bellwether put other 2 --ttl 1h; bellwether put same 1 --ttl 1h; bellwether txn --put first=2 --put second=2 --ttl 1h
         bellwether put held 2 --lease $(bellwether lease grant --ttl 1h); bellwether put beat 2 --ttl 1h",
    )
    .await;

    for (key, keeps_lease) in [
        ("other", false),
        ("same", false),
        ("second", false),
        ("first", false),
        ("held", true),
        ("beat", true),
    ] {
        for flag in ["--dry-run", ""] {
            let said = user.run_ok(&format!("bellwether revert {key} {flag}")).await.out;
            assert_eq!(said.contains("without a time to live"), !keeps_lease, "{said}");
        }
        let stored = user.node.get(0, &format!("/key/{key}")).await.expect(200).json();
        assert!(stored["value"] == 1 && stored["lease"].is_string() == keeps_lease, "{key}: {stored}");
    }
}
