//! An unset variable, a typo or a forgotten word in a script destroys nothing, and gives no wrong result.

use super::conventions::user::User;

#[tokio::test(flavor = "multi_thread")]
async fn a_wide_prefix_needs_a_second_flag() {
    let (user, other) = (User::new().await, User::new().await);
    user.write("a.json", r#"{"a":1}"#);
    user.run_ok("bellwether put /registry/a 1 && bellwether put config/a 1 && bellwether role add app").await;
    let state = async || user.run_ok("bellwether ls && bellwether role get app").await.out;
    let before = state().await;

    let copy = format!("import --etcd {} --delete --until-caught-up", other.node.url(0));
    let mut commands = vec![copy.clone(), format!("{copy} /")];
    for prefix in ["''", "/"] {
        commands.extend([
            format!("del --prefix {prefix} --yes"),
            format!("del --prefix {prefix} --dry-run"),
            format!("revert --prefix {prefix} --at 1 --yes"),
            format!("import a.json --into {prefix} --delete"),
            format!("role grant-permission app read {prefix} --prefix"),
            format!("role grant-permission app read {prefix} --from-key"),
        ]);
    }
    for command in &commands {
        let ran = user.run(&format!("bellwether {command}")).await;
        assert!(ran.code == Some(2) && ran.stderr.contains("add --all"), "{command}: {ran:?}");
    }
    assert_eq!(state().await, before);

    let imported = user.run_ok("bellwether import a.json --into /").await.stderr;
    user.run_ok(imported.split('`').nth(1).expect("the command that undoes it")).await;
    user.run_ok("bellwether del --prefix / --all").await;
    assert_eq!(user.run_ok("bellwether ls --count").await.out, "1\n", "only the keys below / are gone");
    for command in &commands {
        user.run_ok(&format!("bellwether {command} --all")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_must_confirm_the_loss_of_the_history() {
    let user = User::new().await;
    user.put("jobs/1", "1").await;
    let refused = user.run("bellwether del --prefix jobs/ --compact").await;
    assert!(refused.code == Some(2) && refused.stderr.contains("--yes"), "{refused:?}");
    assert!(user.run_ok("bellwether del --prefix jobs/ --compact --yes").await.out.contains("1 key deleted"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_without_keys_writes_nothing() {
    let user = User::new().await;
    user.run_ok("bellwether put live/a 1 --ttl 1h").await;
    user.write("config.yaml", "a: 1\n");
    for command in
        ["confg/ --file config.yaml", "live/ --file config.yaml", "confg/ --file new.json", "confg/"]
    {
        let ran = user.run(&format!("bellwether export {command}")).await;
        assert!(ran.code == Some(3) && ran.out.is_empty(), "{command}: {ran:?}");
    }
    assert!(user.read("config.yaml") == "a: 1\n" && !user.path("new.json").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_makes_no_key_permanent_unless_asked() {
    let user = User::new().await;
    user.run_ok("bellwether put app/live 1 --ttl 1h && bellwether put app/port 2").await;
    for format in ["json", "yaml", "env", "docker-env", "properties"] {
        let export = format!("bellwether export app/ --output {format}");
        let ran = user.run_ok(&export).await;
        assert!(!ran.out.to_lowercase().contains("live") && ran.stderr.contains("lease: 1 key"), "{ran:?}");
        assert!(user.run_ok(&format!("{export} --permanent")).await.out.to_lowercase().contains("live"));
    }
    assert!(user.run_ok("bellwether export app/ --output jsonl").await.out.contains("lease"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_was_deleted_after_the_export_is_a_conflict() {
    let user = User::new().await;
    user.run_ok("bellwether put c/gone 1 && bellwether del c/gone").await;
    user.write("c.json", r#"{"gone":1,"new":2}"#);
    let import = "bellwether import c.json --into c/ --since 2";

    let dry = user.run(&format!("{import} --dry-run")).await;
    assert!(dry.code == Some(4) && !dry.stderr.contains("were imported"), "{dry:?}");
    let ran = user.run(import).await;
    assert!(ran.code == Some(4) && ran.stderr.contains("c/gone was deleted"), "{ran:?}");
    assert_eq!(user.run_ok("bellwether ls c/").await.out, "c/new  2\n");

    let unknown = user.run(&format!("bellwether compact --yes && {import}")).await;
    assert!(unknown.code == Some(4) && unknown.stderr.contains("compacted"), "{unknown:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_exits_as_the_real_run() {
    let user = User::new().await;
    user.run_ok("bellwether txn --put c/a=1 --put c/b=1 && bellwether put c/a 2").await;
    // After the first revert, only the conflict is left.
    let revert = "revert --prefix c/ --only 2 --yes";
    for (command, code) in [("del missing", 3), (revert, 4), (revert, 4), ("del --prefix missing/", 0)] {
        for flag in ["--dry-run", ""] {
            let ran = user.run(&format!("bellwether {command} {flag}")).await;
            assert_eq!(ran.code, Some(code), "{command} {flag}: {ran:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_without_a_command_lets_no_job_run() {
    let user = User::new().await;
    for verb in ["lock", "elect"] {
        let ran = user.run(&format!("bellwether {verb} a -- sh -c 'bellwether {verb} a && echo ran'")).await;
        assert!(ran.code == Some(2) && ran.out.is_empty() && ran.stderr.contains("--show"), "{ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_says_what_it_replaces() {
    let user = User::new().await;
    let grant =
        async |what: &str| user.run_ok(&format!("bellwether role grant-permission app {what}")).await.stderr;
    user.run_ok("bellwether role add app").await;

    assert!(grant("read app/").await.contains("add --prefix"));
    assert_eq!(grant("read app/ --prefix").await, "");
    assert!(grant("write app/ --prefix").await.contains("write replaces read"));
    let mut lines =
        Vec::from_iter(user.run_ok("bellwether role get app").await.out.lines().map(str::to_owned));
    lines.sort();
    assert_eq!(lines, ["read      key app/", "write     prefix app/"]);
}
